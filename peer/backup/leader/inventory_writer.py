"""Writes a new inventory to a backup's target (its storage): the list of files by which a restore notices lost ones.

The new inventory has a line for each file that the target lists now. It also carries over, marked as lost, the lines of the
previous inventory whose files are missing. Each line says for which time span its file is the state of an object version.

INVENTORY-3  A lost file stays in the inventories until its span is older than the retention period, or the same state is at
    the target again. If the span is still open, it ends when the cluster is found not to have that version any more.
INVENTORY-4  Pruning past an inventory's time makes it stale: lost files can no longer be told from pruned ones. So the
    inventory is renewed before such a pruning, and an interrupted comparison hides no loss.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable

from peer.backup.instance import BackupInstance, BucketNotCovered
from peer.backup.items import items_of
from peer.backup.options import Options
from peer.backup.target import inventory
from peer.backup.target.folders import Horizon
from peer.backup.target.inventory import Line
from peer.backup.target.inventory_check import InventoryCheck, ListedFolder, Loss
from peer.backup.target.names import folder_of, key_of, slot_of
from peer.backup.target.store import TargetError
from peer.base.times import SECOND_US, iso_time
from peer.replication.env import Env

log = logging.getLogger("peer.backup.leader.stocktaking")  # the name appears in logs, so it must not change


class InventoryWriter:
    def __init__(
        self,
        env: Env,
        options: Options,
        target: BackupInstance,
        pause: Callable[[], Awaitable[None]],
        report_loss: Callable[[str, str], None],
    ) -> None:
        """`pause` is awaited between small steps. `report_loss(folder, description)` is called for each new loss that
        copying cannot repair, with an empty folder for a damaged inventory."""
        self._env = env
        self._options = options
        self._target = target
        self._pause = pause
        self._report_loss = report_loss
        self._clock_offset_us = 0
        """Added to the monotonic clock, it gives the time by the clock that dated the inventory."""

    async def renew_before_pruning(self, horizon: Horizon) -> None:
        """Apply INVENTORY-4. An inventory that is dated in the future is renewed too: it would never appear stale."""
        for newest in (await inventory.list_inventories(self._target.store))[:1]:
            if not max(horizon) < newest.time_us <= await self._target.store.now_us():
                await self.write()

    async def write(self) -> None:
        """A full target is no error, so that pruning can go on and free space. It keeps its previous inventory."""
        store = self._target.store
        if self._target.held:  # the backup waits for an operator's confirmation
            return
        time_us = min(self._env.wall_us(), await store.now_us())
        self._clock_offset_us = time_us - round(self._env.now() * SECOND_US)
        check = InventoryCheck(store, pause=self._pause, renews=True, lister=self._target.copier.lister)
        await check.open()
        for error in check.unreadable:
            if error.cause == "damaged":
                self._report_loss("", str(error))
        # Since this time, every inventory has been checked against its predecessor.
        since_us = time_us if check.inventory is None or check.is_stale else check.since_us
        await self._target.require_writable(self._options.guard_s)
        try:
            nonce = self._env.rng.getrandbits(64)
            await inventory.write(store, check.number + 1, time_us, nonce, since_us, self._new_lines(check))
        except TargetError as error:
            if error.cause != "full":
                raise
            log.warning("backup %s: its target gets no new inventory: %s", self._target.backup.name, error)
            return
        await self._target.require_writable(self._options.guard_s)
        await inventory.delete_old(store, check.inventory)

    async def delete_previous(self) -> None:
        """Free space at a full target. The previous inventory stays if the newest one is unreadable."""
        await (check := InventoryCheck(self._target.store, pause=self._pause)).open()
        await inventory.delete_old(self._target.store, check.inventory)

    async def _new_lines(self, check: InventoryCheck) -> AsyncIterator[Line]:
        async for result in check.run():
            for line in (
                result.lines if isinstance(result, ListedFolder) else [await self._line_for_loss(result)]
            ):
                yield line

    async def _line_for_loss(self, loss: Loss) -> Line:
        """Apply INVENTORY-3. An `until_us` of 0 means that the span is open."""
        line, until_us = loss.line, loss.until_us
        if not until_us and loss.vacant and not await self._is_in_cluster(line):
            # Neither side has the version.
            until_us = max(self._clock_offset_us + round(self._env.now() * SECOND_US), line.time_us + 1)
        # A closed span is lost for good, unless the same state was copied again. Report it only the first time.
        if until_us and not loss.repeated and not (line.lost and line.until_us):
            description = (
                f"the target has lost its state of {iso_time(line.time_us)}, which cannot be copied again"
            )
            self._report_loss(line.folder, description)
        return line._replace(until_us=until_us, lost=True)

    async def _is_in_cluster(self, line: Line) -> bool:
        """Whether the cluster still has the version that this line describes."""
        area_name, key, is_full_key = key_of(line.folder)
        area = self._target.area(area_name)
        if not is_full_key:  # the folder's name has only a prefix of a long key
            matches = {
                candidate
                async for candidate, _ in area.scan(key)
                if folder_of(area_name, candidate) == line.folder
            }
            if not matches:
                return False
            key = matches.pop()
        try:
            return any({slot_of(item.version, item.null) == line.slot async for item in items_of(area, key)})
        except BucketNotCovered:  # the bucket is no longer backed up
            return False
