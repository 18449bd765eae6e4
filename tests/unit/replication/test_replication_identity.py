"""Which peers may vote: a start that a majority has recorded, and never one on an old copy of a disk (ID-1 to ID-7 of
identity.py)."""

import asyncio
from functools import partial
from typing import Any

import msgpack
import pytest

from atoll.errors import Unavailable
from peer.replication import messages
from peer.replication.agreement.identity import FORMER_KEPT, REPORT_EVERY_S, Amnesia
from peer.replication.messages import ABSTAIN, BOOTS, NO_GATE, OK, PREPARE
from peer.replication.replica import DIVERGED_S
from peer.runtime.dispatch import answer
from ring.changes import removed, revised
from ring.epoch import Epoch
from tests.support.replication.world import KEY, Peer, SimPeers, error_of, simulate
from tests.support.waiting import until
from tools.lab.sim.machine.disk import SimDisk


async def votes(peer: Peer) -> bool:
    """Whether the peer answers a prepare, which is a vote."""
    reply = await peer.ask(PREPARE, KEY, b"\x0f" * 20, NO_GATE, False)
    return bool(reply[0] != ABSTAIN)


async def reports(world: SimPeers) -> None:
    """Wait until all peers have reported their commits to each other."""
    await asyncio.sleep(2 * REPORT_EVERY_S)


def known_durably(by: Peer, of: Peer) -> Any:
    """The (boot, sequence, nonce) of peer `of` on the disk of peer `by`, or None."""
    table = msgpack.unpackb(by.disk.kept(b"boots") or b"\x90")
    return next((tuple(seen) for member, *seen in table if member == of.id), None)


def start(peer: Peer, disk: SimDisk | None = None) -> asyncio.Task[None]:
    """Start a process on the peer's disk, or on `disk`."""
    peer.open(disk)
    return asyncio.ensure_future(peer.start())


# --- ID-2: a majority knows


def test_each_start_raises_the_boot_counter_and_votes_when_that_is_durable() -> None:
    """Goal (ID-2): each start raises the boot counter by one, and may vote only when the others have it on disk."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for boot in (1, 2, 3):
            assert a.replica.identity.boot == boot
            assert await votes(a)
            assert all(known_durably(other, a)[0] == boot for other in (b, c))
            await a.restart()

    simulate(scenario)


def test_a_start_that_reaches_no_majority_does_not_vote() -> None:
    """Goal (ID-2): a start that reaches no majority waits and does not vote. It is confirmed once the others can be
    reached."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        a.crash()
        world.isolate(a)
        starting = start(a)
        await asyncio.sleep(20)
        assert not starting.done()
        assert not await votes(a)
        assert not a.replica.identity.confirmed
        world.join_up()
        await starting
        assert a.replica.identity.confirmed
        assert await votes(a)

    simulate(scenario)


def test_one_dead_peer_does_not_keep_another_from_voting() -> None:
    """Goal (ID-2): with one of three peers dead, a restarted one may vote within 2 s."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        c.crash()
        a.crash()
        begun_s = world.now
        await start(a)
        assert world.now - begun_s < 2.0
        assert await votes(a)

    simulate(scenario)


def test_a_peer_that_cannot_store_a_start_does_not_confirm_it() -> None:
    """Goal (ID-2): a peer with a full disk does not confirm the start of another one. It does once it has room to
    record it."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        c.crash()
        a.crash()
        b.disk.full = True
        starting = start(a)
        await asyncio.sleep(10)
        assert not starting.done()
        b.disk.full = False
        await starting
        assert known_durably(b, a)[0] == 2

    simulate(scenario)


def test_a_repeated_boots_request_waits_for_the_commit_of_the_first_one() -> None:
    """Goal (ID-2): a repeated BOOTS request is answered only after the commit that the first one began."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        b.rows.traits.commit_s = 1.0
        message = (BOOTS, [["0" * 15 + "9", 1, 1, 77]], 0, [[1, 77]])
        first, second = b.ask(*message, tag=0), b.ask(*message, tag=0)
        assert not second.done()
        assert ((await first)[0], (await second)[0]) == (OK, OK)
        third = b.ask(*message, tag=0)
        assert third.done()

    simulate(scenario)


def test_a_full_disk_is_an_error_at_the_start() -> None:
    """Goal: if a full disk cannot store the new boot counter, the start fails."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        a.crash()
        a.disk.full = True
        a.open()
        assert (await error_of(a.start())).code == "InsufficientStorage"

    simulate(scenario)


