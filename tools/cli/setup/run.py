"""Runs `atoll setup` for one plan: checks it, describes it to the user, applies it, and verifies the result.

The `plan` holds what the machine should become. `plan.answers` are the user's choices, and `plan.kit` is the new *recovery
kit*, a file with the cluster's keys and backups. A restore builds a new cluster from one of the old cluster's backups. The
new cluster starts as a *drill*, which only reads that backup. --no-drill, in the same run or a later one, ends the drill:
the cluster *takes over* the backup, and writes it from then on.

`state` is saved between runs. Its part `work` describes the run in progress, so that the next run can finish it after an
interruption; that run is then *repeated*. These fields are used throughout:

    work.kit             the path to which this run writes the kit
    work.backup          the name of the backup that this run restores or, in any other task, adds
    work.tries_alerts    whether this run must send a test alert
    state.inherits       the name of the restored backup until it has been taken over, or ""
    state.at             --at: the data is restored as it was at this time
    state.target_at      --target-at: the backup was tampered with, so its own files are read as they were at this time
    state.left_out       warnings about data that only the old cluster's other backups have
    state.is_incomplete  whether the restore or the takeover has partly failed
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, suppress

from peer import __version__
from peer.base.addresses import host_of, is_loopback
from peer.errors import AtollError, Conflict, NotFound, Unavailable
from peer.runtime.tls_options import links_url
from ring.levels import READS
from ring.space import survives
from tools.cli.backup.restore import choose_target, open_source, opened_target
from tools.cli.setup import checks, left_out, messages, steps, system, verify
from tools.cli.setup.facts import BackupAtPlace, PlaceStatus, observe_cluster, observe_kits, observe_place
from tools.cli.setup.host import PATIENCE_S, Host
from tools.cli.setup.kit import CERTIFICATE, MASTER, ROOT, toml_assignment
from tools.cli.setup.options import KEY_COMMAND
from tools.cli.setup.plan import SetupPlan
from tools.cli.setup.rules import BackupChange, Refusal, TakeoverCheck, concerns_restore
from tools.cli.setup.state import PendingWork, Task
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.local_peer import local_client
from tools.clikit.output import clean_lines, note, size_text
from tools.restoring.caveats import CaveatKind
from tools.restoring.choice import Verdict
from tools.restoring.command import RestoreCommand
from tools.restoring.comparing import compare, coverage_caveats
from tools.restoring.formatting import datetime_to_us
from tools.restoring.scanning import Selection
from tools.restoring.takeover import check_takeover, later_files_warning
from tools.restoring.wording import caveat_text, target_at_text

RESTORE_JOBS = 8
QUERY_TIMEOUT_S = 10.0
_TITLES = {
    Task.UPDATE: "Run Atoll {version} on {name}",
    Task.CREATE: "Create a new cluster on {name}",
    Task.JOIN: "Add {name} to the cluster",
    Task.REINSTALL: "Start {name} as it was",
    Task.RESTORE: "Restore the backup into a new cluster on {name}",
}
_ADD_BACKUP_ADVICE = "add one at a new place: sudo atoll setup --from KIT --backup PLACE"
_RENEWAL_ADVICE = """\
Atoll uses a copy of your certificate, so renewing the original is not enough. After each renewal, run as root:
  install -C -o {user} -m 600 NEW-CERTIFICATE {certificate}
  install -C -o {user} -m 600 NEW-KEY {key}
