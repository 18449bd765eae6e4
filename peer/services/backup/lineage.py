"""Detects that a cluster is older than its backup (BACKUP-6), so that it does not overwrite newer data with older.

That happens if the cluster was started from a disk snapshot, or if a clone of it has written to the same target. Such
copies share the cluster's id, so they are told apart by **serials**: numbered, empty files at the target. The cluster
records its own serials in a row, the ledger. After writing a serial, it deletes the older ones from the target.

LINEAGE-1  Each claim gets a serial: the next number, with a nonce. The serial is recorded in the ledger, then written to the
    target, and only then is the claim written. So neither a crash nor a lost reply leaves a serial at the target that the
    cluster does not know.
LINEAGE-2  If the target's highest serial is not recorded, another copy of the cluster wrote it. No clock is involved. The
    exception is a serial below all recorded ones: then the target is merely behind, and may be written.
LINEAGE-3  An operator's confirmation writes a still higher serial, which stops all other copies from writing. That serial
    is recorded in the backup's settings, not in the ledger, and so counts only once those are committed.
LINEAGE-4  A leader writes a serial before its first copy, and after a peer's clean restart. Otherwise a cluster could return
    to a snapshot with saved journals (JOURNAL-3), and would never learn of what it has copied since.
"""

from typing import Final

from atoll.errors import Conflict
from peer.base.times import SECOND_US, iso_time
from peer.replication.replica import Replica
from peer.services.backup.records import Backup, BackupTable, Ledger
from peer.services.backup.target.control import delete_all
from peer.services.backup.target.serials import Serial, read_serials
from peer.services.backup.target.store import Store

MAX_RECORDED: Final = 16
CONFIRMED: Final = "confirmed"
"""Key in `Backup.more`: the serial of the last confirmation."""


class BackupIsNewer(Conflict):
    def __init__(self, serial: Serial) -> None:
        up_to = f", up to {iso_time(serial.time_us)[:19]}Z" if serial.time_us else ""
        super().__init__(
            f"a later state or a clone of this cluster has written the target{up_to}; nothing is written there now",
            code="BackupIsNewer",
            status=409,
        )


class Lineage:
    def __init__(self, replica: Replica, backup: Backup, store: Store) -> None:
        self._env, self._cluster_id = replica.env, replica.epoch.cluster_id
        self._table = BackupTable(replica)
        self._backup_id = backup.id
        self._store = store
        confirmed = (backup.more or {}).get(CONFIRMED)
        self._confirmed = [Serial(*confirmed)] if confirmed else []
        self.confirmed_us = self._confirmed[0].time_us if confirmed else 0
        self.recorded_us = 0
        """The time of the last claim in the ledger, as of the last `check`."""
        self._has_checked = self._has_advanced = False

    async def check(self, *, everywhere: bool = False) -> list[Serial]:
        """Raise BackupIsNewer if another copy of the cluster has written the target (LINEAGE-2); else return listed serials.

        After the first check, only the serials near our last one are listed, unless `everywhere` is set or none is there.
        That is enough, because another writer has either just written the next number, or has deleted our last serial."""
        recorded, listed = await self._read_recorded(), []
        if recorded and self._has_checked and not everywhere:
            last_number = recorded[-1].number
            listed = await read_serials(self._store, self._cluster_id, (last_number, last_number + 1))
        listed = listed or await read_serials(self._store, self._cluster_id)
        if listed and listed[-1] not in recorded:
            # Another peer of this cluster may have added a serial since the first read.
            recorded = await self._read_recorded()
            target_is_behind = bool(recorded) and listed[-1].number < recorded[0].number
            if listed[-1] not in recorded and not target_is_behind:
                self._has_checked = False
                raise BackupIsNewer(listed[-1])
        self._has_checked = True
        return listed

    async def advance(self, claim_us: int = 0) -> None:
        """Write the next serial, for the claim `claim_us` (LINEAGE-1).

        Without `claim_us`, the serial repeats the time of the previous claim, and only shows that files were written."""
        old_serials = await self.check(everywhere=not self._has_advanced)
        time_us, nonce = claim_us or self.recorded_us, self._env.rng.getrandbits(64)

        def append_serial(ledger: Ledger) -> Ledger:
            serials = self._with_confirmed(ledger)
            serials.append(Serial(serials[-1].number + 1 if serials else 1, time_us, nonce))
            return ledger._replace(serials=tuple(map(list, serials[-MAX_RECORDED:])))

        ledger = await self._table.change_ledger(self._backup_id, append_serial)
        await self._store.put(Serial(*ledger.serials[-1]).name(self._cluster_id), b"")
        self.recorded_us, self._has_advanced = time_us, True
        await delete_all(self._store, [serial.name(self._cluster_id) for serial in old_serials])

    async def confirm(self) -> Serial:
        """Write the serial of an operator's confirmation (LINEAGE-3).

        Refused while this peer's clock is behind the target's last claim, because changes must be dated after it."""
        listed, now_us = await read_serials(self._store, self._cluster_id), self._env.wall_us()
        claimed_us = listed[-1].time_us if listed else 0
        if claimed_us > now_us + SECOND_US:
            raise Conflict(
                f"the target was written up to {iso_time(claimed_us)[:19]}Z, and this peer's clock shows only"
                f" {iso_time(now_us)[:19]}Z; set the clock, or if it is right, add a backup at another place",
                code="BackupIsNewer",
                status=409,
            )
        highest = max((serial.number for serial in (*listed, *await self._read_recorded())), default=0)
        serial = Serial(highest + 1, max(now_us, claimed_us), self._env.rng.getrandbits(64))
        await self._store.put(serial.name(self._cluster_id), b"")
        return serial

    async def _read_recorded(self) -> list[Serial]:
        ledger = await self._table.ledger(self._backup_id)
        self.recorded_us = Serial(*ledger.serials[-1]).time_us if ledger.serials else 0
        return self._with_confirmed(ledger)

    def _with_confirmed(self, ledger: Ledger) -> list[Serial]:
        return sorted({*map(Serial._make, ledger.serials), *self._confirmed})[-MAX_RECORDED:]
