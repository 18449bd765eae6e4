"""The journal of events: what a peer records, how many entries it keeps, and how the journals of all peers are merged."""

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import Unavailable
from peer.base.ticks import until_tick_s
from peer.health.status.timeline.health_journal import HealthJournal
from peer.health.status.timeline.journal import (
    ADMIN,
    FIRST,
    INFO,
    KEPT,
    MAIL,
    MAX_MAIL,
    MESSAGE_MOST,
    WARNING,
    ClusterJournal,
    Entry,
    Journal,
)
from peer.health.status.timeline.reporter import Reporter
from peer.replication.messages import OK, STALE, Log, decode
from peer.replication.selection import Preference
from ring.changes import completed, drained, joint_of
from ring.members import ACTIVE
from tests.support.status.rings import FINAL, JOINT, PEERS
from tools.lab.sim.machine.loop import VirtualLoop


class Clock:
    def __init__(self) -> None:
        self.now_us = 1_800_000_000_000_000

    def __call__(self) -> int:
        self.now_us += 1
        return self.now_us


def codes(journal: Journal) -> list[str]:
    return [entry.code for entry in journal.since((0, 0), KEPT)]


# --- one journal


def test_a_mail_may_be_longer_than_other_messages() -> None:
    journal = Journal(Clock(), 3)
    for length in (1500, 100_000):
        journal.note(INFO, ADMIN, MAIL, "x" * length)
    assert [len(entry.message) for entry in journal.since((0, 0), 2)] == [1500, MAX_MAIL]


def test_a_journal_is_bounded() -> None:
    """Goal: a journal keeps the newest KEPT entries and cuts long messages. A reader that gives its last mark gets only
    newer ones."""
    journal = Journal(Clock(), 3)
    assert journal.newest == (3, 0) and journal.since((0, 0), 10) == []
    for number in range(KEPT + 5):
        journal.note(INFO, ADMIN, str(number), "x" * 10_000)
    entries = journal.since((0, 0), 10_000)
    assert [entry.number for entry in entries] == list(range(6, KEPT + 6))
    assert all(len(entry.message) == MESSAGE_MOST for entry in entries)
    assert [entry.number for entry in journal.since((3, KEPT), 10_000)] == list(range(KEPT + 1, KEPT + 6))
    assert [entry.number for entry in journal.since((2, 10**9), 2)] == [KEPT + 4, KEPT + 5], (
        "an earlier start"
    )
    assert journal.since(journal.newest, 10) == journal.since((0, 0), 0) == []


# --- what gets in


def member(state: str, boot: int = 1) -> Any:
    return SimpleNamespace(id="b" * 16, label="peer-2", host="h", peer_port=2, state=state, boot=boot)


def test_each_change_of_a_member_state_is_recorded_once() -> None:
    """Goal: each change of a member's state is recorded once. The first sight of a living member is not."""
    journal = Journal(Clock(), 1)
    reporter = Reporter(journal, on_damage=lambda: None)
    for view in (member("alive"), member("alive"), member("suspect"), member("suspect"), member("dead"),
                 member("alive", 2), member("alive", 3), member("left", 3)):  # fmt: skip
        reporter.member(view)
    assert codes(journal) == ["peer_suspect", "peer_dead", "peer_alive", "peer_restarted", "peer_left"]
    assert {entry.about for entry in journal.since((0, 0), 10)} == {("peer-2",)}


def test_a_refutation_and_a_return_after_a_restart_are_told_apart() -> None:
    journal = Journal(Clock(), 1)
    reporter = Reporter(journal, on_damage=lambda: None)
    for view in (member("suspect"), member("alive"), member("suspect"), member("alive", 2)):
        reporter.member(view)
    assert [entry.message for entry in journal.since((0, 0), 10) if entry.code == "peer_alive"] == [
        "peer-2 (h:2) is alive again: it refuted the suspicion",
        "peer-2 (h:2) is alive again: it was restarted",
    ]


