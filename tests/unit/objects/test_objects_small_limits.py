"""The second page and the full cache, where no simulated run reaches them (`tools.lab.sim.limits`)."""

from contextlib import ExitStack

import pytest

from atoll.errors import Corrupt
from peer.objects import buckets
from peer.objects.encryption import bucketkeys
from peer.objects.encryption.masters import fingerprint_of
from peer.replication.chunks import coordinator
from peer.replication.garbage import attempt_state, attempts
from peer.replication.registers import scan
from peer.services.moves.cutoff import cutoff_now
from tests.support.bare_parts import bare_naming
from tests.support.objects.encrypted import NEW, OLD, SHORT, Encrypted, simulate
from tests.support.replication.collected import Collected
from tests.support.replication.world import SPACE, error_of
from tests.support.waiting import until


def test_a_rotation_reseals_the_keys_on_every_page(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also with more buckets than a peer caches keys for."""
    monkeypatch.setattr(bucketkeys, "ROWS_PER_PAGE", 2)
    monkeypatch.setattr(bucketkeys, "CACHE_SIZE", 1)
    names = [f"bucket{number}" for number in range(5)]

    async def scenario(it: Encrypted) -> None:
        for name in names:
            await it.a.buckets.create(name, 1)
            await it.put(b"key", SHORT, name)
        await it.gateway(1, NEW, OLD).keys.rotate(fingerprint_of(NEW))
        only_new = it.gateway(2, NEW)
        for name in names * 2:
            assert await it.get(b"key", name, by=only_new) == SHORT

    simulate(scenario)


def test_a_bucket_is_not_empty_if_its_only_object_follows_pages_of_tombstones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(buckets, "SCAN_ROWS", 1)
    monkeypatch.setattr(scan, "WALK_ROWS", 1)

    async def scenario(it: Encrypted) -> None:
        for number in range(10):
            await it.put(b"deleted %d" % number, SHORT)
            await it.a.delete("bucket", b"deleted %d" % number)
        await it.put(b"last", SHORT)
        assert (await error_of(it.b.buckets.delete("bucket"))).code == "BucketNotEmpty"

    simulate(scenario)


def test_no_open_attempt_counts_as_before_a_cutoff_although_only_some_are_listed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(attempts, "MAX_LISTED", 2)

    async def scenario(it: Encrypted) -> None:
        replica, head = it.stores[0].peer.replica, await it.put(b"key", SHORT)
        with ExitStack() as stack:
            begun = [stack.enter_context(replica.attempts.one()) for _ in range(5)]
            cutoff = await cutoff_now(replica)
        assert cutoff.is_after(head)
        assert not any(cutoff.is_after(head._replace(attempt=attempt)) for attempt in begun)

    simulate(scenario)


def test_any_row_may_have_been_guessed_once_too_many_were(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attempt_state, "MAX_GUESSED", 2)
    rows = [SPACE.row_key(b"key %d" % number) for number in range(3)]

    def undecodable(row: bytes, payload: bytes) -> bytes:
        raise Corrupt("of a newer format")

    async def scenario(it: Encrypted) -> None:
        peer = it.stores[0].peer
        for row in rows:
            await peer.put(b"payload", row)
        await until(lambda: all(peer.holds(row) for row in rows))
        states = Collected(it.stores[0], walks=False, naming=bare_naming(undecodable)).attempts
        assert all(states.names(row, b"attempt") for row in rows)
        assert rows[-1] not in states.guessed and states.was_guessed(rows[-1])

    simulate(scenario)


def test_read_repairs_beyond_the_limit_are_skipped_until_there_is_room(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(coordinator, "MAX_REPAIRS", 2)

    async def scenario(it: Encrypted) -> None:
        reader, owner, _ = it.stores
        for expected in (2, 4):
            for number in range(3):
                reader.chunks._repair(owner.peer.id, bytes([number]) * 32, reader.peer.id)
            assert reader.chunks.counts["read_repairs"] == expected
            await until(lambda: not reader.chunks._repairing)

    simulate(scenario)
