"""The worker `eviction`, which removes members that were dead for long: peers on virtual time, with simulated gossip."""

import asyncio

import pytest

from peer.replication.agreement.removal import admit_all, remove_dead
from peer.replication.healing.eviction import AGAIN_S, LOOK_S
from peer.replication.messages import EPOCH_ACCEPT, MERGED, OK, Info
from ring.changes import Arrival, admitted, drained, joined, with_replicas
from ring.eviction import PAUSE_S, STALLED_S, TURN_S
from ring.members import ACTIVE
from tests.support.replication.healed import AFTER_S, Healed
from tests.support.replication.world import KEY, Peer, SimPeers, member, simulate
from tests.support.waiting import until


def test_a_member_dead_for_the_set_time_is_removed_and_its_data_is_copied() -> None:
    """Goal: one of four members dies. After the set time one peer removes it, and the three others hold all data."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        healed = Healed(world)
        await a.put(b"value")
        dead = next(peer for peer in world.owners(KEY) if peer is not a)
        rest = [peer for peer in (a, b, c, d) if peer is not dead]
        healed.dies(dead)
        await asyncio.sleep(AFTER_S - 1)
        assert healed.members(*rest) == [{p.id for p in world.peers}] * 3
        assert all("it is removed after" in healed.workers[p.id].outlook()[dead.id] for p in rest)
        await until(lambda: healed.members(*rest) == [{p.id for p in rest}] * 3, 2 * LOOK_S + 5)
        assert healed.removed() == 1
        assert [peer.holds() for peer in rest] == [b"value"] * 3
        assert await rest[-1].get() == b"value"

    simulate(scenario, 4)


def test_no_member_is_removed_if_too_few_would_be_left_and_the_worker_says_why() -> None:
    """Goal: no member is removed if fewer members than replicas would be left. The worker reports that as its reason."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        healed = Healed(world)
        healed.dies(c)
        await asyncio.sleep(3 * AFTER_S)
        assert len(a.replica.epoch.members) == 3
        worker = healed.workers[a.id]
        assert "2 peers would be left for 3 replicas" in worker.last_error
        assert worker.last_error.startswith("p3 is dead (") and worker.detail["held_back"] == 1
        assert "not removed automatically" in worker.outlook()[c.id]

    simulate(scenario, 3)


def test_a_member_that_is_dead_by_gossip_but_answers_a_call_is_not_removed() -> None:
    """Goal (REMOVE-1): a member that gossip considers dead but that answers a call is not removed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        healed = Healed(world)
        healed.dead.add(d.id)
        del healed.workers[d.id]
        await asyncio.sleep(2 * AFTER_S + 4 * TURN_S)
        assert len(a.replica.epoch.members) == 4
        assert any(worker.detail["answered"] for worker in healed.workers.values())

    simulate(scenario, 4)


def test_a_join_is_aborted_if_the_joiner_stays_dead() -> None:
    """Goal: if a joining peer never comes back, the joint epoch is given up and the former ring restored."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        a, b, c = peers
        await a.put(b"value")
        healed = Healed(world)
        ghost = member(9)
        await a.replica.change_ring(lambda base: joined(base, ghost))
        healed.dead.add(ghost.id)
        await until(lambda: b.replica.epoch.kind == "joint")
        await until(lambda: healed.members(*peers) == [{p.id for p in peers}] * 3, AFTER_S + 20)
        await until(lambda: healed.removed() == 1)  # counted once the change of the ring has ended
        assert await c.get() == b"value"

    simulate(scenario, 3)


