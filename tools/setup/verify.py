"""The last stage of `atoll setup`: tests storage, backups and alerts, and reports health and fault tolerance.

Backups are read using only the recovery kit, which shows that the kit will work after a disaster. Functions that return an
int return an exit code.
"""

import os
import sys
from contextlib import suppress

from atoll.client.sync import Client
from atoll.errors import AtollError, Conflict, Unavailable
from peer.base.reports.cluster_status import MOVING_CODES
from peer.services.backup.target.marks import MARKER
from ring.changes import ChangeRefused
from ring.epoch import Epoch
from ring.space import survives
from ring.wishes import AUTO, with_code_choice
from tools.cli.backup.restore import opened_target
from tools.clikit.exits import DEGRADED, DONE, PARTLY, UnsafeRefusal
from tools.clikit.output import note, size_text
from tools.clikit.recovery_kit import Kit, KitTarget
from tools.clikit.session import confirm
from tools.restoring.offline.verifying import CheckCommand
from tools.setup.checks import balanced_ring, usable_capacity
from tools.setup.host import Host
from tools.setup.steps import retry_if_unavailable, wait_while

BACKUP_WARNING_CODES = {"backup_failing", "backup_late", "backup_damaged", "backup_held"}
TEST_OBJECT_BYTES = 1 << 20
SETTLE_TIMEOUT_S, BACKUP_TIMEOUT_S = 120.0, 300.0


@retry_if_unavailable
def check_storage(host: Host, kit: Kit | None) -> int:
    """Store and read a test object. While it exists, read each backup of `kit`, so that even a new cluster's backup has
    data to test."""
    bucket, body = f"atoll-setup-{host.cluster[:8]}", os.urandom(TEST_OBJECT_BYTES)
    with host.client() as client:
        client.create_bucket(bucket, shards=1)
        client.put(bucket, host.zone, body)
        if client.get(bucket, host.zone).read() != body:
            raise AtollError("a trial object came back changed; run `atoll doctor`")
        names = [backup.name for backup in client.backups() if kit and backup.name in kit.backups]
    note("ok: an object was stored and read")
    absent = [name for name in names if kit and _is_disk_absent(host, kit.backups[name])]
    for name in absent:
        note(
            f"warning: the backup {name} was not read, as its disk is not there; see `atoll backup status {name}`"
        )
    exit_codes = {name: _check_backup(host, kit, name) for name in names if kit and name not in absent}
    with host.client() as client:
        client.delete(bucket, host.zone)
        with suppress(Conflict):  # another machine is being set up
            client.delete_bucket(bucket)
        for backup in client.backups():
            if exit_codes.get(backup.name) == DONE and not backup.raw["problem"]:
                _wait_for_backup(client, backup.name)  # or a restore would bring the test object back
    return max(exit_codes.values(), default=PARTLY if absent else DONE)


def _is_disk_absent(host: Host, target: KitTarget) -> bool:
    """Whether the backup's folder is on this machine but its disk is not there, as with disks that are used in
    rotation."""
    return target.machine == host.zone and not os.path.exists(os.path.join(target.place, MARKER))


def _check_backup(host: Host, kit: Kit, name: str) -> int:
    target, advice = kit.backups[name], "run `atoll backup check --from KIT`"
    if target.machine not in ("", host.zone):
        note(f"warning: the backup {name} was not read; {advice} on {target.machine}")
        return DONE
    try:
        with host.client() as client:
            if obstacle := _wait_for_backup(client, name):
                raise Unavailable(obstacle)
        with opened_target(kit, target, None) as (source, identities):
            exit_code = CheckCommand(source, identities).run(None)
        sys.stdout.flush()
    except AtollError as error:
        note(
            f"warning: the backup {name} is not proven: {error}\nAfter `atoll backup status --wait`, {advice}"
        )
        return PARTLY
    note(
        f"warning: the backup {name} is not proven"
        if exit_code
        else f"ok: the backup {name} was read with the kit"
    )
    return exit_code


def _wait_for_backup(client: Client, name: str) -> str:
    """Wait until the backup has copied all changes up to now. Return "", or the backup's status on timeout."""
    now = client.backups()[0].as_of  # the server's clock, which every backup's status carries

    def obstacle() -> str:
        (backup,) = (backup for backup in client.backups(at_target=True) if backup.name == name)
        return (
            "" if backup.copied_up_to and backup.copied_up_to >= now else f"backup {name}: {backup.message}"
        )

    return wait_while(obstacle, BACKUP_TIMEOUT_S)


def check_alerts(host: Host) -> None:
    with host.client() as client:
        if problem := client.test_target("@alert"):
            raise Unavailable(f"the service's trial alert has not reached {problem}")
    note("ok: a trial alert was sent; see that it arrives")


def offer_safer_code(host: Host) -> None:
    """Print whether the cluster survives the loss of a machine. If it would with another erasure code, offer to
    switch."""
    current_ring = host.ring()
    if current_ring is None:
        return
    ring = balanced_ring(current_ring)  # the placement once all data has moved
    if survives(ring).zones > 0:  # how many zones may fail; a zone is a machine, or a group of machines
        note("Once the data is spread, any one machine may fail.")
        return
    recoded = _with_auto_code(ring)
    if recoded is None or survives(recoded).zones <= 0:
        note("It takes three machines until any one may fail.")  # so that two are still a majority
        return
    capacity = size_text(usable_capacity(recoded))
    benefit = f"With {recoded.code or 'copies'}, which holds {capacity}, any machine may fail"
    try:
        with host.client() as client:
            confirm(f"{benefit}, but not with {ring.code}. Switch?")
            wait_while(lambda: _try_auto_code(client), SETTLE_TIMEOUT_S)
            # This changes nothing if the code is set by now, and raises Conflict if the wait has timed out.
            client.set_code(AUTO)
            note(f"{benefit}, once the data is recoded.")
    except UnsafeRefusal, Conflict:  # the user has not confirmed, or the cluster cannot switch now
        note(f"{benefit}. When status is healthy, run: atoll ring set-code auto")


def _with_auto_code(ring: Epoch) -> Epoch | None:
    """Return the ring with the erasure code that Atoll would choose for it. None if no code is possible."""
    with suppress(ChangeRefused):
        return with_code_choice(ring, AUTO)
    return None


def _try_auto_code(client: Client) -> str:
    """Have the cluster choose its erasure code. Return "" on success, or the reason to try again later."""
    try:
        client.set_code(AUTO)
    except Conflict as error:
        if error.code == "ChangeUnderWay":
            return "waiting until the disks have joined"
        raise
    return ""


@retry_if_unavailable
def report_health(host: Host) -> int:
    """Wait for the cluster to settle, and print its health. Data that is still moving does not count as a problem."""
    with host.client() as client:
        wait_while(
            lambda: "" if client.health() == "healthy" else client.cluster().raw["summary"]["title"],
            SETTLE_TIMEOUT_S,
        )
        cluster = client.cluster().raw
    note("{title}. {told}".format_map(cluster["summary"]))
    # Reasons are the faults that make the cluster unhealthy. Of the lesser warnings, only those about backups count.
    codes = {condition["code"] for condition in cluster["reasons"]} - MOVING_CODES
    codes |= {warning["code"] for warning in cluster["warnings"]} & BACKUP_WARNING_CODES
    if codes:
        note("\n".join(f"To do: {line}" for line in cluster["summary"]["advice"]))
    return DEGRADED if codes else DONE
