"""Negative controls of whole peers: one safeguard is removed at a time. Its absence is shown by random faults, or by a
schedule written for it."""

import asyncio
from collections.abc import Awaitable, Callable
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Any

from peer.objects import commit
from peer.objects.lifecycle.upkeep import Upkeep
from peer.objects.multipart import completion, uploads
from peer.objects.multipart.parts import OPEN, UploadRows
from peer.objects.versions import history
from peer.replication.agreement import proposals
from peer.replication.ballot import NONE
from peer.replication.chunks.receipts import Receipt
from peer.replication.chunks.rows import FRAGMENTS
from peer.replication.chunks.shared import Shared
from peer.replication.chunks.store import ChunkStore
from peer.replication.chunks.window import Window
from peer.replication.fragments import search
from peer.replication.fragments.holder import Holder
from peer.replication.fragments.seating import Seating
from peer.replication.garbage import purge
from peer.replication.garbage.attempt_state import AttemptStates
from peer.replication.garbage.garbage import Garbage
from peer.replication.garbage.orphans import MAX_REFERENCES, FragmentOrphans, Orphans
from peer.replication.healing.coder.forms import Form
from peer.replication.healing.coder.supply import Item, Sender
from peer.replication.healing.coder.turns import Scheduler
from peer.replication.healing.coder.worker import Coder
from peer.replication.healing.service import Healing
from peer.replication.keys import OBJECT
from peer.replication.messages import ACCEPT, AddFragmentRefs, R
from peer.replication.quorum import Poll
from peer.replication.replica import Replica
from peer.replication.value import REMOVING
from ring import zones
from ring.code import tolerated_losses
from tools.lab.sim.cluster.peers import SimPeer, links_between
from tools.lab.sim.control import Control, Replaced, answering, built_with, by_name, wrapped
from tools.lab.sim.judges import linear
from tools.lab.sim.machine import env
from tools.lab.sim.objects import codeschedules, windowschedules, zoneschedules
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld, Schedule, run_object_seed

Real = Callable[..., Any]
"""The function that a replacement wraps."""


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
    world.cluster.network.cut |= links_between([c], world.cluster.peers)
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
    until = done(peer.live_replica) + more
    while done(peer.live_replica) < until:  # noqa: ASYNC110 - virtual time
        await asyncio.sleep(0.00005)
    world.story.fault("pause", peer.name, "stands still")
    peer.pause()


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
        peer.resume()
        await removal

    return complete


async def copied_after_removal(world: ObjectWorld) -> None:
    """A put has read the current version, and its peer pauses before it copies that version into history. Meanwhile the
    version is removed."""
    a, b, _ = world.cluster.peers
    versions = world.versions
    assert versions is not None
    await versions.put("c1", a, "v0")
    put = world.loop.create_task(versions.put("c2", b, "v0"))
    await _pause_when(world, b, lambda replica: replica.registers.counts["changes"], 2)
    await versions.remove("c1", a, "v0", versions.known["v0"][0])
    b.resume()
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


async def completed_again(world: ObjectWorld) -> None:
    """Each upload has a completion that is interrupted. Its client then sends a part again, or aborts."""
    world.uploads.interrupted = 1.0
    for _ in range(12):
        for kind in (linear.PUT, linear.GET):
            await world.operate("c1", world.cluster.peers[0], kind, "k0", chunks=1)


async def clocks_apart(world: ObjectWorld) -> None:
    """A peer whose clock is ahead writes a version, then other peers write."""
    first = world.cluster.peers[0]
    assert world.versions is not None
    first.skew_s = 600.0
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


# --- what takes the place of safeguards


async def _all_over(self: AttemptStates, attempts: set[bytes]) -> tuple[dict[bytes, bool], tuple[str, ...]]:
    return dict.fromkeys(attempts, True), ()


def _heads_alone(build: Real, self: AttemptStates, *arguments: Any) -> None:
    *others, naming = arguments
    build(self, *others, replace(naming, elsewhere=lambda back, attempt: ()))


