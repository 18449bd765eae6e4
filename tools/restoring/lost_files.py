"""Finds the files that a backup has lost, and formats the findings for the user.

The cluster regularly writes an **inventory** into the backup: a list of all files at its target (the folder or S3 bucket
where it is stored). A file that is in the inventory but no longer at the target is a `Loss`. The inventory cannot reveal
every loss, for example of a file that was copied after it; `limit_notes` says which.
"""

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
from tools.restoring.deletions import MINUTE_US
from tools.restoring.formatting import human_time, join_names, key_label
from tools.restoring.plan import Scope, unrecorded_contents
from tools.restoring.source import Source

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
        except NotFound:
            if not attempts_left:
                raise
            on_restart()
        else:
            break
    return check


def loss_text(loss: Loss) -> str:
    line = loss.line  # the inventory's line for the lost file
    if line.state == REMOVED:
        text = f"the target has lost its deletion of {human_time(line.time_us)}, so it comes back"
    else:
        text = f"the target has lost its state of {human_time(line.time_us)}"
        text += "" if loss.vacant else ", so an older one takes its place"
    period = f"; that concerns only an --at before {human_time(loss.until_us)}" if loss.until_us else ""
    return f"{key_label(line.folder)}: {text}{period}"


def limit_notes(check: InventoryCheck, at_us: int | None) -> Iterator[str]:
    """Say which losses this check cannot notice."""
    yield from (str(error) for error in check.unreadable)
    if check.inventory is None:
        yield "the backup has no inventory, so files that the target has lost cannot be noticed"
        return
    yield f"the inventory is of {human_time(check.inventory.time_us)}; a loss of what was copied later cannot be noticed"
    if check.is_stale:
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

        `at_us` is the restored time, or None for the newest state. The backup is complete up to `last_claim_us`."""
        self._needs_earlier_states, self._now_us = needs_earlier_states, time.time_ns() // 1000
        self._at_us, self._last_claim_us, self._on_progress = at_us, last_claim_us, on_progress
        self._has_target_at = source.target_at_us is not None
        self._single_keys = {folder_of(BUCKETS, scope.bucket.encode()) for scope in scopes}
        self._single_keys |= {
            folder_of(scope.bucket, scope.name.encode()) for scope in scopes if not scope.folder
        }
        self._folder_scopes = [scope for scope in scopes if scope.folder]
        folder_prefixes = tuple(prefix_of(scope.bucket, scope.name.encode()) for scope in self._folder_scopes)
        # No prefix may contain another.
        prefixes = [
            *folder_prefixes,
            *sorted(name for name in self._single_keys if not name.startswith(folder_prefixes)),
        ]
        self._reset()
        self._check = run_inventory_check(source, prefixes, self._add_result, self._reset)

    def _reset(self) -> None:
        self._loss_texts: list[str] = []
        self._unrecorded_keys: set[str] = set()
        """Keys with a content file that lacks its metadata. The restore reports those itself, so they get no line here."""
        self._losses_by_area = Counter[str]()
        """An area is a bucket, or the accounts, or the settings of all buckets."""
        self._misdated_count = 0
        self.accounts: list[str] = []
        """The folders of the first accounts of which nothing is left."""

    def _add_result(self, result: ListedFolder | Loss) -> None:
        if isinstance(result, ListedFolder):
            self._misdated_count += self._is_in_scope(result.folder.name) and self._is_misdated(result.folder)
            if len(self._unrecorded_keys) < MAX_NAMED and unrecorded_contents(
                result.folder, self._at_us, self._last_claim_us
            ):
                self._unrecorded_keys.add(result.folder.name)
            self._on_progress()
        elif self._is_in_scope(result.line.folder) and self._is_needed(result):
            self._losses_by_area[area := key_of(result.line.folder)[0]] += 1
            if area == ACCOUNTS and result.vacant and len(self.accounts) < MAX_ACCOUNTS:
                self.accounts.append(result.line.folder)
            if len(self._loss_texts) < MAX_NAMED and result.line.folder not in self._unrecorded_keys:
                self._loss_texts.append(loss_text(result._replace(until_us=0)))

    def _is_needed(self, loss: Loss) -> bool:
        """Return whether the lost file belongs to the restored time."""
        if self._needs_earlier_states:
            return self._at_us is None or loss.line.time_us <= self._at_us
        return loss.line._replace(until_us=loss.until_us).spans(self._at_us)

    def _is_in_scope(self, folder: str) -> bool:
        return (
            not self._single_keys
            or folder in self._single_keys
            or any(scope.may_contain(Folder(folder)) for scope in self._folder_scopes)
        )

    def _is_misdated(self, folder: Folder) -> bool:
        """Return whether a change may be from before the restored time, although a wrong clock dated it much later.

        The target's own modification time can show that. But a backup on a local disk has the same clock as its cluster,
        so a date that is in the future for this machine counts, too."""
        return self._at_us is not None and any(
            folder.entries[file].modified_us <= self._at_us < file.time_us - CLOCK_TOLERANCE_US
            or max(self._at_us, self._now_us + CLOCK_TOLERANCE_US) < file.time_us
            for files in folder.slots.values()
            for file in files
        )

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
        elif self._check.inventory is None and self._has_target_at:
            yield "the store has no inventory of that time, so any file that was changed or deleted since may be missing"
        if self._misdated_count:
            yield (
                f"a wrong clock has dated changes of {count_text(self._misdated_count, 'key')} in the future, so --at gives "
                "the state before them; without --at you get the newest"
            )
