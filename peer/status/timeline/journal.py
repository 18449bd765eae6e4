"""The journal: the newest events that matter to an operator, in memory.

Every peer writes its own journal (`reporter`, `health_journal`, `peer.api.operators.admin`). The peer that a client
asks merges those of all peers. The log of a process has more details and is still there after the process has ended.
The journal has only the important events, in one format, and every peer can show it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from peer.base.times import iso_time
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.messages import Items
from peer.replication.quorum import Poll
from peer.replication.record import Array
from peer.replication.replica import Replica
from peer.reports.records import Level, Log, LogEntry, LogKind
from peer.reports.report import Report
from peer.status.members import in_order
from ring.members import Member

KEPT = 1000
"""Entries that a peer keeps."""
MESSAGE_MOST = 500
"""Longest message, in characters."""
MAX_MAIL = 4000
"""The same for an entry that holds a mail."""
ABOUT_MOST = 8

INFO: Final = "info"
WARNING: Final = "warning"
ERROR: Final = "error"

MEMBERSHIP: Final = "membership"
RING: Final = "ring"
REPAIR: Final = "repair"
DISK: Final = "disk"
DAMAGE: Final = "damage"
PROCESS: Final = "process"
CLOCK: Final = "clock"
ADMIN: Final = "admin"

MAIL = "mail"
"""The code of entries that hold a whole mail. A peer that is told to show mails, as by `atoll dev`, writes them here
instead of sending them. Their links and codes sign users in, so only operators may read these entries."""
ASK_S = 2.0
FIRST = 200
"""Past entries that a client gets when it begins to follow."""
AT_LEAST = 20
"""Every peer is asked for at least this many entries, also if there are many peers."""

Mark = tuple[int, int]
"""Number of the process's start, and of the entry since then. Marks order the entries of one peer."""
START: Mark = (0, 0)
"""The mark before a peer's first entry."""


class Entry(NamedTuple):
    """One entry; peers send it in this form, too (message LOG). `time_us` is by the clock of the peer that wrote it.
    `message` is a sentence without a full stop. `about` has what programs need of it (`Journal.note`)."""

    boot: int
    number: int
    time_us: int
    level: Level
    kind: LogKind
    code: str
    message: str
    about: tuple[str, ...] = ()

    @property
    def mark(self) -> Mark:
        """The entry's position in its peer's journal: (boot, number)."""
        return self.boot, self.number


MemberEntry = tuple[str, Entry]
"""A member and one entry of its journal."""


class Journal:
    """The last KEPT entries of this process. `boot` is the number of the process's start, `wall_us()` the time."""

    def __init__(self, wall_us: Callable[[], int], boot: int) -> None:
        self._wall_us = wall_us
        self._boot = boot
        self._number = 0
        self._entries: deque[Entry] = deque(maxlen=KEPT)

    @property
    def newest(self) -> Mark:
        """The mark of the last entry; number 0 before there is one."""
        return self._boot, self._number

    def note(self, level: Level, kind: LogKind, code: str, message: str, about: Sequence[str] = ()) -> None:
        """Write an entry; beyond KEPT, the oldest is dropped. A message that is too long is cut. `about`: the
        name of the member that the entry is about, or the changes of the ring, such as "peer-4 joins"; the first
        ABOUT_MOST are kept."""
        self._number += 1
        limit = MAX_MAIL if code == MAIL else MESSAGE_MOST
        short = message if len(message) <= limit else message[: limit - 1] + "…"
        self._entries.append(
            Entry(
                self._boot, self._number, self._wall_us(), level, kind, code, short, tuple(about[:ABOUT_MOST])
            )
        )

    def since(self, mark: Mark, limit: int) -> list[Entry]:
        """The newest `limit` of the entries after `mark`, the oldest first."""
        found = list(islice(reversed(self._entries), max(0, limit)))
        return [entry for entry in reversed(found) if entry.mark > mark]


