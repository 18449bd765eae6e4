"""Finds a chunk in whatever form it has: as fragments in their seats, as copies, or as fragments of an earlier code.

A search asks owners and holders what they have (LOCATE), then all other members, and fetches as soon as the answers allow.

FRAG-6  A chunk counts as lost only after SEARCHES searches in a row, under one epoch, that every member answered. One
    search can miss bytes that move: it asks the receiver too early, and the sender too late. The first search installs
    the epoch everywhere; under it bytes move at most twice, from a fallback to the owners and on to the holders. One
    search suffices under an epoch without fragments.
"""

import contextlib
import logging
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from atoll.errors import AtollError, Corrupt, Lost, NotFound, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.replication import messages
from peer.replication.chunks.get import HEDGE_READ_S, TAKE_S, Get
from peer.replication.chunks.ranges import partial_range
from peer.replication.chunks.shared import Shared, failure_of, lacks_data, newest_tag, summary_of
from peer.replication.chunks.store import OtherEpoch
from peer.replication.env import Signal
from peer.replication.fragments.get import Gather, Source
from peer.replication.fragments.names import ALL_SEATS, COPY, fragment_name
from peer.replication.fragments.seating import Seating
from peer.replication.fragments.spans import Spans
from peer.replication.messages import Answer, Items
from peer.replication.quorum import call

log = logging.getLogger(__name__)

SEARCHES = 4
MAX_SEARCHES = 3 * SEARCHES
"""A search does not count if the epoch changed, or if what it found had gone when it was fetched."""
LOCATE_S = 4.0
_NO_LEASE = Lease(memoryview(b""))  # stands for no lease: it is not held
_NO_LEASE.release()
_FORMS = {COPY, *ALL_SEATS}


class Survey:
    """Asks members what they hold of a chunk, under the epoch that is in force at construction."""

    def __init__(self, shared: Shared, name: bytes) -> None:
        self._shared = shared
        self._name = name
        self.tag = shared.ring.tag
        self.held: dict[str, list[tuple[int, int]]] = {}
        """The (k, index) pairs that each member has, for the members that answered."""
        self.failures: dict[str, AtollError] = {}
        self.pending: set[str] = set()
        self.changed = Signal(shared.env)

    def near(self) -> list[str]:
        """This peer, the chunk's present and former owners, and its holders."""
        shared, ring = self._shared, self._shared.ring
        holders = () if ring.epoch.seats is None else Seating(shared, self._name).row.values()
        return [shared.me, *ring.places_of(self._name), *holders]

    def everybody(self) -> list[str]:
        return [member.id for member in self._shared.ring.epoch.everybody]

    def ask(self, members: Iterable[str]) -> None:
        """Ask those of these members that were not asked yet."""
        for member in members:
            if member not in self.held and member not in self.failures and member not in self.pending:
                self.pending.add(member)
                message = messages.Locate(self.tag, self._name)
                call(self._shared.send, member, message, LOCATE_S, partial(self._answered, member))

    def _answered(self, member: str, reply: Answer[Items[tuple[int, int]]]) -> None:
        self.pending.discard(member)
        if not isinstance(reply, Items):
            self.failures[member] = failure_of(reply)
        else:
            self.held[member] = [(k, index) for k, index in reply.items if (k, index) in _FORMS]
        self.changed.set()

    async def until(self, reached: Callable[[], bool], max_s: float | None = None) -> None:
        """Wait until all have answered or failed, or until `reached()`, but no longer than `max_s`."""
        over = self._shared.env.future()

        def end() -> None:
            over.set_result(None)
            self.changed.set()

        timer = None if max_s is None else self._shared.env.call_later(max_s, end)
        try:
            while self.pending and not reached() and not over.done():
                await self.changed.wait()
        finally:
            if timer is not None:
                timer.cancel()

    def suffices(self) -> bool:
        """Whether a copy was found, or k different fragments of one k."""
        forms = Counter(k for k, _ in {form for held in self.held.values() for form in held})
        return any(count >= k for k, count in forms.items())

    def sources(self) -> list[Source]:
        """The copies and fragments found so far, nearest first."""
        members = self._shared.ring.prefer(
            sorted(filter(self.held.get, self.held), key=self.held.__getitem__)
        )
        return [Source(member, k, index) for member in members for k, index in self.held[member]]


