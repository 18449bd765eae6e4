"""Negative controls of whole peers: one safeguard is removed at a time. Its absence is shown by random faults, or by a
schedule written for it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from typing import Any

from peer.replication.keys import OBJECT
from peer.replication.messages import ACCEPT
from peer.replication.replica import Replica
from tools.lab.sim import codeschedules, linear
from tools.lab.sim.cluster import SimPeer
from tools.lab.sim.expiry import BY_AGE_ALONE, BY_OWN_CLOCK
from tools.lab.sim.object_world import ObjectOptions, ObjectWorld, Schedule, run_object_seed
from tools.lab.sim.result import Result


@dataclass(frozen=True)
class ObjectControl:
    """One safeguard to remove. If `seeds` seeds do not notice, the control has failed."""

    name: str
    breaks: str
    seeds: int
    schedule: Schedule | None = None
    peers: int = 3
    # Options that remove the safeguard; if empty, `unsafe` does.
    without: dict[str, Any] = field(default_factory=dict)
    given: dict[str, Any] = field(default_factory=dict)  # options of the runs with and without the safeguard
    shows: tuple[str, ...] = ("P2", "P3", "P5")  # how the problems begin that count

    def run(self, seed: int, unsafe: bool) -> Result:
        """Run one seed: without the safeguard if `unsafe`, otherwise with it."""
        taken = self.without or {"unsafe": frozenset({self.name})}
        options = ObjectOptions(
            schedule=self.schedule, peers=self.peers, **{"versions": 0.0, "coding": 0.0, **self.given}
        )
        return run_object_seed(seed, replace(options, **taken) if unsafe else options)


async def slow_put(world: ObjectWorld) -> None:
    """An upload takes longer than the grace period and several passes of garbage collection. In some seeds it does not
    stall, because it is a multipart upload or its body ends early."""
    world.stall_s = 2 * world.options.grace_s + 3 * world.options.pass_every_s
    await world.operate("c1", world.cluster.peers[0], linear.PUT, "k0", chunks=5)


async def late_accept(world: ObjectWorld) -> None:
    """The accepts of a put are delayed; its coordinator crashes and restarts. The attempt is over and no head names it,
    but an accept may still arrive and name it. Garbage collection must therefore accept the head anew, unchanged: that
    either finds the late accept or shuts it out."""
    a, b, c = world.cluster.peers
    network = world.cluster.network
    network.noticed = 0.0
    late_s = 25.0
    rules = {(a.id, b.id, ACCEPT): late_s, (a.id, c.id, ACCEPT): late_s}
    network.rule = lambda *what: rules.get(what)
    a.traits.stall, a.traits.stall_s = 0.0, 0.0
    put = world.loop.create_task(world.operate("c1", a, linear.PUT, "k0", chunks=2))
    while not _accepts_head(a):  # noqa: ASYNC110 - virtual time
        await asyncio.sleep(0.0002)
    world.story.fault("crash", a.name, "before its own accept is durable")
    a.crash()
    await asyncio.sleep(0.1)
    rules.clear()
    a.start()
    await put
    await asyncio.sleep(late_s + 2.0)


def _accepts_head(peer: SimPeer) -> bool:
    """Whether the peer has an uncommitted write of an object's head."""
    return peer.rows is not None and any(
        isinstance(key, bytes) and key[0] == OBJECT for key in peer.rows.uncommitted("rows")
    )


async def put_beside_removal(world: ObjectWorld) -> None:
    """Chunks are released and wait for the end of the grace period. Shortly before that end, puts of equal bytes refer
    to them again."""
    peer = world.cluster.peers[0]
    await world.operate("c1", peer, linear.PUT, "k0", chunks=30)
    await asyncio.sleep(1.0)
    await world.operate("c1", peer, linear.DELETE, "k0")
    await asyncio.sleep(world.options.grace_s - 0.5)
    await asyncio.gather(*(world.operate("c2", peer, linear.PUT, key, chunks=4) for key in world.keys))
    await asyncio.sleep(5.0)


