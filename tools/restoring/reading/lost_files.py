"""Finds the files that a backup has lost, and formats the findings for the user.

The inventory cannot reveal every loss, for example of a file that was copied after it; `limit_notes` says which.

As it lists the keys anyway, the check also notices changes that a wrong clock has dated too late for --at to find them.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from atoll.errors import NotFound
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.inventory import REMOVED
from peer.services.backup.target.inventory_check import InventoryCheck, ListedFolder, Loss
from peer.services.backup.target.names import ACCOUNTS, BUCKETS, Names, folder_of
from tools.clikit.output import count_text
from tools.restoring.formatting import human_time, join_names
from tools.restoring.parts import Scope
from tools.restoring.reading.history import unrecorded_contents
from tools.restoring.reading.source import Source
from tools.restoring.undelete.deletion_groups import MINUTE_US

MAX_NAMED = 20
MAX_ACCOUNTS = 100
CLOCK_TOLERANCE_US = 60 * MINUTE_US
_AREA_NAMES = {ACCOUNTS: "accounts", BUCKETS: "the settings of buckets"}


def run_inventory_check(
    source: Source,
    prefixes: Sequence[str],
    on_result: Callable[[ListedFolder | Loss], None],
    on_restart: Callable[[], None],
) -> InventoryCheck:
    """Call `on_result` for each key that is listed below the prefixes (none: everywhere), and for each loss.

    If the cluster replaces the inventory during the check, this calls `on_restart` and starts over."""
    for attempts_left in (2, 1, 0):
        check, results = source.check_inventory(prefixes)
        try:
            for result in results:
                on_result(result)
        except NotFound:  # the inventory was replaced
            if not attempts_left:
                raise
            on_restart()
        else:
            break
    return check


def loss_text(loss: Loss, names: Names) -> str:
    line = loss.line  # the inventory's line for the lost file
    if line.state == REMOVED:
        text = f"the target has lost its deletion of {human_time(line.time_us)}, so it comes back"
    else:
        text = f"the target has lost its state of {human_time(line.time_us)}"
        has_older_state = not loss.vacant  # vacant: without the file, the version does not exist at that time
        text += ", so an older one takes its place" if has_older_state else ""
    period = f"; that concerns only an --at before {human_time(loss.until_us)}" if loss.until_us else ""
    return f"{names.label(line.folder)}: {text}{period}"


def limit_notes(check: InventoryCheck, at_us: int | None) -> Iterator[str]:
    """Say which losses this check cannot notice."""
    yield from (str(error) for error in check.unreadable)
    if check.inventory is None:
        yield "the backup has no inventory, so files that the target has lost cannot be noticed"
        return
    yield f"the inventory is of {human_time(check.inventory.time_us)}; a loss of what was copied later cannot be noticed"
    if check.is_stale:  # the backup has been pruned since the inventory was written
        yield f"it was pruned since, so a loss of keys from before {human_time(check.pruned_us)} cannot be noticed either"
    elif at_us is not None and at_us < check.since_us:
        yield (
            f"the inventories begin on {human_time(check.since_us)};"
            " what the target had lost by then cannot be noticed either"
        )


class LostFiles:
    """The lost files that one restore would need. Constructing it runs the check."""

    def __init__(
        self,
        source: Source,
        scopes: Sequence[Scope],
        at_us: int | None,
        last_claim_us: int,
        on_progress: Callable[[], None],
        *,
        needs_earlier_states: bool = False,
    ) -> None:
        """Check the keys in `scopes` and the settings of their buckets, or everything if there are no scopes.

        The cluster may still be copying what is newer than `last_claim_us`, so missing metadata is normal there. With
        `needs_earlier_states` (for --undelete), the loss of any state up to the restored time counts."""
        self._needs_earlier_states, self._now_us = needs_earlier_states, time.time_ns() // 1000
        self._at_us, self._last_claim_us, self._on_progress = at_us, last_claim_us, on_progress
        # With --target-at, a versioned S3 bucket (the "store") is read as it was at an earlier time.
        self._reads_past_of_target = source.target_at_us is not None
        self._names = source.names
        self._checks_everything = not scopes
        self._single_directories = {folder_of(BUCKETS, scope.bucket.encode()) for scope in scopes}
        self._single_directories |= {
            self._names.folder_of(scope.bucket, scope.name.encode())
            for scope in scopes
            if scope.is_single_key
        }
        self._prefix_scopes = [scope for scope in scopes if not scope.is_single_key]
        scope_prefixes = tuple(
            self._names.prefix_of(scope.bucket, scope.name.encode()) for scope in self._prefix_scopes
        )
        # The check needs prefixes that do not overlap, so drop the directories that are below a scope's prefix.
        prefixes = [
            *scope_prefixes,
            *sorted(name for name in self._single_directories if not name.startswith(scope_prefixes)),
        ]
        self._reset()
        self._check = run_inventory_check(source, prefixes, self._add_result, self._reset)

    def _reset(self) -> None:
        self._loss_texts: list[str] = []
        self._unrecorded_keys: set[str] = set()
        """Keys with a content file that lacks its metadata. The restore reports those itself, so they get no line here."""
        self._losses_by_area = Counter[str]()
        self._misdated_count = 0
        self.accounts: list[str] = []
        """The directories of up to MAX_ACCOUNTS accounts of which nothing is left."""
        self.later_catalog: set[str] = set()
        """The directories of accounts and bucket settings that have lost a newest state which the restore does not read.
        It may have revoked access."""

    def _add_result(self, result: ListedFolder | Loss) -> None:
        if isinstance(result, ListedFolder):
            if self._is_in_scope(result.folder.name) and self._is_misdated(result.folder):
                self._misdated_count += 1
            if len(self._unrecorded_keys) < MAX_NAMED and unrecorded_contents(
                result.folder, self._at_us, self._last_claim_us
            ):
                self._unrecorded_keys.add(result.folder.name)
            self._on_progress()
        elif self._is_in_scope(result.line.folder) and self._is_needed(result):
            area, _, _ = self._names.key_of(result.line.folder)
            self._losses_by_area[area] += 1
            if area == ACCOUNTS and result.vacant and len(self.accounts) < MAX_ACCOUNTS:
                self.accounts.append(result.line.folder)
            if len(self._loss_texts) < MAX_NAMED and result.line.folder not in self._unrecorded_keys:
                # The loss is known to concern this restore, so leave out the remark on which --at it concerns.
                self._loss_texts.append(loss_text(result._replace(until_us=0), self._names))
        elif not result.until_us and result.line.folder.partition("/")[0] in _AREA_NAMES:
            self.later_catalog.add(result.line.folder)

    def _is_needed(self, loss: Loss) -> bool:
        """Return whether the restore would have read the lost file."""
        if self._needs_earlier_states:
            return self._at_us is None or loss.line.time_us <= self._at_us
        # The file may have been superseded since the inventory was written. `loss.until_us` is its real end (0: none).
        updated_line = loss.line._replace(until_us=loss.until_us)
        return updated_line.spans(self._at_us)  # whether the file applied at that time

    def _is_in_scope(self, directory: str) -> bool:
        return (
            self._checks_everything
            or directory in self._single_directories
            or any(scope.may_contain(directory, self._names) for scope in self._prefix_scopes)
        )

    def _is_misdated(self, listing: Folder) -> bool:
        """Return whether a change of a key may be from before the restored time, although a wrong clock dated it later."""
        if (at_us := self._at_us) is None:
            return False
        for file in chain.from_iterable(listing.slots.values()):  # `slots` has the files of each version
            # `file.time_us` comes from the cluster's clock, and the file's modification time from the target's.
            was_written_by_then = listing.entries[file].modified_us <= at_us
            is_dated_much_later = file.time_us > at_us + CLOCK_TOLERANCE_US
            # A backup on a local disk has the same clock as its cluster. There, only this machine's clock can tell.
            is_dated_in_future = file.time_us > max(at_us, self._now_us + CLOCK_TOLERANCE_US)
            if (was_written_by_then and is_dated_much_later) or is_dated_in_future:
                return True
        return False

    @property
    def count(self) -> int:
        return self._losses_by_area.total()

    @property
    def areas(self) -> set[str]:
        return set(self._losses_by_area)

    def lines(self) -> Iterator[str]:
        """Yield the limits of the check, and the first losses."""
        yield from (f"note: {text}" for text in limit_notes(self._check, self._at_us))
        yield from (f"atoll: {text}" for text in sorted(self._loss_texts))

    def warnings(self) -> Iterator[str]:
        """Yield the findings that make the exit code 7."""
        if self._losses_by_area:
            areas = [
                f"{count:,} in {_AREA_NAMES.get(area, area)}"
                for area, count in self._losses_by_area.most_common()
            ]
            advice = "; `atoll backup check --from` names all" if self.count > MAX_NAMED else ""
            lost = count_text(self.count, "version")
            yield f"the target has lost {lost} of its inventory: {join_names(areas, MAX_NAMED)}{advice}"
        if self._check.inventory is None and self._check.unreadable:
            yield "no inventory can be read, so the backup may lack anything"
        elif self._check.inventory is None and self._reads_past_of_target:
            yield "the store has no inventory of that time, so any file that was changed or deleted since may be missing"
        if self._misdated_count:
            yield (
                f"a wrong clock has dated changes of {count_text(self._misdated_count, 'key')} in the future, so --at gives "
                "the state before them; without --at you get the newest"
            )
