"""The part of `atoll setup` that restores a backup into a new cluster, and checks that the cluster may continue it.

Setup restores one of the backups in the old cluster's kit. It compares that one with the others, and warns of data that only
they have. A drill's own kit names none of those others. A backup that is read with --target-at was tampered with, and is
never taken over.
"""

from contextlib import ExitStack

from atoll.errors import AtollError, Conflict, NotFound, Unavailable
from ring.epoch import Epoch
from tools.cli.backup.restore import choose_target, opened_target, opener_with
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.local_peer import local_client
from tools.clikit.output import note
from tools.clikit.recovery_kit import MASTER, ROOT, KitTarget
from tools.clikit.setup_state import SetupState, Task
from tools.restoring.caveats import CaveatKind
from tools.restoring.choosing.choice import Verdict
from tools.restoring.choosing.comparing import Opener, compare, coverage_caveats
from tools.restoring.choosing.scanning import Selection
from tools.restoring.command import RestoreCommand
from tools.restoring.formatting import datetime_to_us
from tools.restoring.takeover import check_takeover, later_files_warning
from tools.restoring.wording import caveat_text, target_at_text
from tools.setup import checks, drill_rules, left_out, messages, steps, system
from tools.setup.drill_rules import TakeoverCheck
from tools.setup.host import PATIENCE_S, Host
from tools.setup.plan import SetupPlan
from tools.setup.rules import Refusal

_ADD_BACKUP_ADVICE = "add one at a new place: sudo atoll setup --from KIT --backup PLACE"


# --- comparing the old cluster's backups
#
# A comparison gives a `Verdict`. Its *caveats* are about data that the restored backup may lack, and its *notes* are minor.
# `coverage_caveats` adds what that backup was never set up to copy.


def _old_backups(plan: SetupPlan) -> list[KitTarget]:
    """Return all known backups of the old cluster, from the kits and from the saved state."""
    kits = filter(None, (plan.facts.given_kit, plan.input_kit))
    by_place = {target.place: target for kit in kits for target in kit.backups.values()}
    only_in_state = [KitTarget(place) for place in plan.state.unread if place not in by_place]
    return [*by_place.values(), *only_in_state]


def _opener(plan: SetupPlan) -> Opener:
    return opener_with(plan.facts.given_kit, plan.input_kit, plan.kit)


def _may_have_unknown_backups(plan: SetupPlan) -> bool:
    """Whether the old cluster may have backups that `_old_backups` misses.

    A drill's kit omits the other backups. They are still known from `state.unread`, except in two cases: the restore
    itself was started from the kit of an earlier drill, or a reinstallation of the system has erased the state.
    """
    is_kit_of_drill = plan.input_kit.drill
    if not is_kit_of_drill:
        return False
    was_restored_from_drills_kit = plan.state.was_restored_from(plan.input_kit)  # so it is an earlier drill's
    old_machine_addresses = plan.state.former  # a restore saves these, so they show that its state is intact
    was_state_erased = not old_machine_addresses
    return was_restored_from_drills_kit or was_state_erased


def _restored_data(state: SetupState) -> Selection:
    """Select all buckets, as of --at."""
    return Selection(at_us=datetime_to_us(state.at) if state.at else None)


def _record_comparison(plan: SetupPlan, verdict: Verdict) -> None:
    """Save the caveats, so that later runs can repeat them. The notes are shown only once."""
    plan.state.left_out = left_out.update_warnings(plan.state.left_out, verdict)
    plan.warnings += map(caveat_text, verdict.notes)


# --- the restore