# --- ID-1, ID-4: old copies


def test_a_copy_from_an_earlier_start_never_votes() -> None:
    """Goal (ID-1): a peer started on a copy from before its last start is refused with Amnesia, and does not vote."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"v")
        copy = a.disk.copy()
        await a.restart()
        a.crash()
        error = await error_of(start(a, copy))
        assert isinstance(error, Amnesia)
        assert "old copy" in str(error)
        assert not await votes(a)

    simulate(scenario)


def test_a_copy_from_the_same_start_never_votes() -> None:
    """Goal (ID-1): a copy made since the last start is refused, too, if it lacks commits that the others were told of."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        copy = a.disk.copy()
        for number in range(20):
            await a.put(b"%d" % number)
        await reports(world)
        a.crash()
        assert isinstance(await error_of(start(a, copy)), Amnesia)
        assert not await votes(a)

    simulate(scenario)


@pytest.mark.parametrize("restarts", [0, 1])
def test_a_copy_that_has_voted_says_so_when_the_only_peer_that_knows_returns(restarts: int) -> None:
    """Also if the copy has by then more commits than its original had."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await reports(world)
        world.isolate(c)
        copy = a.disk.copy()
        await a.put(b"only on a and b")
        await reports(world)
        a.crash()
        world.join_up()
        world.isolate(b)
        await start(a, copy)
        for number in range(20):
            await a.put(b"%d" % number)
        for _ in range(restarts):
            a.crash()
            await start(a, copy)
        errors: list[Amnesia] = []
        a.replica.identity._on_amnesia = errors.append
        world.join_up()
        await reports(world)
        assert not await votes(a) and "clients may have read older contents" in str(errors[0])

    simulate(scenario)


def test_a_copy_stops_voting_before_the_peer_that_knows_is_confirmed() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await reports(world)
        world.isolate(c)
        copy = a.disk.copy()
        await a.restart()
        await reports(world)
        await b.restart()  # it has stored what it knows of a
        a.crash()
        b.crash()
        world.join_up()
        await start(a, copy)
        errors: list[Amnesia] = []
        a.replica.identity._on_amnesia = errors.append
        await start(b)
        assert not a.replica.identity.confirmed
        await until(lambda: errors)

    simulate(scenario)


def test_a_copy_never_votes_if_the_peer_that_knows_starts_while_it_waits() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await reports(world)
        world.isolate(c)
        copy = a.disk.copy()
        await a.restart()
        await reports(world)
        await b.restart()
        a.crash()
        b.crash()
        world.join_up()
        starting = start(a, copy)
        send = a.replica.identity._send

        def send_but_not_to_b(member, message, within_s, done):
            if member != b.id:
                return send(member, message, within_s, done)
            asyncio.get_running_loop().call_later(within_s, done, Unavailable("its host is silent"))

        a.replica.identity._send = send_but_not_to_b
        await asyncio.sleep(0.1)
        await start(b)
        assert isinstance(await error_of(starting), Amnesia)

    simulate(scenario)


def test_the_lineages_of_the_last_former_members_outlast_changes_of_the_ring() -> None:
    """Their original disks may return at any time."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await reports(world)
        identity, staying = a.replica.identity, frozenset((a.id, b.id, c.id))
        passing = [f"{number:016x}" for number in range(1000, 1000 + FORMER_KEPT + 3)]
        for member in passing:
            identity.ring_changed(staying | {member})
            identity.on_boots(messages.Boots(0, [(member, 1, 1, 1)], 0, [(1, 1)]), lambda _: None)
        for _ in range(3):
            identity.ring_changed(staying)
        assert set(identity.known_lineages()) == staying | set(passing[3:])
        for _ in range(2):
            identity.ring_changed(staying - {b.id})
        assert set(identity.known_lineages()) == staying | set(passing[4:])

    simulate(scenario)