def test_a_ring_change_is_recorded_with_its_purpose_and_its_completion() -> None:
    """Goal: the journal says what a change of the ring does, and when it is complete."""
    journal = Journal(Clock(), 1)
    reporter = Reporter(journal, on_damage=lambda: None)
    for ring in (FINAL, JOINT, completed(JOINT)):
        reporter.epoch(ring)
    first, joint, final = journal.since((0, 0), 10)
    assert (first.code, joint.code, final.code) == ("ring_final", "ring_joint", "ring_final")
    assert PEERS[0].state == ACTIVE and f"{PEERS[0].name} is draining" in joint.message
    assert joint.about == (f"{PEERS[0].name} is draining",)
    assert "peer" not in final.message and not final.about, "what it was about was said"
    leaving = completed(joint_of(FINAL, drained(FINAL, PEERS[0].id, leave=True)))
    reporter.epoch(leaving)
    assert f"{PEERS[0].name} is leaving" in journal.since(final.mark, 1)[0].message


def about(**parts: Any) -> dict[str, Any]:
    """What a healthy peer reports, with these parts changed."""
    tallies = {name: {"count": 0, "last_us": 0} for name in ("read_repairs", "fetched")}
    info: dict[str, Any] = {
        "healing": {"workers": [], "damaged": 0, "damaged_rows": 0, "missing": 0, **tallies},
        "condition": {"slow": None, "read_only": "", "blocked": None, "standstills": 0},
        "replication": {"quarantined": 0, "lost": 0},
        "full": "",
    }
    for part, told in parts.items():
        info[part] = info.get(part, {}) | told if isinstance(told, dict) else told
    return info


@pytest.mark.parametrize(("works", "pause_s"), [(True, 1), (False, 10)])
def test_an_idle_peer_is_looked_at_seldom_and_on_ticks(works: bool, pause_s: int) -> None:
    loop, looks_s = VirtualLoop(), []
    env = SimpleNamespace(
        now=loop.time, sleep=asyncio.sleep, until_tick_s=lambda pause_s: until_tick_s(loop.time(), pause_s)
    )

    def info() -> dict[str, Any]:
        looks_s.append(loop.time())
        return about()

    async def watch() -> None:
        await asyncio.sleep(0.3)
        with suppress(TimeoutError):
            async with asyncio.timeout(30):
                await Reporter(Journal(Clock(), 1), on_damage=lambda: None).watch(
                    env, info, loop.time if works else int
                )

    with closing(loop):
        began_s = loop.time()
        loop.run_until_complete(watch())
    assert [at_s - began_s for at_s in looks_s] == pytest.approx([0.3, *range(pause_s, 31, pause_s)])


def worker(name: str, state: str, done: int = 0, **detail: int) -> dict[str, Any]:
    return {"name": name, "state": state, "done": done, "last_error": "why", "detail": detail}


LOOKS: dict[str, tuple[list[dict[str, Any]], list[str]]] = {
    "nothing": ([about(), about()], []),
    "a worker fails and works": (
        [
            about(healing={"workers": [worker("hints", state, done)]})
            for state, done in (("idle", 7), ("failing", 7), ("busy", 7), ("failing", 7), ("busy", 8), ("idle", 8))
        ],
        ["worker_failing", "worker_works"],
    ),
    "damage that stays a while, and grows": (
        [
            about(healing={"damaged": damaged}, replication={"quarantined": found})
            for damaged, found in ((0, 0), (1, 1), (1, 1), (2, 2), (3, 3), (0, 3))
        ],
        ["chunks_damaged", "chunks_damaged", "chunks_mended"],
    ),
    "damage that was mended before anybody looked": (
        [about(), about(replication={"quarantined": 1})], ["chunks_damaged", "chunks_mended"],
    ),
    "what an earlier life found damaged": ([about(healing={"damaged": 5}), about()], ["chunks_damaged", "chunks_mended"]),
    "what was counted before the first look": ([about(replication={"lost": 5})], []),
    "rows": (
        [
            about(healing={"workers": [worker("scrub", "idle", bad_rows=bad)], "damaged_rows": now})
            for bad, now in ((4, 0), (4, 1), (5, 0))
        ],
        ["rows_damaged", "rows_mended"],
    ),
    "chunks that nobody has": (
        [about(healing={"missing": count}) for count in (0, 2, 2, 0)], ["chunks_missing", "chunks_found"]
    ),
    "a standstill": (
        [about(), about(condition={"standstills": 1, "blocked": {"stopped": False, "lasted_s": 2.5}})], ["standstill"],
    ),
    "certificates": (
        [
            about(tls={"fingerprint": shown, "problem": why, "not_after": "2030-01-01T00:00:00Z"} if shown else None)
            for shown, why in (("", ""), ("A", ""), ("A", "broken"), ("A", "broken"), ("B", ""), ("B", ""))
        ],
        ["certificate_unusable", "certificate_changed"],
    ),
    "an eviction": (
        [about(healing={"workers": [worker("eviction", "idle", removed=count)]}) for count in (0, 1, 1)], ["evicted"],
    ),
}  # fmt: skip


