"""Writes a target's next inventory, with all that the last one shows to be lost.

INVENTORY-3  A lost file stays in the inventories until its span is older than what is kept, or its state is at the target
    again. The span ends when the cluster is found not to have the version any more.
INVENTORY-4  The inventory is renewed before a pruning that would make it stale, so an interrupted comparison hides no loss.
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

log = logging.getLogger("peer.backup.leader.stocktaking")


class InventoryWriter:
    def __init__(
        self, env: Env, options: Options, target: BackupInstance, pause: Callable[[], Awaitable[None]],
        found: Callable[[str, str], None],
    ) -> None:  # fmt: skip
        """`found(folder, what)` is told of each new loss that no copy can make good; the folder may be ""."""
        self._env = env
        self._options = options
        self._target = target
        self._pause = pause
        self._found = found
        self._clock_us = 0
        """The inventory's clock, less `Env.now`."""

    async def renew_before_pruning(self, horizon: Horizon) -> None:
        """INVENTORY-4. An inventory from the future would not be known to be stale."""
        for newest in (await inventory.list_inventories(self._target.store))[:1]:
            if not max(horizon) < newest.time_us <= await self._target.store.now_us():
                await self.write()

    async def write(self) -> None:
        """A full target keeps its last inventory, so that pruning can still make room."""
        store = self._target.store
        if self._target.held:
            return
        time_us = min(self._env.wall_us(), await store.now_us())
        self._clock_us = time_us - round(self._env.now() * SECOND_US)
        check = InventoryCheck(store, pause=self._pause, renews=True, lister=self._target.copier.lister)
        await check.open()
        for error in check.unreadable:
            if error.cause == "damaged":
                self._found("", str(error))
        since_us = time_us if check.inventory is None or check.is_stale else check.since_us
        await self._target.require_writable(self._options.guard_s)
        try:
            nonce = self._env.rng.getrandbits(64)
            await inventory.write(store, check.number + 1, time_us, nonce, since_us, self._lines(check))
        except TargetError as error:
            if error.cause != "full":
                raise
            log.warning("backup %s: its target gets no new inventory: %s", self._target.backup.name, error)
            return
        await self._target.require_writable(self._options.guard_s)
        await inventory.delete_old(store, check.inventory)

    async def drop_previous(self) -> None:
        """Make room at a full target. The previous inventory stays if the newest cannot be read."""
        await (check := InventoryCheck(self._target.store, pause=self._pause)).open()
        await inventory.delete_old(self._target.store, check.inventory)

    async def _lines(self, check: InventoryCheck) -> AsyncIterator[Line]:
        async for found in check.run():
            for line in (
                found.lines if isinstance(found, ListedFolder) else [await self._line_for_loss(found)]
            ):
                yield line

    async def _line_for_loss(self, loss: Loss) -> Line:
        """INVENTORY-3."""
        line, until_us = loss.line, loss.until_us
        if not until_us and loss.vacant and not await self._is_in_cluster(line):
            until_us = max(self._clock_us + round(self._env.now() * SECOND_US), line.time_us + 1)
        if until_us and not loss.repeated and not (line.lost and line.until_us):
            what = f"the target has lost its state of {iso_time(line.time_us)}, which cannot be copied again"
            self._found(line.folder, what)
        return line._replace(until_us=until_us, lost=True)

    async def _is_in_cluster(self, line: Line) -> bool:
        name, key, whole = key_of(line.folder)
        area = self._target.area(name)
        if not whole:
            keys = {one async for one, _ in area.scan(key) if folder_of(name, one) == line.folder}
            if not keys:
                return False
            key = keys.pop()
        try:
            return any({slot_of(item.version, item.null) == line.slot async for item in items_of(area, key)})
        except BucketNotCovered:
            return False
