"""Counts a listing for a limited time, for confirmation prompts and estimates of the time left."""

import time
from collections.abc import Iterable
from dataclasses import dataclass

from atoll.client.model import ObjectInfo, Prefix, VersionInfo
from tools.clikit.output import count_text, size_text

COUNT_S = 2.0
"""Seconds to count before a question is asked."""


@dataclass(frozen=True, slots=True)
class Extent:
    """Objects and bytes: all of them if `whole`, otherwise those that could be counted in time."""

    objects: int
    size: int
    whole: bool
    what: str

    def __str__(self) -> str:
        more = "" if self.whole else "more than "
        return f"{more}{count_text(self.objects, self.what)} ({more}{size_text(self.size)})"


def measure(
    listing: Iterable[ObjectInfo | Prefix | VersionInfo], within_s: float, what: str = "object"
) -> Extent:
    """Count a listing until it ends or `within_s` has passed. `what` is the noun for one entry."""
    end_s = time.monotonic() + within_s
    objects = size = 0
    for info in listing:
        assert not isinstance(info, Prefix)  # a listing without a delimiter has no prefixes
        objects, size = objects + 1, size + info.size
        if objects % 1000 == 0 and time.monotonic() > end_s:
            return Extent(objects, size, whole=False, what=what)
    return Extent(objects, size, whole=True, what=what)
