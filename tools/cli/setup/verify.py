"""Tries what was set up, and says what may fail now."""

from __future__ import annotations

import os
import sys
from contextlib import suppress

from peer.backup.target.marks import MARKER
from peer.client.sync import Client
from peer.errors import AtollError, Conflict, Unavailable
from peer.status.verdict.answers import MOVING
from ring.changes import ChangeRefused
from ring.space import survives
from ring.wishes import AUTO, with_wish
from tools.cli.backup.restore import opened_target
from tools.cli.setup.checks import balanced_ring, usable_capacity
from tools.cli.setup.host import Host
from tools.cli.setup.kit import Kit, KitTarget
from tools.cli.setup.steps import retry_if_unavailable, wait_while
from tools.clikit.exits import DEGRADED, DONE, PARTLY, UnsafeRefusal
from tools.clikit.output import note, size_text
from tools.clikit.session import confirm
from tools.restoring.verifying import CheckCommand

OF_BACKUPS = {"backup_failing", "backup_late", "backup_damaged", "backup_held"}
TRIAL_BYTES = 1 << 20
SETTLE_S, COPY_S = 120.0, 300.0


@retry_if_unavailable
def check_storage(host: Host, kit: Kit | None) -> int:
    """Store and read an object, and read the backups of `kit` while they have it. Returns an exit code."""
    bucket, body = f"atoll-setup-{host.cluster[:8]}", os.urandom(TRIAL_BYTES)
    with host.client() as client:
        client.create_bucket(bucket, shards=1)
        client.put(bucket, host.name, body)
        if client.get(bucket, host.name).read() != body:
            raise AtollError("a trial object came back changed; run `atoll doctor`")
        names = [backup.name for backup in client.backups() if kit and backup.name in kit.backups]
    note("ok: an object was stored and read")
    absent = [name for name in names if kit and _is_absent(host, kit.backups[name])]
    for name in absent:
        note(
            f"warning: the backup {name} was not read, as its disk is not there; see `atoll backup status {name}`"
        )
    codes = {name: _prove_backup(host, kit, name) for name in names if kit and name not in absent}
    with host.client() as client:
        client.delete(bucket, host.name)
        with suppress(Conflict):  # another machine is being set up
            client.delete_bucket(bucket)
        for backup in client.backups():
            if codes.get(backup.name) == DONE and not backup.raw["problem"]:
                _wait_for_backup(client, backup.name)  # or a restore would bring the trial back
    return max(codes.values(), default=PARTLY if absent else DONE)


def _is_absent(host: Host, target: KitTarget) -> bool:
    """Such as the other disk of a rotation."""
    return target.machine == host.name and not os.path.exists(os.path.join(target.place, MARKER))


def _prove_backup(host: Host, kit: Kit, name: str) -> int:
    target, later = kit.backups[name], "run `atoll backup check --from KIT`"
    if target.machine not in ("", host.name):
        note(f"warning: the backup {name} was not read; {later} on {target.machine}")
        return DONE
    try:
        with host.client() as client:
            if why := _wait_for_backup(client, name):
                raise Unavailable(why)
        with opened_target(kit, target, None) as (source, identities):
            code = CheckCommand(source, identities).run(None)
        sys.stdout.flush()
    except AtollError as error:
        note(
            f"warning: the backup {name} is not proven: {error}\nAfter `atoll backup status --wait`, {later}"
        )
        return PARTLY
    note(
        f"warning: the backup {name} is not proven"
        if code
        else f"ok: the backup {name} was read with the kit"
    )
    return code


def _wait_for_backup(client: Client, name: str) -> str:
    now = client.backups()[0].as_of

    def obstacle() -> str:
        (backup,) = (backup for backup in client.backups(at_target=True) if backup.name == name)
        return (
            "" if backup.copied_up_to and backup.copied_up_to >= now else f"backup {name}: {backup.message}"
        )

    return wait_while(obstacle, COPY_S)


def check_alerts(host: Host) -> None:
    with host.client() as client:
        if problem := client.test_target("@alert"):
            raise Unavailable(f"the service's trial alert has not reached {problem}")
    note("ok: a trial alert was sent; see that it arrives")


def offer_safer_code(host: Host) -> None:
    """Say whether a machine may fail, and offer the code with which one may."""
    if (ring := host.ring()) is None:
        return
    if survives(ring := balanced_ring(ring)).zones:
        return note("Once the data is spread, any one machine may fail.")
    with suppress(ChangeRefused):
        if survives(coded := with_wish(ring, AUTO)).zones:
            how = f"With {coded.code or 'copies'}, which holds {size_text(usable_capacity(coded))}, any machine may fail"
            with suppress(UnsafeRefusal, Conflict), host.client() as client:
                confirm(f"{how}, but not with {ring.code}. Switch?")
                wait_while(lambda: _set_code(client), SETTLE_S)
                client.set_code(AUTO)
                return note(f"{how}, once the data is recoded.")
            return note(
                f"No machine may fail yet. {how}. When status is healthy, run: atoll ring set-code auto"
            )
    return note("No machine may fail yet: that takes three.")


def _set_code(client: Client) -> str:
    try:
        client.set_code(AUTO)
    except Conflict as error:
        if error.code == "ChangeUnderWay":
            return "waiting until the disks have joined"
        raise
    return ""


@retry_if_unavailable
def report_health(host: Host) -> int:
    """Data that still moves is no fault."""
    with host.client() as client:
        wait_while(
            lambda: "" if client.health() == "healthy" else client.cluster().raw["summary"]["title"], SETTLE_S
        )
        cluster = client.cluster().raw
    note("{title}. {told}".format_map(cluster["summary"]))
    codes = {condition["code"] for condition in cluster["reasons"]} - MOVING
    codes |= {warning["code"] for warning in cluster["warnings"]} & OF_BACKUPS
    if codes:
        note("\n".join(f"To do: {line}" for line in cluster["summary"]["advice"]))
    return DEGRADED if codes else DONE