def prepare_restore(plan: SetupPlan, planned_ring: Epoch | None, resources: ExitStack) -> RestoreCommand:
    """Choose and open the backup to restore, and warn if it lacks data or is too large.

    `planned_ring` describes the new cluster's disks. The backup stays open until `resources` is closed.
    """
    state, kit, selection = plan.state, plan.kit, _restored_data(plan.state)
    if not kit.backups:
        raise messages.refusal_error(Refusal.NO_BACKUP_IN_KIT, plan.facts, state)
    if state.work.backup:  # --backup or an interrupted run has chosen it
        name, verdict = state.work.backup, None
    else:  # choosing the best backup also compares it with the others
        name, verdict = choose_target(kit, state.target_at, selection)
    _set_other_backups_aside(plan, name)
    try:
        source, private_keys = resources.enter_context(opened_target(kit, kit.backups[name], state.target_at))
        restore = RestoreCommand(
            source,
            private_keys,
            state.at,
            to_options=[],  # these two lists go into the commands that its messages suggest
            from_options=["--from", "KIT"],
            suggests_backup=False,  # no advice on resuming backups, because setup does the takeover
        )
    except AtollError:
        note(
            "if the backup has moved, give --backup PLACE; if its credentials have changed, --backup-credentials-file"
        )
        raise
    restore.prepare(named=None, into=None)  # all buckets, under their own names
    if verdict is None:
        verdict = compare(source, _old_backups(plan), _opener(plan), state.target_at, selection).verdict
    if _may_have_unknown_backups(plan):
        # If this backup copied only some buckets, warn that an unknown one may have the rest.
        caveats = coverage_caveats(source, selection.at_us, may_have_others=True)
        verdict.caveats.extend(caveat for caveat in caveats if caveat.kind is CaveatKind.OTHERS_UNNAMED)
    _record_comparison(plan, verdict)
    if takes_over(plan) and state.at:  # the takeover will record all later files as deleted
        warning = later_files_warning(source, datetime_to_us(state.at))
        if warning:
            plan.warnings.append(warning)
    if planned_ring and restore.size > checks.usable_capacity(planned_ring):
        plan.warnings.append(
            "the backup is larger than these disks; when they are full, add more and repeat this"
        )
    return restore


def _set_other_backups_aside(plan: SetupPlan, name: str) -> None:
    """Keep only the backup `name` in the new kit. Save the places of the others, for the comparison at the takeover."""
    kit, state = plan.kit, plan.state
    chosen = kit.backups[name]
    other_places = {*state.unread, *(target.place for target in kit.backups.values())} - {chosen.place}
    if other_places:
        plan.warnings.append(
            f"the backup at {', '.join(sorted(other_places))} is neither restored nor continued; --backup chooses it"
        )
    # If --backup has given the chosen backup another place, `other_places` lacks the place that the user's kit names.
    # That original place must be compared too, because the new one may hold a stale copy.
    original_places = {target.place for target in _old_backups(plan)} - {chosen.place}
    state.unread = sorted(other_places | original_places)
    state.work.backup, kit.backups = name, {name: chosen}


def run_restore(plan: SetupPlan, restore: RestoreCommand, host: Host) -> int:
    """Copy the backup's data into the new cluster, and return an exit code."""
    with local_client(host.peer, PATIENCE_S, host.secrets[ROOT]) as client:
        if MASTER in host.secrets:
            # Encrypt the restored buckets. That is not yet the default if the cluster was created without a master key.
            client.encryption(new_buckets=True)
        try:
            exit_code = restore.run(client, None, dry_run=False)
        except Conflict as error:
            if error.code != "ClusterNotEmpty":
                raise
            raise messages.restore_refused_error(str(error)) from None
    if restore.is_refused:
        raise messages.restore_refused_error("this restore cannot be repeated, for the reason above")
    if not restore.is_finished:
        raise Unavailable("the restore is not finished")
    # From here on, `plan.task` is UPDATE, so that no later run repeats the restore. The takeover may still be pending.
    state, work = plan.state, plan.work
    state.inherits = "" if state.target_at else work.backup
    work.task, work.backup = Task.UPDATE, ""
    state.is_incomplete = exit_code != DONE
    system.save_state(state)
    return exit_code


# --- the takeover


def takes_over(plan: SetupPlan) -> bool:
    state = plan.state
    restores_intact_backup = plan.task is Task.RESTORE and not state.target_at
    return state.is_drill_ending and (bool(state.inherits) or restores_intact_backup)