def test_a_former_member_stops_nobody() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        table = [("f" * 16, 1, 1, 1), (a.id, 99, 99, 99)]
        a.replica.identity.on_boots(messages.Boots(0, table, 0, [(1, 1)]), lambda _: None)
        await reports(world)
        assert await votes(a)

    simulate(scenario)


def test_a_refusal_to_rejoin_is_remembered_until_that_member_runs_or_for_a_while() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        name = a.replica.epoch.member(b.id).name
        b.crash()
        for refusing in name, "removed":
            a.replica._on_lineages(messages.Lineages(0, gather=False, diverged=refusing), lambda _: None)
        assert a.replica.diverged() == sorted([name, "removed"])
        await start(b)
        assert a.replica.diverged() == ["removed"]
        a.replica._diverged["removed"] -= DIVERGED_S
        assert a.replica.diverged() == []

    simulate(scenario)


def test_a_process_that_is_resumed_from_a_snapshot_stops_voting_at_its_next_report() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        sequence = a.rows.sequence
        for number in range(20):
            await a.put(b"%d" % number)
        await reports(world)
        a.rows.sequence = a.disk.sequence = sequence
        await reports(world)
        assert not await votes(a)

    simulate(scenario)


def test_a_copy_from_just_before_an_orderly_stop_never_votes() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        copy = a.disk.copy()
        await a.put(b"last")
        await until(lambda: a.holds() == b"last")
        await a.replica.identity.report_stop([a.id, b.id, c.id])
        a.crash()
        error = await error_of(start(a, copy))
        assert isinstance(error, Amnesia) and "has served" not in str(error)

    simulate(scenario)


def test_a_peer_that_restarts_on_its_own_disk_is_never_refused() -> None:
    """Goal: a peer that restarts on its own disk is always confirmed, whenever it crashed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for step in range(6):
            tasks = [asyncio.ensure_future(b.put(b"%d" % n)) for n in range(5)]
            await asyncio.sleep(0.001 * step + REPORT_EVERY_S * (step % 2))
            await a.restart()
            await asyncio.gather(*tasks)
        assert await votes(a)

    simulate(scenario)


@pytest.mark.parametrize("starts", [2, 3])
def test_an_old_copy_is_refused_however_often_it_is_started(starts: int) -> None:
    """Goal (ID-4): an old copy is refused however often it is started, although each start raises its boot counter."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        copy = a.disk.copy()
        for number in range(20):
            await a.put(b"%d" % number)
        await reports(world)
        await a.restart()
        for _ in range(starts):
            a.crash()
            assert isinstance(await error_of(start(a, copy)), Amnesia)
            assert not await votes(a)

    simulate(scenario)


def test_an_old_copy_is_refused_even_after_many_starts_that_got_no_answer() -> None:
    """Goal (ID-4): an old copy's requests arrive, but no answer reaches it. It is started so often that its boot
    counter and commits exceed those of the original. The traces of these starts do not count for it: it is refused
    once answers arrive."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        a.crash()
        copy = a.disk.copy()
        await start(a)
        a.crash()
        world.network.cut |= {(b.id, a.id), (c.id, a.id)}
        for _ in range(4):
            deaf = start(a, copy)
            await asyncio.sleep(3)
            assert not deaf.done()
            a.crash()
        world.join_up()
        assert isinstance(await error_of(start(a, copy)), Amnesia)
        assert not await votes(a)

    simulate(scenario)


def test_a_peer_names_its_start_in_no_answer_until_it_is_confirmed() -> None:
    """Goal (ID-5): it may be an old copy, and an answer has no lineage by which to tell."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        async def names_itself() -> bool:
            _, table = await a.ask(BOOTS, [["0" * 15 + "8", 1, 1, 1]], 0, [[1, 1]], tag=0)
            return any(member == a.id for member, *_ in table)

        a.crash()
        with world.lost(BOOTS, sender=a):
            starting = start(a)
            await asyncio.sleep(1)
            assert not await names_itself()
        await starting
        assert await names_itself()

    simulate(scenario)