class ClusterJournal:
    """The journals of all peers merged into one, for /v1/cluster/log and for clients that follow the events.

    Entries are ordered by their times, each by its writer's clock. Peers that do not answer, or whose version is too
    old to keep a journal, are named in the result, because their entries are missing.
    """

    def __init__(self, replica: Replica, journal: Journal, lives: Callable[[str], bool]) -> None:
        """`journal` is this peer's own. `lives(member)` returns whether a member's state in gossip is "alive" or
        "suspect"."""
        self._replica = replica
        self._send = replica.preference.patient(replica.send)
        self._lives = lives
        self._journal = journal
        self._seen: dict[str, Mark] = {}
        self.recent: deque[LogEntry] = deque(maxlen=FIRST)
        """The last FIRST entries that `news` has returned."""
        replica.serve(messages.Log, self._on_log, votes=False)

    async def listed(self, limit: int) -> Log:
        """The newest `limit` entries of all peers together, including those that hold mails (MAIL).

        Each living peer is first asked for a part of `limit`. Only those that may have more of the newest entries are
        asked again, so with 300 peers a thousand entries are not sent 300 times. A peer that fails only the second time
        is not named in `failed`, though entries of it may be missing.
        """
        members = {member.id: member for member in in_order(self._replica.epoch.members)}
        share = min(limit, max(AT_LEAST, 2 * limit // max(1, len(members))))
        living = [one for one in members if self._lives(one)]
        told, failed = await self._asked(dict.fromkeys(living, START), share)
        failed |= {one: "it is out of reach" for one in members if one not in living}
        newest = self._newest(told, limit)
        oldest_us = newest[0][1].time_us if len(newest) == limit else 0
        more = [
            one for one, some in told.items() if len(some) == share < limit and some[0].time_us >= oldest_us
        ]
        if more:
            again, _ = await self._asked(dict.fromkeys(more, START), limit)
            newest = self._newest(told | again, limit)
        return {
            "events": [self._shown(member, entry) for member, entry in newest],
            "failed": [
                {"node": m.name, "message": failed[one]} for one, m in members.items() if one in failed
            ],
        }

    def forget(self) -> None:
        """Empty `recent`, and make the next `news` return the newest FIRST entries of all peers again, for new clients."""
        self._seen.clear()
        self.recent.clear()

    async def news(self, infos: Mapping[str, Report]) -> list[LogEntry]:
        """The entries of all peers that no earlier call has fetched, oldest first, mails included. They are also
        appended to `recent`.

        `infos` has what each peer reports about itself; only peers whose report shows new entries are asked. One call
        returns at most FIRST entries of a peer, and KEPT in all; only FIRST in all while `recent` is empty. Older ones
        are skipped for good.
        """
        marks = {one: _mark(info["journal"]) for one, info in infos.items() if "journal" in info}
        behind = {
            one: self._seen.get(one, START)
            for one, mark in marks.items()
            if mark > self._seen.get(one, START)
        }
        told, _ = await self._asked(behind, FIRST) if behind else ({}, None)
        for member, some in told.items():
            self._seen[member] = max(self._seen.get(member, START), *(entry.mark for entry in some), START)
        self._seen = {one: mark for one, mark in self._seen.items() if one in self._names()}
        found = [
            self._shown(member, entry) for member, entry in self._newest(told, KEPT if self.recent else FIRST)
        ]
        self.recent.extend(found)
        return found

    # --- inside

    async def _asked(
        self, marks: Mapping[str, Mark], limit: int
    ) -> tuple[dict[str, list[Entry]], dict[str, str]]:
        """Ask each member in `marks` for its newest `limit` entries after its mark. Returns member id -> entries, and
        member id -> reason for the members without a usable answer."""
        polls = {}
        for mark in set(marks.values()):
            some = [member for member, one in marks.items() if one == mark]
            poll = Poll(self._replica.env, self._send, messages.Log(0, *mark, limit), some, ASK_S)
            polls[mark] = poll, poll.run()
        told: dict[str, list[Entry]] = {}
        failed: dict[str, str] = {}
        for poll, ended in polls.values():
            await ended
            for member, reply in poll.oks:
                entries = entries_in(reply.items)
                if entries is None:
                    failed[member] = "its answer is malformed"
                else:
                    told[member] = entries
            failed |= {member: "its version keeps no journal" for member, _ in poll.refusals}
        return told, {one: failed.get(one, "it did not answer") for one in marks if one not in told}

    @staticmethod
    def _newest(told: Mapping[str, Iterable[Entry]], limit: int) -> list[MemberEntry]:
        """The newest `limit` entries of all these members together, the oldest first."""
        merged = [(member, entry) for member, some in told.items() for entry in some]
        merged.sort(key=lambda one: (one[1].time_us, one[0], one[1].mark))
        return merged[max(0, len(merged) - limit) :]

    def _shown(self, member: str, entry: Entry) -> LogEntry:
        """An entry of this member's journal in the JSON of the API. A member that has left the ring is named by the
        start of its id."""
        return {
            "id": f"{member}-{entry.boot}-{entry.number}",
            "time": iso_time(entry.time_us),
            "node": {"id": member, "name": self._names().get(member, member[:8])},
            "level": entry.level,
            "kind": entry.kind,
            "code": entry.code,
            "message": entry.message,
            "about": list(entry.about),
        }

    def _names(self) -> dict[str, str]:
        """Member id -> name, with former members while the ring is being changed."""
        members: tuple[Member, ...] = self._replica.epoch.everybody
        return {member.id: member.name for member in members}

    def _on_log(self, message: messages.Log, reply: Reply[Items[Array]]) -> None:
        found = self._journal.since((message.boot, message.number), min(message.limit, KEPT))
        reply(Items([tuple(entry) for entry in found]))


def _mark(told: Iterable[int]) -> Mark:
    """The mark (boot, number) from the list `journal` in a peer's report."""
    boot, number = told
    return boot, number


def entries_in(told: object) -> list[Entry] | None:
    """The entries in a reply to LOG; None if it is malformed. This raises no error, because one peer's mistake must not hide
    the journals of the others. Fields that a later version has added to an entry are dropped; those that an earlier one
    lacks get their defaults."""
    if not isinstance(told, list):
        return None
    entries = []
    for entry in told:
        if not isinstance(entry, list | tuple) or len(entry) < len(Entry._fields) - len(
            Entry._field_defaults
        ):
            return None
        boot, number, time_us, *words, about = known = Entry(*entry[: len(Entry._fields)])
        if (
            not isinstance(about, list | tuple)
            or not all(isinstance(one, int) for one in (boot, number, time_us))
            or not all(isinstance(one, str) for one in (*words, *about))
        ):
            return None
        entries.append(known._replace(about=tuple(about)))
    return entries
