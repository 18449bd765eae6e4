"""The journal: the newest events that matter to an operator.

Every peer writes its own `Journal` (see `reporter`, `health_journal` and `peer.gateway.api.operators.admin`). The peer that
a client asks merges those of all peers (`ClusterJournal`).

The log of a process has more details. The journal has only the important events, in one format, and any peer can show
it. Answers come from memory. The entries are also stored for the next start, when the disk is written anyway (NOTE-1).
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from peer.base.reports.records import Level, Log, LogEntry, LogKind
from peer.base.reports.report import Report
from peer.base.times import iso_time
from peer.health.status.members import in_order
from peer.identity.accounts.local_notes import LocalNotes
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.messages import Items
from peer.replication.quorum import Poll
from peer.replication.record import Array
from peer.replication.replica import Replica
from ring.members import Member

PREFIX = b"journal/"
KEPT = 1000
"""The number of entries that a peer keeps."""
MESSAGE_MOST = 500
"""The limit on a message, in characters."""
MAX_MAIL = 4000
"""The same limit for an entry that holds a mail."""
ABOUT_MOST = 8
"""The limit on the items in `Entry.about`."""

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
"""The code of entries that hold a whole mail.

A peer that is configured to show mails, as under `atoll dev`, writes them here instead of sending them. Their links
and codes sign users in, so only operators may read these entries, and they are never stored.
"""
ASK_S = 2.0
"""How long to wait for a peer's reply."""
FIRST = 200
"""The number of past entries that a client gets when it begins to follow the events."""
AT_LEAST = 20
"""Every peer is asked for at least this many entries, however many peers there are."""

Mark = tuple[int, int]
"""The position of an entry in its peer's journal: (how often the peer has started, number of the entry since then)."""
START: Mark = (0, 0)
"""The mark before a peer's first entry."""


class Entry(NamedTuple):
    """Peers also send entries in this form, in the message LOG."""

    boot: int
    number: int
    time_us: int
    """By the clock of the peer that wrote the entry."""
    level: Level
    kind: LogKind
    code: str
    message: str
    """A sentence without a full stop."""
    about: tuple[str, ...] = ()
    """For programs: the name of the member that the entry is about, or the ring's changes, such as "peer-4 joins"."""

    @property
    def mark(self) -> Mark:
        return self.boot, self.number


MemberEntry = tuple[str, Entry]
"""A member's id, and one entry of its journal."""


class Journal:
    """The last KEPT entries of this peer. `boot` counts the peer's starts, and `wall_us()` returns the time."""

    def __init__(self, wall_us: Callable[[], int], boot: int, notes: LocalNotes | None = None) -> None:
        self._wall_us = wall_us
        self._boot = boot
        self._number = 0
        self._entries: deque[Entry] = deque(maxlen=KEPT)
        self._notes = notes
        self._next_slot = 0
        if notes is not None:
            self._resume(notes)

    def _resume(self, notes: LocalNotes) -> None:
        stored = [
            (entry, slot) for slot, value in notes.load().items() for entry in entries_in([value]) or ()
        ]
        for entry, slot in sorted(stored):
            self._entries.append(entry)
            self._next_slot = (slot + 1) % KEPT
            if entry.boot == self._boot:  # a start that failed before it was counted
                self._number = entry.number

    @property
    def newest(self) -> Mark:
        """The mark of the last entry. Its number is 0 if this start has none yet."""
        return self._boot, self._number

    def note(self, level: Level, kind: LogKind, code: str, message: str, about: Sequence[str] = ()) -> None:
        """Write an entry. `message` and `about` are truncated if they are too long."""
        self._number += 1
        limit = MAX_MAIL if code == MAIL else MESSAGE_MOST
        truncated = message if len(message) <= limit else message[: limit - 1] + "…"
        entry = Entry(*self.newest, self._wall_us(), level, kind, code, truncated, tuple(about[:ABOUT_MOST]))
        self._entries.append(entry)
        if self._notes is not None and code != MAIL:
            self._notes.keep(self._next_slot, entry)
            self._next_slot = (self._next_slot + 1) % KEPT

    def since(self, mark: Mark, limit: int) -> list[Entry]:
        """The newest `limit` of the entries after `mark`, the oldest first."""
        newest_first = list(islice(reversed(self._entries), max(0, limit)))
        return [entry for entry in reversed(newest_first) if entry.mark > mark]


