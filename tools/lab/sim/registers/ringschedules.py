"""Directed schedules for changes of the ring.

`restart_with_one_behind`, `there_and_back`, `accepted_on_two`, `full_bystander` and `dies_over_a_join` must end well with
every seed. Each of the others breaks a promise if, and only if, one safeguard is missing (docs/internals/consensus.md).
"""

import asyncio
from collections.abc import Callable
from functools import partial

from atoll.errors import AtollError
from peer.replication.keys import partition_in
from peer.replication.messages import (
    ACCEPT,
    COPY_DIGESTS,
    COPY_FETCH,
    COPY_LEAVES,
    COPY_LIST,
    EPOCH_ACCEPT,
    EPOCH_DECIDED,
    EPOCH_GET,
    PREPARE,
)
from peer.replication.value import BALLOT_SLICE
from ring.changes import drained, joined, replaced, undrained
from ring.epoch import Epoch
from tools.lab.sim.cluster.peers import SimPeer, links_between
from tools.lab.sim.judges import linear
from tools.lab.sim.registers.workload import SPACE
from tools.lab.sim.registers.world import World

COPIES = (COPY_DIGESTS, COPY_LEAVES, COPY_LIST, COPY_FETCH)
PATIENCE_S = 40.0
GIVEN_UP_S = 6.0  # after this time no coordinator continues a change


async def old_owners_alone(world: World) -> None:
    """In a joint epoch with everything merged, a put reaches two of the old owners, of which one is a new owner, too. The
    epoch becomes final, and that owner dies.

    If a majority of the old owners were enough, the put was acknowledged, but the remaining new owners do not hold it.
    """
    x, a, b, d, key = await _joining(world)
    network, work = world.cluster.network, world.workload
    d.start()
    network.lose(lambda *what: what[2] == EPOCH_ACCEPT and world.cluster.whole is False)
    await _until(world, lambda: d.serving and all(_merged(peer) for peer in world.cluster.peers))
    closed = {(x.id, b.id), (x.id, d.id)}
    network.lose(lambda *what: what[2] == EPOCH_ACCEPT or (what[2] == ACCEPT and what[:2] in closed))
    await work.operate("c1", x, linear.PUT, key, patience_s=5.0)
    network.lose(lambda *what: what[2] in COPIES)
    await _until(world, lambda: world.cluster.whole)
    world.story.fault("crash", a.name, "takes what only it knows of the new owners with it")
    a.crash()
    await work.operate("c2", b, linear.GET, key)
    a.start()


async def stale_source(world: World) -> None:
    """X, A and B own a key. A put is chosen that A has not received. The new machine D replaces X as an owner, and B
    dies.

    If D has merged from A alone, or if the epoch became final without waiting for D, the put is lost.
    """
    x, a, b, d, key = await _joining(world)
    network, work = world.cluster.network, world.workload
    network.lose(lambda *what: what[1] == a.id and what[2] in (ACCEPT, *COPIES))
    await work.operate("c1", b, linear.PUT, key)
    d.start()
    hidden = {b.id, x.id}
    network.lose(
        lambda *what: what[2] in COPIES and ((what[0] == d.id and what[1] in hidden) or what[0] == a.id)
    )
    await _until(world, lambda: d.serving and world.cluster.whole)
    network.lose(lambda *what: what[2] in COPIES)
    world.story.fault("crash", b.name, "takes its copy with it")
    b.crash()
    await work.open_gates()  # so that a new owner that has merged nothing has the gates
    for reader in (a, d):
        await work.operate("c2", reader, linear.GET, key)
    b.start()


async def stale_sources_in_pages(world: World) -> None:
    """X, A and B own a partition of many keys. A has missed the puts of the lower half of them, and B those of the
    upper half. The new machine D replaces X as an owner, and X is slow to answer those who merge.

    The pages of A and B end at different keys. A merge that goes on after the later end skips rows of the other source,
    which then only that source holds. It dies.
    """
    x, a, b, d, key = await _joining(world)
    network, work = world.cluster.network, world.workload
    partitions = {one: partition_in(SPACE.row_key(one.encode())) for one in sorted(work.keys)}
    keys = [one for one, partition in partitions.items() if partition == partitions[key]]
    for number, one in enumerate(keys):
        behind = a if number < len(keys) // 2 else b
        network.lose(partial(_is_write_to, behind))
        await work.operate("c1", x, linear.PUT, one)
    await asyncio.sleep(GIVEN_UP_S)
    network.doubted |= {(peer.id, x.id) for peer in (a, b, d)}
    network.lose(lambda *what: what[1] == x.id and what[2] in COPIES)
    d.start()
    await _until(world, lambda: d.serving and world.cluster.whole)
    world.story.fault("crash", b.name, "takes its copies with it")
    b.crash()
    for one in keys:
        await work.operate("c2", d, linear.GET, one)
    b.start()


