"""Notices that a cluster is older than its backup: it was started from a snapshot, or a clone has written there (BACKUP-6).

LINEAGE-1  Each claim gets a **serial**: the next number, with a nonce. It is recorded in the cluster, then written to
    the target, and only then the claim follows. So no crash and no lost answer leaves a serial that the cluster lacks.
LINEAGE-2  If the target's highest serial is not recorded, another copy of the cluster wrote it. No clock takes part.
LINEAGE-3  An operator's confirmation writes a still higher serial, which holds all other copies. It counts as recorded once
    the backup's row has it.
"""

from __future__ import annotations

from typing import Final

from peer.backup.records import Backup, BackupTable, Ledger
from peer.backup.target.marks import delete_all
from peer.backup.target.serials import Serial, read_serials
from peer.backup.target.store import Store
from peer.base.times import SECOND_US, iso_time
from peer.errors import Conflict
from peer.replication.replica import Replica

MAX_RECORDED: Final = 16
"""A lower serial than all of these is on a target that has gone back, or has refused the later ones."""
CONFIRMED: Final = "confirmed"
"""In `Backup.more`: the serial of the last confirmation."""


class BackupIsNewer(Conflict):
    def __init__(self, serial: Serial) -> None:
        up_to = f", up to {iso_time(serial.time_us)[:19]}Z" if serial.time_us else ""
        super().__init__(
            f"a later state or a clone of this cluster has written the target{up_to}; nothing is written there now",
            code="BackupIsNewer",
            status=409,
        )


class Lineage:
    """The serials of one target."""

    def __init__(self, replica: Replica, backup: Backup, store: Store) -> None:
        self._env, self._cluster = replica.env, replica.epoch.cluster_id
        self._table = BackupTable(replica)
        self._id = backup.id
        self._store = store
        confirmed = (backup.more or {}).get(CONFIRMED)
        self._confirmed = [Serial(*confirmed)] if confirmed else []
        self.confirmed_us = self._confirmed[0].time_us if confirmed else 0
        self.recorded_us = 0
        """The last claim that the cluster had recorded at the last `check`."""
        self._has_checked = self._has_advanced = False

    async def check(self, *, everywhere: bool = False) -> list[Serial]:
        """Return serials of the target, or raise BackupIsNewer (LINEAGE-2). Another writer goes on with the next number, or
        has deleted the last one, so it is mostly enough to look near that."""
        known, listed = await self._known(), []
        if known and self._has_checked and not everywhere:
            listed = await read_serials(self._store, self._cluster, (known[-1].number, known[-1].number + 1))
        listed = listed or await read_serials(self._store, self._cluster)
        if listed and listed[-1] not in known:
            known = await self._known()  # the leader may have gone on meanwhile
            if listed[-1] not in known and not (known and listed[-1].number < known[0].number):
                self._has_checked = False
                raise BackupIsNewer(listed[-1])
        self._has_checked = True
        return listed

    async def advance(self, claim_us: int = 0) -> None:
        """LINEAGE-1. Without a claim the serial stands for the files that were written since the last one."""
        earlier = await self.check(everywhere=not self._has_advanced)
        time_us, nonce = claim_us or self.recorded_us, self._env.rng.getrandbits(64)

        def record(ledger: Ledger) -> Ledger:
            known = self._with_confirmed(ledger)
            known.append(Serial(known[-1].number + 1 if known else 1, time_us, nonce))
            return ledger._replace(serials=tuple(map(list, known[-MAX_RECORDED:])))

        ledger = await self._table.change_ledger(self._id, record)
        await self._store.put(Serial(*ledger.serials[-1]).name(self._cluster), b"")
        self.recorded_us, self._has_advanced = time_us, True
        await delete_all(self._store, [serial.name(self._cluster) for serial in earlier])

    async def confirm(self) -> Serial:
        """LINEAGE-3. Refused while changes could not be dated after all that the target has."""
        listed, now_us = await read_serials(self._store, self._cluster), self._env.wall_us()
        claimed_us = listed[-1].time_us if listed else 0
        if claimed_us > now_us + SECOND_US:
            raise Conflict(
                f"the target was written up to {iso_time(claimed_us)[:19]}Z, and this peer's clock shows only"
                f" {iso_time(now_us)[:19]}Z; set the clock, or if it is right, add a backup at another place",
                code="BackupIsNewer",
                status=409,
            )
        number = max((serial.number for serial in (*listed, *await self._known())), default=0)
        serial = Serial(number + 1, max(now_us, claimed_us), self._env.rng.getrandbits(64))
        await self._store.put(serial.name(self._cluster), b"")
        return serial

    async def _known(self) -> list[Serial]:
        ledger = await self._table.ledger(self._id)
        self.recorded_us = Serial(*ledger.serials[-1]).time_us if ledger.serials else 0
        return self._with_confirmed(ledger)

    def _with_confirmed(self, ledger: Ledger) -> list[Serial]:
        return sorted({*map(Serial._make, ledger.serials), *self._confirmed})[-MAX_RECORDED:]
