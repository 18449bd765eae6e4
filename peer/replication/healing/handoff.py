"""Hinted handoff: an owner asks other peers for the hints that they keep for it, and fetches the writes that it missed.

`hints` stores them. The peer that stores a hint is its *keeper*. This worker handles both sides:

- The owner asks every other member for hints about itself: when the owner starts, when the other member comes back, when
  the ring changes, and every few seconds. It fetches what it lacks, and then has the keeper delete those hints.
- Once a keeper has had none for a while, the owner rarely asks it, until the keeper announces new ones.
- The keeper redirects hints. If the target no longer owns the item, the current owners become the targets; for a
  fragment, the current holder of its seat. If the keeper itself is leaving the ring and the target is dead, another member
  becomes the keeper.
"""

from collections.abc import Sequence
from functools import partial
from math import inf

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Corrupt, Full, Unavailable
from peer.base.jobs.workers import Worker
from peer.replication import messages
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import FRAGMENTS, NAME_END, chunk_partition, copy_key
from peer.replication.copying.reconcile import Pulled
from peer.replication.copying.unconfirmed import Outcome
from peer.replication.env import Reply, durable, read_rows
from peer.replication.healing.chunksync import ChunkDataset
from peer.replication.hints import CHUNK, FRAGMENT, PAGE, REGISTER, TARGET_BYTES, Item, chunk_value, size_in
from peer.replication.keys import partition_in
from peer.replication.messages import REGISTERS, Ack, R, Request
from peer.replication.quorum import ask
from peer.replication.replica import Replica
from ring.epoch import Epoch

WITH_HINTS, WITHOUT_HINTS = Backoff(0.25, 5.0), Backoff(0.25, 20.0)
"""The pauses between requests to one member. They are reset when either peer has started or returned, or the ring has
changed, because hints for the writes of that moment are still to come."""
QUIET_S = 900.0
"""The pause for a keeper that announces new hints itself. It is still polled, in case its messages are lost."""
ANNOUNCE_S = 5.0
ASK_S = 5.0  # deadline of one request
RETRY = Backoff(1.0, 30.0)  # after failed requests
FULL_BACKOFF_S = 10.0  # back-off while this peer's disk is full
CHUNKS_AT_ONCE = 4
CHECK_AGAIN_S = 15.0  # after an outdated hint was written. In a joint epoch most writes leave one.
STEP_BYTES = 64 << 20
"""A step fetches no further chunk once it has moved more than this, so that it stays short (WORK-1)."""