def _is_write_to(peer: SimPeer, _sender: str, target: str, kind: int) -> bool:
    return target == peer.id and kind == ACCEPT


async def full_bystander(world: World) -> None:
    """X, A and B own a key, and the new machine D replaces X. The disk of A or D is full, and misses a put. The change
    must end nevertheless (MERGE-6), and the put must outlast B."""
    _x, a, b, d, key = await _joining(world)
    full, work = world.rng.choice((a, d)), world.workload
    full.disk.low = True
    await work.operate("c1", b, linear.PUT, key)
    d.start()
    await _until(world, lambda: d.serving and world.cluster.whole)
    assert world.cluster.whole, "the full disk holds up the change"
    b.crash()
    full.disk.low = False
    for reader in (a, d):
        await work.operate("c2", reader, linear.GET, key)
    b.start()


async def two_halves(world: World) -> None:
    """X, M and K own a key. One create reaches only M, another only K. K's value has the higher ballot, and was made
    without knowledge of M's. The new machine D replaces X as an owner.

    D merges from M and X, which differ. If it simply takes the higher of their values, two of the three new owners hold
    M's, and a reader takes that for chosen. The next reader finds K's.
    """
    _x, m, k, d, key = await _joining(world)
    network, work = world.cluster.network, world.workload
    network.lose(lambda *what: (what[2] == ACCEPT and what[0] == m.id) or what[2] in COPIES)
    await work.operate("c1", m, linear.PUT_IF_ABSENT, key, patience_s=4.0)
    await asyncio.sleep(GIVEN_UP_S)
    network.lose(
        lambda *what: (
            (what[0] == k.id and (what[2] == ACCEPT or what[1:] == (m.id, PREPARE))) or what[2] in COPIES
        )
    )
    await work.operate("c2", k, linear.PUT_IF_ABSENT, key, patience_s=4.0)
    await asyncio.sleep(GIVEN_UP_S)
    apart = {(d.id, k.id), (m.id, k.id), (k.id, m.id)}
    network.lose(lambda *what: what[2] in COPIES and what[:2] in apart)
    d.start()
    await _until(world, lambda: d.serving and world.cluster.whole)
    network.lose(lambda *what: what[2] in COPIES)
    network.doubted |= {(m.id, k.id), (k.id, m.id)}
    for number, reader in enumerate((m, k)):
        await work.operate(f"r{number}", reader, linear.GET, key)


async def ballots_of_former_times(world: World) -> None:
    """D, whose clock is an hour ahead, accepts a value that no other owner accepts, and is drained. Others write. Then D
    owns the key again.

    If D still holds what it accepted then, that has the highest ballot.
    """
    cluster, work, network = world.cluster, world.workload, world.cluster.network
    for _ in range(2):
        cluster.add().start()
        await _until(world, lambda: cluster.ready)
    key = world.rng.choice(work.keys)
    d, o, other = (cluster.by_id(owner) for owner in _owners(world, key))
    d.skew_s += 3600
    network.lose(lambda *what: what[0] == d.id and (what[2] == ACCEPT or what[1:] == (other.id, PREPARE)))
    network.doubted.add((d.id, other.id))
    await work.operate("c1", d, linear.PUT_IF_ABSENT, key, patience_s=2.0)
    await asyncio.sleep(GIVEN_UP_S)
    world.story.fault("crash", d.name, "its disk keeps what it accepted")
    d.crash()
    d.skew_s -= 3600
    network.rule = None
    for leaver in (d, o):
        await _change(world, other, lambda base, leaver=leaver: drained(base, leaver.id))  # type: ignore[misc]
    await work.operate("c2", other, linear.PUT, key)
    d.start()
    await _until(world, lambda: d.serving)
    await _change(world, other, lambda base: undrained(base, d.id))
    third = next(owner for owner in _active(world) if owner not in (d.id, other.id))
    await _change(world, other, lambda base: drained(base, third))
    for reader in (other, d):
        await work.operate("c3", reader, linear.GET, key)


