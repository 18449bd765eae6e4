"""Builds and starts all background workers of one peer, and passes cluster events on to them."""

import logging
from collections.abc import Callable, Collection
from dataclasses import dataclass

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from peer.base.jobs.workers import Workers
from peer.base.lanes import Lane
from peer.base.pace import longest
from peer.base.reports.report import HealingReport
from peer.replication import messages
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.store import ChunkStore
from peer.replication.garbage.attempt_state import AttemptStates, Naming
from peer.replication.garbage.garbage import GRACE_S, PASS_EVERY_S, Garbage
from peer.replication.garbage.purge import AGE_S, Purge
from peer.replication.garbage.walk import WalkLimits
from peer.replication.healing.adoption import Adoption
from peer.replication.healing.antientropy import AntiEntropy
from peer.replication.healing.chunksync import ChunkDataset
from peer.replication.healing.coder.worker import Coder
from peer.replication.healing.departure import Departure, Removed
from peer.replication.healing.eviction import Eviction
from peer.replication.healing.fragmentsync import FragmentDataset, fellow_holders
from peer.replication.healing.handoff import Handoff
from peer.replication.healing.indexing import Indexing
from peer.replication.healing.mirror import Mirror
from peer.replication.healing.override_merge import OverrideMerge
from peer.replication.healing.ratelimit import RateLimit
from peer.replication.healing.release import Release
from peer.replication.healing.scrub import EVERY_S, Scrub
from peer.replication.healing.storage import Storage
from peer.replication.healing.transition import FragmentState, Transition
from peer.replication.healing.witness import RingHistory
from peer.replication.messages import CHUNKS, FRAGMENTS
from peer.replication.replica import Replica
from peer.replication.tally import report_of
from ring.epoch import Epoch
from ring.hashing import partition_of
from ring.table import Table
from ring.zones import spreads

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class HealingOptions:
    """When the workers act."""

    garbage_after_s: float = GRACE_S  # how long bytes are kept after their last reference was dropped
    garbage_every_s: float = PASS_EVERY_S  # time between two walks over all references and chunks
    tombstone_age_s: float = AGE_S  # how long tombstones are kept at least
    scrub_every_s: float = EVERY_S
    scrub_bytes_per_s: float | None = None
    evict_after_s: float | None = None  # see `after_s` of `Eviction`
    walk_limits: WalkLimits | None = None