def test_only_voters_ask_whether_a_change_is_done() -> None:
    """Goal: during a joint epoch only voters ask members whether they have merged, and only those members that have not."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await peers[0].put(b"value")
        Healed(world)
        asking: set[str] = set()
        asked: set[str] = set()

        def note(sender: str, target: str, kind: int) -> None:
            if kind == MERGED:
                asking.add(sender)
                asked.add(target)

        world.network.rule = note
        joint = await peers[0].replica.change_ring(lambda base: joined(base, member(99)))
        await asyncio.sleep(60)
        assert joint.kind == peers[0].replica.epoch.kind == "joint"
        assert asking and asking <= set(joint.voters())
        assert len(asked) > 1
        asked.clear()
        await asyncio.sleep(10)
        assert asked == {member(99).id}

    simulate(scenario, 8)


def test_a_join_completes_without_a_member_that_dies_during_it() -> None:
    """Goal: one of three members dies while a fourth joins. In the end the ring has the two others and the new one, and
    these hold all data."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        healed = Healed(world)
        healed.dies(c)
        await d.join(a)
        healed.heal(d)
        assert a.replica.epoch.kind == "joint"
        await until(lambda: healed.members(a, b, d) == [{a.id, b.id, d.id}] * 3, AFTER_S + 40)
        assert [peer.holds() for peer in (a, b, d)] == [b"value"] * 3

    async def founded(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await world.found(a, b, c)
        await scenario(world, a, b, c, d)

    simulate(founded, 4, founded=False)


def test_raising_the_replicas_is_aborted_if_a_death_leaves_too_few_members() -> None:
    """Goal: one of four members dies while the replicas are raised to four. In the end three members hold three replicas."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        healed = Healed(world)
        await a.replica.change_ring(lambda base: with_replicas(base, 4))
        healed.dies(d)
        await until(lambda: healed.members(a, b, c) == [{a.id, b.id, c.id}] * 3, AFTER_S + 40)
        assert a.replica.epoch.replicas == 3 and [peer.holds() for peer in (a, b, c)] == [b"value"] * 3

    simulate(scenario, 4)


@pytest.mark.parametrize("leave", [False, True])
def test_a_drain_is_aborted_if_the_death_of_another_member_leaves_too_few(leave: bool) -> None:
    """Goal: another member dies during a drain. As too few would be left without both, the dead one is removed and the drain
    is given up."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        await a.put(b"value")
        healed = Healed(world)
        dead, drained_one, *rest = world.owners(KEY)[::-1]
        await rest[0].replica.change_ring(lambda base: drained(base, drained_one.id, leave=leave))
        healed.dies(dead)
        living = [peer for peer in (a, b, c, d) if peer is not dead]
        await until(lambda: healed.members(*living) == [{p.id for p in living}] * 3, AFTER_S + 40)
        assert [m.state for m in living[0].replica.epoch.members] == [ACTIVE] * 3
        assert [peer.holds() for peer in living] == [b"value"] * 3

    simulate(scenario, 4)


@pytest.mark.parametrize("replicas", [2, 3])
def test_a_leaving_member_that_dies_is_waited_for_only_if_it_may_have_the_only_copy(replicas: int) -> None:
    """Goal: a member dies while it leaves. With three replicas the two others hold all acknowledged data, so it is removed
    soon. With two it may have the only copy, and gets the full time until automatic removal to come back."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        healed = Healed(world)
        if replicas != 3:
            await a.replica.change_ring(lambda base: with_replicas(base, replicas))
            await until(lambda: all(healed.members(a, b, c, d)))
        healed.to_fetch = lambda gone: 0 if gone or d.id in healed.dead else 1
        await a.replica.change_ring(lambda base: drained(base, d.id, leave=True))
        await until(lambda: all(healed.members(a, b, c, d)))
        healed.dies(d)
        began_s = world.loop.time()
        await until(lambda: a.replica.epoch.member(d.id) is None, AFTER_S + 40)
        assert (world.loop.time() - began_s < AFTER_S) == (replicas == 3)

    simulate(scenario, 4)


def test_a_replacement_is_aborted_if_the_new_peer_dies_before_it_has_merged() -> None:
    """Goal: if the new peer of a `--replace` dies before it has merged, the former ring is restored, so that another peer
    can replace the dead one."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        a, b, c, d = peers
        await world.found(a, b, c)
        await a.put(b"value")
        healed = Healed(world)
        healed.dies(c)
        ghost = member(9)
        await admit_all(a.replica.change_ring, a.replica.epoch, [Arrival(ghost, c.id)])
        healed.dead.add(ghost.id)
        await until(lambda: healed.members(a, b) == [{a.id, b.id, c.id}] * 2, AFTER_S + 40)
        await admit_all(a.replica.change_ring, a.replica.epoch, [Arrival(d.member, c.id)])
        await d.start(a.replica.epoch)
        healed.heal(d)
        await until(lambda: healed.members(a, b, d) == [{a.id, b.id, d.id}] * 3, AFTER_S)
        assert [peer.holds() for peer in (a, b, d)] == [b"value"] * 3

    simulate(scenario, 4, founded=False)


def test_a_drained_member_that_dies_is_removed() -> None:
    """Goal: a dead member that was drained is removed, as it owns nothing and the replicas do not need it."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        healed = Healed(world)
        await a.replica.change_ring(lambda base: drained(base, d.id))
        await until(lambda: len(healed.members(a, b, c)[0]) == 4 and a.replica.epoch.kind == "final")
        assert a.replica.epoch.table.partitions_of(d.id) == 0
        healed.dies(d)
        await until(lambda: healed.members(a, b, c) == [{a.id, b.id, c.id}] * 3, AFTER_S + 20)

    simulate(scenario, 4)


def test_a_peer_that_was_cut_off_removes_nobody_when_it_is_back() -> None:
    """Goal: a peer that was cut off, and so considered all others dead, removes none of them when it is back."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed = Healed(world)
        lonely = healed.workers[peers[0].id]
        lonely._seen = lambda who: False
        world.isolate(peers[0])
        await asyncio.sleep(3 * AFTER_S)
        assert lonely.last_error == "this peer does not see a majority of the members alive"
        world.join_up()
        lonely._seen = lambda who: who in {p.id for p in peers[:3]}
        await asyncio.sleep(AFTER_S - LOOK_S)
        lonely._seen = lambda who: True
        await asyncio.sleep(2 * AFTER_S)
        assert healed.members(*peers) == [{p.id for p in peers}] * 5 and healed.removed() == 0

    simulate(scenario, 5)


def test_a_pause_of_the_process_resets_how_long_members_count_as_dead() -> None:
    """Goal: after a pause of its process a peer measures again from 0 how long a member has been dead."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        healed = Healed(world)
        healed.dead.add(d.id)
        await asyncio.sleep(AFTER_S / 2)
        a.env.pause()
        await asyncio.sleep(PAUSE_S + 2 * LOOK_S)
        a.env.resume()
        await asyncio.sleep(LOOK_S)
        worker = healed.workers[a.id]
        assert worker.detail["restarts"] == 1 and (worker.oldest_s() or 0.0) <= 2 * LOOK_S

    simulate(scenario, 4)


def test_a_failed_removal_is_reported_and_retried_without_a_new_wait() -> None:
    """Goal: a removal that finds no majority is reported and tried again. The time for which the member was dead is not
    reset."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed = Healed(world)
        dead = peers[4]
        healed.dies(dead)
        with world.lost(EPOCH_ACCEPT):
            await asyncio.sleep(AFTER_S + AGAIN_S + 3 * TURN_S)
            assert any("could not be removed" in worker.last_error for worker in healed.workers.values())
        rest = peers[:4]
        await until(lambda: healed.members(*rest) == [{p.id for p in rest}] * 4, AGAIN_S + 20)
        assert all(not worker.detail["restarts"] for worker in healed.workers.values())

    simulate(scenario, 5)


def test_a_removal_time_of_0_turns_automatic_removal_off() -> None:
    """Goal: with the time set to 0 no member is removed, and the worker says that automatic removal is off."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        healed = Healed(world, 0)
        healed.dies(d)
        await asyncio.sleep(300)
        assert len(a.replica.epoch.members) == 4
        assert "automatic removal is off" in healed.workers[a.id].outlook()[d.id]

    simulate(scenario, 4)


def test_a_removal_decided_under_a_replaced_epoch_changes_nothing() -> None:
    """Goal (REMOVE-2): a removal decided for an epoch that has been replaced since changes nothing."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        a, b = peers[:2]
        await a.put(b"value")  # without data the ring would change in one step
        base = a.replica.epoch
        stands = await remove_dead(a.replica.change_ring, base, peers[4].id)
        assert stands.member(peers[4].id) is None
        await until(lambda: b.replica.tag == a.replica.tag)
        assert await remove_dead(b.replica.change_ring, base, peers[3].id) == stands
        assert stands.kind == "joint" and stands.member(peers[3].id) is not None
        # The change waits for this member.
        anew = await remove_dead(b.replica.change_ring, stands, peers[3].id)
        assert anew.kind == "joint" and {m.id for m in anew.members} == {p.id for p in peers[:3]}

    simulate(scenario, 5)


def test_a_paused_worker_removes_no_member_and_status_says_so() -> None:
    """Goal: while an operator pauses the worker, no member is removed, and status names the command that resumes it. After
    that a dead member gets the full time again."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed = Healed(world)
        healed.dies(peers[3])
        await asyncio.sleep(AFTER_S / 2)
        for peer in peers[:3]:
            await healed.all[peer.id].pause(["eviction"])
        await asyncio.sleep(3 * AFTER_S)
        worker = healed.workers[peers[0].id]
        assert worker.outlook() == {
            peers[3].id: "and not removed automatically: `atoll repair resume eviction` allows it again"
        }
        assert healed.removed() == 0
        for peer in peers[:3]:
            await healed.all[peer.id].resume(["eviction"])
        await asyncio.sleep(AFTER_S - LOOK_S)
        assert healed.removed() == 0 and "it is removed after" in worker.outlook()[peers[3].id]
        await until(lambda: healed.removed() == 1, 3 * LOOK_S)

    simulate(scenario, 4)


# --- machines


@pytest.mark.parametrize("late_s", [6.0, 2 * AFTER_S])
@pytest.mark.parametrize("machines", [3, 4])
def test_a_dead_machine_leaves_whole_or_not_at_all(machines: int, late_s: float) -> None:
    """Goal (EVICT-2, EVICT-5, REMOVE-1): also if gossip notices the death of its second disk later, even after the time
    of the first is up."""

    async def scenario(world: SimPeers, one: Peer, two: Peer, *rest: Peer) -> None:
        await rest[0].put(b"value")
        healed, number = Healed(world), rest[0].replica.epoch.number
        healed.dies(one)
        two.crash()
        await asyncio.sleep(late_s)
        healed.dead.add(two.id)
        await asyncio.sleep(3 * AFTER_S)
        if machines == 3:
            assert rest[0].replica.epoch.number == number
            said = healed.workers[rest[0].id].outlook()
            assert all(
                said[peer.id].endswith("2 machines would be left for 3 replicas") for peer in (one, two)
            )
        else:
            assert healed.members(*rest) == [{peer.id for peer in rest}] * 6
            assert {len(past["members"]) for past in rest[0].replica.epochs.history()} == {8, 6}
        assert await rest[-1].get() == b"value"

    simulate(scenario, 2 * machines, disks=2)


def test_a_dead_disk_stays_until_its_machine_has_the_room() -> None:
    """Goal (EVICT-7): the worker asks the owners how much they hold, and asks again."""

    async def scenario(world: SimPeers, dead: Peer, *rest: Peer) -> None:
        report = {"used_bytes": 6 * 10**11}
        for peer in rest:
            peer.replica.serve(Info, lambda _, reply: reply((OK, report)), votes=False)
        healed = Healed(world)
        healed.dies(dead)
        await asyncio.sleep(3 * AFTER_S)
        assert healed.workers[rest[0].id].outlook()[dead.id].endswith("p2 would be more than 90 % full")
        report["used_bytes"] = 4 * 10**11
        await until(lambda: healed.members(*rest) == [{peer.id for peer in rest}] * 5, 4 * AFTER_S)

    simulate(scenario, 6, disks=2)


def test_one_disk_goes_on_alone_if_the_three_that_join_it_never_start() -> None:
    """Goal (VOTE-1, EVICT-4): long before the set time, as no request is answered meanwhile."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        await a.put(b"value")
        healed, ghosts = Healed(world, 900), [member(at) for at in (7, 8, 9)]
        healed.dead |= {ghost.id for ghost in ghosts}
        await a.replica.change_ring(lambda base: admitted(base, [Arrival(ghost) for ghost in ghosts]))
        await until(lambda: healed.members(a) == [{a.id}], 3 * STALLED_S + 20)
        assert await a.get() == b"value"

    simulate(scenario, 1)