class Handoff(Worker):
    """Fetches the writes that this peer missed, and redirects the hints that it keeps for others."""

    name = "hints"
    uses_bandwidth = True
    every_s = 1.0
    per_second = 2000.0

    def __init__(
        self, replica: Replica, chunks: Chunks, dataset: ChunkDataset, fragments: ChunkDataset | None = None
    ) -> None:
        super().__init__(replica.env)
        self._replica = replica
        self._chunks = chunks
        self._chunk_dataset = dataset
        self._fragment_dataset = fragments
        self._hints = chunks.hints
        self._due_s: dict[str, float] = {}  # member -> when to ask it next
        self._after: dict[str, bytes] = {}  # member -> where its next page of hints begins
        self._left: dict[str, int] = {}  # member -> how many hints about this peer it still has
        self._failures: dict[str, int] = {}  # member -> failed requests in a row
        self._pause_s: dict[str, float] = {}  # member -> pause before it is asked again
        self._checked_tag = -1  # the epoch under which `_redirect` last began to check all hints
        self._check_again_s = inf
        self._cursor: bytes | None = None  # None between two checks
        self.detail = self._hints.counts
        self._quiet_due_s: dict[str, float] = {}  # member on the QUIET_S pause -> its normal due time
        self._is_announcing = False
        self._hints.on_kept.append(self._on_kept)
        self._hints.on_written.append(self._on_written)
        replica.serve(messages.HintsKept, self._on_announced, votes=False)

    def _on_kept(self) -> None:
        self.wake()
        if not self._is_announcing:
            self._announce()

    def _on_written(self, key: bytes) -> None:
        """A write that began in an earlier epoch can leave a hint for a former owner at any time."""
        epoch = self._replica.epochs.current
        if epoch is not None and key[:TARGET_BYTES].hex() not in _targets(epoch, key[TARGET_BYTES:]):
            self._check_again_s = min(self._check_again_s, self.env.now() + CHECK_AGAIN_S)

    def _announce(self) -> None:
        """Repeats while hints are kept. It runs on a timer, because steps may be paused or wait for a slow link."""
        replica = self._replica
        self._is_announcing = bool(self._hints.kept)
        if self._is_announcing:
            self.env.call_later(ANNOUNCE_S, self._announce)
        for member in list(self._hints.kept):
            if member != replica.me and replica.may_be_alive(member):
                replica.send(member, messages.HintsKept(0, replica.me), ASK_S, lambda _: None)

    def _on_announced(self, message: messages.HintsKept, reply: Reply[Ack]) -> None:
        if (due_s := self._quiet_due_s.pop(message.keeper, None)) is not None:
            self._due_s[message.keeper] = min(due_s, self._due_s.get(message.keeper, 0.0))
            self.wake()
        reply(messages.ACK)

    def returned(self, member: str) -> None:
        """A member is reachable again or has restarted: end its back-off, and ask it for hints at once."""
        if member != self._replica.me:
            self._due_s[member] = 0.0
            self._failures.pop(member, None)
            self._pause_s.pop(member, None)
            self.wake()

    def ring_changed(self) -> None:
        """Ask all members for hints at once, because a peer misses the writes of an epoch that it learns of late."""
        self._pause_s.clear()
        self.try_again()
        self.wake()

    def try_again(self) -> None:
        """End all back-offs and make all members due. Does not wake the worker."""
        self._failures.clear()
        self._due_s.clear()

    # --- Worker

    def start(self) -> None:
        self._due_s.clear()
        self.wake()

    def queue(self) -> int:
        """The hints kept here for others, plus those that other members have reported to keep for this peer."""
        return self._hints.total + sum(self._left.values())

    def oldest_s(self) -> float | None:
        """The longest time for which this process has continuously kept hints for one target."""
        return self._hints.oldest_s()

    @property
    def owing(self) -> dict[str, int]:
        return self._hints.owing()

    @property
    def is_collecting(self) -> bool:
        """Whether a living member has hints left for this peer, or was not asked since one of the two returned."""
        keepers = [member for member, due_s in self._due_s.items() if not due_s or self._left.get(member)]
        return any(map(self._replica.may_be_alive, keepers))

    def due_s(self) -> float:
        """When the next member, even a dead one, is due to be asked for hints; 0 if none is scheduled."""
        return min(self._due_s.values(), default=0.0)

    async def step(self) -> bool:
        """Count or redirect a page of the hints kept here. If no further page follows, ask one due member for its hints
        about this peer, and fetch what they name. A failure begins a back-off for that member."""
        epoch = self._replica.epochs.current
        if epoch is None:
            return False
        if await self._hints.count_next():
            return True
        if self._hints.kept and await self._redirect():
            return True
        member = self._next(epoch)
        if member is None:
            return False
        try:
            await self._pull(member)
        except AtollError as error:
            self.last_error = str(error)
            failed = self._failures.get(member, 0)
            self._failures[member] = failed + 1
            pause_s = FULL_BACKOFF_S if isinstance(error, Full) else RETRY.pause_s(failed)
            self._due_s[member] = self.env.now() + pause_s
        return True

    def _next(self, epoch: Epoch) -> str | None:
        """Update the schedule to the epoch's members, and return a living one that is due. It may be this peer itself."""
        now = self.env.now()
        me = self._replica.me
        # There are hints here about this peer itself if its disk refused writes that a majority took.
        has_own = me in self._hints.kept
        self._due_s = {m.id: self._due_s.get(m.id, 0.0) for m in epoch.members if m.id != me or has_own}
        for by_member in (self._after, self._left, self._failures, self._pause_s, self._quiet_due_s):
            for member in by_member.keys() - self._due_s.keys():
                del by_member[member]
        due = [m for m, t in self._due_s.items() if t <= now and (m == me or self._replica.may_be_alive(m))]
        return min(due, key=lambda member: (self._due_s[member], member), default=None)

    # --- the owner fetches what it missed

    async def _pull(self, member: str) -> None:
        """Request a page of the hints that `member` keeps for this peer, fetch what they name, and have it delete those
        that are done. After the last page, schedule the next request."""
        me, tag = self._replica.me, self._replica.tag
        after = self._after.get(member, b"")
        self._quiet_due_s.pop(member, None)
        reply = await self._ask(member, messages.Hints(tag, me, after, PAGE))
        hints, left = reply.hints, reply.kept
        items: list[Item] = [(item, value) for item, value in hints]
        pulled = Pulled()
        done = await self._fetch_registers([hint for hint in items if hint[0][0] == REGISTER], tag, pulled)
        chunks = [hint for hint in items if hint[0][0] in (CHUNK, FRAGMENT)]
        done += await self._fetch_references(member, chunks, pulled)
        if self._must_stop(pulled):  # the next step requests the rest of this page again
            items = items[:0]
        if done:
            await self._ask(member, messages.Hinted(tag, me, done))
            self.did(len(done), pulled.bytes)
        self._failures.pop(member, None)
        self.last_error = "" if len(done) == len(hints) else self.last_error
        if not items and hints:
            self._left[member] = max(0, left - len(done))
        elif len(items) < PAGE:  # the last page; hints that remain wait for the next round
            self._after.pop(member, None)
            self._left[member] = len(items) - len(done)
            backoff = WITH_HINTS if hints else WITHOUT_HINTS
            self._pause_s[member] = backoff.after(self._pause_s.get(member, 0.0))
            self._due_s[member] = self.env.now() + self._pause_s[member]
            if self._pause_s[member] == WITHOUT_HINTS.most_s and not left:
                self._quiet_due_s[member] = self._due_s[member]
                self._due_s[member] += QUIET_S
        else:
            self._after[member] = items[-1][0] + b"\0"
            self._left[member] = max(0, left - len(done))

    def _must_stop(self, pulled: Pulled) -> bool:
        return self.paused or pulled.bytes > STEP_BYTES

    async def _fetch_registers(self, items: Sequence[Item], tag: int, pulled: Pulled) -> list[Item]:
        """Fetch or settle the rows that are older here than their hints. Return the hints whose rows this peer owns."""
        replica, dataset = self._replica, self._replica.register_dataset
        await read_rows(
            self.env, replica.rows, lambda: [dataset.lacks(item[1:], ballot) for item, ballot in items]
        )
        sources: dict[str, dict[bytes, bytes]] = {}
        for item, ballot in items:
            key = item[1:]
            owners = replica.owners_of_row(key).everyone
            if replica.me in owners and dataset.lacks(key, ballot):
                others = [owner for owner in replica.prefer(owners) if owner != replica.me]
                if others:
                    sources.setdefault(others[0], {})[key] = ballot
        for source, missed in sources.items():
            await self._fetch_rows(source, missed, tag, pulled)
        done: list[Item] = []
        for item, ballot in items:
            key = item[1:]
            if replica.me in replica.owners_of_row(key).everyone:
                if dataset.lacks(key, ballot):  # the source lacked it, too
                    await dataset.settle(key, pulled)
                done.append((item, ballot))
        return done

    async def _fetch_rows(self, source: str, missed: dict[bytes, bytes], tag: int, pulled: Pulled) -> None:
        """Fetch and store the rows in `missed`, which maps each key to the ballot that its hint names.

        A majority took that ballot. If the row still has it, its value is chosen, and is stored even if this peer has
        promised a higher ballot, as it does for all keys when it starts. A row that has changed since is applied like a
        delayed accept. One that is not `Replica.plain` is settled.
        """
        copies, dataset = self._replica.copies, self._replica.register_dataset
        keys = [key for key in missed if self._replica.plain(key)]
        changed = [key for key in missed if not self._replica.plain(key)]
        while keys:
            rows = await copies.rows(REGISTERS, source, tag, keys)
            if self._replica.epochs.fenced:
                raise Unavailable("the ring changed while missed rows were fetched; trying again")
            keys = keys[len(rows) :]
            lacking = [row for row in rows if row[1] is None or dataset.lacks(row[0], row[1])]
            changed += await dataset.learn(lacking, missed, pulled)
        await copies.fetch(REGISTERS, source, tag, changed, pulled)

    async def _fetch_references(self, keeper: str, items: Sequence[Item], pulled: Pulled) -> list[Item]:
        """Fetch the missing references and their chunks until `_must_stop`. Return the hints that are done."""
        done: list[Item] = []
        unnamed: list[Item] = []
        written: dict[bytes, Outcome] = {}

        async def fetch(hint: Item) -> None:
            if self._must_stop(pulled):
                return
            is_done = await self._fetch_reference(keeper, *hint, pulled, written)
            if is_done is None:
                unnamed.append(hint)
            elif is_done:
                done.append(hint)

        throttle = self._replica.throttle
        await throttle.each(items, fetch, 1 if throttle.bandwidth.is_low else CHUNKS_AT_ONCE)
        await pulled.unconfirmed.confirm()  # a hint is done only once its chunk is durable (COPY-5)
        failures = {item: error for item, outcome in written.items() if (error := outcome.result())}
        self.last_error = next(map(str, failures.values()), self.last_error)
        return [hint for hint in done if hint[0] not in failures] + await self._dead_among(unnamed)

    async def _dead_among(self, hints: Sequence[Item]) -> list[Item]:
        """The hints whose attempts are dead. The garbage collector finds that out, too, but remembers only so many
        attempts: with more hints than that, each would be forgotten before its next turn."""
        dead = await self._chunk_dataset.dead_among(
            [(_reference_in(item), value[4:]) for item, value in hints]
        )
        return [hint for hint in hints if _reference_in(hint[0]) in dead]

    async def _fetch_reference(
        self, keeper: str, item: bytes, value: bytes, pulled: Pulled, written: dict[bytes, Outcome]
    ) -> bool | None:
        """Fetch the reference and the chunk of one hint, if a head names the attempt. The keeper may supply the bytes.

        Return whether the hint is done: this peer has both, the attempt is dead, or no peer holds the chunk. An item
        that is added to `written` is done only if that write succeeds. None: the head could not be read, or does not
        name the attempt yet.
        """
        dataset = self._chunk_dataset if item[0] == CHUNK else self._fragment_dataset
        if dataset is None or self._replica.me not in _targets(self._replica.epoch, item):
            return False  # the keeper redirects it when it has this epoch
        reference = _reference_in(item)
        try:
            wanted = await dataset.is_wanted(reference, value[4:])
            lacks = wanted and await read_rows(
                self.env, self._replica.rows, partial(dataset.lacks, reference, b"")
            )
            if lacks and await dataset.needed([(reference, value[4:])]):
                written[item] = await dataset.write_reference(reference, value[4:], pulled, (keeper,))
            return None if wanted is None else True
        except Full:
            raise
        except Corrupt:
            self.last_error = "a chunk that this peer missed is no longer on any peer"
            return True
        except AtollError as error:
            self.last_error = str(error)
            return False

    # --- the keeper redirects hints

    async def _redirect(self) -> bool:
        """Redirect one page of the hints kept here, if a check is due. Return whether another page follows.

        A hint whose target no longer owns the item goes to the current owners other than this peer. A fragment's hint goes
        to the holder of its seat, or is deleted if there is none, as the coders handle misplaced fragments. While this peer
        owns no partition, it checks continuously, and passes hints for dead targets to another keeper.
        """
        epoch, tag = self._replica.epoch, self._replica.tag
        leaving = epoch.table.partitions_of(self._replica.me) == 0
        if self._cursor is None:
            if self._checked_tag == tag and not leaving and self.env.now() < self._check_again_s:
                return False
            self._cursor, self._checked_tag, self._check_again_s = b"", tag, inf
        page = await read_rows(self.env, self._replica.rows, partial(self._hints.page, self._cursor))
        outdated: list[Item] = []
        redirected: dict[bytes, bytes] = {}
        stranded: list[Item] = []
        for key, value in page:
            target, item = key[:TARGET_BYTES].hex(), key[TARGET_BYTES:]
            owners = _targets(epoch, item)
            if target not in owners:
                new = [owner for owner in owners if owner != self._replica.me or item[0] == FRAGMENT]
                redirected |= {bytes.fromhex(owner) + item: value for owner in new}
                outdated.append((key, value))
            elif leaving and not self._replica.may_be_alive(target):
                stranded.append((key, value))
        if outdated:
            writes = [("hints", key, value) for key, value in redirected.items()]
            await durable(self.env, partial(self._hints.forget, outdated, writes))
            self._hints.counts["redirected"] += len(outdated)
        for key, value in stranded:
            await self._hand_over(key[:TARGET_BYTES].hex(), key[TARGET_BYTES:], value)
            await durable(self.env, partial(self._hints.forget, [(key, value)], []))
            self._hints.counts["redirected"] += 1
        self._cursor = page[-1][0] + b"\0" if len(page) == PAGE else None
        return self._cursor is not None

    async def _hand_over(self, target: str, item: bytes, value: bytes) -> None:
        """Give a hint for `target` to another member; the caller deletes it here. If the chunk's bytes are kept here and
        a fallback may be alive, put the chunk again instead, which makes a new hint."""
        if item[0] == CHUNK:
            reference, back = item[1:], value[4:]
            name, attempt = reference[2:NAME_END], reference[NAME_END:]
            if size_in(item, value) and any(map(self._replica.may_be_alive, self._chunks.fallbacks_of(name))):
                with await self._chunks.get(name) as lease:
                    await self._chunks.put(lease, attempt, back)
                await self._replica.throttle.bandwidth.pay(size_in(item, value), [target])
                return
            value = chunk_value(0, back)
        others = [m for m in self._replica.epoch.table.member_ids if m not in (target, self._replica.me)]
        keeper = next((m for m in self._replica.prefer(others) if self._replica.may_be_alive(m)), None)
        if keeper is None:
            raise Unavailable("no other member is alive to take over the hints of this peer; start one")
        await self._ask(keeper, messages.HintKeep(self._replica.tag, target, [(item, value)]))

    async def _ask(self, member: str, message: Request[R]) -> R:
        try:
            return await ask(self.env, self._replica.send, member, message, ASK_S)
        except Unavailable as error:
            raise Unavailable(
                f"{member} did not answer a request about hints ({error}); trying again"
            ) from None


def _reference_in(item: bytes) -> bytes:
    """The key of the reference that the hint of a chunk or a fragment names, as it would be for a copy."""
    return item[1:] if item[0] == CHUNK else copy_key(item[1:], FRAGMENTS)


def _targets(epoch: Epoch, item: bytes) -> Sequence[str]:
    """The members that should hold what a hint names."""
    partition = partition_in(item[1:]) if item[0] == REGISTER else chunk_partition(item[1:])
    if partition >= epoch.table.partitions:  # from a faulty peer
        return ()
    if item[0] != FRAGMENT:
        return epoch.table.owners(partition)
    return [m for m in epoch.holders(partition) if epoch.is_seat(m, partition, item[3], item[4])]
