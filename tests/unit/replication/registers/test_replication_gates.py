"""The gates of a bucket's shards, and how buckets are created and deleted with them (BUCKET-1, BUCKET-2)."""

import asyncio
from typing import Any

import pytest

from atoll.errors import AtollError, Conflict, NotFound
from peer.objects.buckets import Buckets
from peer.objects.heads import Bucket
from peer.replication.keys import OBJECT, Space, gate_key_of
from peer.replication.messages import ABSTAIN, ACCEPT, GATE_REFUSED, IS_FULL, OK, PREPARE, Scan
from peer.replication.registers import shard_gates as module
from peer.replication.registers.coordinator import Assign, Current
from peer.replication.registers.scan import answer_scan
from peer.replication.registers.shard_gates import BEHIND, CLOSED, OPEN, ShardGateRefused, gate_payload
from peer.replication.value import encode_row, payload_of, wrap
from tests.support.replication.owner import Owner
from tests.support.replication.world import POWER, Peer, SimPeers, ballot_at, error_of, simulate
from tests.support.waiting import until

SPACE = Space(OBJECT, b"bucket-1", 1, POWER)
KEY = SPACE.row_key(b"key")
GATE_KEY = gate_key_of(KEY)


async def set_gate(owner: Owner, counter: int, state: int, generation: int) -> None:
    assert await owner.accept(ballot_at(counter), gate_payload(state, generation), GATE_KEY) == (OK,)


# --- one owner's gate


def test_only_an_open_gate_admits_requests_and_only_of_its_generation_or_a_newer_one() -> None:
    """Goal: absent and closed gates refuse requests. An open gate admits requests that know its generation or a newer
    one."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.read(KEY, gate=1) == (GATE_REFUSED, "absent", 0)
        await set_gate(owner, 1, OPEN, 5)
        assert await owner.read(KEY, gate=4) == (GATE_REFUSED, "newer", 5)
        for generation in (5, 6):
            assert (await owner.read(KEY, gate=generation))[0] == OK
        assert await owner.read(KEY, gate=BEHIND - 5) == (GATE_REFUSED, "open", 5)
        await set_gate(owner, 2, CLOSED, 6)
        for generation in (5, 6, 7):
            assert await owner.read(KEY, gate=generation) == (GATE_REFUSED, "closed", 6)
        assert (await owner.read(KEY, gate=BEHIND - 6))[0] == OK
        assert await owner.read(KEY, gate=BEHIND - 5) == (GATE_REFUSED, "open", 6)
        assert await owner.accept(ballot_at(3), None, GATE_KEY) == (OK,)
        assert await owner.read(KEY, gate=9) == (GATE_REFUSED, "absent", 0)

    owner.run(scenario())


def test_a_scan_behind_a_closing_gate_waits_for_pending_commits() -> None:
    """Goal (SCAN-4): a scan behind a closing gate waits for pending commits, and so finds a put that came before the gate
    closed. Otherwise a bucket could be deleted as empty and the put still be acknowledged."""
    owner = Owner()

    async def scenario() -> None:
        await set_gate(owner, 1, OPEN, 1)
        put = owner.accept(ballot_at(2), b"payload", KEY, gate=1)
        closing = owner.accept(ballot_at(2), gate_payload(CLOSED, 2), GATE_KEY)
        found: asyncio.Future[Any] = owner.loop.create_future()
        message = Scan(0, (SPACE.prefix(0),), b"", b"", 10, BEHIND - 2, 0)
        acceptor = owner.acceptor
        answer_scan(owner.rows, acceptor.gates, acceptor.waits_for, message, found.set_result)
        assert not (put.done() or closing.done() or found.done())
        status, answers = await found
        assert status == OK and put.done() and closing.done()
        assert [key for key, _ in answers[0][2]] == [KEY]

    owner.run(scenario())


def test_a_missing_gate_refuses_prepares_accepts_reads_and_scans() -> None:
    """Goal: a missing gate refuses prepares, accepts, reads and scans of its shard. Rows without a gate are served."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        requests: list[tuple[Any, ...]] = [
            (PREPARE, KEY, world.ballot(), 1, False),
            (ACCEPT, KEY, world.ballot(), b"\0v", None, 1),
            (3, KEY, 1, False),
            (4, KEY, 1),
            (5, [SPACE.prefix(0)], b"", b"", 10, 1, 0),
        ]
        for request in requests:
            assert await a.ask(*request) == (GATE_REFUSED, "absent", 0)
        assert KEY not in a.disk.tables["rows"]
        await a.put(b"no gate is asked for")

    simulate(scenario)