def test_news_of_a_higher_start_does_not_replace_the_evidence_against_an_old_copy() -> None:
    """Goal (ID-4): a third peer reports start 3 of a copy that lacks start 2 of the original."""
    copied, third = "0" * 15 + "9", "0" * 15 + "8"

    async def scenario(world: SimPeers, a: Peer) -> None:
        await a.ask(BOOTS, [[copied, 2, 20, 200]], 10, [[1, 100], [2, 200]], tag=0)
        await a.ask(BOOTS, [[third, 1, 1, 1], [copied, 3, 30, 301]], 0, [[1, 1]], tag=0)
        _, table = await a.ask(BOOTS, [[copied, 3, 30, 301]], 29, [[1, 100], [2, 201], [3, 301]], tag=0)
        assert (copied, 2, 20, 200) in table

    simulate(scenario, 1)


def test_a_copy_that_ran_alone_is_refused_for_the_start_that_it_lacks() -> None:
    """Goal (ID-1): a copy that ran alone has more commits than the others know of, but lacks a start that they recorded. It
    is refused."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        a.crash()
        copy = a.disk.copy()
        await start(a)
        a.crash()
        world.isolate(a)
        for _ in range(4):
            start(a, copy)
            await asyncio.sleep(1)
            a.crash()
        world.join_up()
        assert isinstance(await error_of(start(a, copy)), Amnesia)

    simulate(scenario)


def test_a_refused_copy_stays_refused_even_if_it_reaches_no_peer() -> None:
    """Goal (ID-1): a copy that was refused once stays refused, also if it reaches no other peer."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        copy = a.disk.copy()
        await a.restart()
        a.crash()
        assert isinstance(await error_of(start(a, copy)), Amnesia)
        await asyncio.sleep(1)
        a.crash()
        world.isolate(a)
        assert isinstance(await error_of(start(a, copy)), Amnesia)

    simulate(scenario)


def test_a_copy_started_beside_the_running_original_is_refused_and_the_original_votes() -> None:
    """Goal (ID-1): if a copy starts while the original runs, the copy is refused and the original goes on."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        a.crash()
        copy = a.disk.copy()
        await start(a)
        first, first_env = a.replica, a.env
        assert isinstance(await error_of(start(a, copy)), Amnesia)
        world.network.attach(a.id, first_env, partial(answer, first))
        a.replica = first
        await reports(world)
        assert await votes(a)

    simulate(scenario)


def test_two_live_copies_on_two_sides_of_a_partition_do_not_both_go_on() -> None:
    """Goal (ID-1): two copies start on two sides of a partition and are both confirmed. With the first reports after it
    heals, at least one of them stops voting."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        convicted: list[Amnesia] = []
        failed: list[BaseException] = []
        a.crash()
        copy = a.disk.copy()
        both = []
        for disk, other in ((a.disk, c), (copy, b)):
            world.isolate(other)
            a.open(disk)
            a.on_amnesia = convicted.append
            a.env.on_task_failure = lambda name, error: failed.append(error)
            await a.start()
            both.append(a.replica)
            world.join_up()
        assert [replica.identity.confirmed for replica in both] == [True, True]
        await reports(world)
        assert len(convicted) >= 1
        assert sum(replica.identity.confirmed for replica in both) <= 1
        assert not failed  # only `on_amnesia` is called

    simulate(scenario)


# --- ID-3: knowledge spreads