async def restart_with_one_behind(world: World) -> None:
    """A misses some puts. All three members crash, and B and C restart. D joins, and B misses the announcement of the
    new epoch. Clients work through B, C and D. Then A comes back, the ring becomes final, and every key is read while B
    is down."""
    cluster, work, network = world.cluster, world.workload, world.cluster.network
    down, behind, up = world.rng.sample(cluster.peers, 3)
    network.lose(lambda *what: what[1:] == (down.id, ACCEPT))
    for key in work.keys:
        await work.operate("c1", up, linear.PUT, key)
    for peer in (down, behind, up):
        peer.crash()
    cluster.sweeping = True
    for peer in (behind, up):
        peer.start()
    await _until(world, lambda: up.serving and behind.serving)
    network.lose(
        lambda *what: what[1:] == (behind.id, EPOCH_DECIDED) or (what[2] in COPIES and cluster.whole)
    )
    network.doubted.add((cluster.peers[0].id, behind.id))
    joiner = cluster.add()
    joiner.start()
    await _until(world, lambda: joiner.serving)
    for key in work.keys[::2]:
        for peer in (behind, up, joiner):
            await work.operate("c2", peer, linear.PUT_IF_MATCH, key)
            await work.operate("c2", peer, linear.GET, key)
    world.story.event("world", "the last one comes back")
    down.start()
    await _until(world, lambda: down.serving and cluster.whole)
    world.story.fault("crash", behind.name, "what was put before the restart is read without it")
    behind.crash()
    await work.open_gates()  # so that a new owner that has merged nothing has the gates
    for key in work.keys:
        for peer in (down, joiner, up):
            await work.operate("c3", peer, linear.GET, key)
    behind.start()


async def there_and_back(world: World) -> None:
    """An old member and a new one are drained and undrained in turn. Each time one of the two learns of it late, so
    they disagree about what each owns. Clients work through both, and both discard what they do not own."""
    cluster, work = world.cluster, world.workload
    leaver, through, _ = world.rng.sample(cluster.peers, 3)
    cluster.sweeping = True
    for peer in cluster.peers:
        peer.restart()
    d = cluster.add()
    d.start()
    await _until(world, lambda: cluster.ready)
    for mover, change in ((leaver, drained), (leaver, undrained), (d, drained), (d, undrained)) * 2:
        deaf = world.rng.choice((leaver, d))
        _deafen(world, deaf)
        world.story.event("world", f"{mover.name} is {change.__name__}, {deaf.name} does not hear of it")
        changing = world.loop.create_task(
            _change(world, through, partial(change, member_id=mover.id)), name="change"
        )
        hears_s = world.loop.time() + 0.2 + 2.0 * world.rng.random()
        while not (changing.done() and world.loop.time() > hears_s):
            if world.loop.time() > hears_s:
                cluster.network.rule = None
            for peer in (deaf, world.rng.choice((leaver, d)), through):
                kind = world.rng.choice((linear.GET, linear.PUT, linear.PUT_IF_ABSENT, linear.DELETE))
                await work.operate("c1", peer, kind, world.rng.choice(work.keys), patience_s=1.0)
        cluster.network.rule = None
        await changing


async def accepted_on_two(world: World) -> None:
    """Puts are accepted by A and B only, and perhaps read. A dies for good, in most cases before it can report them. D
    replaces A, and cannot reach B at first. One key is read all the time, the other one only at the end."""
    cluster, work, network = world.cluster, world.workload, world.cluster.network
    a, b, c = world.rng.sample(cluster.peers, 3)
    keys = work.keys[:2]
    for key in keys:
        await work.operate("c1", c, linear.PUT, key)
    network.lose(lambda *what: what[:2] == (a.id, c.id) and what[2] == ACCEPT)
    puts = [
        world.loop.create_task(work.operate(f"c{key}", a, linear.PUT, key), name="scheduled request") for key in keys
    ]  # fmt: skip
    await asyncio.sleep(0.004 + 0.003 * world.rng.random())
    for key in keys:
        row = SPACE.row_key(key.encode())
        held = [peer.disk.tables["rows"].get(row, b"")[BALLOT_SLICE] for peer in (a, b, c)]
        world.story.safeguards["accepted on two"] += held[0] == held[1] > held[2]
    if world.rng.random() < 0.5:
        network.doubted.add((b.id, c.id))
        for key in keys:
            await work.operate("r0", b, linear.GET, key)
        network.doubted.clear()
    cluster.lose(a)
    d = cluster.add()
    apart = (d.id, b.id)
    network.lose(lambda *what: what[:2] == apart and what[2] in COPIES)
    world.loop.call_later(5.0, network.heal)
    change = world.loop.create_task(
        _change(world, b, lambda base: replaced(base, a.id, d.member)), name="replacement"
    )
    await _until(
        world, lambda: d.id in {m.id for peer in (b, c) if peer.replica for m in peer.replica.epoch.members}
    )
    d.start()
    while not (change.done() and d.serving and cluster.whole):
        for number, reader in enumerate((b, c, d)):
            await work.operate(f"r{number}", reader, linear.GET, keys[0])
        await asyncio.sleep(0.2)
    await asyncio.gather(change, *puts)
    network.doubted |= {(d.id, b.id), (c.id, b.id)}
    for number, reader in enumerate((d, c, b)):
        for key in keys:
            await work.operate(f"r{number}", reader, linear.GET, key)