class ClusterJournal:
    """The journals of all peers merged into one, for /v1/cluster/log and for clients that follow the events.

    Entries are ordered by their times, each by its writer's clock. Peers that do not answer, or whose version is too
    old to keep a journal, are named in the result, because their entries are missing.
    """

    def __init__(self, replica: Replica, journal: Journal, lives: Callable[[str], bool]) -> None:
        """`journal` is this peer's own. `lives(member)` is true if gossip has the member as alive or suspect."""
        self._replica = replica
        self._send = replica.preference.patient(replica.send)
        self._lives = lives
        self._journal = journal
        self._seen: dict[str, Mark] = {}
        """For each member, the mark of the last entry that `news` has fetched."""
        self.recent: deque[LogEntry] = deque(maxlen=FIRST)
        """The last FIRST entries that `news` has returned."""
        replica.serve(messages.Log, self._on_log, votes=False)

    async def listed(self, limit: int) -> Log:
        """The newest `limit` entries of all peers together, including those that hold mails.

        Each living peer is first asked for a share of `limit`. Only those that may have more of the newest entries
        are asked again, so that 300 peers do not send a thousand entries each. A peer that fails only the second
        time is not named in `failed`, although some of its entries may be missing.
        """
        members = {member.id: member for member in in_order(self._replica.epoch.members)}
        share = min(limit, max(AT_LEAST, 2 * limit // max(1, len(members))))
        living = [member_id for member_id in members if self._lives(member_id)]
        journals, failed = await self._fetch_entries(dict.fromkeys(living, START), share)
        failed |= {member_id: "it is out of reach" for member_id in members if member_id not in living}
        newest = self._merge_newest(journals, limit)
        oldest_us = newest[0][1].time_us if len(newest) == limit else 0
        may_have_more = [
            member_id
            for member_id, entries in journals.items()
            if len(entries) == share < limit and entries[0].time_us >= oldest_us
        ]
        if may_have_more:
            longer_journals, _ = await self._fetch_entries(dict.fromkeys(may_have_more, START), limit)
            newest = self._merge_newest(journals | longer_journals, limit)
        return {
            "events": [self._to_record(member, entry) for member, entry in newest],
            "failed": [
                {"node": member.name, "message": failed[member_id]}
                for member_id, member in members.items()
                if member_id in failed
            ],
        }

    def forget(self) -> None:
        """Empty `recent`, and make the next `news` return the newest FIRST entries of all peers again, for new clients."""
        self._seen.clear()
        self.recent.clear()

    async def news(self, infos: Mapping[str, Report]) -> list[LogEntry]:
        """The entries of all peers that no earlier call has fetched, oldest first, including mails.

        Only the peers whose report in `infos` shows new entries are asked. A call returns at most FIRST entries of
        each peer and KEPT in all, or FIRST in all while `recent` is empty. Older entries are skipped permanently.
        """
        marks = {member_id: _mark(info["journal"]) for member_id, info in infos.items() if "journal" in info}
        with_news = {
            member_id: self._seen.get(member_id, START)
            for member_id, mark in marks.items()
            if mark > self._seen.get(member_id, START)
        }
        journals, _ = await self._fetch_entries(with_news, FIRST) if with_news else ({}, None)
        for member, entries in journals.items():
            self._seen[member] = max(self._seen.get(member, START), *(entry.mark for entry in entries), START)
        self._seen = {member_id: mark for member_id, mark in self._seen.items() if member_id in self._names()}
        records = [
            self._to_record(member, entry)
            for member, entry in self._merge_newest(journals, KEPT if self.recent else FIRST)
        ]
        self.recent.extend(records)
        return records

    async def _fetch_entries(
        self, marks: Mapping[str, Mark], limit: int
    ) -> tuple[dict[str, list[Entry]], dict[str, str]]:
        """Ask each member in `marks` for its newest `limit` entries after its mark.

        Returns the entries of the members that answered, and the reason for each that did not, both by id.
        """
        polls = {}
        for mark in set(marks.values()):
            members = [member for member, own_mark in marks.items() if own_mark == mark]
            poll = Poll(self._replica.env, self._send, messages.Log(0, *mark, limit), members, ASK_S)
            polls[mark] = poll, poll.run()
        journals: dict[str, list[Entry]] = {}
        failed: dict[str, str] = {}
        for poll, finished in polls.values():
            await finished
            for member, reply in poll.oks:
                entries = entries_in(reply.items)
                if entries is None:
                    failed[member] = "its answer is malformed"
                else:
                    journals[member] = entries
            failed |= {member: "it refused the request" for member, _ in poll.refusals}
        return journals, {
            member: failed.get(member, "it did not answer") for member in marks if member not in journals
        }

    @staticmethod
    def _merge_newest(journals: Mapping[str, Iterable[Entry]], limit: int) -> list[MemberEntry]:
        merged = [(member, entry) for member, entries in journals.items() for entry in entries]
        merged.sort(key=lambda pair: (pair[1].time_us, pair[0], pair[1].mark))
        return merged[max(0, len(merged) - limit) :]

    def _to_record(self, member: str, entry: Entry) -> LogEntry:
        """Convert an entry to the form of the API. A member that has left the ring is named by the start of its id."""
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
        """The members' names by id, including former members during a ring change."""
        members: tuple[Member, ...] = self._replica.epoch.everybody
        return {member.id: member.name for member in members}

    def _on_log(self, message: messages.Log, reply: Reply[Items[Array]]) -> None:
        entries = self._journal.since((message.boot, message.number), min(message.limit, KEPT))
        reply(Items([tuple(entry) for entry in entries]))


def _mark(reported: Iterable[int]) -> Mark:
    boot, number = reported
    return boot, number


def entries_in(told: object) -> list[Entry] | None:
    """Parse the reply to a message LOG; None if it is malformed.

    This raises no error, because one peer's mistake must not hide the journals of the others. Fields that a later
    version has added are dropped, and those that an earlier version lacks get their defaults.
    """
    if not isinstance(told, list):
        return None
    entries, required_fields = [], len(Entry._fields) - len(Entry._field_defaults)
    for entry in told:
        if not isinstance(entry, list | tuple) or len(entry) < required_fields:
            return None
        boot, number, time_us, *texts, about = parsed = Entry(*entry[: len(Entry._fields)])
        if (
            not isinstance(about, list | tuple)
            or not all(isinstance(number_field, int) for number_field in (boot, number, time_us))
            or not all(isinstance(text, str) for text in (*texts, *about))
        ):
            return None
        entries.append(parsed._replace(about=tuple(about)))
    return entries