@pytest.mark.parametrize("what", LOOKS)
def test_each_change_of_a_peer_condition_is_recorded_once(what: str) -> None:
    """Goal: each change in a peer's condition is recorded once, and so is its end, however often the peer is checked."""
    journal = Journal(Clock(), 1)
    reporter = Reporter(journal, on_damage=lambda: None)
    looks, expected = LOOKS[what]
    for info in looks:
        reporter.check(info)
    assert codes(journal) == expected


def test_disk_faults_and_their_end_are_recorded_with_the_reason() -> None:
    """Goal: a failing disk and its recovery are recorded, with the known reason."""
    journal = Journal(Clock(), 1)
    reporter = Reporter(journal, on_damage=lambda: None)
    reporter.flags(frozenset({"slow"}), about(condition={"slow": {"operation": "fsync", "took_s": 3.0}}))
    reporter.flags(frozenset({"slow", "full", "read-only", "blocked"}), about(full="no room"))
    reporter.flags(frozenset(), about())
    told = {entry.code: entry.message for entry in journal.since((0, 0), 10)}
    assert told["disk_slow"] == "the disk is slow: one fsync took 3 s" and told["disk_full"].endswith(
        "no room"
    )
    assert list(told) == [
        "disk_slow", "disk_full", "disk_read_only", "disk_full_over", "disk_read_only_over", "disk_slow_over",
    ]  # fmt: skip


# --- the journals of all