async def dies_over_a_join(world: World) -> None:
    """A machine joins a ring of three. Meanwhile it, or one of the three, dies for good. Adds a problem unless the ring
    is final without the dead one by second PATIENCE_S of the run. Needs `evict_after_s`."""
    cluster, work = world.cluster, world.workload
    for key in work.keys:
        await work.operate("c1", world.rng.choice(cluster.peers), linear.PUT, key)
    joiner = cluster.add()
    victim = world.rng.choice(cluster.peers)
    joiner.start()
    await _until(world, lambda: not cluster.whole)
    await asyncio.sleep(0.02 * world.rng.random())
    world.story.fault("crash", victim.name, "for good")
    cluster.lose(victim)
    key = world.rng.choice(work.keys)
    while not cluster.is_out(victim) and world.loop.time() < PATIENCE_S:
        await work.operate("c2", world.rng.choice(cluster.peers), linear.PUT, key)
        await asyncio.sleep(0.2)
    if not cluster.is_out(victim):
        world.problems.append(f"P7 the ring waits for {victim.name}, which is dead for good")


async def back_from_a_cut(world: World) -> None:
    """Two of five members are cut off for longer than it takes to remove a dead one. After the cut, one of the two goes
    on believing for 4 s that a member of the majority is dead. If it counts the cut as time for which that member was
    dead, it removes a living member. That adds a problem."""
    cluster, network = world.cluster, world.cluster.network
    for _ in range(2):
        cluster.add().start()
        await _until(world, lambda: cluster.ready)
    # The member with the lowest id acts first.
    first, *others = sorted(cluster.peers, key=lambda peer: peer.id)
    world.rng.shuffle(others)
    second, other = others[:2]
    network.cut |= links_between((first, second), others)
    world.story.fault("partition", first.name, f"and {second.name} are cut off")
    await asyncio.sleep(cluster.evict_after_s + 4.0 + 4.0 * world.rng.random())
    network.doubted.add((first.id, other.id))
    network.cut.clear()
    await asyncio.sleep(4.0)
    network.doubted.clear()
    await asyncio.sleep(2.0)
    if cluster.epoch.member(other.id) is None:
        world.problems.append(f"P6 {other.name} was removed, and had not been away")


# --- inside


def _deafen(world: World, deaf: SimPeer) -> None:
    """Drop announcements of decided epochs to this peer, and its own requests for the epoch. Replaces the network's
    `rule`."""
    world.cluster.network.lose(
        lambda *what: what[1:] == (deaf.id, EPOCH_DECIDED) or (what[0] == deaf.id and what[2] == EPOCH_GET)
    )


async def _joining(world: World) -> tuple[SimPeer, SimPeer, SimPeer, SimPeer, str]:
    """Add a machine D without starting it, and find a key of which D will replace X as an owner, beside A and B.
    Returns (X, A, B, D, key). Raises AssertionError if D gets none of the workload's keys."""
    cluster, newest = world.cluster, world.cluster.epoch
    d = cluster.add()
    table = joined(newest, d.member).table
    for key in world.workload.keys:
        new = table.owners(partition_in(SPACE.row_key(key.encode())))
        if d.id in new:
            old = _owners(world, key)
            x = next(owner for owner in old if owner not in new)
            a, b = world.rng.sample([owner for owner in old if owner != x], 2)
            cast = [cluster.by_id(owner) for owner in (x, a, b)]
            world.story.event(
                "world", f"X is {cast[0].name}, A {cast[1].name}, B {cast[2].name}, D {d.name}, key {key}"
            )
            return cast[0], cast[1], cast[2], d, key
    raise AssertionError("the new machine gets none of the keys; add more of them")


def _owners(world: World, key: str) -> tuple[str, ...]:
    """The ids of the members that own a key in the newest epoch; the new owners if it is joint."""
    return world.cluster.epoch.table.owners(partition_in(SPACE.row_key(key.encode())))


def _active(world: World) -> list[str]:
    """The ids of the members that own partitions in the newest epoch."""
    newest = world.cluster.epoch
    return [member.id for member in newest.members if newest.table.partitions_of(member.id)]


def _merged(peer: SimPeer) -> bool:
    """Whether the peer is in a joint epoch and has merged everything that it will own."""
    epoch = peer.replica.epochs.current if peer.replica is not None else None
    return epoch is not None and epoch.kind == "joint" and peer.live_core.healing.transition.merged


async def _change(world: World, through: SimPeer, change: Callable[[Epoch], Epoch]) -> None:
    """Request a change of the ring through this peer, retrying after any AtollError. Then wait up to PATIENCE_S until
    the epoch is final."""
    while True:
        try:
            await through.change_ring(change)
            break
        except AtollError:
            await asyncio.sleep(0.2)
    await _until(world, lambda: world.cluster.whole)


async def _until(world: World, condition: Callable[[], bool]) -> None:
    """Wait for a condition, but return after PATIENCE_S at the latest, because a safeguard may prevent it."""
    await world.nemesis.until(condition, PATIENCE_S, 0.02)