def test_a_gate_refuses_writes_from_the_moment_its_closing_is_queued() -> None:
    """Goal (commit order): a write queued after the closing of its gate is refused. One queued before it is committed."""
    owner = Owner()

    async def scenario() -> None:
        await set_gate(owner, 1, OPEN, 1)
        before = owner.accept(ballot_at(9), b"before", KEY, gate=1)
        closing = owner.accept(ballot_at(2), gate_payload(CLOSED, 2), GATE_KEY)
        after = owner.accept(ballot_at(10), b"after", KEY, gate=1)
        assert after.done()
        assert after.result() == (GATE_REFUSED, "closed", 2)
        assert await closing == (OK,)
        assert before.done(), "the closed gate is durable, so all it let through is"
        assert payload_of(owner.stored(KEY).value) == b"before"

    owner.run(scenario())


def test_a_prepare_that_waited_is_checked_against_the_gate_again() -> None:
    """Goal: a prepare that waited for a commit is checked against the gate again before it is answered."""
    owner = Owner()

    async def scenario() -> None:
        await set_gate(owner, 1, OPEN, 1)
        owner.accept(ballot_at(9), b"v", KEY, gate=1)
        waiting = owner.prepare(ballot_at(20), KEY, gate=1)
        closing = owner.accept(ballot_at(2), gate_payload(CLOSED, 2), GATE_KEY)
        assert await waiting == (GATE_REFUSED, "closed", 2)
        assert await closing == (OK,)

    owner.run(scenario())


def test_a_gate_keeps_its_state_if_a_full_disk_refuses_its_change() -> None:
    """Goal: if a gate's change fails on a full disk, the former state holds, in memory as on disk."""
    owner = Owner()

    async def scenario() -> None:
        await set_gate(owner, 1, OPEN, 1)
        owner.disk.full = True
        assert await owner.accept(ballot_at(2), gate_payload(CLOSED, 2), GATE_KEY) == (IS_FULL, True)
        assert (await owner.read(KEY, gate=1))[0] == OK
        owner.disk.full = False
        await set_gate(owner, 3, CLOSED, 2)
        assert (await owner.read(KEY, gate=1))[0] == GATE_REFUSED

    owner.run(scenario())


def test_a_gate_survives_a_restart() -> None:
    """Goal: after a restart a gate is read from its row."""
    owner = Owner()

    async def scenario() -> None:
        await set_gate(owner, 1, CLOSED, 3)
        owner.crash()
        assert await owner.read(KEY, gate=3) == (GATE_REFUSED, "closed", 3)

    owner.run(scenario())


def test_a_queued_gate_that_left_the_cache_still_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (commit order): a pending change of a gate holds even if the gate has left the cache."""
    monkeypatch.setattr(module, "GATES_KEPT", 4)
    owner = Owner()

    async def scenario() -> None:
        await set_gate(owner, 1, OPEN, 1)
        closing = owner.accept(ballot_at(2), gate_payload(CLOSED, 2), GATE_KEY)
        for number in range(8):
            await owner.read(Space(OBJECT, b"%08d" % number, 1, POWER).row_key(b"key"), gate=1)
        late = owner.accept(ballot_at(10), b"late", KEY, gate=1)
        assert not closing.done()
        assert late.result() == (GATE_REFUSED, "closed", 2)
        assert await closing == (OK,)

    owner.run(scenario())


def test_a_damaged_gate_abstains_until_it_is_rewritten() -> None:
    """Goal (ACC-4): requests behind a damaged gate get ABSTAIN until the gate is written again."""
    owner = Owner()

    async def scenario() -> None:
        await set_gate(owner, 1, OPEN, 1)
        owner.crash()
        owner.rot(GATE_KEY)
        assert (await owner.read(KEY, gate=1))[0] == ABSTAIN
        await set_gate(owner, 10_000_000, OPEN, 1)
        assert (await owner.read(KEY, gate=1))[0] == OK

    owner.run(scenario())


# --- buckets


def buckets_of(peer: Peer) -> Buckets:
    return Buckets(peer.replica)


def row_in(bucket: Bucket, name: bytes = b"key") -> bytes:
    return bucket.objects(POWER).row_key(name)


async def write(peer: Peer, bucket: Bucket, payload: bytes | None = b"v", name: bytes = b"key") -> Current:
    """Change a row under the bucket's generation, as a put of an object does."""
    row = row_in(bucket, name)
    return await peer.replica.registers.change(row, lambda _: Assign(payload), gate=bucket.generation)


async def no_look(bucket: Bucket) -> bool:
    """Report that the bucket is not known to hold anything, so that its deletion closes the gates."""
    return False


def gates_at(peer: Peer, bucket: Bucket) -> set[bytes | None]:
    """The different gate records that this owner's disk holds for the bucket."""
    space = bucket.objects(POWER)
    return {peer.holds(gate_key_of(space.prefix(shard))) for shard in range(bucket.shards)}