async def deleted_while_away(world: ObjectWorld) -> None:
    """An owner is cut off while objects are deleted, and returns when the others may long have purged the tombstones."""
    a, _, c = world.cluster.peers
    for key in world.keys:
        await world.operate("c1", a, linear.PUT, key, chunks=1)
    await asyncio.sleep(2.0)
    cut = {(c.id, other.id) for other in world.cluster.peers if other is not c}
    world.cluster.network.cut |= cut | {(other, one) for one, other in cut}
    for key in world.keys:
        await world.operate("c1", a, linear.DELETE, key)
    await asyncio.sleep(4 * world.options.purge_s)
    world.cluster.network.cut.clear()
    for key in world.keys:
        await world.operate("c2", c, linear.GET, key)


async def read_beside_deletion(world: ObjectWorld) -> None:
    """An object is deleted while clients read it, some of them slowly."""
    peer = world.cluster.peers[0]
    await world.operate("c1", peer, linear.PUT, "k0", chunks=12)
    readers = [world.loop.create_task(world.operate("c2", peer, linear.GET, "k0")) for _ in range(20)]
    await asyncio.sleep(0.1)
    await world.operate("c1", peer, linear.DELETE, "k0")
    await asyncio.gather(*readers)


async def _pause_when(world: ObjectWorld, peer: SimPeer, done: Callable[[Replica], int], more: int) -> None:
    """Pause a peer as soon as its counter `done` has grown by `more`."""
    assert peer.replica is not None and peer.env is not None
    until = done(peer.replica) + more
    while done(peer.replica) < until:  # noqa: ASYNC110 - virtual time
        await asyncio.sleep(0.00005)
    world.story.fault("pause", peer.name, "stands still")
    peer.env.pause()


async def _three_versions(world: ObjectWorld) -> tuple[SimPeer, SimPeer, str, str]:
    """Write three versions of the key "v0" through the cluster's first peer. Returns (first peer, second peer, id of
    the second version, id of the third)."""
    a, b, _ = world.cluster.peers
    versions = world.versions
    assert versions is not None
    for _ in range(3):
        await versions.put("c1", a, "v0")
    _, second, third = versions.known["v0"]
    return a, b, second, third


async def _remove_halfway(
    world: ObjectWorld, peer: SimPeer, version: str, done: Callable[[Replica], int], more: int
) -> Callable[[], Awaitable[None]]:
    """Begin to remove a version of "v0" through a peer, and pause the peer when the counter `done` has grown by `more`.
    Returns a function that resumes the peer and awaits the removal."""
    assert world.versions is not None
    removal = world.loop.create_task(world.versions.remove(f"client of {peer.name}", peer, "v0", version))
    await _pause_when(world, peer, done, more)

    async def complete() -> None:
        """Resume the peer, and wait until its removal of the version has ended."""
        assert peer.env is not None
        peer.env.resume()
        await removal

    return complete


async def copied_after_removal(world: ObjectWorld) -> None:
    """A put has read the current version, and its peer pauses before it copies that version into history. Meanwhile the
    version is removed."""
    a, b, _ = world.cluster.peers
    versions = world.versions
    assert versions is not None and b.env is not None
    await versions.put("c1", a, "v0")
    put = world.loop.create_task(versions.put("c2", b, "v0"))
    await _pause_when(world, b, lambda replica: replica.registers.counts["changes"], 2)
    await versions.remove("c1", a, "v0", versions.known["v0"][0])
    b.env.resume()
    await put


async def current_after_removal(world: ObjectWorld) -> None:
    """The current version is removed, and the peer pauses when it knows which version comes next. Meanwhile another peer,
    which has read the head before, removes that version."""
    a, b, second, third = await _three_versions(world)
    second_gone = await _remove_halfway(
        world, b, second, lambda replica: replica.registers.counts["changes"], 1
    )
    third_gone = await _remove_halfway(world, a, third, lambda replica: replica.scans.counts["pages"], 1)
    await second_gone()
    await third_gone()