def prepare_takeover(plan: SetupPlan) -> None:
    """If this run ends the drill of an earlier run, check that the cluster may take over the backup. A failed check stops
    the run, unless the run also adds a new backup (`TakeoverCheck.OPTIONAL`) and so can do without the old one."""
    state = plan.state
    cluster_backups = plan.existing_backups if plan.cluster else None
    check = plan.raise_if_refused(  # `was_drill_ending`: an interrupted run had begun to end the drill
        drill_rules.choose_takeover_check(state, plan.kit, cluster_backups, plan.was_drill_ending)
    )
    if check is TakeoverCheck.NONE:
        return
    target = plan.kit.backups[state.inherits]
    try:
        _require_safe_takeover(plan, target)
    except AtollError as error:
        if check is TakeoverCheck.REQUIRED:
            raise messages.takeover_error(error, target.place, state) from None
        plan.warnings.append(f"the backup at {target.place} is not taken over, and stays as it is: {error}")
        del plan.kit.backups[state.inherits]
        state.inherits, state.is_incomplete = "", True
        return
    # `is_incomplete` makes `warn_of_gaps` report that the restore partly failed. That is no longer needed, as the check has
    # just listed what the cluster lacks. But after an interrupted run, the user may not have seen that report yet.
    if not plan.continues_interrupted_run:
        state.is_incomplete = False


def _require_safe_takeover(plan: SetupPlan, target: KitTarget) -> None:
    """Raise if the old cluster has gone on writing since the restore.

    If it wrote to this backup, a takeover would record all of that as deleted. If it wrote to another, that one is the
    better backup to restore.
    """
    selection = _restored_data(plan.state)
    with (
        opened_target(plan.kit, target, None) as (source, private_keys),
        local_client(plan.host.peer, PATIENCE_S) as client,
    ):
        source.open(private_keys)
        verdict, newer_place = compare(
            source, _old_backups(plan), _opener(plan), target_at=None, selection=selection
        )
        if newer_place:
            raise messages.newer_backup_error(newer_place)
        # This raises if the backup has changed, and warns of files that the cluster lacks.
        if warning := check_takeover(source, client):
            plan.warnings.append(warning)
        never_copied = coverage_caveats(
            source, selection.at_us, may_have_others=_may_have_unknown_backups(plan)
        )
        _record_comparison(plan, verdict._replace(caveats=verdict.caveats + never_copied))


def take_over_if_due(plan: SetupPlan, host: Host) -> int:
    """Make the cluster write the restored backup, unless it is still a drill. Return an exit code."""
    state, exit_code = plan.state, DONE
    if state.inherits in plan.kit.backups and not state.drill:
        try:
            warning = steps.add_backup(plan, host, state.inherits, takes_over=True)
            # `prepare_takeover` may have given this warning already.
            if warning and warning not in "".join(plan.warnings):
                plan.warnings.append(warning)
        except (Conflict, NotFound) as error:
            plan.warnings.append(f"the backup is not taken over ({error}); {_ADD_BACKUP_ADVICE}")
            exit_code, state.is_incomplete = PARTLY, True
        state.inherits = ""
    return exit_code


def warn_of_gaps(plan: SetupPlan) -> None:
    """Warn of what the restored cluster lacks, or will lack after this run: data, or a backup."""
    state, is_restoring = plan.state, plan.task is Task.RESTORE
    if state.target_at:
        plan.warnings.append(target_at_text(datetime_to_us(state.target_at)))
    plan.warnings += [text for texts in state.left_out.values() for text in texts]
    if state.is_incomplete:
        plan.warnings.append(messages.INCOMPLETE)
    elif state.is_drill_ending and not (state.inherits or is_restoring):
        # There is no backup to take over, as after a restore with --target-at. So nothing has checked whether the old
        # cluster has written more since the restore.
        plan.warnings.append(messages.NOT_COMPARED)
    adds_backup = state.work.backup and not is_restoring
    will_have_backup = plan.existing_backups or adds_backup or takes_over(plan)
    # `knows_backups` is false if the cluster exists but does not answer.
    if plan.knows_backups and not will_have_backup and not state.drill:
        plan.warnings.append(f"this cluster has no backup; {_ADD_BACKUP_ADVICE}")
