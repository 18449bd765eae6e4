"""The peers' journal entries and this program's own messages, ordered by time and bounded in number."""

import re
from bisect import insort
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from tui.clean import printable

KEPT = 2000
LEVEL_COLOURS = {"info": "", "good": "green", "warning": "yellow", "error": "red"}
LOCAL = "top"
"""Stands in place of a peer's name in messages of this program."""


@dataclass(frozen=True, slots=True, order=True)
class Entry:
    """Entries are ordered by `at` (UTC), then by id. `level` is info, warning, error, or good, which no peer sends."""

    at: datetime
    id: str
    node: str = field(compare=False)
    level: str = field(compare=False)
    kind: str = field(compare=False)
    code: str = field(compare=False)
    message: str = field(compare=False)
    about: str = field(default="", compare=False)
    """The peer that a gossip entry is about."""
    ring_changes: tuple[str, ...] = field(default=(), compare=False)
    """Phrases such as "peer-4 joins"."""

    @property
    def clock(self) -> str:
        return self.at.astimezone().strftime("%H:%M:%S")

    @property
    def plain_message(self) -> str:
        """The message without the number of the ring's version, which only somebody who debugs the ring needs."""
        if self.kind != "ring":
            return self.message
        return re.sub(r" \(epoch [\d.]+\)|(?<=\()epoch [\d.]+, ", "", self.message)

    @property
    def colour(self) -> str:
        return LEVEL_COLOURS.get(self.level, "")

    @property
    def text(self) -> str:
        """The entry as one line for the clipboard."""
        return (
            f"{self.at.strftime('%Y-%m-%dT%H:%M:%SZ')} {self.level} {self.node} {self.kind}: {self.message}"
        )


def entry_of(data: Mapping[str, object]) -> Entry:
    """Parse the data of a `log` event. Missing fields become empty, and an invalid time becomes 1970-01-01."""
    node, about = data.get("node"), data.get("about")
    subjects = tuple(printable(str(subject)) for subject in about) if isinstance(about, list) else ()
    try:
        at = datetime.fromisoformat(str(data.get("time")))
    except ValueError:
        at = datetime.fromtimestamp(0, UTC)
    return Entry(
        at if at.tzinfo is not None else at.replace(tzinfo=UTC),
        str(data.get("id") or ""),
        str(node.get("name") or "") if isinstance(node, Mapping) else "",
        str(data.get("level") or "info"),
        str(data.get("kind") or ""),
        str(data.get("code") or ""),
        printable(str(data.get("message") or "")),
        subjects[0] if subjects else "",
        subjects if data.get("kind") == "ring" else (),
    )


class Journal:
    """Entries ordered by time, without duplicates: the newest `KEPT`."""

    def __init__(self) -> None:
        self._entries: list[Entry] = []
        self._ids: set[str] = set()
        self._local_count = 0
        self.added = 0  # grows with every entry, so that a page knows whether to draw again

    def add(self, entry: Entry) -> bool:
        """Return False for a duplicate. Beyond KEPT entries the oldest is dropped, which may be this one."""
        if entry.id in self._ids:
            return False
        insort(self._entries, entry)
        self._ids.add(entry.id)
        self.added += 1
        if len(self._entries) > KEPT:
            self._ids.discard(self._entries.pop(0).id)
        return True

    def say(self, at: datetime, message: str, level: str = "info") -> None:
        """Add a message of this program's own. `at` is in UTC."""
        self._local_count += 1
        self.add(Entry(at, f"{LOCAL}-{self._local_count}", LOCAL, level, "view", "", printable(message)))

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries)

    def newest(self, count: int) -> list[Entry]:
        """The newest `count` entries, oldest first."""
        return self._entries[-count:] if count > 0 else []
