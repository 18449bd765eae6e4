"""One run of setup, from its plan to its last words."""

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
from tools.cli.setup import checks, messages, steps, system, verify
from tools.cli.setup.facts import PlaceStatus, observe_cluster, observe_kits, observe_place
from tools.cli.setup.host import PATIENCE_S, Host
from tools.cli.setup.kit import MASTER, ROOT, toml_assignment
from tools.cli.setup.options import KEY_COMMAND
from tools.cli.setup.plan import SetupPlan
from tools.cli.setup.rules import (
    BackupChange,
    Refusal,
    TakeoverCheck,
    concerns_restore,
    topic_of,
    topics_to_keep,
)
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

JOBS = 8
ASK_S = 10.0
_TITLES = {
    Task.UPDATE: "Run Atoll {version} on {name}",
    Task.CREATE: "Create a new cluster on {name}",
    Task.JOIN: "Add {name} to the cluster",
    Task.REINSTALL: "Start {name} as it was",
    Task.RESTORE: "Restore the backup into a new cluster on {name}",
}
_NEW_BACKUP = "add one at a new place: sudo atoll setup --from KIT --backup PLACE"
_RENEWAL = """\
Atoll uses a copy of your certificate, so renewing the original is not enough. After each renewal, run as root:
  install -C -o {user} -m 600 NEW-CERTIFICATE {certificate}
  install -C -o {user} -m 600 NEW-KEY {key}
No restart is needed. Status and --alert warn you two weeks before it expires. docs/security.md automates this."""
_OWN_CERTIFICATE = """\
Your browser warns, because the certificate is Atoll's own. It warns again when that is renewed, once a year; Chrome
does so every week. A free public certificate avoids this, and most phone apps need one: see docs/security.md."""


