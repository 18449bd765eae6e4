"""Runs `atoll setup` for one plan: checks it, describes it to the user, applies it, and verifies the result."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, suppress

from atoll.errors import AtollError, Unavailable
from peer.runtime.machine import database_moves
from ring.space import survives
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import clean_lines
from tools.clikit.recovery_kit import CERTIFICATE
from tools.clikit.setup_state import PendingWork, Task
from tools.restoring.command import RestoreCommand
from tools.setup import checks, from_backup, messages, plan_backups, plan_kit, steps, summary, system, verify
from tools.setup.backup_rules import BackupChange
from tools.setup.drill_rules import concerns_restore
from tools.setup.facts import BackupAtPlace, PlaceStatus, observe_cluster, observe_kits, observe_place
from tools.setup.host import PATIENCE_S, Host
from tools.setup.plan import SetupPlan

QUERY_TIMEOUT_S = 10.0


class SetupRun(ExitStack):
    """Call `check`, show `summary_lines`, and after confirmation call `run_live_checks` and `apply`.

    Only `apply` changes the machine. The run is a context manager, because a restore keeps its backup open from `check`
    on.
    """

    def __init__(self, plan: SetupPlan) -> None:
        super().__init__()
        self._plan = plan
        self._restore: RestoreCommand | None = None  # set if this run restores a backup
        self._concerns_restore = False
        """Whether the user's command is one that restores or ends a drill. Only such a command reports missing data."""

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
        plan_backups.apply_backup_option(plan, self._probe_requested_place())
        if plan.task is Task.RESTORE:
            self._restore = from_backup.prepare_restore(plan, self._preflight.planned_ring, resources=self)
        from_backup.prepare_takeover(plan)
        self._concerns_restore = concerns_restore(plan.state, plan.facts.given_kit, plan.answers.drill)
        if self._concerns_restore:
            from_backup.warn_of_gaps(plan)
        used_folders = set(plan.state.folders)  # the backup folders before this run adds any
        for folder in plan_backups.assign_folders(plan):
            self._preflight.check_folder(folder)
        self._preflight.check_rows()
        self._preflight.check_replaceable(used_folders)
        # The kit must list the cluster's backups. If the cluster does not answer yet, `_complete_plan` decides later.
        if plan.knows_backups:
            self._decide_kit()

    def _probe_requested_place(self) -> PlaceStatus | BackupAtPlace:
        """If the cluster is running, see what is stored at the place that --backup names."""
        plan = self._plan
        if plan.cluster and (requested := plan_backups.requested_backup(plan)):
            is_test_installation = bool(plan.options.get("trial"))
            return observe_place(requested, is_test_installation)
        return PlaceStatus.UNKNOWN

    def _decide_kit(self) -> None:
        plan = self._plan
        for name, backup in plan.kit.backups.items():
            # A backup to a folder names its machine only by zone, and several machines can share a zone.
            zone = backup.machine
            if plan.cluster and zone in plan.cluster.shared_zones:
                plan.warnings.append(messages.shared_folder_warning(name, zone))
        plan_kit.decide_kit(plan)
        if plan.writes_kit:
            self._preflight.check_kit()

    def summary_lines(self) -> Iterator[str]:
        if not self._restarts_service:
            restart_text = ""
        elif self._waits_for_others:
            restart_text = "once the other machines can spare this one"
        else:
            restart_text = "clients must wait"
        return summary.plan_lines(self._plan, self._preflight, restart_text)

    @property
    def _restarts_service(self) -> bool:
        is_restart_pending = self._plan.work.restart  # an interrupted run has changed the service's files
        return self._preflight.is_running and bool(
            is_restart_pending or self._has_moves or steps.changed_files(self._plan)
        )

    @property
    def _has_moves(self) -> bool:
        return bool(self._preflight.move_plan and self._preflight.move_plan.moves)

    @property
    def _waits_for_others(self) -> bool:
        """Whether the cluster can survive without one machine, so that it is worth waiting for a safe moment to
        restart."""
        if self._preflight.versions.is_left_behind:
            return False
        return self._ring is not None and survives(checks.balanced_ring(self._ring)).zones > 0

    def run_live_checks(self) -> None:
        """Run the checks that write a test file, send a test alert or wait. They come after the user's confirmation."""
        plan = self._plan
        if self._must_test_backup_place():
            asyncio.run(checks.probe_target(plan.kit.backups[plan.work.backup]))
        # Apart from a certificate, the only secrets that a user can give are alert addresses and the SMTP password.
        has_new_alert_settings = plan.answers.smtp or plan.answers.secrets.keys() - CERTIFICATE
        if plan.work.tries_alerts and has_new_alert_settings:
            asyncio.run(self._preflight.send_test_alert())
        if self._restarts_service and self._waits_for_others:
            steps.wait_until_safe_to_stop(plan.host)

    def _must_test_backup_place(self) -> bool:
        plan = self._plan
        name = plan.work.backup  # the backup that this run adds or restores, or ""
        if plan.backup_choice == (BackupChange.RESTART, name):  # its place was found empty, so it starts over
            return True
        adds_backup = bool(name) and plan.task is not Task.RESTORE and name not in plan.existing_backups
        # A run tests the place before it writes the kit, which lists the place. So if the kit of an interrupted run is
        # still up to date, that run has tested this very place.
        was_tested = plan.continues_interrupted_run and not plan.writes_kit
        return adds_backup and not was_tested

    # --- the changes

    def apply(self) -> int:
        """Make the changes, verify them, and return the exit code, which is the worst of all stages."""
        plan, work, state = self._plan, self._plan.work, self._plan.state
        host = self._start_service()
        exit_codes = [self._wait_for_zone(host)]
        if plan.answers.rows and database_moves.outside(plan.answers.rows, host.disks):  # a warning says why
            exit_codes.append(PARTLY)
        if self._restore:
            exit_codes.append(from_backup.run_restore(plan, self._restore, host))
        exit_codes.append(self._set_up_backup(host))
        exit_codes.append(from_backup.take_over_if_due(plan, host))
        if self._concerns_restore and not state.is_restore_complete:  # it partly failed, or left data out
            exit_codes.append(PARTLY)
        sign_in_link = steps.make_operator(host, work.operator) if work.operator else ""

        storage_code = self._check_storage(host)
        exit_codes += [storage_code, self._check_alerts(host)]
        if plan.task is Task.JOIN:  # with one more machine, another erasure code may survive the loss of one
            verify.offer_safer_code(host)
        exit_codes.append(verify.report_health(host))

        advice = plan_kit.kit_advice(plan, observe_kits(state), is_verified=storage_code == DONE)
        lines = [*summary.closing_lines(plan, host, sign_in_link), *messages.advice_lines(advice)]
        print(clean_lines("\n".join(lines)), flush=True)
        state.work = PendingWork()  # nothing is left for the next run to finish
        system.save_state(state)
        return max(exit_codes)

    def _start_service(self) -> Host:
        """Write the kit and the configuration, and start the service. Return a new snapshot of the machine."""
        plan, work, state = self._plan, self._plan.work, self._plan.state
        if plan.writes_kit:
            steps.write_kit(plan)
        host = steps.write_and_start(plan, self._preflight.directories, self._preflight.move_plan)
        # A new cluster gets the kit's root key, the administrator's, unless an interrupted run has installed it.
        if plan.task.creates_cluster and not work.has_root_key:
            host = steps.finish_bootstrap(plan, host)
        if not plan.knows_backups:
            host = self._complete_plan(host)
        if state.drill or state.is_drill_ending:
            steps.switch_webhooks(host, "pause" if state.drill else "resume")
        if warning := steps.write_root_profile(host):  # so that `sudo atoll ...` finds the cluster
            plan.warnings.append(warning)
        return host

    def _complete_plan(self, host: Host) -> Host:
        """Make and apply the decisions that had to wait for the cluster to answer."""
        plan = self._plan
        plan.apply_host(host)
        plan.apply_cluster(steps.retry_if_unavailable(observe_cluster)(host, PATIENCE_S))
        self._decide_kit()
        if plan.writes_kit:
            steps.write_kit(plan)
        return steps.write_and_start(plan, directories=[])

    def _wait_for_zone(self, host: Host) -> int:
        """If --zone was given, wait until the disks have moved into that zone. Return an exit code."""
        if self._plan.has_chosen_zone and (warning := steps.wait_for_zone(host)):
            self._plan.warnings.append(warning)
            return PARTLY
        return DONE

    def _set_up_backup(self, host: Host) -> int:
        """Add the plan's new backup, or attend to the existing one that --backup names. Return an exit code."""
        plan = self._plan
        if plan.backup_choice:  # --backup was given
            change, name = plan.backup_choice
            # A backup that starts over is removed here. `plan.work.backup` names it too, so it is added again below.
            if change is BackupChange.RESTART:
                steps.remove_backup(host, name)
            elif change is BackupChange.KEEP and name in plan.existing_backups:
                backup = plan.kit.backups[name]
                if backup.machine:  # it is a folder, whose disk may have been replaced
                    steps.revalidate_backup(host, name, backup)
        backup_to_add = plan.work.backup
        if backup_to_add and (warning := steps.add_backup(plan, host, backup_to_add, takes_over=False)):
            plan.warnings.append(warning)
            return PARTLY
        return DONE

    def _check_storage(self, host: Host) -> int:
        """Test the storage. If the user has a complete kit, also test that it reads the backups. Return an exit code."""
        plan = self._plan
        has_written_kit = bool(plan.work.kit)  # the path of the new kit
        has_given_kit_with_backups = bool(plan.input_kit.backups)
        can_test_kit = (has_written_kit or has_given_kit_with_backups) and not plan_kit.missing_secret(plan)
        return verify.check_storage(host, plan.kit if can_test_kit else None)

    def _check_alerts(self, host: Host) -> int:
        """If the alert settings have changed, have the service send a test alert. Return an exit code."""
        if self._plan.work.tries_alerts and "alert" in host.secrets:
            try:
                verify.check_alerts(host)
            except Unavailable as error:
                self._plan.warnings.append(f"{error}; correct that with --alert")
                return PARTLY
        return DONE