async def token_of_another(world: ObjectWorld) -> None:
    """Peer A removes the current version, and pauses just before it makes the next one current. Peer B completes that
    removal, begins to remove the next version, too, and pauses before it removes that version's row. When A resumes, it
    must not take B's unsettled head for its own."""
    a, b, second, third = await _three_versions(world)
    third_gone = await _remove_halfway(
        world, a, third, lambda replica: replica.registers.counts["changes"], 4
    )
    second_gone = await _remove_halfway(
        world, b, second, lambda replica: replica.registers.counts["changes"], 6
    )
    await third_gone()
    await second_gone()


async def marker_removed(world: ObjectWorld) -> None:
    """An object is deleted, then its delete marker is removed."""
    peer, versions = world.cluster.peers[0], world.versions
    assert versions is not None
    await versions.put("c1", peer, "v0")
    await versions.delete("c1", peer, "v0")
    await asyncio.sleep(1.0)  # the marker has moved into history
    await versions.remove("c1", peer, "v0", versions.known["v0"][-1])


async def completed_by_two(world: ObjectWorld) -> None:
    """Objects are uploaded in parts. Some of the uploads are completed through two peers at once."""
    assert world.versions is not None
    for _ in range(12):
        await world.versions.put_in_parts("c1", world.cluster.peers[0], "v0")


async def clocks_apart(world: ObjectWorld) -> None:
    """A peer whose clock is ahead writes a version, then other peers write."""
    first = world.cluster.peers[0]
    assert world.versions is not None and first.env is not None
    first.env.skew_s = 600.0
    for peer in world.cluster.peers:
        await world.versions.put("c1", peer, "v0")


async def a_year_ahead(world: ObjectWorld) -> None:
    """Objects are put. Then one machine after the other restarts with a clock that is 400 days ahead."""
    for key in world.keys:
        await world.operate("c1", world.cluster.peers[0], linear.PUT, key, chunks=0)
    for peer in world.cluster.peers:
        for days in (400, 0):
            peer.crash()
            peer.skew_s = days * 86_400.0
            peer.start()
            await asyncio.sleep(15.0)


async def old_versions(world: ObjectWorld) -> None:
    """Versions are replaced, and garbage collection runs."""
    assert world.versions is not None
    for _ in range(3):
        await world.versions.put("c1", world.cluster.peers[0], "v0", chunks=3)
    await asyncio.sleep(2 * world.options.grace_s + 3 * world.options.pass_every_s)


EXPIRING: dict[str, Any] = {"day_s": 1.0, "keys": 6}
"""Options of runs in which some of the objects expire."""

VERSIONS: dict[str, Any] = {"versions": 1.0, "calm_s": 90.0}

CODED: dict[str, Any] = {"coding": 1.0, "calm_s": 200.0}


def _coded(
    name: str, breaks: str, schedule: Schedule, peers: int = 3, *, unsafe: str = "", disks: int = 1
) -> ObjectControl:
    without = {"unsafe": frozenset({unsafe or name})}
    return ObjectControl(
        name, breaks, 2, schedule, peers, without, CODED | {"disks": disks}, ("P2", "FRAG", "not readable")
    )