class SetupRun(ExitStack):
    def __init__(self, plan: SetupPlan) -> None:
        super().__init__()
        self._plan, self._state, self._work = plan, plan.state, plan.work
        self._restore: RestoreCommand | None = None
        self._reports_restore = False

    # --- before any change

    def check(self) -> None:
        plan = self._plan
        self._ring = plan.host.ring()
        self._checked = checks.Preflight(plan, self._ring)
        if self._ring:
            with suppress(AtollError):
                plan.apply_cluster(observe_cluster(plan.host, ASK_S))
        plan.check_zone()
        wanted = plan.requested_backup if plan.cluster else None
        plan.apply_backup_option(
            observe_place(wanted, bool(plan.options.get("trial"))) if wanted else PlaceStatus.UNKNOWN
        )
        if plan.task is Task.RESTORE:
            self._open_backup()
        self._check_inheritance()
        if concerns_restore(self._state, plan.facts.given_kit, plan.answers.drill):
            self._warn_of_restored_state()
        used_folders = set(self._state.folders)
        for folder in plan.assign_folders():
            self._checked.check_folder(folder)
        self._checked.check_replaceable(used_folders)
        if plan.knows_backups:
            self._decide_kit()

    def _check_inheritance(self) -> None:
        """A takeover records as deleted whatever the real cluster has stored since the drill began."""
        plan = self._plan
        if (inheritance := plan.takeover_check()) is TakeoverCheck.NONE:
            return
        target = plan.kit.backups[self._state.inherits]
        try:
            with (
                opened_target(plan.kit, target, None) as (source, identities),
                local_client(plan.host.peer, PATIENCE_S) as client,
            ):
                source.open(identities)
                verdict, better = compare(source, plan.old_backups, open_source, None, self._wanted)
                if better:
                    raise messages.newer_backup_error(better)
                plan.warnings.extend(filter(None, [check_takeover(source, client)]))
                limits = coverage_caveats(
                    source, self._wanted.at_us, may_have_others=plan.may_have_unnamed_backups
                )
                self._take_verdict(verdict._replace(caveats=verdict.caveats + limits))
        except AtollError as error:
            if inheritance is TakeoverCheck.REQUIRED:
                raise messages.takeover_error(error, target.place, self._state) from None
            plan.warnings.append(
                f"the backup at {target.place} is not taken over, and stays as it is: {error}"
            )
            plan.skip_takeover()
            self._state.is_incomplete = True

    @property
    def _wanted(self) -> Selection:
        return Selection(at_us=datetime_to_us(self._state.at) if self._state.at else None)

    def _take_verdict(self, verdict: Verdict) -> None:
        """CHOICE-1. The comparison at the end of a drill replaces what its restore has found."""
        state, lasting = self._state, topics_to_keep(verdict)
        state.left_out = {topic: texts for topic, texts in state.left_out.items() if topic in lasting}
        for caveat in verdict.caveats:
            if (text := caveat_text(caveat)) not in (
                texts := state.left_out.setdefault(topic_of(caveat), [])
            ):
                texts.append(text)
        state.is_incomplete &= self._plan.is_repeated
        self._plan.warnings += map(caveat_text, verdict.notes)

    def _warn_of_restored_state(self) -> None:
        plan, state, work = self._plan, self._state, self._work
        if state.target_at:
            plan.warnings.append(target_at_text(datetime_to_us(state.target_at)))
        self._reports_restore = True
        plan.warnings += [text for texts in state.left_out.values() for text in texts]
        if state.is_incomplete:
            plan.warnings.append(messages.INCOMPLETE)
        elif work.resumes and not (state.inherits or self._restore):
            plan.warnings.append(messages.NOT_COMPARED)
        has_backup = plan.existing_backups or (work.backup and not self._restore)
        if not (state.drill or self._takes_over or has_backup) and plan.knows_backups:
            plan.warnings.append(f"this cluster has no backup; {_NEW_BACKUP}")

    @property
    def _takes_over(self) -> bool:
        state = self._state
        return self._work.resumes and bool(state.inherits or (self._restore and not state.target_at))

    def _decide_kit(self) -> None:
        plan = self._plan
        for name, target in plan.kit.backups.items():
            if plan.cluster and target.machine in plan.cluster.shared_zones:
                plan.warnings.append(messages.shared_folder_warning(name, target.machine))
        plan.decide_kit()
        if plan.writes_kit:
            self._checked.check_kit()

    def _open_backup(self) -> None:
        plan, work, kit = self._plan, self._work, self._plan.kit
        if not kit.backups:
            raise messages.refusal_error(Refusal.NO_BACKUP_IN_KIT, plan.facts, self._state)
        state, verdict = self._state, None
        if not (name := work.backup):
            name, verdict = choose_target(kit, state.target_at, self._wanted)
        plan.restore_only(name)
        try:
            source, identities = self.enter_context(
                opened_target(kit, kit.backups[work.backup], self._state.target_at)
            )
            self._restore = RestoreCommand(
                source, identities, state.at, [], ["--from", "KIT"], suggests_backup=False
            )
        except AtollError:
            note(
                "if the backup has moved, give --backup PLACE; if its credentials have changed, --backup-credentials-file"
            )
            raise
        self._restore.prepare(None, None)
        if verdict is None:
            verdict = compare(source, plan.old_backups, open_source, state.target_at, self._wanted).verdict
        if plan.may_have_unnamed_backups:
            limits = coverage_caveats(source, self._wanted.at_us, may_have_others=True)
            verdict.caveats.extend(caveat for caveat in limits if caveat.kind is CaveatKind.OTHERS_UNNAMED)
        self._take_verdict(verdict)
        if (
            self._takes_over
            and state.at
            and (warning := later_files_warning(source, datetime_to_us(state.at)))
        ):
            plan.warnings.append(warning)
        if (ring := self._checked.planned_ring) and self._restore.size > checks.usable_capacity(ring):
            plan.warnings.append(
                "the backup is larger than these disks; when they are full, add more and repeat this"
            )

    def summary_lines(self) -> Iterator[str]:
        """The plan, for people."""
        plan, kit, ring = self._plan, self._plan.kit, self._checked.planned_ring
        yield _TITLES[plan.task].format(name=plan.host.name, version=__version__) + ":"
        rows = {"disks": ", ".join(map(str, plan.host.disks)), "advertises": plan.answers.advertise or ""}
        rows["zone"] = f"{plan.facts.host.name} becomes {plan.host.name}; data may move" * plan.changes_zone
        if ring:
            copies = "1 copy" if ring.table.width == 1 else f"{ring.table.width} copies"
            rows["room"] = (
                f"about {size_text(checks.usable_capacity(ring))} in all, as {f'code {ring.code}' if ring.code else copies}"
            )
            is_mirror = len(ring.members) == ring.table.width == 2 and len(plan.host.disks) == 2
            rows["may fail"] = messages.MIRROR if is_mirror else str(survives(ring))
        if plan.task.creates_cluster:
            rows["encryption"] = "on" if MASTER in kit.secrets else "off"
        if plan.knows_backups:
            rows["backup"] = ", ".join(target.to for target in kit.backups.values()) or "none"
        rows["alerts"] = "on" if "alert" in kit.secrets and not self._state.drill else "none"
        rows["drill"] = "only reads the backup; no alerts, mails or webhooks" * self._state.drill
        rows["takes over"] = "the backup; if the old cluster still runs, it loses it" * self._takes_over
        rows["operator"] = self._work.operator
        rows["recovery kit"] = self._work.kit * plan.writes_kit
        rows["writes"] = ", ".join(map(str, steps.changed_files(plan)))
        rows["owner"] = f"the user {system.USER} gets the directories above" * bool(
            plan.task is not Task.UPDATE or self._checked.new_peers
        )
        if self._restarts_service:
            rows["restart"] = (
                "once the other machines can spare this one"
                if self._waits_for_others
                else "clients must wait"
            )
        yield from (f"  {title:<14}{text}" for title, text in rows.items() if text)
        yield from (f"warning: {warning}" for warning in plan.warnings)

    def file_previews(self) -> Iterator[str]:
        """What would be written, without secrets."""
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
        return self._checked.is_running and bool(self._work.restart or steps.changed_files(self._plan))

    @property
    def _waits_for_others(self) -> bool:
        return self._ring is not None and survives(checks.balanced_ring(self._ring)).zones > 0

    def run_live_checks(self) -> None:
        """The checks that send something or wait."""
        plan, name = self._plan, self._work.backup
        was_tried = plan.is_repeated and not plan.writes_kit
        is_new = (
            name and plan.task is not Task.RESTORE and name not in plan.existing_backups and not was_tried
        )
        if is_new or plan.backup_choice == (BackupChange.RESTART, name):
            asyncio.run(checks.probe_target(plan.kit.backups[name]))
        if self._work.tries_alerts and (
            plan.answers.smtp or plan.answers.secrets.keys() - {"tls-cert", "tls-key"}
        ):
            asyncio.run(self._checked.send_test_alert())
        if self._restarts_service and self._waits_for_others:
            steps.wait_until_safe_to_stop(plan.host)

    # --- the changes

    def apply(self) -> int:
        plan, work, state = self._plan, self._work, self._state
        if plan.writes_kit:
            steps.write_kit(plan)
        host = steps.write_and_start(plan, self._checked.directories)
        if plan.task.creates_cluster and not work.has_root_key:
            host = steps.finish_bootstrap(plan, host)
        if not plan.knows_backups:
            host = self._catch_up(host)
        if state.drill or work.resumes:
            steps.switch_webhooks(host, "pause" if state.drill else "resume")
        if warning := steps.write_root_profile(host):
            plan.warnings.append(warning)
        codes = []
        if plan.may_share_zone and (warning := steps.wait_for_zone(host)):
            plan.warnings.append(warning)
            codes.append(PARTLY)
        codes.append(self._fill(host))
        if self._reports_restore and not state.is_restore_complete:
            codes.append(PARTLY)
        has_kit = work.kit or plan.base_kit.backups
        link = work.operator and steps.make_operator(host, work.operator)
        proven = verify.check_storage(host, plan.kit if has_kit and not plan.missing_secret else None)
        codes.append(proven)
        if work.tries_alerts and "alert" in host.secrets:
            try:
                verify.check_alerts(host)
            except Unavailable as error:
                plan.warnings.append(f"{error}; correct that with --alert")
                codes.append(PARTLY)
        if plan.task is Task.JOIN:
            verify.offer_safer_code(host)
        codes.append(verify.report_health(host))
        fates = plan.kit_advice(observe_kits(state), is_proven=proven == DONE)
        print(
            clean_lines("\n".join([*self._last_words(host, link), *messages.advice_lines(fates)])), flush=True
        )
        state.work = PendingWork()
        state.save()
        return max(codes)

    def _catch_up(self, host: Host) -> Host:
        """Do what needed an answer of the cluster."""
        plan = self._plan
        plan.apply_host(host)
        plan.apply_cluster(steps.retry_if_unavailable(observe_cluster)(host, PATIENCE_S))
        self._decide_kit()
        if plan.writes_kit:
            steps.write_kit(plan)
        return steps.write_and_start(plan, [])

    def _fill(self, host: Host) -> int:
        """Restore, and add or take over the backup."""
        plan, work, state, code = self._plan, self._work, self._state, DONE
        if self._restore:
            code = self._run_restore(self._restore, host)
            state.inherits, work.task, work.backup = (
                "" if self._state.target_at else work.backup,
                Task.UPDATE,
                "",
            )
            state.is_incomplete = code != DONE
            state.save()
        match plan.backup_choice:
            case (BackupChange.RESTART, name):
                steps.remove_backup(host, name)
            case (BackupChange.KEEP, name) if (
                name in plan.existing_backups and plan.kit.backups[name].machine
            ):
                steps.revalidate_backup(host, name, plan.kit.backups[name])
        if work.backup and (warning := steps.add_backup(plan, host, work.backup, takes_over=False)):
            plan.warnings.append(warning)
            code = PARTLY
        if state.inherits in plan.kit.backups and not state.drill:
            try:
                warning = steps.add_backup(plan, host, state.inherits, takes_over=True)
                plan.warnings += [warning] if warning and warning not in "".join(plan.warnings) else []
            except (Conflict, NotFound) as error:
                plan.warnings.append(f"the backup is not taken over ({error}); {_NEW_BACKUP}")
                code, state.is_incomplete = PARTLY, True
            state.inherits = ""
        return code

    def _run_restore(self, restore: RestoreCommand, host: Host) -> int:
        with local_client(host.peer, PATIENCE_S, host.secrets[ROOT]) as client:
            if MASTER in host.secrets:  # it may have been given after the founding
                client.encryption(new_buckets=True)
            try:
                code = restore.run(client, JOBS, dry_run=False)
            except Conflict as error:
                if error.code != "ClusterNotEmpty":
                    raise
                raise messages.restore_refused_error(str(error)) from None
        if restore.is_refused:
            raise messages.restore_refused_error("this restore cannot be repeated, for the reason above")
        if not restore.is_finished:
            raise Unavailable("the restore is not finished")
        return code

    def _last_words(self, host: Host, link: str) -> Iterator[str]:
        yield from (f"warning: {warning}" for warning in self._plan.warnings)
        if self._ring and self._ring.format_level < READS:
            yield "When all machines run this version: sudo atoll ring upgrade"
        if self._work.task is Task.JOIN and host.peer.tls_cert:
            yield f"Add {host.lan_address(host.peer)} to the DNS records of your certificate, and renew it here, too."
        if "tls-cert" in self._plan.secret_files:
            yield _RENEWAL.format(user=system.USER, certificate=host.peer.tls_cert, key=host.peer.tls_key)
        if is_loopback(host.peer.host) and not host.peer.public_url:
            yield "Only this machine reaches Atoll. For others, with TLS: sudo atoll setup --name NAME-OR-ADDRESS"
        if host.has_lost_address(named := host_of(host.peer.public_url)):
            yield f"Links lead to {named}, which this machine no longer has: sudo atoll setup --name NAME-OR-ADDRESS"
        if self._work.task is Task.REINSTALL and not self._plan.own_kit:
            yield "Encryption is as it was. For more, run setup again with --operator, --backup or --alert."
        if self._state.drill:
            yield messages.DRILL
        url = host.url_for_users(link or links_url(host.peer))
        yield f"\nSign in as {self._work.operator}: {url}" if link else f"\nThe page: {url}"
        if link and host.peer.tls:
            yield _OWN_CERTIFICATE
