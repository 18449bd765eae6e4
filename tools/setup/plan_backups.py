"""Applies --backup to the plan of `atoll setup`, and decides to which backup folders this machine writes. Does no I/O."""

from pathlib import Path

from peer.services.backup.target.store import Address
from tools.clikit.recovery_kit import KitTarget
from tools.clikit.setup_state import Task
from tools.restoring.command import is_local
from tools.setup import backup_rules
from tools.setup.backup_rules import BackupChange
from tools.setup.facts import BackupAtPlace, PlaceStatus
from tools.setup.plan import SetupPlan
from tools.setup.rules import Refusal


def requested_backup(plan: SetupPlan) -> KitTarget | None:
    """Return a `KitTarget` for the place that --backup names, with all credentials that are known for it."""
    if not plan.answers.backup:
        return None
    place = str(Address.parse(plan.answers.backup))
    if place.startswith("/"):
        return KitTarget(to=f"{plan.host.zone}:{place}")
    known = next(
        (target for target in plan.kit.backups.values() if target.to == place),
        KitTarget(to=place, local=is_local(place)),  # `local` permits a loopback or link-local address
    )
    credentials = (known.credentials or {}) | (plan.answers.credentials or {})
    return KitTarget(to=place, credentials=credentials, local=known.local)


def apply_backup_option(plan: SetupPlan, at_place: PlaceStatus | BackupAtPlace = PlaceStatus.UNKNOWN) -> None:
    """Apply --backup and its credentials. `at_place` is what a probe found at that place."""
    kit, work, answers, requested = plan.kit, plan.work, plan.answers, requested_backup(plan)
    if work.backup not in kit.backups:  # an earlier run chose it, but was killed before it wrote its kit
        work.backup = ""
    if not (requested or answers.credentials):
        return
    if not plan.knows_backups:  # the cluster exists, but has not reported its backups
        plan.raise_if_refused(Refusal.CLUSTER_NOT_ANSWERING)  # raises for any `Refusal`; returns other values
    if requested:
        choice = backup_rules.choose_backup(
            requested, at_place, plan.state, kit.backups, plan.existing_backups
        )
        plan.backup_choice = plan.raise_if_refused(choice, requested.place)
        change, name = plan.backup_choice
        if change is BackupChange.ADD:
            _add(plan, name, requested)
        elif change is BackupChange.MOVE:
            _move(plan, name, requested)
        elif change is BackupChange.RESTART:
            _start_over(plan, name, requested)
    else:  # credentials without --backup are for the kit's only backup in an S3 store
        _, name = plan.raise_if_refused(backup_rules.choose_store(kit.backups))
    if plan.task is Task.RESTORE:
        work.backup = name
    target = kit.backups[name]
    if answers.credentials:
        target.credentials = (target.credentials or {}) | answers.credentials
        is_added_again = work.emptied is not None  # then the cluster gets the new credentials too
        if name in plan.existing_backups and not is_added_again:
            plan.warnings.append(
                f"only the kit gets these credentials; for the cluster, see `atoll backup add {name}`"
            )


def _start_over(plan: SetupPlan, name: str, requested: KitTarget) -> None:
    """Plan to remove a backup from the cluster and add it again, because its place is empty, as after the replacement of
    its disk. The backup keeps its key, so the kit can still decrypt the old disk."""
    if plan.cluster:  # always true here, as the cluster has reported this backup
        work = plan.work
        work.backup = name
        work.emptied = plan.cluster.backups[name]
        work.keep_s = plan.cluster.keep_s[name]
        plan.warnings.append(
            f"{requested.place} is empty, so the backup {name} begins anew there, without its earlier states. If its"
            " old disk still exists, the kit reads it, but it gets no more changes"
        )


def _add(plan: SetupPlan, name: str, requested: KitTarget) -> None:
    private_key, public_key = plan.facts.fresh_backup_key
    plan.kit.backup_keys.append(private_key)
    plan.kit.backups[name] = KitTarget(to=requested.to, encrypt_to=public_key, local=requested.local)
    work = plan.work
    work.backup = name
    work.emptied = work.keep_s = None  # a new backup has no saved settings


def _move(plan: SetupPlan, name: str, requested: KitTarget) -> None:
    """Point a backup of the kit to another place. It keeps its key."""
    target = plan.kit.backups[name]
    target.to, target.local, target.credentials = requested.to, requested.local, None
    if name == plan.work.backup:  # the saved settings name the old place; `keep_s` still applies
        plan.work.emptied = None


def assign_folders(plan: SetupPlan) -> list[Path]:
    """Make this machine the writer of the backup folders that the run starts to use, and return them. They are added to
    `state.folders`, the backup folders to which systemd lets the Atoll service write."""
    state, names = plan.state, _backups_to_start_writing(plan)
    targets = [target for name, target in plan.kit.backups.items() if name in names and target.is_folder]
    for target in targets:
        target.to = f"{plan.host.zone}:{target.place}"
    state.folders = sorted({*state.folders, *(target.place for target in targets)})
    return [Path(target.place) for target in targets]


def _backups_to_start_writing(plan: SetupPlan) -> set[str]:
    """Return the names of the backups that the cluster begins to write in this run. An empty name stands for none.

    A drill must not write the backup that it was restored from, because the old cluster may still be running.
    """
    added_or_restored = plan.work.backup
    restored_by_earlier_run = plan.state.inherits  # empty once the cluster writes that backup
    if not plan.state.drill:
        return {added_or_restored, restored_by_earlier_run}
    if plan.task is Task.RESTORE:
        return set()
    return {added_or_restored}  # a drill may add a backup of its own