CODE_CONTROLS = (
    _coded("fragments_k_only", "a put is acknowledged with no fragment to spare", codeschedules.put_without_a_holder),
    _coded(
        "references_k_only", "a server-side copy is acknowledged with no fragment to spare",
        codeschedules.referred_without_a_holder, unsafe="fragments_k_only",
    ),
    _coded(
        "fragments_no_zones", "an acknowledged chunk is lost with one machine", codeschedules.put_without_a_holder, disks=2
    ),
    _coded("fragments_add_up", "a copy and a fragment on one disk count as two", codeschedules.only_one_has_room),
    _coded("fragments_any_seat", "holders confirm fragments that they lack", codeschedules.every_index_changes),
    _coded("coder_enough", "copies are deleted before all fragments exist", codeschedules.coded_without_a_holder, 4),
    _coded("confirm_bytes_only", "a reference is deleted with its copy", codeschedules.shared_chunk_coded),
    _coded(
        "coder_any_reference", "a copy is deleted although it was referenced again", codeschedules.reference_beside_deletion
    ),
    _coded(
        "coder_any_epoch", "copies and fragments are deleted for each other", codeschedules.code_off_beside_deletion, 4
    ),
    _coded("copy_refetched", "owners fetch the copies that they have just deleted", codeschedules.one_owner_keeps_its_copy),
    _coded("search_once", "a chunk that is being coded counts as lost", codeschedules.coded_under_a_search, 5),
    _coded("leave_with_fragments", "peers leave with the only fragments", codeschedules.all_holders_leave, 6),
    _coded("extents_chunks_only", "fragments are freed as bytes without a row", codeschedules.restarted_with_fragments),
    _coded("seats_in_joint", "an abort removes peers that hold fragments", codeschedules.put_during_an_aborted_join),
    _coded(
        "fragment_remove_unchecked", "a fragment is removed although it was referenced again",
        codeschedules.put_beside_an_orphan, unsafe="remove_unchecked",
    ),
    _coded("fragment_orphan_hasty", "adopted fragments are deleted", codeschedules.adopted_while_misplaced, 5),
    _coded(
        "fragment_held_by_owners", "adopted fragments are deleted because the owners know nothing of them",
        codeschedules.adopted_while_misplaced, 5,
    ),
)  # fmt: skip

OBJECT_CONTROLS = {
    control.name: control
    for control in (
        ObjectControl(
            "attempt_not_asked", "a reference is dropped although its put may still be committed", 6, schedule=slow_put
        ),
        ObjectControl(
            "attempt_only_read", "accepts that are on their way are not excluded", 4, schedule=late_accept
        ),
        ObjectControl(
            "remove_unchecked", "a chunk is removed although it was referenced again", 4,
            schedule=put_beside_removal, peers=1,
        ),
        ObjectControl(
            "purge_by_most", "tombstones are purged although an absent owner still holds what they deleted", 4,
            schedule=deleted_while_away,
        ),
        ObjectControl(
            BY_AGE_ALONE, "an object expires by the age of the object that it has replaced", 4, given=EXPIRING
        ),
        ObjectControl(
            BY_OWN_CLOCK, "objects expire because one machine's clock is ahead", 2, schedule=a_year_ahead,
            given={"compares_clocks": True, "day_s": 600.0}, shows=("CLOCK-2",),
        ),
        ObjectControl(
            "place_of_clock", "versions have the order of their coordinators' clocks", 2, schedule=clocks_apart,
            given=VERSIONS,
        ),
        ObjectControl(
            "old_reading", "a version is copied into history after its removal", 2, schedule=copied_after_removal,
            given=VERSIONS,
        ),
        ObjectControl(
            "row_unclaimed", "a version becomes current after its removal", 2, schedule=current_after_removal,
            given=VERSIONS,
        ),
        ObjectControl("unkept", "a version that is replaced is lost", 2, schedule=clocks_apart, given=VERSIONS),
        ObjectControl(
            "row_left", "a version that was removed is still the newest one", 2, schedule=marker_removed, given=VERSIONS
        ),
        ObjectControl(
            "any_token", "a version becomes current again while another peer removes it", 2, schedule=token_of_another,
            given=VERSIONS,
        ),
        ObjectControl(
            "completed_twice", "two peers that complete one upload make two versions", 12, schedule=completed_by_two,
            given=VERSIONS,
        ),
        ObjectControl(
            "heads_alone", "the bytes of old versions are collected as garbage", 2, schedule=old_versions, given=VERSIONS
        ),
        ObjectControl(
            "no_grace", "bytes are removed while a client reads their object", 20, schedule=read_beside_deletion,
            without={"grace_s": 0.0},
        ),
        *CODE_CONTROLS,
    )
}  # fmt: skip


def hunt(control: ObjectControl) -> tuple[int, str] | None:
    """The first seed that noticed the missing safeguard, and the problem it reported. None if none of the first
    `control.seeds` seeds did."""
    for seed in range(control.seeds):
        for problem in control.run(seed, unsafe=True).problems:
            if problem.startswith(control.shows):
                return seed, problem
    return None
