"""Writes a new inventory to the target.

A line's span is **open** if its `until_us` is 0. The new inventory has a line for each file that the target lists now. It
also carries over, marked as lost, the lines of the previous inventory whose files are missing.

INVENTORY-3  A lost file stays in the inventories until its span is older than the retention period, or a new copy of the
    same state has replaced it. An open span of a lost file ends when the cluster is found not to have that version any more.
INVENTORY-4  Pruning deletes the files that were superseded before a time, its horizon. An inventory that is older than the
    horizon is **stale**: a missing file may be lost or pruned. So the inventory is renewed before such a pruning. Renewing
    it afterwards would be too late to notice earlier losses.
"""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable

from peer.base.times import SECOND_US, iso_time
from peer.replication.env import Env
from peer.services.backup.instance import BackupInstance, BucketNotCovered
from peer.services.backup.items import items_of
from peer.services.backup.leader.comparison_listing import TargetListing
from peer.services.backup.options import Options
from peer.services.backup.target import inventory
from peer.services.backup.target.folders import Horizon
from peer.services.backup.target.inventory import Line
from peer.services.backup.target.inventory_check import FolderLines, InventoryCheck, Loss
from peer.services.backup.target.names import slot_of
from peer.services.backup.target.recordings import BufferedScratch
from peer.services.backup.target.records import close_stream
from peer.services.backup.target.store import TargetError

log = logging.getLogger("peer.backup.leader.stocktaking")  # the name appears in logs, so it must not change