def test_one_peer_that_knows_of_a_later_start_can_refuse_an_old_copy() -> None:
    """Goal (ID-3): only b saw a's new start, and told c. So c alone can refuse a's old copy."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        copy = a.disk.copy()
        a.crash()
        world.network.cut |= {(a.id, c.id), (c.id, a.id)}
        await start(a)
        await reports(world)
        a.crash()
        b.crash()
        world.join_up()
        assert isinstance(await error_of(start(a, copy)), Amnesia)
        assert not await votes(a)

    simulate(scenario)


def test_requests_spread_the_starts_of_third_peers() -> None:
    """Goal (ID-3): a peer learns of the starts of third peers from requests, and passes them on."""
    third = ["0" * 15 + "9", 7, 70, 700]

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await b.ask(BOOTS, [["0" * 15 + "8", 1, 1, 1], third], 0, [[1, 1]], tag=0)
        _, table = await b.ask(BOOTS, [["0" * 15 + "8", 1, 1, 1]], 0, [[1, 1]], tag=0)
        assert tuple(third) in table

    simulate(scenario)


def test_answers_spread_the_starts_of_third_peers() -> None:
    """Goal (ID-3): a starting peer learns of the starts of third peers from answers, and passes them on."""
    third = ["0" * 15 + "9", 7, 70, 700]

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await b.ask(BOOTS, [third], 0, [[7, 700]], tag=0)
        await c.restart()
        _, table = await c.ask(BOOTS, [["0" * 15 + "8", 1, 1, 1]], 0, [[1, 1]], tag=0)
        assert tuple(third) in table

    simulate(scenario)


def test_an_old_copy_is_refused_after_all_peers_have_restarted() -> None:
    """Goal: an old copy is refused also after all peers have restarted, as recorded starts are durable."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        copy = a.disk.copy()
        await a.restart()
        for peer in (a, b, c):
            peer.crash()
        restarts = [start(b), start(c)]
        await asyncio.gather(*restarts)
        assert isinstance(await error_of(start(a, copy)), Amnesia)

    simulate(scenario)


def test_a_ring_of_one_confirms_itself() -> None:
    """Goal: a peer that is alone in its ring is confirmed without others, at every start."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        await a.put(b"v")
        await a.restart()
        assert await a.get() == b"v"
        await until(lambda: a.replica.identity.confirmed)

    simulate(scenario, peers=1)


# --- ID-6: the size of the ring


def test_in_a_large_ring_only_voters_get_reports_and_only_after_commits() -> None:
    """Goal (ID-6): in an idle ring peers send no reports. After a commit a peer reports to the voters alone."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        voters = set(peers[0].replica.epoch.voters())
        await reports(world)
        told: list[str] = []

        def note(_: str, target: str, kind: int) -> None:
            if kind == BOOTS:
                told.append(target)

        world.network.rule = note
        await reports(world)
        assert told == []
        writer = next(peer for peer in peers if peer.id not in voters)
        await writer.replica.identity.begin()  # some commit
        await reports(world)
        assert sorted(told) == sorted(voters)

    simulate(scenario, 9)


def test_a_new_voter_gets_the_starts_of_all_members() -> None:
    """Goal (ID-6): when a voter leaves the ring, the member that takes its place gets the starts of all members on its
    disk."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        voters = peers[0].replica.epoch.voters()
        stays = [peer for peer in peers if peer.id != voters[0]]
        await stays[0].replica.change_ring(lambda base: removed(base, voters[0]))
        await until(lambda: all(peer.replica.epoch.member(voters[0]) is None for peer in stays))
        (new,) = set(stays[0].replica.epoch.voters()).difference(voters)
        newcomer = next(peer for peer in stays if peer.id == new)
        await reports(world)
        assert all(known_durably(newcomer, peer)[0] == 1 for peer in stays if peer is not newcomer)

    simulate(scenario, 7)


def test_records_of_a_peer_that_left_the_ring_are_deleted() -> None:
    """Goal (ID-7): the records of a peer that left the ring are deleted after some further changes of the ring."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        gone, *stay = peers
        await gone.restart()
        await reports(world)
        assert all(gone.id in known(peer) for peer in stay)
        await stay[0].replica.change_ring(lambda base: removed(base, gone.id))
        await until(lambda: all(peer.replica.epoch.member(gone.id) is None for peer in stay))
        await reports(world)
        assert all(gone.id in known(peer) for peer in stay), (
            "a ring given up and made anew has the same newcomer"
        )
        gone.crash()
        await stay[1].restart()
        for capacity in (2, 3, 4):
            epoch = await change(stay[0], stay[2], capacity)
            await until(lambda number=epoch.number: all(p.replica.epoch.number == number for p in stay))  # type: ignore[misc]
        await reports(world)
        assert not any(gone.id in known(peer) for peer in stay)

    async def change(asked: Peer, whose: Peer, capacity: int) -> Epoch:
        return await asked.replica.change_ring(lambda base: revised(base, whose.id, capacity=capacity))

    def known(peer: Peer) -> set[str]:
        return {member for member, *_ in peer.replica.identity.seen.table()}

    simulate(scenario, 5)