def _remove_unmarked(remove: Real, self: ChunkStore, chunk: bytes, *rest: Any) -> None:
    remove(self, chunk, *rest)
    self._committing.pop(chunk[2:], None)


class _MostWillDo(Poll[R]):
    def _finish(self, result: bool) -> None:
        super()._finish(2 * len(self.oks) > len(self._members))


def _any_token(judge: Real, there: bytes | None, since: bytes | None, by: Any, head: Any) -> Any:
    unsettled = all((one or b"").startswith(REMOVING) for one in (there, head.payload))
    return by if unsettled else judge(there, since, by, head)


def _without_zones(self: Seating, indexes: set[int]) -> bool:
    return len(indexes) >= self.k + tolerated_losses(self._epoch.replicas)


def _less_own_fragments(quorum_of: Real, self: Shared, name: bytes) -> Any:
    quorum = quorum_of(self, name)
    slots = max(1, quorum.slots - len(self.store.fragments_of(name)))
    return quorum._replace(slots=slots, zones=min(slots, quorum.zones))


def _any_seat(add_refs: Real, self: Holder, message: AddFragmentRefs, reply: Any) -> None:
    held = [(*(self._store.fragments_of(one[2]) or [one[:2]])[0], *one[2:]) for one in message.references]
    add_refs(self, message._replace(references=tuple(held)), reply)


def _whole_if_enough(is_whole: Real, self: Coder, form: Form, item: Item) -> Any:
    return form.epoch.enough(item.partition, item.confirmed) if form.k > 1 else is_whole(self, form, item)


def _confirm_bytes_only(confirm: Real, self: ChunkStore, asked: Any, done: Any) -> None:
    if self.tables is FRAGMENTS:
        done([self.find(one[0]) is not None for one in asked])
    else:
        confirm(self, asked, done)


def _clear_any_reference(clear: Real, self: Coder, form: Form, items: list[Item]) -> Any:
    for item in items:
        store = self.misplaced.store_of(item.state.run)
        item.backs = dict(store.references_of(item.key, MAX_REFERENCES))
    return clear(self, form, items)


def _clear_in_any_epoch(clear: Real, self: Coder, form: Form, items: list[Item]) -> Any:
    form = copy(form)
    form.tag = self._replica.tag
    return clear(self, form, items)


async def _none_is_coded(self: Coder, references: list[Any]) -> list[bool]:
    return [False] * len(references)


async def _settles_nothing(*_: Any) -> None:
    pass


async def _takes_any_part(self: uploads.Multipart, rows: UploadRows, *_: Any) -> tuple[Any, bytes]:
    return rows.known, b""


_UNCHECKED = (
    Replaced(ChunkStore, "referenced", lambda *_: False),
    wrapped(ChunkStore, "_remove", _remove_unmarked),
)
_WRITTEN_IS_DURABLE = Replaced(
    Receipt, "took", lambda self, member, slot: self.durable.update({member: slot})
)
_K_ONLY = Replaced(Seating, "enough", lambda self, indexes: len(indexes) >= self.k)


# --- the controls

EXPIRING: dict[str, Any] = {"day_s": 1.0, "keys": 6}
"""Options of runs in which some of the objects expire."""


def _control(
    name: str, breaks: str, schedule: Schedule | None, *replaced: Replaced, seeds: int = 2,
    shows: tuple[str, ...] = ("P2", "P3", "P5"), **given: Any,
) -> Control:  # fmt: skip
    options = replace(ObjectOptions(schedule=schedule, peers=3, versions=0.0, coding=0.0, small=0.0), **given)
    return Control(name, breaks, replaced, partial(run_object_seed, options=options), seeds, shows)


_versioned = partial(_control, versions=1.0, calm_s=90.0)
_coded = partial(_control, coding=1.0, calm_s=200.0, shows=("P2", "FRAG", "not readable"))