def test_a_bucket_is_created_once_and_can_be_deleted_only_when_empty() -> None:
    """Goal: a bucket is created once and found through every peer. Its deletion is refused while it holds a key, and
    succeeds after that."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        bucket, created = await buckets_of(a).create("photos", 4)
        again, created_again = await buckets_of(b).create("photos", 9)
        assert (created, created_again) == (True, False)
        assert again == bucket == await buckets_of(c).find("photos")
        await write(c, bucket)
        error = await error_of(buckets_of(b).delete("photos"))
        assert (type(error), error.code) == (Conflict, "BucketNotEmpty")
        assert await buckets_of(b).find("photos") == bucket
        await write(a, bucket, None)
        await buckets_of(c).delete("photos")
        assert isinstance(await error_of(buckets_of(a).find("photos")), NotFound)
        assert await buckets_of(a).list() == ([], None)

    simulate(scenario)


def test_racing_creators_get_one_bucket() -> None:
    """Goal (P3): if all peers create the same bucket at once, exactly one reports that it created it, and all return the
    same bucket."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        results = await asyncio.gather(*(buckets_of(peer).create("photos", 2) for peer in peers))
        assert sum(created for _, created in results) == 1
        assert len({bucket.id for bucket, _ in results}) == 1
        await write(peers[1], results[0][0])

    simulate(scenario)


def test_a_recreated_bucket_has_a_new_id_and_writes_to_the_old_one_are_refused() -> None:
    """Goal: a bucket that is created again has another id. Writes by a peer that has the former one cached are refused."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        old, _ = await buckets_of(a).create("photos", 2)
        await buckets_of(a).delete("photos")
        new, created = await buckets_of(b).create("photos", 2)
        assert created
        assert new.id != old.id
        error = await error_of(write(c, old))
        assert isinstance(error, ShardGateRefused)
        assert error.state == "closed"

    simulate(scenario)


def test_the_generation_of_a_gate_only_rises() -> None:
    """Goal (BUCKET-1): a delayed peer that sets an older generation changes no gate."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        bucket, _ = await buckets_of(a).create("photos", 2)
        await write(a, bucket)
        decides = buckets_of(a)
        decides._has_versions = no_look  # type: ignore[method-assign]
        # Closes the gates in generation 2, keeps the bucket, and opens them in 3.
        await error_of(decides.delete("photos"))
        stays = await buckets_of(b).find("photos")
        late = buckets_of(c)
        for state, generation in ((CLOSED, 2), (OPEN, 1), (CLOSED, 3)):
            await late._set_gates(bucket, state, generation)
        await until(lambda: gates_at(a, bucket) == gates_at(b, bucket) == {gate_payload(OPEN, 3)})
        await write(c, stays, b"still writable")

    simulate(scenario)


def test_nothing_is_written_while_a_bucket_is_checked_for_deletion() -> None:
    """Goal (BUCKET-2): while a deletion checks behind closed gates whether the bucket is empty, all writes are refused, also
    by peers that have the bucket cached."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        bucket, _ = await buckets_of(a).create("photos", 2)
        refused = []

        async def knock() -> None:
            error = await error_of(write(c, bucket))
            assert isinstance(error, ShardGateRefused)
            refused.append(error.state)

        decide = buckets_of(a)
        look = decide._is_empty

        async def look_while_somebody_writes(bucket: Bucket, gate: int) -> bool:
            if gate > BEHIND:
                return True  # through open gates
            await knock()
            empty = await look(bucket, gate)
            await knock()
            return empty

        decide._is_empty = look_while_somebody_writes  # type: ignore[method-assign]
        await decide.delete("photos")
        assert refused == ["closed", "closed"]
        assert not any(peer.holds(row_in(bucket)) for peer in world.peers)

    simulate(scenario)


@pytest.mark.parametrize("late_ms", range(0, 24, 2))
def test_a_put_that_races_with_a_deletion_is_kept_or_refused(late_ms: int) -> None:
    """Goal (BUCKET-2): a put races with the deletion of its bucket. Either the put succeeds and the bucket stays, or the put
    is refused and the bucket is deleted."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        bucket, _ = await buckets_of(a).create("photos", 2)
        deleting = asyncio.ensure_future(buckets_of(a).delete("photos"))
        await asyncio.sleep(late_ms / 1000)
        outcomes = await asyncio.gather(write(c, bucket), deleting, return_exceptions=True)
        written = isinstance(outcomes[0], Current)
        deleted = outcomes[1] is None
        assert written != deleted, outcomes
        if written:
            stays = await buckets_of(b).find("photos")
            read = await b.replica.registers.read(row_in(stays), gate=stays.generation)
            assert read.payload == b"v"
        else:
            assert isinstance(outcomes[0], AtollError)
            assert isinstance(await error_of(buckets_of(b).find("photos")), NotFound)

    simulate(scenario)


