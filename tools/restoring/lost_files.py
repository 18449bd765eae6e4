"""What a target has lost of its inventory, in words; and since when that cannot be told."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from peer.backup.target.folders import Folder
from peer.backup.target.inventory import REMOVED
from peer.backup.target.inventory_check import InventoryCheck, ListedFolder, Loss
from peer.backup.target.names import ACCOUNTS, BUCKETS, folder_of, key_of, prefix_of
from peer.errors import NotFound
from tools.clikit.output import count_text
from tools.restoring.formatting import label_of, listed, when
from tools.restoring.plan import MINUTE_US, Scope, unrecorded_contents
from tools.restoring.source import Source

NAMED_MOST = 20
MAX_ACCOUNTS = 100
MISDATED_US = 60 * MINUTE_US
_AREAS = {ACCOUNTS: "accounts", BUCKETS: "the settings of buckets"}


def search(
    source: Source,
    prefixes: Sequence[str],
    take: Callable[[ListedFolder | Loss], None],
    anew: Callable[[], None],
) -> InventoryCheck:
    """Give `take` all that a check finds. If the cluster replaces the inventory meanwhile, it calls `anew` and begins
    again."""
    for attempts_left in (2, 1, 0):
        check, found = source.check_inventory(prefixes)
        try:
            for one in found:
                take(one)
        except NotFound:
            if not attempts_left:
                raise
            anew()
        else:
            break
    return check


def text_of(loss: Loss) -> str:
    line = loss.line
    if line.state == REMOVED:
        what = f"the target has lost its deletion of {when(line.time_us)}, so it comes back"
    else:
        what = f"the target has lost its state of {when(line.time_us)}"
        what += "" if loss.vacant else ", so an older one takes its place"
    span = f"; that concerns only an --at before {when(loss.until_us)}" if loss.until_us else ""
    return f"{label_of(line.folder)}: {what}{span}"


def limits_of(check: InventoryCheck, at_us: int | None) -> Iterator[str]:
    """Which losses cannot be noticed."""
    yield from (str(error) for error in check.unreadable)
    if check.inventory is None:
        yield "the backup has no inventory, so files that the target has lost cannot be noticed"
        return
    yield f"the inventory is of {when(check.inventory.time_us)}; a loss of what was copied later cannot be noticed"
    if check.is_stale:
        yield f"it was pruned since, so a loss of keys from before {when(check.pruned_us)} cannot be noticed either"
    elif at_us is not None and at_us < check.since_us:
        yield f"the inventories begin on {when(check.since_us)}; what the target had lost by then cannot be noticed either"


class LostFiles:
    """What a restore to a time lacks: of everything, or of a bucket's settings and of these keys in it."""

    def __init__(
        self,
        source: Source,
        scopes: Sequence[Scope],
        at_us: int | None,
        claimed_us: int,
        counted: Callable[[], None],
        *,
        with_past: bool = False,
    ) -> None:
        """`with_past`: the restore also needs states from before its time."""
        self._with_past, self._now_us = with_past, time.time_ns() // 1000
        self._at_us, self._claimed_us, self._counted = at_us, claimed_us, counted
        self._from_versions = source.target_at_us is not None
        self._exact = {folder_of(BUCKETS, one.bucket.encode()) for one in scopes}
        self._exact |= {folder_of(one.bucket, one.name.encode()) for one in scopes if not one.folder}
        self._folders = [one for one in scopes if one.folder]
        wide = tuple(prefix_of(one.bucket, one.name.encode()) for one in self._folders)
        prefixes = [*wide, *sorted(name for name in self._exact if not name.startswith(wide))]
        self._reset()
        self._audit = search(source, prefixes, self._take, self._reset)

    def _reset(self) -> None:
        self._named: list[str] = []
        self._unrecorded: set[str] = set()
        """Folders that the restore itself names, for a content without a record."""
        self._counts = Counter[str]()
        self._misdated = 0
        self.accounts: list[str] = []
        """The first folders of accounts of which nothing is left."""

    def _take(self, found: ListedFolder | Loss) -> None:
        if isinstance(found, ListedFolder):
            self._misdated += self._wanted(found.folder.name) and self._is_misdated(found.folder)
            if len(self._unrecorded) < NAMED_MOST and unrecorded_contents(
                found.folder, self._at_us, self._claimed_us
            ):
                self._unrecorded.add(found.folder.name)
            self._counted()
        elif self._wanted(found.line.folder) and self._is_needed(found):
            self._counts[area := key_of(found.line.folder)[0]] += 1
            if area == ACCOUNTS and found.vacant and len(self.accounts) < MAX_ACCOUNTS:
                self.accounts.append(found.line.folder)
            if len(self._named) < NAMED_MOST and found.line.folder not in self._unrecorded:
                self._named.append(text_of(found._replace(until_us=0)))

    def _is_needed(self, loss: Loss) -> bool:
        if self._with_past:
            return self._at_us is None or loss.line.time_us <= self._at_us
        return loss.line._replace(until_us=loss.until_us).spans(self._at_us)

    def _wanted(self, name: str) -> bool:
        return (
            not self._exact or name in self._exact or any(one.may_hold(Folder(name)) for one in self._folders)
        )

    def _is_misdated(self, folder: Folder) -> bool:
        """Whether a file may be from before the time, but bears a much later one. A folder has the same clock as its
        cluster, so there only the reader's clock shows that."""
        return self._at_us is not None and any(
            folder.entries[file].modified_us <= self._at_us < file.time_us - MISDATED_US
            or max(self._at_us, self._now_us + MISDATED_US) < file.time_us
            for files in folder.slots.values()
            for file in files
        )

    @property
    def count(self) -> int:
        return self._counts.total()

    @property
    def areas(self) -> set[str]:
        return set(self._counts)

    def lines(self) -> Iterator[str]:
        yield from (f"note: {text}" for text in limits_of(self._audit, self._at_us))
        yield from (f"atoll: {text}" for text in sorted(self._named))

    def caveats(self) -> Iterator[str]:
        if self._counts:
            areas = [f"{count:,} in {_AREAS.get(area, area)}" for area, count in self._counts.most_common()]
            more = "; `atoll backup check --from` names all" if self.count > NAMED_MOST else ""
            lost = count_text(self.count, "version")
            yield f"the target has lost {lost} of its inventory: {listed(areas, NAMED_MOST)}{more}"
        if self._audit.inventory is None and self._audit.unreadable:
            yield "no inventory can be read, so the backup may lack anything"
        elif self._audit.inventory is None and self._from_versions:
            yield "the store has no inventory of that time, so any file that was changed or deleted since may be missing"
        if self._misdated:
            yield (
                f"a wrong clock has dated changes of {count_text(self._misdated, 'key')} in the future, so --at gives "
                "the state before them; without --at you get the newest"
            )