class InventoryWriter:
    def __init__(
        self,
        env: Env,
        options: Options,
        target: BackupInstance,
        pause: Callable[[], Awaitable[None]],
        report_loss: Callable[[str, str], None],
        before_replacing: Callable[[int], Awaitable[None]],
        repeats_losses: bool,
    ) -> None:
        """`pause` is awaited between small steps. `report_loss(folder, description)` is called for each new loss that
        copying cannot repair, with an empty folder for a damaged inventory; with `repeats_losses`, for known ones too."""
        self._env = env
        self._options = options
        self._target = target
        """Despite its name, this reads both sides: `store` is the target, and `area(name)` has keys in the cluster."""
        self._pause = pause
        self._report_loss = report_loss
        self._before_replacing = before_replacing
        self._repeats_losses = repeats_losses
        self.keys_lost_earlier, self._last_lost_folder = 0, ""  # losses that were reported before
        self._clock_offset_us = 0
        """The new inventory's time minus the monotonic clock. It lets `_line_for_loss` continue on the inventory's clock."""
        self._listing: Callable[[], AsyncIterator[FolderLines]] | None = None
        self._listed_us = self._listed_after_number = 0

    async def use_listing(self, listing: Callable[[], AsyncIterator[FolderLines]]) -> None:
        """Write the next inventories from the caller's listing, which must begin after this call."""
        inventories = await inventory.list_inventories(self._target.store)
        self._listed_after_number = inventories[0].number if inventories else 0
        self._listed_us = min(self._env.wall_us(), await self._target.store.now_us())
        self._listing = listing

    def forget_listing(self) -> None:
        self._listing = None

    async def is_due_before(self, horizon: Horizon) -> bool:
        """Whether pruning up to `horizon` would make the newest inventory stale (INVENTORY-4)."""
        inventories = await inventory.list_inventories(self._target.store)
        if not inventories:
            return False
        newest_us = inventories[0].time_us
        horizon_us = max(horizon.named_us, horizon.listed_us)  # the later of two clocks: cluster's, target's
        # An inventory that is dated in the future is renewed too, because it would never appear stale.
        return newest_us <= horizon_us or newest_us > await self._target.store.now_us()

    async def write(self) -> None:
        """Compare the target's files with the previous inventory, report losses, and write the new inventory.

        A full target keeps its previous inventory. That is no error, so that pruning can go on and free space."""
        store = self._target.store
        if self._target.held:  # the backup waits for an operator's confirmation
            return
        time_us = min(self._env.wall_us(), await store.now_us())
        self._clock_offset_us = time_us - round(self._env.now() * SECOND_US)
        check = InventoryCheck(store, pause=self._pause, lister=self._target.copier.lister)
        await check.open()
        await self._before_replacing(check.inventory.time_us if check.inventory and not check.is_stale else 0)
        for error in check.unreadable:
            if error.cause == "damaged":
                self._report_loss("", str(error))
        # If somebody else has written an inventory since the listing began, its new files would seem lost.
        is_in_order = (
            check.number == self._listed_after_number and check.pruned_us < self._listed_us <= time_us
        )
        if self._listing and is_in_order:
            listing, time_us = self._listing, self._listed_us
        else:
            self.forget_listing()
            listing = TargetListing(self._target, BufferedScratch(None), self._pause, retry=None).current
        self.keys_lost_earlier, self._last_lost_folder = 0, ""
        lines = self._new_lines(check, check.run_with(listing))
        # The header says since when losses would have been noticed. Without a usable previous inventory, that is now.
        since_us = time_us if check.inventory is None or check.is_stale else check.since_us
        await self._require_own_target()
        try:
            nonce = self._env.rng.getrandbits(64)
            await inventory.write(store, check.number + 1, time_us, nonce, since_us, lines)
        except TargetError as error:
            if error.cause != "full":
                raise
            log.warning("backup %s: its target gets no new inventory: %s", self._target.backup.name, error)
            return
        self._listed_after_number = check.number + 1
        await self._require_own_target()
        await inventory.delete_old(store, check.inventory)

    async def _require_own_target(self) -> None:
        """Raise if the target is gone, or another cluster now writes to it."""
        await self._target.require_writable(self._options.guard_s)

    async def delete_previous(self) -> None:
        """Free space at a full target by deleting the inventories before the newest readable one."""
        check = InventoryCheck(self._target.store, pause=self._pause)
        await check.open()
        await inventory.delete_old(self._target.store, check.inventory)

    async def _new_lines(
        self, check: InventoryCheck, results: AsyncIterator[FolderLines | Loss]
    ) -> AsyncIterator[Line]:
        try:
            async for result in results:
                if isinstance(result, Loss):
                    yield await self._line_for_loss(result)
                else:
                    for line in filter(check.is_needed, result.lines):
                        yield line
        finally:
            await close_stream(results)

    async def _line_for_loss(self, loss: Loss) -> Line:
        """Return the new line for a lost file (INVENTORY-3). Report the loss once copying can no longer repair it."""
        line = loss.line  # as the previous inventory has it
        until_us = loss.until_us  # the end of the span by the files that the target has now, or 0
        target_lacks_version = loss.vacant  # not even an older state of it is left
        if not until_us and target_lacks_version and not await self._is_in_cluster(line):
            # The version was deleted, so no later file will ever end the span. End it now.
            now_us = self._clock_offset_us + round(self._env.now() * SECOND_US)
            until_us = max(now_us, line.time_us + 1)
        was_copied_again = loss.repeated
        # While the span is open, the cluster can still supply the state.
        is_lost_for_good = until_us != 0 and not was_copied_again
        was_reported = line.lost and line.until_us != 0 and not self._repeats_losses
        if is_lost_for_good and not was_reported:
            description = (
                f"the target has lost its state of {iso_time(line.time_us)}, which cannot be copied again"
            )
            self._report_loss(line.folder, description)
        elif is_lost_for_good and line.folder != self._last_lost_folder:  # a key's losses follow each other
            self.keys_lost_earlier, self._last_lost_folder = self.keys_lost_earlier + 1, line.folder
        return line._replace(until_us=until_us, lost=True)

    async def _is_in_cluster(self, line: Line) -> bool:
        names = self._target.copier.names
        area_name, key, is_full_key = names.key_of(line.folder)
        area = self._target.area(area_name)
        if not is_full_key:  # the folder's name has only a prefix of a long key
            matches = {
                candidate
                async for candidate, _ in area.scan(key)
                if names.folder_of(area_name, candidate) == line.folder
            }
            if not matches:
                return False
            key = matches.pop()
        try:
            # A slot is a version's id, or "null" for a version that was written without versioning.
            return any({slot_of(item.version, item.null) == line.slot async for item in items_of(area, key)})
        except BucketNotCovered:  # the bucket is no longer backed up
            return False