class JournalPeers:
    """The journals of several peers, seen from the first one."""

    def __init__(self, count: int) -> None:
        self.clock = Clock()
        self.ids = [f"{number:016x}" for number in range(1, count + 1)]
        self.journals = {one: Journal(self.clock, 1) for one in self.ids}
        self.dead: set[str] = set()
        self.silent: set[str] = set()
        self.old: set[str] = set()
        self.sent: list[tuple[str, int]] = []  # each peer that was asked, and how many entries it returned
        members = tuple(SimpleNamespace(id=one, name=f"peer-{int(one, 16)}") for one in self.ids)
        epoch = SimpleNamespace(members=members, everybody=members)
        self.handler: Callable[..., None] = lambda *_: None
        replica: Any = SimpleNamespace(
            epoch=epoch,
            send=self._send,
            env=self,
            preference=Preference(self, "", bool, round_trip_s=lambda member: 0.0),
            serve=self._serve,
            me=self.ids[0],
        )
        self.mad: dict[str, Any] = {}
        self.replica = replica
        self.view = ClusterJournal(replica, self.journals[self.ids[0]], lambda one: one not in self.dead)

    def _serve(self, record: type[Log], handler: Any, *, votes: bool) -> None:
        assert (record, votes) == (Log, False)

    def _send(self, member: str, message: Any, deadline_s: float, done: Any) -> None:
        """Answer as the member would: late, old and faulty ones included."""
        assert member not in self.dead, "the dead are not asked"
        if member in self.silent:
            return done(Unavailable("no answer in time"))
        if member in self.old:
            return done((STALE, 7))
        if member in self.mad:
            return done((OK, self.mad[member]))
        replies: list[Any] = []
        other = ClusterJournal.__new__(ClusterJournal)
        other._journal = self.journals[member]
        log = decode(message)
        assert isinstance(log, Log)
        ClusterJournal._on_log(other, log, replies.append)
        self.sent.append((member, len(replies[0][1])))
        assert replies[0][0] == OK
        later = len(self.sent) % 2
        return done((OK, [[*entry, "of a later version"] if later else entry[:7] for entry in replies[0][1]]))

    def now(self) -> float:
        return 0.0

    def future(self) -> asyncio.Future[Any]:
        return asyncio.get_running_loop().create_future()

    def note(self, peer: int, code: str) -> None:
        self.journals[self.ids[peer]].note(WARNING, ADMIN, code, code)

    def infos(self) -> dict[str, dict[str, Any]]:
        """What the peers that answer report."""
        mute = self.dead | self.silent
        return {
            one: {} if one in self.old else {"journal": [*self.journals[one].newest]}
            for one in self.ids
            if one not in mute
        }

    def news(self) -> list[str]:
        return [entry["code"] for entry in asyncio.run(self.view.news(self.infos()))]

    def listed(self, limit: int) -> tuple[list[str], dict[str, str]]:
        """The codes of the merged journal, and the peers that did not answer with the reason."""
        told = asyncio.run(self.view.listed(limit))
        return [one["code"] for one in told["events"]], {
            one["node"]: one["message"] for one in told["failed"]
        }


def test_a_listing_merges_journals_by_time_and_names_missing_peers() -> None:
    """Goal: a listing has the newest entries of all peers, oldest first, and names the peers whose entries are missing, with
    the reason."""
    world = JournalPeers(5)
    for number in range(10):
        world.note(number % 5, str(number))
    assert world.listed(1000) == ([str(number) for number in range(10)], {})
    assert world.listed(3)[0] == ["7", "8", "9"]
    world.dead, world.silent, world.old = {world.ids[1]}, {world.ids[2]}, {world.ids[3]}
    told, failed = world.listed(1000)
    assert told == ["0", "4", "5", "9"]
    assert failed == {
        "peer-2": "it is out of reach", "peer-3": "it did not answer", "peer-4": "it refused the request",
    }  # fmt: skip


@pytest.mark.parametrize(
    "nonsense", [7, [[1, 2]], [[1, 2, "now", "info", "ring", "x", "y"]], [None], [[1, 2, 3, *"abcd", 5]]]
)
def test_a_malformed_answer_of_one_peer_does_not_hide_the_entries_of_others(nonsense: Any) -> None:
    """Goal: a malformed answer is reported for its peer, and the entries of all others are listed."""
    world = JournalPeers(3)
    for number in range(6):
        world.note(number % 3, str(number))
    world.mad = {world.ids[1]: nonsense}
    told, failed = world.listed(1000)
    assert told == ["0", "2", "3", "5"]
    assert failed == {"peer-2": "its answer is malformed"}


def test_listing_the_newest_entries_does_not_fetch_whole_journals() -> None:
    """Goal: to list the newest 1,000 entries of 100 peers, far fewer than all 100,000 are sent, also if one peer wrote all
    of the newest."""
    world = JournalPeers(100)
    for _ in range(KEPT):
        for peer in range(1, 100):
            world.note(peer, "old")
    newest = [str(number) for number in range(KEPT)]
    for code in newest:
        world.note(0, code)
    told, failed = world.listed(KEPT)
    assert (told, failed) == (newest, {})
    assert sum(count for _, count in world.sent) < 5 * KEPT