class Healing:
    """One peer's background workers, and the report on its damaged and missing copies.

    `seen(member)` says whether gossip has heard of the member and does not believe it dead. `on_removed(reason)` is
    called when the ring has removed this peer. `host_of` is for `Eviction`.
    """

    def __init__(
        self, replica: Replica, chunks: Chunks, storage: Storage, naming: Naming,
        seen: Callable[[str], bool], on_removed: Callable[[Removed], None], options: HealingOptions,
        *, host_of: Callable[[str], str],
    ) -> None:  # fmt: skip
        """Build the workers and register their message handlers. `begin` starts the workers."""
        env, rows = replica.env, storage.rows
        self._replica = replica
        self._chunks = chunks
        self._storage = storage
        self._is_spreading = False  # whether data being fetched may be on too few machines
        self._is_rebuilding = False  # whether data being fetched may have lost a copy
        self._fetched_table: Table | None = None  # the current table, once nothing is left to fetch
        self._history = RingHistory(replica.epochs.current, replica.env.now())
        self._reached: dict[str, int] = {}  # living members -> their boot when they were last reached
        self._boots: dict[str, int | None] = {}  # the same, with suspected members; None for dead ones
        self.workers = Workers(env, replica.notes, replica.throttle)
        self.rate_limit = RateLimit(replica, self.workers.bandwidth_changed)
        self.departure = Departure(replica, on_removed)

        self.attempts = AttemptStates(env, replica, replica.registers, replica.acceptor.stored, naming)
        self.garbage = Garbage(
            env, rows, replica, chunks, self.attempts,
            grace_s=options.garbage_after_s, pass_every_s=options.garbage_every_s,
            scratch=storage.walk_scratch, limits=options.walk_limits,
        )  # fmt: skip
        replica.acceptor.watchers.append(self.garbage.audit.watch)
        self.purge = Purge(
            env, rows, replica, replica.acceptor, replica.register_dataset.digests,
            age_s=options.tombstone_age_s,
        )  # fmt: skip

        check, expect_many = self.garbage.check_reference, self.garbage.expect_many
        self.fragment_dataset = FragmentDataset(
            replica, chunks, self.attempts, check, rows_are_cold=lambda: rows.cache.cold, on_many=expect_many
        )
        self.coder = Coder(
            replica, chunks, rows, check, self.fragment_dataset.is_missed, expect_many, storage.floor_bytes
        )
        self.chunk_dataset = ChunkDataset(
            env, chunks, self.attempts, check, replica.throttle,
            are_coded=self.coder.are_coded, rows_are_cold=lambda: rows.cache.cold, on_many=expect_many,
        )  # fmt: skip
        replica.copies.add(CHUNKS, self.chunk_dataset)
        replica.copies.add(FRAGMENTS, self.fragment_dataset)
        self.handoff = Handoff(replica, chunks, self.chunk_dataset, self.fragment_dataset)
        self.anti_entropy = AntiEntropy(
            env, replica.me, replica.copies, lambda: replica.epochs.current, replica.may_be_alive, replica.former_owners
        )  # fmt: skip
        self.scrub = Scrub(
            replica, storage, chunks.store, self.chunk_dataset, self.garbage.check,
            every_s=options.scrub_every_s, bytes_per_s=options.scrub_bytes_per_s, fragments=self.fragment_dataset,
        )  # fmt: skip

        self.transition = Transition(replica, rows, self.to_fetch, self._fragment_state)
        self.recovery = OverrideMerge(replica)
        self.indexing = Indexing(replica, rows)
        self.eviction = Eviction(replica, seen, options.evict_after_s, host_of=host_of)
        self.mirror = Mirror(replica, self._has_all_of)
        self.release = Release(replica)
        self._after_adoption = (
            self.recovery, self.handoff, self.anti_entropy, self.garbage, self.purge, self.scrub, self.eviction,
            self.coder, self.indexing,
        )  # fmt: skip
        self.workers.expect(self.transition, *self._after_adoption)

        chunks.on_bad_copy.append(self._bad_copy)
        chunks.on_bad_fragment.append(self._bad_fragment)
        replica.copies.on_pulled.append(self.anti_entropy.pulled)
        self.scrub.on_pass.append(self._on_scrub_pass)
        self._serve()

    def _serve(self) -> None:
        serve, chunks, orphans = self._replica.serve, self._chunks, self.garbage.orphans
        reading, touching = self._replica.serve_reading, self._replica.serve_touching
        reading(messages.Hints, chunks.hints.on_hints)
        touching(messages.Hinted, chunks.hints.on_hinted, chunks.hints.touch_items, Lane.BACKGROUND)
        touching(messages.HintKeep, chunks.hints.on_keep, chunks.hints.touch_items, Lane.BACKGROUND)
        serve(
            messages.CopyMarks, lambda ask, reply: reply(messages.Items(self.anti_entropy.marks(ask.member)))
        )
        serve(messages.Repair, chunks.on_repair)
        reading(messages.Named, self.attempts.on_named)
        touching(messages.Drop, self.garbage.on_drop, self.garbage.touch_drop, Lane.BACKGROUND)
        touching(messages.Audit, self.garbage.audit.on_audit, self.garbage.audit.backs, Lane.BACKGROUND)
        reading(messages.References, orphans.on_references)
        reading(messages.Held, orphans.on_held)
        serve(messages.PurgePromise, self.purge.on_promise)
        serve(messages.Purge, self.purge.on_purge)

    # --- startup

    def begin(self, adopting: bool) -> None:
        """Start the workers. Call this once the peer's identity is confirmed.

        If `adopting`, chunks without rows are adopted before any other worker handles chunks. Only the transition starts at
        once: it moves registers, and a change of the ring must not wait for an adoption.
        """
        self._note_spreading()
        self._note_rebuilding()
        self.workers.add(self.transition)
        if adopting:
            adoption = Adoption(self._replica.env, self._storage, self._chunks.store, self._start_workers)
            self.workers.add(adoption)
        else:
            self._start_workers()

    def _start_workers(self) -> None:
        for worker in self._after_adoption:
            self.workers.add(worker)
        self.coder.misplaced.follow()

    async def build_digest(self, store: ChunkStore, partition: int) -> None:
        """Build the digest of a store's references in a partition, if this peer compares it with others."""
        replica, epoch = self._replica, self._replica.epoch
        if store is not self._chunks.store:
            if self.fragment_dataset.seat(partition):
                await replica.copies.build(self.fragment_dataset, [partition])
        elif partition < 1 << epoch.partition_power and {replica.me} < set(epoch.table.owners(partition)):
            await replica.copies.build(self.chunk_dataset, [partition])

    # --- events

    def _note_spreading(self) -> None:
        self._is_spreading &= self.anti_entropy.detail["fetching"] > 0
        for _, before in self._replica.epochs.earlier.tables[:1]:
            self._is_spreading |= spreads(before, self._replica.epoch.table, self._replica.zones)

    def _note_rebuilding(self) -> None:
        epoch = self._replica.epoch
        self._history.note(epoch, self._replica.env.now())
        if epoch.table != self._fetched_table:  # otherwise it needs nothing from a member that has gone
            self._fetched_table = None
            self._is_rebuilding |= not self._replica.epochs.earlier.keeps_all_copies(epoch)

    def _is_relocating(self, *, has_work: bool) -> bool:
        """Whether the work only moves data. A rebuild counts as one through later epochs, until no work is left."""
        if not has_work:
            self._is_rebuilding = False
            if (epoch := self._replica.epochs.current) is not None and epoch.kind == "final":
                self._fetched_table = epoch.table
            return False
        if self.recovery.unfinished:
            return False
        self._note_rebuilding()
        return not self._is_rebuilding

    def ring_changed(self, epoch: Epoch) -> None:
        """Inform the workers of a new epoch. If it is final and lacks this peer, begin to leave (`Departure`)."""
        log.info(
            "epoch %d.%d (%s): %d members", epoch.generation, epoch.number, epoch.kind, len(epoch.members)
        )
        self._note_spreading()
        self._note_rebuilding()
        for worker in (self.recovery, self.transition, self.anti_entropy):
            worker.wake()
        self.rate_limit.announce_to_all()
        self.handoff.ring_changed()
        self.coder.ring_changed()
        self.garbage.ring_changed()
        self.release.follow(epoch)
        self.departure.ring_changed(epoch)
        self._boots = {m: boot for m, boot in self._boots.items() if boot is not None or epoch.member(m)}

    def heard(self, member: str, state: str, boot: int) -> None:
        """Handle gossip about a member. If it is new, back or restarted, ask it for hints and compare with it first.
        Other news, such as a changed flag or epoch, says nothing about what the member holds."""
        self._note_process(member, boot if state in ("alive", "suspect") else None)
        if state != "alive":
            if self._reached.pop(member, None) is not None:
                self.anti_entropy.is_new = False  # it may miss that member's writes
        elif self._reached.get(member) != boot:
            self._reached[member] = boot
            self.rate_limit.announce(member)
            self.handoff.returned(member)
            self.anti_entropy.returned(member)

    def _note_process(self, member: str, boot: int | None) -> None:
        """When a member dies, returns or restarts, compare with the others: it may have lost hints (HINT-3)."""
        if self._boots.get(member, boot) != boot:
            living = [other for other, known in self._boots.items() if known is not None and other != member]
            self.anti_entropy.recheck(living)
        self._boots[member] = boot

    def writable(self) -> None:
        """The disk takes writes again, so workers that are not paused retry at once."""
        self.anti_entropy.try_again()
        self.handoff.try_again()
        self.workers.wake()

    def _on_scrub_pass(self) -> None:
        """Rows may have vanished, which only a comparison shows. With a code, that may have used up all redundancy."""
        self.indexing.start()
        self.garbage.forget()
        if self._replica.epoch.seats is not None:
            self.anti_entropy.start()

    def _bad_copy(self, name: bytes, source: str) -> None:
        """A read found the chunk missing or damaged here and good on `source`, so compare its partition soon."""
        epoch = self._replica.epochs.current
        if epoch is not None and not self._is_fetching(name):
            self.anti_entropy.compare_soon(source, CHUNKS, partition_of(name, epoch.partition_power), name)

    def _bad_fragment(self, name: bytes, source: str) -> None:
        """Like `_bad_copy`, for this peer's fragment. Unless `source` is another holder, all living holders are asked."""
        epoch, me = self._replica.epochs.current, self._replica.me
        if epoch is not None and not self._is_fetching(name):
            partition = partition_of(name, epoch.partition_power)
            holders = fellow_holders(epoch, me, [partition])
            for holder in [source] if source in holders else filter(self._replica.may_be_alive, holders):
                self.anti_entropy.compare_soon(holder, FRAGMENTS, partition, name)

    def _is_fetching(self, name: bytes) -> bool:
        """A repair's own read finds the chunk missing, too. A comparison for that would cost a flush."""
        return self.chunk_dataset.is_fetching(name) or self.fragment_dataset.is_fetching(name)

    # --- status

    def to_fetch(self, gone: Collection[str]) -> int:
        """How many comparisons with former owners are left. A leaving member stays until this is 0 on all others.

        Comparisons with the members `gone` do not count. If there are such members, the chunks and rows that are
        missing or damaged here are added, as those members may have them. If this peer owns no partition in the present
        table, the hints that it keeps are added. It has to hand them over first, because they may be the only record of
        where bytes are. An unfinished recovery adds 1, as others may hold the only copies (OVERRIDE-4).
        """
        epoch = self._replica.epochs.current
        leaving = epoch is not None and epoch.table.partitions_of(self._replica.me) == 0
        # Writes from an earlier epoch also keep a peer from leaving (WRITE-4).
        hints = self._chunks.hints.total + self._chunks.store.late_writes if leaving else 0
        lacking = self._lacking if gone else 0
        return self.anti_entropy.to_fetch(gone) + hints + lacking + self.recovery.unfinished

    def _fragment_state(self) -> FragmentState:
        report, has_any = self.info(), self._chunks.store.fragments.holds_any
        coding = report.get("coding")
        placed = coding is not None and coding["looked"] and not coding["misplaced"]
        placed = placed and not self._chunks.store.late_writes  # those may be misplaced (WRITE-4)
        return FragmentState(has_any, report["behind"] or report["fetching"] > 0, has_any and not placed)

    @property
    def behind(self) -> bool:
        """Whether this peer may lack writes: it has not caught up since a start or absence, or it is recovering."""
        return self.anti_entropy.behind or self._replica.recovering

    def _has_all_of(self, member: str) -> bool:
        in_doubt = self._replica.recovering or self._damaged or self.scrub.damaged_rows
        return self.anti_entropy.has_all_of(member) and self._storage.counted() and not in_doubt

    @property
    def _repaired(self) -> int:
        fetched = self.chunk_dataset.fetched + self.fragment_dataset.fetched
        steps = sum(worker.done for worker in (self.handoff, self.transition, self.recovery, self.coder))
        steps += self._replica.throttle.bandwidth.waits
        return fetched + steps + self._replica.register_dataset.copied + self.anti_entropy.caught_up

    @property
    def _lacking(self) -> int:
        return self._missing + self._damaged + self.scrub.damaged_rows

    @property
    def _missing(self) -> int:
        compared_s = self.anti_entropy.compared_s
        return (
            self.chunk_dataset.missing(compared_s)
            + self.fragment_dataset.missing(compared_s)
            + self.coder.missing
        )

    @property
    def _damaged(self) -> int:
        return self._chunks.store.damaged + self._chunks.store.fragments.damaged

    @property
    def pending(self) -> set[int]:
        """The partitions that this peer still has to merge, or whose chunks it still has to fetch."""
        return self.anti_entropy.pending.union(self.transition.pending)

    def info(self) -> HealingReport:
        """The report on this peer's workers and data, for the cluster view."""
        digests, hints = self._replica.register_dataset.digests, self._chunks.hints
        losses_s = (hints.dropped_at_s, self.anti_entropy.late_recheck_s)
        dropped_at_s = max((at_s for at_s in losses_s if at_s is not None), default=None)
        is_behind = self.behind or not self._storage.counted()
        is_restoring = self.fragment_dataset.restoring > 0
        report: HealingReport = {
            "behind": is_behind or is_restoring,
            "recovering": self._replica.recovering,
            "merging": len(self.transition.pending),
            "fetching": max(self.anti_entropy.fetching, int(self.recovery.unfinished)),
            "repaired": self._repaired,
            "compared_s": self.anti_entropy.compared_s,
            "hints": self.handoff.owing,
            "collecting": self.handoff.is_collecting,
            "read_repairs": report_of(self._replica.registers.repairs, self.anti_entropy.read_repairs),
            "fetched": report_of(self.anti_entropy.fetched),
            "taken_over": report_of(self.transition.taken_over),
            "hints_full": [m for m in hints.kept if not hints.room_for(m, DEFAULT_CHUNK_BYTES)],
            "dropped_s": None if dropped_at_s is None else self._replica.env.now() - dropped_at_s,
            "missing": self._missing,
            "damaged": self._damaged,
            "damaged_rows": self.scrub.damaged_rows,
            "scrubbed_us": self.scrub.ended_us,
            "objects": digests.rows,
            "counted": digests.known,
            "outlook": self.eviction.outlook(),
            "bytes_per_s": self._replica.throttle.bandwidth.bytes_per_s,
            "workers": [status.to_map() for status in self.workers.statuses()],
        }
        report.update(self._history.report(self._replica.env.now()))
        if self._is_spreading and report["fetching"]:
            report["spreading"] = True
        if self._is_relocating(has_work=bool(report["merging"] or report["fetching"])):
            report["relocating"] = True
        fills_new_seats = is_restoring and not is_behind and self._replica.epoch.unsettled
        if self.anti_entropy.is_new or fills_new_seats:
            report["new"] = True
        if self._replica.throttle.bandwidth.is_slowing:
            report["throttled"] = True
        movers = {
            self.transition.name: report["merging"],
            self.anti_entropy.name: report["fetching"],
            self.recovery.name: self.recovery.unfinished,
        }
        left_s = {worker["name"]: worker["left_s"] for worker in report["workers"]}
        report["moving_s"] = longest(left_s.get(name) for name, work in movers.items() if work)
        if coding := self.coder.report():
            report["coding"] = coding
        return report
