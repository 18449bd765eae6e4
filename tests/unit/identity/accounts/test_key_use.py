"""When access keys were last used, what a peer stores of that and of its journal, and when it does so (NOTE-1)."""

import asyncio
from contextlib import closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from atoll.errors import Full
from peer.base.times import DAY_US
from peer.health.status.timeline import journal
from peer.health.status.timeline.journal import ADMIN, INFO, KEPT, MAIL, START, Journal
from peer.identity.accounts import key_use
from peer.identity.accounts.key_use import KeyUse, LastUse, last_use
from peer.identity.accounts.local_notes import LocalNotes
from peer.identity.accounts.records import AccessKey, Issuer, Maker
from peer.identity.accounts.sealing import Sealer
from peer.replication import meta
from peer.replication.env import Write, durable
from peer.runtime.realenv import LoopEnv
from peer.storage.sqlite import SqliteRows
from tests.support.accounts.world import CLUSTER_KEY
from tests.support.replication.world import Peer, SimPeers, simulate


class Stored(dict[bytes, Any]):
    """Rows of `meta` that take each deferred write at once."""

    def scan(self, table: str, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        return sorted(item for item in self.items() if start <= item[0] < end)[:limit]

    def defer(self, write: Write) -> None:
        self[write[1]] = write[2]

    def notes(self, prefix: bytes, cluster_key: bytes = CLUSTER_KEY) -> LocalNotes:
        return LocalNotes(prefix, self, self.defer, Sealer(cluster_key))


def key_of(peer: Peer, number: int) -> AccessKey:
    return AccessKey(b"user", b"key-%d" % number, b"", "", peer.replica.env.wall_us())


def use(uses: KeyUse, key: AccessKey) -> None:
    uses.note(Issuer(key.user, Maker(key.number, b"")))


@pytest.mark.parametrize(
    ("day", "created_day", "gap_day", "expected"),
    [
        pytest.param(None, 50, 40, LastUse(None, True), id="never"),
        pytest.param(None, 30, 40, LastUse(None, False, 41), id="older than the notes"),
        pytest.param(None, 30, 100, LastUse(None, False), id="a gap until today"),
        pytest.param(None, 50, None, LastUse(None, False), id="a silent peer"),
        pytest.param(40, 30, 40, LastUse(40, True), id="used on the last day of the gap"),
        pytest.param(39, 30, 40, LastUse(39, False, 41), id="used before the gap"),
        pytest.param(99, 30, None, LastUse(99, False), id="used, and a silent peer"),
        pytest.param(101, 30, None, LastUse(100, True), id="used today, by a clock that is ahead"),
    ],
)
def test_what_the_notes_prove(
    day: int | None, created_day: int, gap_day: int | None, expected: LastUse
) -> None:
    gap_us = None if gap_day is None else gap_day * DAY_US + 5
    assert last_use(day, created_day * DAY_US, gap_us, today=100) == expected


def test_a_key_is_stored_once_a_day_and_a_dropped_key_is_not_called_unused() -> None:
    async def scenario(world: SimPeers, peer: Peer) -> None:
        stored, uses = Stored(), KeyUse(peer.replica)
        uses.resume(stored.notes(key_use.PREFIX))
        await peer.replica.env.sleep(1)
        keys = [key_of(peer, number) for number in range(3)]
        use(uses, keys[0])
        once = dict(stored)
        use(uses, keys[0])
        assert stored == once and b"key-0" not in b"".join([*stored, *stored.values()])
        assert (await uses.of(keys))[1:] == [LastUse(None, True)] * 2
        use(uses, keys[1])
        use(uses, keys[2])
        assert len(stored) == 2 and (await uses.of(keys))[0] == LastUse(None, False)

    with patch.object(key_use, "MAX_KEYS", 2):
        simulate(scenario, 1)


@pytest.mark.parametrize(
    "event", ["stop", "crash", "a start without notes", "another cluster key", "a member left"]
)
def test_only_a_clean_stop_leaves_no_gap(event: str) -> None:
    async def scenario(world: SimPeers, peer: Peer) -> None:
        stored, uses = Stored(), KeyUse(peer.replica)
        uses.resume(stored.notes(key_use.PREFIX))
        await peer.replica.env.sleep(1)
        idle = key_of(peer, 0)
        await peer.replica.env.sleep(1)
        if event == "a member left":
            uses.follow(SimpleNamespace(everybody=[SimpleNamespace(id="another")]))
            uses.follow(peer.replica.epoch)
        if event != "crash":
            uses.stop()
        for _ in range(2 if event == "a start without notes" else 1):
            await peer.restart()
        uses = KeyUse(peer.replica)
        uses.resume(
            stored.notes(key_use.PREFIX, bytes(32) if event == "another cluster key" else CLUSTER_KEY)
        )
        assert await uses.of([idle]) == [LastUse(None, is_exact=event == "stop")]

    simulate(scenario, 1)


def test_the_stored_journal_is_bounded_sealed_and_has_no_mails() -> None:
    stored = Stored()
    for boot in (1, 2, 2, 3):  # a start that fails early is not counted
        written = Journal(lambda: 5, boot, stored.notes(journal.PREFIX))
        for _ in range(KEPT // 3):
            written.note(INFO, ADMIN, "done", "ann did it to \udcff", ("peer-1",))
    written.note(INFO, ADMIN, MAIL, "a link that signs in")
    assert len(stored) == KEPT and b"ann did" not in b"".join(stored.values())
    entries = Journal(lambda: 5, 4, stored.notes(journal.PREFIX)).since(START, 2 * KEPT)
    marks = [entry.mark for entry in entries]
    assert marks == sorted(set(marks)) and (marks[0], marks[-1]) == ((1, KEPT // 3), (3, KEPT // 3))
    assert len(marks) == KEPT and {(entry.code, entry.about) for entry in entries} == {("done", ("peer-1",))}
    assert Journal(lambda: 5, 4, stored.notes(journal.PREFIX, bytes(32))).since(START, KEPT) == []


def test_a_note_causes_no_commit_and_makes_none_fail(tmp_path: Path) -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        with closing(SqliteRows(tmp_path / "atoll.db", loop)) as rows:
            notes = LocalNotes(b"notes/", rows, rows.defer, Sealer(CLUSTER_KEY))
            commit = partial(durable, LoopEnv(loop), partial(rows.commit, [meta.write(b"other", b"")]))
            notes.keep(1, "replaced")
            notes.keep(1, "kept")
            attempt = rows._attempt
            with patch.object(rows, "_attempt", lambda group: Full("") if len(group) > 1 else attempt(group)):
                await commit()
            assert (rows.sequence, notes.load()) == (1, {})
            await commit()
            assert (rows.sequence, notes.load()) == (2, {1: "kept"})

    asyncio.run(main())