No restart is needed. Status and --alert warn you two weeks before it expires. docs/security.md automates this."""
_OWN_CERTIFICATE_NOTICE = """\
Your browser warns, because the certificate is Atoll's own. It warns again when that is renewed, once a year; Chrome
does so every week. A free public certificate avoids this, and most phone apps need one: see docs/security.md."""


class SetupRun(ExitStack):
    """Call `check`, show `summary_lines`, and after confirmation call `run_live_checks` and `apply`.

    Only `apply` changes the machine. The run is a context manager, because a restore keeps its backup open from `check`
    on.
    """

    def __init__(self, plan: SetupPlan) -> None:
        super().__init__()
        self._plan, self._state, self._work = plan, plan.state, plan.work
        self._restore: RestoreCommand | None = None
        """Set if this run restores a backup."""
        self._concerns_restore = False
        """Whether this run restores, ends a drill, or repeats a command that did."""

    # --- before any change

    def check(self) -> None:
        """Complete the plan with what the cluster and the backups report, and run the preflight checks."""
        plan = self._plan
        self._ring = plan.host.ring()  # the cluster's members and layout; None if the service does not answer
        self._preflight = checks.Preflight(plan, self._ring)
        if self._ring:
            with suppress(AtollError):
                plan.apply_cluster(observe_cluster(plan.host, QUERY_TIMEOUT_S))
        plan.check_zone()
        at_place: PlaceStatus | BackupAtPlace = PlaceStatus.UNKNOWN
        if plan.cluster and (requested := plan.requested_backup):
            # See what is stored at the place that --backup names. A test installation may use the system's disk.
            at_place = observe_place(requested, bool(plan.options.get("trial")))
        plan.apply_backup_option(at_place)
        if plan.task is Task.RESTORE:
            self._open_backup()
        self._check_takeover()
        self._concerns_restore = concerns_restore(self._state, plan.facts.given_kit, plan.answers.drill)
        if self._concerns_restore:
            self._warn_of_restored_state()
        used_folders = set(self._state.folders)  # the backup folders before this run adds any
        for folder in plan.assign_folders():
            self._preflight.check_folder(folder)
        self._preflight.check_replaceable(used_folders)
        # The kit lists the backups. If only a cluster that is not running knows them, `_complete_plan` decides later.
        if plan.knows_backups:
            self._decide_kit()

    def _check_takeover(self) -> None:
        """If this run ends a drill, check that the cluster may take over the restored backup.

        The real cluster may have written to the backup since the drill began, and a takeover would record all of that
        as deleted.
        """
        plan = self._plan
        if (takeover_check := plan.takeover_check()) is TakeoverCheck.NONE:
            return
        target = plan.kit.backups[self._state.inherits]
        try:
            with (
                opened_target(plan.kit, target, None) as (source, private_keys),
                local_client(plan.host.peer, PATIENCE_S) as client,
            ):
                source.open(private_keys)
                verdict, newer_place = compare(
                    source, plan.old_backups, open_source, target_at=None, selection=self._restore_scope
                )
                if newer_place:
                    raise messages.newer_backup_error(newer_place)
                if warning := check_takeover(source, client):
                    plan.warnings.append(warning)
                never_copied = coverage_caveats(
                    source, self._restore_scope.at_us, may_have_others=plan.may_have_unnamed_backups
                )
                self._record_comparison(verdict._replace(caveats=verdict.caveats + never_copied))
        except AtollError as error:
            if takeover_check is TakeoverCheck.REQUIRED:
                raise messages.takeover_error(error, target.place, self._state) from None
            # The run also adds a new backup, so it can do without the old one.
            plan.warnings.append(
                f"the backup at {target.place} is not taken over, and stays as it is: {error}"
            )
            plan.skip_takeover()
            self._state.is_incomplete = True

    @property
    def _restore_scope(self) -> Selection:
        """What is restored: all buckets, as of --at."""
        return Selection(at_us=datetime_to_us(self._state.at) if self._state.at else None)

    def _record_comparison(self, verdict: Verdict) -> None:
        """Record what the restored backup lacks compared with the old cluster's other backups (CHOICE-1).

        The verdict has *caveats*, each about data that may be missing, and minor notes, which are only shown once.
        """
        state = self._state
        state.left_out = left_out.update_warnings(state.left_out, verdict)
        # This comparison supersedes a failure that an earlier run has reported. An interrupted run has reported nothing.
        if not self._plan.is_repeated:
            state.is_incomplete = False
        self._plan.warnings += map(caveat_text, verdict.notes)

    def _warn_of_restored_state(self) -> None:
        plan, state, work = self._plan, self._state, self._work
        if state.target_at:
            plan.warnings.append(target_at_text(datetime_to_us(state.target_at)))
        plan.warnings += [text for texts in state.left_out.values() for text in texts]
        has_backup_to_take_over = state.inherits or self._restore
        if state.is_incomplete:
            plan.warnings.append(messages.INCOMPLETE)
        elif state.is_drill_ending and not has_backup_to_take_over:
            plan.warnings.append(messages.NOT_COMPARED)
        adds_backup = work.backup and not self._restore
        will_have_backup = plan.existing_backups or adds_backup or self._takes_over
        if plan.knows_backups and not will_have_backup and not state.drill:
            plan.warnings.append(f"this cluster has no backup; {_ADD_BACKUP_ADVICE}")

    @property
    def _takes_over(self) -> bool:
        """Whether this run ends a drill and takes over its backup. A backup that was tampered with is never continued."""
        state = self._state
        restores_intact_backup = self._restore is not None and not state.target_at
        return state.is_drill_ending and (bool(state.inherits) or restores_intact_backup)

    def _decide_kit(self) -> None:
        plan = self._plan
        for name, target in plan.kit.backups.items():
            if plan.cluster and target.machine in plan.cluster.shared_zones:
                plan.warnings.append(messages.shared_folder_warning(name, target.machine))
        plan.decide_kit()
        if plan.writes_kit:
            self._preflight.check_kit()

    def _open_backup(self) -> None:
        """Choose and open the backup to restore, and warn if it lacks data or does not fit on the disks."""
        plan, state, kit = self._plan, self._state, self._plan.kit
        if not kit.backups:
            raise messages.refusal_error(Refusal.NO_BACKUP_IN_KIT, plan.facts, state)
        if self._work.backup:  # --backup or an interrupted run has chosen it
            name, verdict = self._work.backup, None
        else:  # choosing the best backup also compares it with the others
            name, verdict = choose_target(kit, state.target_at, self._restore_scope)
        plan.restore_only(name)
        try:
            source, private_keys = self.enter_context(opened_target(kit, kit.backups[name], state.target_at))
            self._restore = RestoreCommand(
                source,
                private_keys,
                state.at,
                to_options=[],
                from_options=["--from", "KIT"],  # for the commands that its messages suggest
                suggests_backup=False,
            )
        except AtollError:
            note(
                "if the backup has moved, give --backup PLACE; if its credentials have changed, --backup-credentials-file"
            )
            raise
        self._restore.prepare(named=None, into=None)  # all buckets, under their own names
        if verdict is None:
            verdict = compare(
                source, plan.old_backups, open_source, state.target_at, self._restore_scope
            ).verdict
        if plan.may_have_unnamed_backups:
            # The user gave a drill's kit, which names only one of the old cluster's backups.
            caveats = coverage_caveats(source, self._restore_scope.at_us, may_have_others=True)
            verdict.caveats.extend(caveat for caveat in caveats if caveat.kind is CaveatKind.OTHERS_UNNAMED)
        self._record_comparison(verdict)
        if self._takes_over and state.at:  # the takeover will record all later files as deleted
            warning = later_files_warning(source, datetime_to_us(state.at))
            if warning:
                plan.warnings.append(warning)
        if (ring := self._preflight.planned_ring) and self._restore.size > checks.usable_capacity(ring):
            plan.warnings.append(
                "the backup is larger than these disks; when they are full, add more and repeat this"
            )

    def summary_lines(self) -> Iterator[str]:
        """Describe the plan for the user to confirm."""
        plan = self._plan
        yield _TITLES[plan.task].format(name=plan.host.name, version=__version__) + ":"
        rows = [*self._storage_rows(), *self._protection_rows(), *self._change_rows()]
        yield from (f"  {title:<14}{text}" for title, text in rows if text)
        yield from (f"warning: {warning}" for warning in plan.warnings)

    def _storage_rows(self) -> Iterator[tuple[str, str]]:
        plan = self._plan
        yield "disks", ", ".join(map(str, plan.host.disks))
        yield "advertises", plan.answers.advertise or ""
        if plan.changes_zone:
            yield "zone", f"{plan.facts.host.name} becomes {plan.host.name}; data may move"
        if ring := self._preflight.planned_ring:
            copy_count = ring.table.width
            copies = "1 copy" if copy_count == 1 else f"{copy_count} copies"
            layout = f"code {ring.code}" if ring.code else copies
            yield "room", f"about {size_text(checks.usable_capacity(ring))} in all, as {layout}"
            is_mirror = len(ring.members) == copy_count == 2 and len(plan.host.disks) == 2
            yield "may fail", messages.MIRROR_MAY_LOSE if is_mirror else str(survives(ring))

    def _protection_rows(self) -> Iterator[tuple[str, str]]:
        plan, kit = self._plan, self._plan.kit
        if plan.task.creates_cluster:
            yield "encryption", "on" if MASTER in kit.secrets else "off"
        if plan.knows_backups:
            yield "backup", ", ".join(target.to for target in kit.backups.values()) or "none"
        yield "alerts", "on" if "alert" in kit.secrets and not self._state.drill else "none"
        if self._state.drill:
            yield "drill", "only reads the backup; no alerts, mails or webhooks"
        if self._takes_over:
            yield "takes over", "the backup; if the old cluster still runs, it loses it"

    def _change_rows(self) -> Iterator[tuple[str, str]]:
        plan = self._plan
        yield "operator", self._work.operator
        if plan.writes_kit:
            yield "recovery kit", self._work.kit
        yield "writes", ", ".join(map(str, steps.changed_files(plan)))
        if plan.task is not Task.UPDATE or self._preflight.new_peers:
            yield "owner", f"the user {system.USER} gets the directories above"
        if self._restarts_service:
            waits = self._waits_for_others
            yield "restart", "once the other machines can spare this one" if waits else "clients must wait"

    def file_previews(self) -> Iterator[str]:
        """Show the files that would be written, for --dry-run. Secrets are hidden."""
        for path, text in steps.changed_files(self._plan).items():
            yield f"\n--- {path}"
            if path == self._plan.host.config_file:
                for name, value in self._plan.changes.items():
                    shown = "(hidden)" if name in ("code-hook", "smtp", KEY_COMMAND) else value
                    yield f"# without {name}" if value is None else toml_assignment(name, shown)
            else:
                yield "(hidden)" if path.parent == system.ETC else text.rstrip()

    @property
    def _restarts_service(self) -> bool:
        return self._preflight.is_running and bool(self._work.restart or steps.changed_files(self._plan))

    @property
    def _waits_for_others(self) -> bool:
        """Whether the cluster can survive without one machine, so that it is worth waiting for a safe moment to
        restart."""
        return self._ring is not None and survives(checks.balanced_ring(self._ring)).zones > 0

    def run_live_checks(self) -> None:
        """Run the checks that write a test file, send a test alert or wait. They come after the user's confirmation."""
        plan, name = self._plan, self._work.backup
        was_probed = plan.is_repeated and not plan.writes_kit  # by the interrupted run, for the same kit
        adds_backup = name and plan.task is not Task.RESTORE and name not in plan.existing_backups
        starts_over = plan.backup_choice == (BackupChange.RESTART, name)  # because its place was found empty
        if (adds_backup and not was_probed) or starts_over:
            asyncio.run(checks.probe_target(plan.kit.backups[name]))
        # Apart from a certificate, the only secrets that a user can give are alert addresses and the SMTP password.
        has_new_alert_settings = plan.answers.smtp or plan.answers.secrets.keys() - CERTIFICATE
        if self._work.tries_alerts and has_new_alert_settings:
            asyncio.run(self._preflight.send_test_alert())
        if self._restarts_service and self._waits_for_others:
            steps.wait_until_safe_to_stop(plan.host)

    # --- the changes

    def apply(self) -> int:
        """Make the changes, verify them, and return the exit code, which is the worst of all stages."""
        plan, work, state = self._plan, self._work, self._state
        host = self._start_service()
        exit_codes = [self._wait_for_zone(host), self._restore_and_add_backups(host)]
        if self._concerns_restore and not state.is_restore_complete:  # it partly failed, or left data out
            exit_codes.append(PARTLY)
        sign_in_link = steps.make_operator(host, work.operator) if work.operator else ""

        has_kit = work.kit or plan.input_kit.backups  # a new one, or the user's if that names backups
        can_test_kit = has_kit and not plan.missing_secret
        storage_code = verify.check_storage(host, plan.kit if can_test_kit else None)
        exit_codes += [storage_code, self._check_alerts(host)]
        if plan.task is Task.JOIN:  # with one more machine, another erasure code may survive the loss of one
            verify.offer_safer_code(host)
        exit_codes.append(verify.report_health(host))

        advice = plan.kit_advice(observe_kits(state), is_verified=storage_code == DONE)
        lines = [*self._closing_lines(host, sign_in_link), *messages.advice_lines(advice)]
        print(clean_lines("\n".join(lines)), flush=True)
        state.work = PendingWork()
        state.save()
        return max(exit_codes)

    def _start_service(self) -> Host:
        """Write the kit and the configuration, and start the service. Return a new snapshot of the machine."""
        plan, work, state = self._plan, self._work, self._state
        if plan.writes_kit:
            steps.write_kit(plan)
        host = steps.write_and_start(plan, self._preflight.directories)
        if plan.task.creates_cluster and not work.has_root_key:  # unless an interrupted run has done this
            host = steps.finish_bootstrap(plan, host)
        if not plan.knows_backups:
            host = self._complete_plan(host)
        if state.drill or state.is_drill_ending:
            steps.switch_webhooks(host, "pause" if state.drill else "resume")
        if warning := steps.write_root_profile(host):
            plan.warnings.append(warning)
        return host

    def _wait_for_zone(self, host: Host) -> int:
        """If --zone was given, wait until the disks have moved into that zone. Return an exit code."""
        if self._plan.has_chosen_zone and (warning := steps.wait_for_zone(host)):
            self._plan.warnings.append(warning)
            return PARTLY
        return DONE

    def _check_alerts(self, host: Host) -> int:
        if self._work.tries_alerts and "alert" in host.secrets:
            try:
                verify.check_alerts(host)
            except Unavailable as error:
                self._plan.warnings.append(f"{error}; correct that with --alert")
                return PARTLY
        return DONE

    def _complete_plan(self, host: Host) -> Host:
        """Make and apply the decisions that had to wait for the cluster to answer."""
        plan = self._plan
        plan.apply_host(host)
        plan.apply_cluster(steps.retry_if_unavailable(observe_cluster)(host, PATIENCE_S))
        self._decide_kit()
        if plan.writes_kit:
            steps.write_kit(plan)
        return steps.write_and_start(plan, [])

    def _restore_and_add_backups(self, host: Host) -> int:
        """Run the restore, if any. Then add, restart or take over the backup. Return an exit code."""
        plan, work, state = self._plan, self._work, self._state
        exit_code = DONE
        if self._restore:
            exit_code = self._run_restore(self._restore, host)
            # The restore is done, so a later run is a mere update. Only the takeover may still be pending.
            state.inherits = "" if state.target_at else work.backup
            work.task, work.backup = Task.UPDATE, ""
            state.is_incomplete = exit_code != DONE
            state.save()
        if plan.backup_choice:  # --backup was given
            change, name = plan.backup_choice
            if change is BackupChange.RESTART:  # the backup is added again below
                steps.remove_backup(host, name)
            elif change is BackupChange.KEEP and name in plan.existing_backups:
                target = plan.kit.backups[name]
                if target.machine:  # it is a folder, whose disk may have been replaced
                    steps.revalidate_backup(host, name, target)
        if work.backup and (warning := steps.add_backup(plan, host, work.backup, takes_over=False)):
            plan.warnings.append(warning)
            exit_code = PARTLY
        if state.inherits in plan.kit.backups and not state.drill:
            try:
                warning = steps.add_backup(plan, host, state.inherits, takes_over=True)
                if warning and warning not in "".join(plan.warnings):  # `check` may have given it already
                    plan.warnings.append(warning)
            except (Conflict, NotFound) as error:
                plan.warnings.append(f"the backup is not taken over ({error}); {_ADD_BACKUP_ADVICE}")
                exit_code, state.is_incomplete = PARTLY, True
            state.inherits = ""
        return exit_code

    def _run_restore(self, restore: RestoreCommand, host: Host) -> int:
        with local_client(host.peer, PATIENCE_S, host.secrets[ROOT]) as client:
            if MASTER in host.secrets:
                # Encrypt the restored buckets. That is not yet the default if the cluster was created without this key.
                client.encryption(new_buckets=True)
            try:
                exit_code = restore.run(client, RESTORE_JOBS, dry_run=False)
            except Conflict as error:
                if error.code != "ClusterNotEmpty":
                    raise
                raise messages.restore_refused_error(str(error)) from None
        if restore.is_refused:
            raise messages.restore_refused_error("this restore cannot be repeated, for the reason above")
        if not restore.is_finished:
            raise Unavailable("the restore is not finished")
        return exit_code

    def _closing_lines(self, host: Host, link: str) -> Iterator[str]:
        yield from (f"warning: {warning}" for warning in self._plan.warnings)
        if self._ring and self._ring.format_level < READS:  # this version supports a newer storage format
            yield "When all machines run this version: sudo atoll ring upgrade"
        if self._work.task is Task.JOIN and host.peer.tls_cert:
            yield f"Add {host.lan_address(host.peer)} to the DNS records of your certificate, and renew it here, too."
        if "tls-cert" in self._plan.secret_files:
            yield _RENEWAL_ADVICE.format(
                user=system.USER, certificate=host.peer.tls_cert, key=host.peer.tls_key
            )
        if is_loopback(host.peer.host) and not host.peer.public_url:
            yield "Only this machine reaches Atoll. For others, with TLS: sudo atoll setup --name NAME-OR-ADDRESS"
        if host.has_lost_address(public_host := host_of(host.peer.public_url)):
            yield f"Links lead to {public_host}, which this machine no longer has: sudo atoll setup --name NAME-OR-ADDRESS"
        if self._work.task is Task.REINSTALL and not self._plan.has_own_kit:
            yield "Encryption is as it was. For more, run setup again with --operator, --backup or --alert."
        if self._state.drill:
            yield messages.DRILL
        url = host.url_for_users(link or links_url(host.peer))
        yield f"\nSign in as {self._work.operator}: {url}" if link else f"\nThe page: {url}"
        if link and host.peer.tls:  # Atoll issues its own certificate
            yield _OWN_CERTIFICATE_NOTICE