OBJECT_CONTROLS = by_name(
    _control(
        "attempt_not_asked", "a reference is dropped although its put may still be committed", slow_put,
        Replaced(AttemptStates, "_over", _all_over),
        Replaced(Window, "make_room", Window.confirm),  # or the last confirmation would notice the loss
        seeds=6,
    ),
    _control(
        "attempt_only_read", "accepts that are on their way are not excluded", late_accept,
        Replaced(AttemptStates, "_settle", lambda self, row, gate: self._registers.read(row, gate=gate)), seeds=16,
    ),
    _control(
        "remove_unchecked", "a chunk is removed although it was referenced again", put_beside_removal,
        *_UNCHECKED, seeds=4, peers=1,
    ),
    _control(
        "purge_by_most", "tombstones are purged although an absent owner still holds what they deleted",
        deleted_while_away, Replaced(purge, "Poll", _MostWillDo), seeds=4,
    ),
    _control(
        "expired_by_age_alone", "an object expires by the age of the object that it has replaced", None,
        Replaced(Upkeep, "_expire", lambda self, bucket, key, head: self._objects.delete(bucket.name, key)),
        seeds=4, **EXPIRING,
    ),
    _control(
        "expired_by_own_clock", "objects expire because one machine's clock is ahead", a_year_ahead,
        Replaced(env, "Clocks", env.OwnClock), shows=("CLOCK-2",), compares_clocks=True, day_s=600.0,
    ),
    _versioned(
        "place_of_clock", "versions have the order of their coordinators' clocks", clocks_apart,
        Replaced(commit, "_is_newer", lambda *_: True),
    ),
    _versioned(
        "old_reading", "a version is copied into history after its removal", copied_after_removal,
        Replaced(history, "_age", lambda row: NONE),
    ),
    _versioned(
        "row_unclaimed", "a version becomes current after its removal", current_after_removal,
        Replaced(history, "_judge_claim", lambda *_: history.UNCHANGED),
    ),
    _versioned(
        "unkept", "a version that is replaced is lost", clocks_apart, Replaced(commit, "_needs_keeping", lambda *_: False)
    ),
    _versioned(
        "row_left", "a version that was removed is still the newest one", marker_removed,
        Replaced(history, "_judge_gone", lambda *_: history.UNCHANGED),
    ),
    _versioned(
        "any_token", "a version becomes current again while another peer removes it", token_of_another,
        wrapped(history, "_judge_unchanged", _any_token),
    ),
    _versioned(
        "completed_twice", "two peers that complete one upload make two versions", completed_by_two,
        wrapped(completion, "HeadChange", lambda real, head, **rest: real(head, **rest | {"operation": b""})), seeds=12,
    ),
    _control(
        "other_parts", "a completion succeeds with the object of other parts", completed_again,
        Replaced(uploads, "settle", _settles_nothing), Replaced(uploads.Multipart, "_check_open", _takes_any_part),
        wrapped(completion.Completion, "_find_object", lambda real, self, wanted: real(self, None)),
        seeds=12, in_parts=1.0,
    ),
    _control(
        "abort_unsettled", "an abort succeeds although the object was made", completed_again,
        Replaced(uploads, "settle", lambda rows, record: rows.swap(record, record._replace(state=OPEN))),
        seeds=12, in_parts=1.0,
    ),
    _versioned(
        "heads_alone", "the bytes of old versions are collected as garbage", old_versions,
        wrapped(AttemptStates, "__init__", _heads_alone),
    ),
    _control(
        "no_grace", "bytes are removed while a client reads their object", read_beside_deletion,
        built_with(Garbage, grace_s=0.0), seeds=20,
    ),
    _control(
        "copies_only_written", "a put is acknowledged before its copies are synced", windowschedules.put_across,
        _WRITTEN_IS_DURABLE, calm_s=60.0,
    ),
    _control(
        "copies_no_zones", "a put is acknowledged with all its copies on one machine", zoneschedules.room_on_one_machine,
        Replaced(zones, "zones_needed", lambda _: 1), homes=((3, 1, 1), 3), calm_s=60.0,
    ),
    _control(
        "fallback_any_zone", "a fallback deletes the only copy outside of one machine", zoneschedules.fallbacks_crosswise,
        Replaced(zones.Quorum, "replaces", lambda *_: True), homes=((2, 2, 1), 3), calm_s=90.0,
    ),
    _coded(
        "fragments_only_written", "a put is acknowledged before its fragments are synced", windowschedules.put_across,
        _WRITTEN_IS_DURABLE, peers=4, calm_s=60.0,
    ),
    _coded(
        "fragments_k_only", "a put is acknowledged with no fragment to spare", codeschedules.put_without_a_holder, _K_ONLY
    ),
    _coded(
        "references_k_only", "a server-side copy is acknowledged with no fragment to spare",
        codeschedules.referred_without_a_holder, _K_ONLY,
    ),
    _coded(
        "fragments_no_zones", "an acknowledged chunk is lost with one machine", codeschedules.put_without_a_holder,
        Replaced(Seating, "enough", _without_zones), disks=2,
    ),
    _coded(
        "fragments_add_up", "a copy and a fragment on one disk count as two", codeschedules.only_one_has_room,
        wrapped(Shared, "quorum", _less_own_fragments),
    ),
    _coded(
        "fragments_any_seat", "holders confirm fragments that they lack", codeschedules.every_index_changes,
        wrapped(Holder, "on_add_refs", _any_seat),
    ),
    _coded(
        "coder_enough", "copies are deleted before all fragments exist", codeschedules.coded_without_a_holder,
        wrapped(Coder, "_is_whole", _whole_if_enough), Replaced(Scheduler, "_absence", lambda *_: None),
        Replaced(Sender, "_is_endangered", answering(True)), peers=4,
    ),
    _coded(
        "confirm_bytes_only", "a reference is deleted with its copy", codeschedules.shared_chunk_coded,
        wrapped(ChunkStore, "confirm", _confirm_bytes_only),
    ),
    _coded(
        "coder_any_reference", "a copy is deleted although it was referenced again",
        codeschedules.reference_beside_deletion, wrapped(Coder, "_clear", _clear_any_reference),
    ),
    _coded(
        "coder_any_epoch", "copies and fragments are deleted for each other", codeschedules.code_off_beside_deletion,
        wrapped(Coder, "_clear", _clear_in_any_epoch), peers=4,
    ),
    _coded(
        "copy_refetched", "owners fetch the copies that they have just deleted", codeschedules.one_owner_keeps_its_copy,
        Replaced(Coder, "are_coded", _none_is_coded),
    ),
    _coded(
        "search_once", "a chunk that is being coded counts as lost", codeschedules.coded_under_a_search,
        Replaced(search, "SEARCHES", 0), peers=5,
    ),
    _coded(
        "leave_with_fragments", "peers leave with the only fragments", codeschedules.all_holders_leave,
        wrapped(Healing, "_fragment_state", lambda real, self: real(self)._replace(has_any=False)), peers=6,
    ),
    _coded(
        "extents_chunks_only", "fragments are freed as bytes without a row", codeschedules.restarted_with_fragments,
        wrapped(ChunkStore, "names", lambda real, self, name, extent: self.of(name) is self and real(self, name, extent)),
    ),
    _coded(
        "seats_in_joint", "an abort removes peers that hold fragments", codeschedules.put_during_an_aborted_join,
        wrapped(proposals, "joint_of", lambda real, base, wanted: replace(real(base, wanted), seats=wanted.seats)),
    ),
    _coded(
        "fragment_remove_unchecked", "a fragment is removed although it was referenced again",
        codeschedules.put_beside_an_orphan, *_UNCHECKED,
    ),
    _coded(
        "fragment_orphan_hasty", "adopted fragments are deleted", codeschedules.adopted_while_misplaced,
        Replaced(FragmentOrphans, "_to_ask", lambda *_: ()), Replaced(FragmentOrphans, "_suffice", lambda *_: True), peers=5,
    ),
    _coded(
        "fragment_held_by_owners", "adopted fragments are deleted because the owners know nothing of them",
        codeschedules.adopted_while_misplaced, Replaced(FragmentOrphans, "owns", FragmentOrphans._seated),
        Replaced(FragmentOrphans, "_held_by_owners", Orphans._held_by_owners), peers=5,
    ),
)  # fmt: skip