def test_a_value_on_one_owner_is_settled_and_prevents_the_deletion_of_its_bucket() -> None:
    """Goal: a dead coordinator left a value on one owner. A deletion of the bucket finds and completes it, and is then
    refused."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        bucket, _ = await buckets_of(a).create("photos", 1)
        left = (ACCEPT, row_in(bucket), world.ballot(), b"\0left", None, bucket.generation)
        assert await a.ask(*left) == (OK,)
        world.isolate(c)
        assert isinstance(await error_of(buckets_of(b).delete("photos")), Conflict)
        world.join_up()
        assert b.holds(row_in(bucket)) == b"left"

    simulate(scenario)


def test_a_deletion_whose_peer_died_is_finished_by_another() -> None:
    """Goal: a peer dies during the deletion of a bucket. For a while requests get 503, then another peer finishes the
    deletion."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await buckets_of(a).create("photos", 2)
        dying = buckets_of(a)

        async def die(bucket: Bucket, gate: int) -> bool:
            if gate > BEHIND:
                return True  # through open gates
            a.crash()
            await asyncio.sleep(60)
            return True

        dying._is_empty = die  # type: ignore[method-assign]
        gone = asyncio.ensure_future(dying.delete("photos"))
        await until(lambda: a.env.dead)
        assert (await error_of(buckets_of(b).find("photos"))).status == 503
        await asyncio.sleep(20)
        assert isinstance(await error_of(buckets_of(b).find("photos")), NotFound)
        _, created = await buckets_of(c).create("photos", 2)
        assert created
        gone.cancel()

    simulate(scenario)


def test_a_bucket_deletion_skips_thousands_of_tombstones_in_one_page() -> None:
    """Goal: a deletion skips thousands of tombstones with one message to each owner. It first looks through open gates, so
    that a bucket that is not empty is not disturbed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        bucket, _ = await buckets_of(a).create("photos", 4)
        space = bucket.objects(POWER)
        keys = [space.row_key(b"%05d" % number) for number in range(6_000)]
        for peer in (a, b, c):
            tombstones = [
                ("rows", key, encode_row(key, ballot_at(1), 0, wrap(None, b"", b"op-id-01"))) for key in keys
            ]
            peer.rows.commit(tombstones, lambda error: None)
        last = space.row_key(b"99999")
        await b.replica.registers.change(last, lambda _: Assign(b"v"), gate=bucket.generation)
        scans = b.replica.scans.counts
        assert isinstance(await error_of(buckets_of(b).delete("photos")), Conflict)
        assert scans["pages"] == 1 and await buckets_of(a).find("photos") == bucket, "no gate was touched"
        await b.replica.registers.change(last, lambda _: Assign(None), gate=bucket.generation)
        scans["pages"] = 0
        await buckets_of(b).delete("photos")
        assert scans["pages"] == 4, "objects and old versions, through open gates and behind closed ones"

    simulate(scenario)


def test_an_owner_that_missed_the_creation_of_a_bucket_gets_its_gates_by_healing() -> None:
    """Goal: an owner that was away when a bucket was created gets the gates when they are healed, and can then serve the
    bucket with one other owner."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(c)
        bucket, _ = await buckets_of(a).create("photos", 2)
        world.join_up()
        assert gates_at(c, bucket) == {None}
        await buckets_of(b).heal_gates(bucket)
        await until(lambda: gates_at(c, bucket) == {gate_payload(OPEN, 1)}, 5)
        world.isolate(a)
        await write(c, bucket)

    simulate(scenario)


def test_a_list_of_buckets_may_begin_after_a_text_of_any_length() -> None:
    async def scenario(world: SimPeers, peer: Peer) -> None:
        buckets = buckets_of(peer)
        for name in ("a" * 63, "bbb"):
            await buckets.create(name, 1)
        found, _ = await buckets.list("a" * 5000)
        assert [one.name for one in found] == ["bbb"]

    simulate(scenario, 1)


def test_a_scan_that_was_admitted_before_is_refused_once_the_gate_has_changed() -> None:
    owner = Owner()

    async def scanned() -> int:
        found: asyncio.Future[Any] = owner.loop.create_future()
        message = Scan(0, (SPACE.prefix(0),), b"", b"", 10, 1, 0)
        answer_scan(owner.rows, owner.acceptor.gates, owner.acceptor.waits_for, message, found.set_result)
        return (await found)[0]

    async def scenario() -> None:
        await set_gate(owner, 1, OPEN, 1)
        assert [await scanned(), await scanned()] == [OK, OK]
        raising = owner.accept(ballot_at(2), gate_payload(OPEN, 2), GATE_KEY)
        assert await scanned() == GATE_REFUSED and raising.done()

    owner.run(scenario())