def test_a_follower_gets_each_new_entry_once_despite_restarts_and_silence() -> None:
    """Goal: a follower first gets the newest entries, then each new one once, also after peers restart or were silent. Peers
    without new entries are not asked."""
    world = JournalPeers(3)
    world.old = {world.ids[2]}
    for number in range(2 * FIRST):
        world.note(number % 2, str(number))
    assert world.news() == [str(number) for number in range(FIRST, 2 * FIRST)]
    assert [entry["code"] for entry in world.view.recent][-1] == str(2 * FIRST - 1)
    world.sent.clear()
    assert world.news() == [] and world.sent == [], "nobody has anything new, so nobody is asked"
    world.note(1, "a")
    assert world.news() == ["a"] and world.sent == [(world.ids[1], 1)]
    world.journals[world.ids[1]] = Journal(world.clock, 2)
    world.note(1, "anew")
    assert world.news() == ["anew"]
    world.note(1, "b")
    world.silent = {world.ids[1]}
    assert world.news() == []
    world.silent = set()
    assert world.news() == ["b"]
    world.view.forget()
    assert len(world.news()) == FIRST


def test_a_listed_entry_has_id_time_node_level_kind_code_and_message() -> None:
    world = JournalPeers(1)
    world.note(0, "drain")
    (entry,) = asyncio.run(world.view.listed(10))["events"]
    assert entry == {
        "id": f"{world.ids[0]}-1-1", "time": "2027-01-15T08:00:00.000001Z", "node": {"id": world.ids[0], "name": "peer-1"},
        "level": "warning", "kind": "admin", "code": "drain", "message": "drain",
        "about": [],
    }  # fmt: skip
    assert Entry(1, 2, 3, "info", "admin", "c", "m").mark == (1, 2)


# --- the verdict


def test_only_the_first_living_member_records_verdict_and_clock_skew() -> None:
    """Goal: only the first living member records changes of the verdict and of clock skew. A peer that takes over begins
    with the present verdict."""
    ids = ["a" * 16, "b" * 16]
    members = [SimpleNamespace(id=one, name=one[0]) for one in ids]
    journal = Journal(Clock(), 1)

    class FakeView:
        alive = members
        word, skew_s = "healthy", 0.0

        def living(self) -> list[str]:
            return [one.id for one in self.alive]

        async def refresh(self) -> None:
            pass

        def snapshot(self) -> Any:
            skews = {ids[1]: self.skew_s}
            epoch, disks = (
                SimpleNamespace(members=members, order=(0, 1)),
                SimpleNamespace(of_member={}, others={}),
            )
            return SimpleNamespace(
                living=self.alive, answering=(), backups=[], skews=skews, epoch=epoch, disks=disks
            )

        def is_only_moving(self, *_: object) -> bool:
            return False

        def verdict(self, snapshot: Any = None) -> dict[str, Any]:
            return {
                "verdict": self.word,
                "reasons": [
                    {"code": "disk_full", "message": f"reason {n}"}
                    for n in range(5 * (self.word != "healthy"))
                ],
            }

    cluster = FakeView()
    writer = HealthJournal(SimpleNamespace(me=ids[1]), cluster, journal)  # type: ignore[arg-type]

    def look(**changes: Any) -> list[str]:
        before = journal.newest
        for name, value in changes.items():
            setattr(cluster, name, value)
        asyncio.run(writer.check())
        return [entry.code for entry in journal.since(before, 10)]

    assert look() == []
    assert look(alive=members[1:]) == ["verdict_healthy"]
    assert look() == []
    assert look(word="degraded", skew_s=-7.0) == ["verdict_degraded", "clock_skew"]
    told = {entry.code: entry.message for entry in journal.since((0, 0), 10)}
    assert (
        told["verdict_degraded"]
        == "the cluster is degraded: reason 0; reason 1; reason 2; and 2 more reasons"
    )
    assert told["clock_skew"] == "the clock of b is 7 s behind the others"
    assert look(skew_s=-1.0) == ["clock_right"]
    assert look(alive=members) == []
    assert look(alive=members[1:]) == ["verdict_degraded"]