class Read:
    """Reads one chunk into a buffer of `pool`. Afterwards `used` says where it came from."""

    def __init__(
        self, shared: Shared, name: bytes, pool: BufferPool, hedge_s: float | None,
        repair: Callable[[str, bytes, str], None], also: Sequence[str] = (),
    ) -> None:  # fmt: skip
        """`repair(member, name, source)` is called for owners and holders that lack what they should have."""
        self.used: list[Source] = []
        self._shared, self._name, self._pool, self._hedge_s = shared, name, pool, hedge_s
        self._repair, self._also = repair, also
        self._failures: dict[Source, AtollError] = {}
        self._silent: dict[str, AtollError] = {}  # members that are not waited for again
        self._lenders = set(shared.siblings())
        self._doubted: set[str] = set()
        self._late: set[str] = set()  # asked last
        self._survey: Survey | None = None
        self._held = contextlib.ExitStack()
        self._lease = _NO_LEASE
        self._length = 0
        self._part: range | None = None  # if set, only these bytes of the lease are valid

    def after(self, get: Get) -> Read:
        """Do not wait again for the members that did not answer this get."""
        self._silent |= {member: error for member, error in get.failures if not lacks_data(error)}
        return self

    async def run(
        self,
        length: int = 0,
        wanted: range | None = None,
        survey: Survey | None = None,
        sources: list[str] | None = None,
    ) -> Lease:
        """Return a lease on the verified chunk, or on its `wanted` bytes, which require `length`. Raises Corrupt if the
        chunk is lost (FRAG-6) or has another length, else Unavailable. `survey` is one that is already running. The members
        that a search has read from are added to `sources`."""
        shared = self._shared
        self._length, self._part = length, partial_range(length, wanted)
        with self._held:
            if shared.holds(shared.store, self._name):
                await self._read_copy([shared.me])
            elif length and shared.ring.epoch.coded(length) and await self._read_seated(length, wanted):
                self._repair_holders()
                return self._lease.hand_on()
            if not self._lease.held:
                await self._search(survey)
                if sources is not None:
                    sources += [source.member for source in self.used]
            if self.used[0].k > 1:
                self._repair_holders()
            elif not shared.ring.epoch.coded(self._lease.length):
                self._repair_among({owner: Source(owner, *COPY) for owner in shared.owners_of(self._name)})
            return part_of(self._lease, length, wanted)

    async def _read_seated(self, length: int, wanted: range | None) -> bool:
        seating = Seating(self._shared, self._name)
        if seating.lacks_own():
            return False
        seat_of = {member: index for index, member in seating.row.items()}
        with self._shared.spread.reading(self._shared.ring.prefer(seat_of), length, seating.k) as holders:
            sources = [Source(holder, seating.k, seat_of[holder]) for holder in holders]
            if await self._read_spans(seating.k, sources):
                self._lease = self._held.enter_context(part_of(self._lease, length, wanted))
                return True
            return await self._read_from(seating.k, lambda: sources, length, wanted)

    # --- searching

    async def _search(self, running: Survey | None) -> None:
        ring = self._shared.ring
        self._shared.counts["searches"] += 1
        in_a_row, certain = 0, False
        for _ in range(MAX_SEARCHES):
            self._failures = {
                source: err for source, err in self._failures.items() if not isinstance(err, NotFound)
            }
            known = len(self._failures)
            self._survey = survey = running or Survey(self._shared, self._name)
            running = None
            if await self._search_once(survey):
                return
            self._silent |= {
                member: err for member, err in survey.failures.items() if not isinstance(err, OtherEpoch)
            }
            await ring.catch_up(newest_tag(survey.failures.values()))
            in_a_row = in_a_row + 1 if ring.tag == survey.tag and len(self._failures) == known else 0
            if certain := in_a_row >= (SEARCHES if ring.epoch.has_fragments else 1):
                break
        raise self._error(survey, sure=certain)

    async def _search_once(self, survey: Survey) -> bool:
        survey.failures |= self._silent
        survey.ask([*survey.near(), *self._also])
        wide = False

        def widen() -> None:
            nonlocal wide
            wide = True
            survey.ask(survey.everybody())

        timer = self._shared.env.call_later(HEDGE_READ_S, widen)
        try:
            while True:
                if k := self._readable(survey):
                    sources = partial(self._untried, survey, k)
                    members = [source.member for source in sources()]
                    if k > 1 and await self._read_spans(k, sources()):
                        return True
                    if await (self._read_copy(members) if k == 1 else self._read_from(k, sources)):
                        return True
                elif survey.pending:
                    await survey.changed.wait()
                elif wide:
                    return False
                else:
                    widen()
        finally:
            timer.cancel()

    def _untried(self, survey: Survey, k: int = 0) -> list[Source]:
        return [src for src in survey.sources() if k in (0, src.k) and src not in self._failures]

    def _readable(self, survey: Survey) -> int:
        """The smallest k for which k different fragments were found, or 0."""
        seats_by_k: dict[int, set[int]] = {}
        for source in self._untried(survey):
            seats_by_k.setdefault(source.k, set()).add(source.seat)
        return min((k for k, indexes in seats_by_k.items() if len(indexes) >= k), default=0)

    def _error(self, survey: Survey, *, sure: bool) -> AtollError:
        failures = [*survey.failures.items(), *((src.member, why) for src, why in self._failures.items())]
        if sure and not survey.failures and all(lacks_data(why) for _, why in failures):
            too = ", and has too few fragments" if self._shared.ring.epoch.has_fragments else ""
            return Lost(
                f"chunk {self._name.hex()} is on none of its owners{too}: data is lost unless a peer returns",
                self._name,
            )
        why = summary_of(failures) or "it is being moved"
        return Unavailable(f"too few peers could serve a chunk of this object ({why}); try again")

    # --- fetching

    async def _read_copy(self, members: list[str]) -> bool:
        """Read the copy of one of these members. The owners that may have one serve as a hedge."""
        shared, held = self._shared, {} if self._survey is None else self._survey.held
        owners = [m for m in shared.owners_of(self._name) if m not in held and m not in self._silent]
        places = list(dict.fromkeys((*members, *shared.ring.prefer(owners))))
        get = Get(shared, self._name, places, self._pool, self._hedge_s, only=True, wanted=self._part)
        with contextlib.suppress(Corrupt, Unavailable):
            self._lease = self._held.enter_context(await get.run(lambda _: None))
        self._failures |= {Source(member, *COPY): error for member, error in get.failures}
        self.used = [Source(get.source, *COPY)]
        return self._lease.held

    async def _read_spans(self, k: int, sources: Sequence[Source]) -> bool:
        """Read only the wanted part, if the data fragments that hold it are among these sources and answer in time."""
        if self._part is None:
            return False
        spans = Spans(self._shared, self._name, k, self._length, self._part)
        if not spans.choose([source for source in sources if source not in self._failures]):
            return False
        with await self._pool.take(TAKE_S) as lease:
            if await spans.run(lease):
                lease.select(self._length)
                self._lease, self.used = self._held.enter_context(lease.hand_on()), spans.used
        self._failures |= spans.failures
        self._late.update(spans.late)
        return self._lease.held

    async def _read_from(
        self, k: int, sources: Callable[[], Sequence[Source]], length: int = 0, wanted: range | None = None
    ) -> bool:
        """Read from these sources, skipping those that fail. After False, one more has failed or too few are left."""
        if await self._gather(k, sources, length, wanted) or not self.used:
            return self._lease.held
        self._shared.counts["corrupt"] += 1
        suspects, wrong = self.used, Corrupt("its fragment does not fit the others")

        def without(suspect: Source) -> list[Source]:
            return [source for source in dict.fromkeys((*suspects, *sources())) if source != suspect]

        for suspect in suspects:  # the checksums match but the chunk's hash does not: find the culprit
            if await self._gather(k, partial(without, suspect), length, wanted):
                if set(suspects) - set(self.used) == {suspect}:
                    self._failures[suspect] = wrong
                    self._discard(suspect)
                return True
        self._failures |= dict.fromkeys(suspects, wrong)
        return False

    def _discard(self, wrong: Source) -> None:
        """Quarantine a wrong fragment if it is this peer's. Another peer gets REPAIR instead, and then checks its own."""
        log.error("fragment %d of chunk %s on %s is wrong", wrong.seat, self._name.hex(), wrong.member)
        store, name = self._shared.store.fragments, fragment_name(wrong.k, wrong.seat, self._name)
        if wrong.member == self._shared.me and (extent := store.find(name)) is not None:
            store.damage.quarantine(name, extent)

    async def _gather(
        self, k: int, sources: Callable[[], Sequence[Source]], length: int, wanted: range | None
    ) -> bool:
        def rest() -> list[Source]:
            usable = [source for source in sources() if source not in self._failures]
            return sorted(usable, key=lambda source: source.member in self._late)

        while True:
            gather = Gather(
                self._shared, self._name, k, rest, self._hedge_s, length, wanted, self._lenders, self._doubted
            )
            with await self._pool.take(TAKE_S) as lease:
                ok = await gather.run(lease)
                self.used = gather.used
                self._record(gather)
                if ok:
                    self._lease = self._held.enter_context(lease.hand_on())
            if ok or gather.silent or gather.used or not gather.failures:
                return ok

    def _record(self, gather: Gather) -> None:
        self._lenders = self._lenders - gather.doubted
        self._doubted = self._doubted | gather.doubted
        for source, error in gather.failures.items():
            if source.member in gather.silent:
                self._silent[source.member] = self._failures[source] = error
            elif source.member not in gather.doubted or isinstance(error, NotFound):
                self._failures[source] = error

    # --- read repair

    def _repair_holders(self) -> None:
        if (self._failures or self._survey) and self._shared.ring.epoch.seats is not None:
            seating = Seating(self._shared, self._name)
            self._repair_among({peer: Source(peer, seating.k, index) for index, peer in seating.row.items()})

    def _repair_among(self, due: dict[str, Source]) -> None:
        """Start read repair for the members that lack what is `due` from them, if a source that was used can serve it."""
        source = next((src.member for src in self.used if src.k == 1 or due.get(src.member) == src), None)
        if source is None:
            return
        held = {} if self._survey is None else self._survey.held
        for member, form in due.items():
            failure = self._failures.get(form)
            if lacks_data(failure) if failure else member in held and form[1:] not in held[member]:
                self._repair(member, self._name, source)


def part_of(whole: Lease, length: int, wanted: range | None) -> Lease:
    """Hand on a lease on a chunk, narrowed to the `wanted` bytes. Raises Corrupt unless `length` is 0 or the chunk's."""
    if length not in (0, whole.length):
        raise Corrupt("a chunk of this object has another length than its head says")
    if wanted is not None:
        whole.select(wanted.stop, start=wanted.start)
    return whole.hand_on()
