"""Reads and prunes the empty files that mark the time spans in which a backup was interrupted or behind.

The backup may lack changes from such a span, so a restore to a time within it warns the user.
"""

import re
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

from peer.services.backup.target.control import ROOT, delete_all
from peer.services.backup.target.names import TIME_PATTERN, time_from_name, time_to_name
from peer.services.backup.target.store import Store

INTERRUPTIONS: Final = f"{ROOT}interruptions/"


class Interruption(NamedTuple):
    after_us: int
    before_us: int

    @property
    def name(self) -> str:
        return f"{INTERRUPTIONS}{time_to_name(self.after_us)}_{time_to_name(self.before_us)}"


async def interruption_at(store: Store, time_us: int) -> Interruption | None:
    """Return the interruption that contains a time, merged with all that overlap it."""
    merged: list[Interruption] = []
    for span in sorted([span async for span in list_interruptions(store)]):
        if merged and span.after_us < merged[-1].before_us:
            merged[-1] = merged[-1]._replace(before_us=max(span.before_us, merged[-1].before_us))
        else:
            merged.append(span)
    return next((span for span in merged if span.after_us < time_us < span.before_us), None)


async def prune_interruptions(store: Store, pruned_us: int) -> None:
    """Delete the interruptions that ended before `pruned_us`, the time up to which the backup has been pruned."""
    if pruned_us:
        await delete_all(
            store, [span.name async for span in list_interruptions(store) if span.before_us < pruned_us]
        )


async def list_interruptions(store: Store) -> AsyncIterator[Interruption]:
    async for page in store.list(INTERRUPTIONS):
        for entry in page:
            times = re.fullmatch(
                f"({TIME_PATTERN})_({TIME_PATTERN})", entry.name.removeprefix(INTERRUPTIONS), re.ASCII
            )
            if times and (after_us := time_from_name(times[1])) and (before_us := time_from_name(times[2])):
                yield Interruption(after_us, before_us)
