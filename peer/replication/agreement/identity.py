"""Identity and amnesia: a peer that was started from an old copy of its data must not vote under its old id.

Such a peer has forgotten promises and accepts. To detect this, every start increments a durable boot counter. All peers
durably remember the highest (boot, commit sequence) that they have seen of each other, and pass that on. Before a
started peer votes on anything, it asks the others what they have seen of it.

ID-1  If any other peer has seen a later boot or commit of a peer than the peer itself remembers, it never votes under
    that id again.
ID-2  A peer votes only after a majority of the voters (itself counted) have durably recorded its new boot. It asks all
    of them, but waits only a second for the rest, so that one dead peer does not keep a restarted one from serving.
ID-3  In every exchange both sides also merge what they know of third peers. So what the majority of one start has
    recorded reaches the majority of the next.
ID-4  A peer keeps a list of its own starts, its **lineage** of (boot, nonce), and sends it along. Other peers keep the
    set of starts that they know of it, merged by union. A start is removed from that set only when a later start
    arrives whose lineage contains it. A start or commit that is not in the lineage is kept. So the evidence against an
    old copy stays, however often the copy is started and in whatever order peers hear of it.
ID-5  A peer whose start is not confirmed names that start only in its own requests, never in an answer.
ID-6  Every running peer reports its start, and all it has seen of others, to each new voter. Confirmation counts only
    the answers of voters, so other members need no reports, however large the ring is.
ID-7  A peer that is a member of neither of the last two rings is forgotten, as it votes on nothing. So the table does
    not grow with every peer that ever joined. It is two rings because a joining peer may be known before its ring is,
    and because an aborted change that is made anew has the same new member.
ID-8  Storing what a peer has seen is a commit, which it reports in turn. So that idle peers come to rest, a peer whose own
    disk is idle stores the sequences of others only if one of them has grown by more than one.
ID-9  A start is taken out of the `lineages` only when its own process withdraws it. The process does so only if it was
    never confirmed, and has durably marked its directory as an old copy. So neither that start nor a later one votes.
    Another peer's rejection proves nothing: its answer may be lost, and the rest may be a majority.

One gap remains. A peer counts itself towards the majority. So in a ring of three an old copy passes if the only peer
that knows of a later start is down while the copy starts. To ask for two other peers instead would keep two restarted
peers of three from serving. The copy is found out when that peer returns, and says that it has voted.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

import msgpack

from atoll.errors import AtollError
from peer.replication import messages, meta
from peer.replication.agreement import lineages
from peer.replication.env import Env, Reply, RowStore, durable
from peer.replication.messages import Boot, Items, NoRoom, status_of
from peer.replication.quorum import Poll, Send
from ring.epoch import Epoch

GRACE_S = 1.0  # how long `confirm` and `report_stop` wait for all answers
ASK_S = 2.0  # how long a report waits for answers
RETRY_S = 0.25  # average pause between two attempts of `confirm`
REPORT_EVERY_S = 5.0
PERSIST_EVERY_S = 60.0  # new starts are stored at once, higher commit sequences at most this often
MEMBERS_KEPT = 4096  # the most peers whose starts are kept
OTHERS_ASKED = 16  # members asked besides the voters: any of them may know that this is an old copy
_BOOT = b"boot"
_ENDS = b"boot-ends"
_SEEN = b"boots"
_AMNESIAC = b"amnesiac"
LINEAGE_KEPT = 64  # the most own starts in the lineage
FORMER_KEPT = 32  # the most former members whose lineages are kept
STARTS_KEPT = 16  # the most starts kept of each other peer

Start = tuple[int, int]
"""(boot, nonce) of one start of a peer."""


class Amnesia(AtollError):
    """This peer's data directory is older than what the cluster has seen of the peer. It must not vote again."""

    code = "Amnesia"


class StartHistory(NamedTuple):
    """The starts that a database has been through."""

    lineage: list[Start]
    ends: dict[int, int]
    """Boot -> its last commit. Later commits of an old copy do not make up for those that it lacks."""
    sequence: int

    @classmethod
    def of(cls, rows: meta.Readable, sequence: int) -> StartHistory:
        """`sequence` is the last commit of `rows`."""
        lineage = [(boot, nonce) for boot, nonce in _load_list(rows, _BOOT)]
        if lineage:
            last_boot, _ = lineage[-1]
        else:
            last_boot = sequence = 0
        ends = dict(_load_list(rows, _ENDS)[1 - LINEAGE_KEPT :])
        return cls(lineage, ends | {last_boot: sequence}, sequence)

    @property
    def last_start(self) -> Start:
        return self.lineage[-1] if self.lineage else (0, 0)

    @property
    def last_boot(self) -> int:
        boot, _ = self.last_start
        return boot

    def includes(self, start: Start, sequence: int) -> bool:
        """Whether the database has been through this start, and has its commits up to `sequence`."""
        boot, _ = start
        next_start = self.last_boot + 1, -1  # no real start has this nonce
        return _continues(start, sequence, self.ends.get(boot, self.sequence), [*self.lineage, next_start])


class SeenStarts:
    """The starts and lineages that this peer has seen of other peers, and how much of that is durable."""

    def __init__(self, env: Env, rows: RowStore) -> None:
        self._env = env
        self._rows = rows
        self.starts: dict[str, dict[Start, int]] = {}
        """Member -> its starts -> the highest commit sequence seen in each."""
        self.lineages = lineages.stored(rows)
        self._strangers: set[str] = set()  # known peers that were not members when the ring last changed
        self._persisted_s = env.now()
        self._starts_noted = 0
        for member, boot, sequence, nonce in _load_list(rows, _SEEN):
            self.note(member, (boot, nonce), sequence)
        self._starts_durable = self._starts_noted
        self._stored = self.table()
        self._stored_at = rows.sequence  # of the commit that stored it
        self._was_busy = False

    @property
    def is_durable(self) -> bool:
        """Whether all starts are stored. The commit of one may be under way, or have failed."""
        return self._starts_durable == self._starts_noted

    def table(self) -> list[Boot]:
        return [
            (member, boot, sequence, nonce)
            for member, starts in self.starts.items()
            for (boot, nonce), sequence in starts.items()
        ]

    def note(self, member: str, start: Start, sequence: int) -> None:
        """Record a start of a member, or raise the commit sequence seen in it (ID-4). Only memory changes. Members
        beyond MEMBERS_KEPT are ignored; beyond STARTS_KEPT, a member's oldest start is forgotten."""
        if member not in self.starts and len(self.starts) >= MEMBERS_KEPT:
            return
        starts = self.starts.setdefault(member, {})
        if start in starts:
            starts[start] = max(starts[start], sequence)
            return
        starts[start] = sequence
        self._starts_noted += 1
        if len(starts) > STARTS_KEPT:
            del starts[min(starts)]

    def shows_old_copy(self, member: str, report: messages.Boots) -> bool:
        """Whether the member's data, by its own report, lacks a start or a commit that this peer has seen."""
        return not all(
            _continues(start, sequence, report.before, report.lineage)
            for start, sequence in self.starts.get(member, {}).items()
        )

    def note_lineage(self, report: messages.Boots, own_boot: int) -> None:
        """Record the sender's lineage, and forget its earlier starts that its present data includes. The record of its
        present start exposes every old copy that they would."""
        sender, _, sequence, _ = report.table[0]
        starts = self.starts.get(sender)
        if starts is None:  # beyond MEMBERS_KEPT
            return
        present = report.lineage[-1]
        if present in starts:
            for start, reached in list(starts.items()):
                if start != present and _continues(start, reached, report.before, report.lineage):
                    del starts[start]
        _, known = self.lineages.get(sender, (0, ()))
        longer = lineages.continued(known, report.lineage[-LINEAGE_KEPT:], report.before, sequence)
        self.lineages[sender] = own_boot, longer

    def withdraw(self, member: str, start: Start, sequence: int) -> None:
        """Take a start that never voted out of the member's lineage (ID-9). It stays among the starts of ID-4."""
        heard_in, known = self.lineages.get(member, (0, ()))
        shorter = lineages.without(known, start, sequence)
        if shorter != known:
            self.lineages[member] = heard_in, shorter
            self.persist(lambda _: None)

    def forget_strangers(self, members: frozenset[str]) -> set[str]:
        """Forget, and return, the peers that are not members now and were not at the last change of the ring (ID-7)."""
        strangers = self.starts.keys() - members
        forgotten = strangers & self._strangers
        for member in forgotten:
            del self.starts[member]
            if member in self.lineages:  # so that the last to leave is kept longest
                self.lineages[member] = self.lineages.pop(member)
        self._strangers = strangers - self._strangers
        # A former member's original disk may return much later, so its lineage stays.
        former = [member for member in self.lineages if member not in members and member not in self.starts]
        for member in former[:-FORMER_KEPT]:
            del self.lineages[member]
        return forgotten

    def persist(self, done: Callable[[AtollError | None], None]) -> None:
        """Store the starts and lineages. `done` is called when they are durable, or with the error."""
        table, starts_noted = self.table(), self._starts_noted
        self._persisted_s = self._env.now()

        def committed(error: AtollError | None) -> None:
            if error is None:
                self._starts_durable = max(self._starts_durable, starts_noted)
                self._stored, self._stored_at = table, self._rows.sequence
            done(error)

        values = {_SEEN: table, lineages.KEY: self.lineages}
        writes = [meta.write(key, bytes(msgpack.packb(value))) for key, value in values.items()]
        self._rows.commit(writes, committed)

    def persist_if_due(self) -> None:
        """Every PERSIST_EVERY_S, store the starts if one has advanced by more than one commit, or if the disk is busy
        anyway (ID-8)."""
        if self._env.now() - self._persisted_s <= PERSIST_EVERY_S:
            return
        self._persisted_s = self._env.now()
        # The disk counts as busy for two periods after a commit, because the other owners of that write may report it just
        # after the first.
        is_busy = self._rows.sequence != self._stored_at
        was_busy, self._was_busy = self._was_busy, is_busy
        if self._has_grown() or ((is_busy or was_busy) and self.table() != self._stored):
            self.persist(lambda _: None)
        else:
            self._stored_at = self._rows.sequence

    def _has_grown(self) -> bool:
        """Whether a start is not stored, or its commit sequence has grown by more than one."""
        stored = {(member, boot, nonce): sequence for member, boot, sequence, nonce in self._stored}
        return any(
            (member, boot, nonce) not in stored or sequence > stored[member, boot, nonce] + 1
            for member, boot, sequence, nonce in self.table()
        )


class Identity:
    """This peer's id and starts, and the exchanges in which peers confirm and report them."""

    def __init__(
        self, env: Env, rows: RowStore, me: str, send: Send, on_amnesia: Callable[[Amnesia], None]
    ) -> None:
        """Load the known starts, and add this one in memory; `begin` stores it. `on_amnesia` is called if the answers
        to a report (`report_to`) show, while this peer runs, that it is an old copy."""
        self._env = env
        self._rows = rows
        self._send = send
        self.me = me
        self.history = StartHistory.of(rows, rows.sequence)
        """As it was before this start."""
        self.boot = self.history.last_boot + 1
        self._nonce = env.rng.getrandbits(63)
        self.start = self.boot, self._nonce
        self._lineage = [*self.history.lineage[1 - LINEAGE_KEPT :], self.start]
        self.seen = SeenStarts(env, rows)
        self.confirmed = False
        self._was_confirmed = False
        self._asked: set[str] = set()  # members that may have recorded this start while it was not confirmed
        self.amnesiac = meta.load(rows, _AMNESIAC) is not None
        self._on_amnesia = on_amnesia
        self.old_copies: set[str] = set()
        """Members whose last report of a start came from an old copy of their data."""
        self._members: frozenset[str] = frozenset()
        self._evidence: list[Boot] = []  # what a starting member knew of this peer, and this peer does not
        self.on_old_copy: list[Callable[[str], None]] = []
        self._reported: dict[str, int] = {}
        """Member that has answered since this start -> the last commit sequence reported to it."""

    async def begin(self) -> None:
        """Make this start's boot counter durable. Call this before anything is sent. Raises AtollError if the disk does not
        store it."""
        write = meta.write(_BOOT, bytes(msgpack.packb(self._lineage)))
        ends = meta.write(_ENDS, bytes(msgpack.packb(list(self.history.ends.items()))))
        await durable(self._env, partial(self._rows.commit, [write, ends]))

    async def confirm(self, ring: Callable[[], Epoch]) -> None:
        """Wait until a majority of the voters of the present ring, this peer counted if it is one, have recorded this
        boot (ID-2), then set `confirmed`. Raises Amnesia (ID-1).

        Retries until it succeeds: a peer that cannot reach a majority does not vote.
        """
        while not self.confirmed:
            if self.amnesiac:
                raise self._amnesia("the cluster has rejected this start of it, or an earlier one")
            epoch = ring()
            voters = epoch.voters()
            others = [voter for voter in voters if voter != self.me]
            needed = len(voters) // 2 + 1 - (1 if self.me in voters else 0)
            asked = sorted([*others, *self._some_others(epoch)])
            self._asked.update(asked)
            # The answer to a report may have rejected this start meanwhile (ID-9).
            if await self._ask(asked, set(others), needed) and not self.amnesiac:
                await self._judge(self._evidence)
                self.confirmed = self._was_confirmed = True
                return
            await self._env.sleep(RETRY_S * (0.5 + self._env.rng.random()))

    def _some_others(self, epoch: Epoch) -> list[str]:
        """Up to OTHERS_ASKED other members that are not voters: consecutive ones, from a random position."""
        without = {self.me, *epoch.voters()}
        others = [member.id for member in epoch.members if member.id not in without]
        first = int(self._env.rng.random() * len(others)) if len(others) > OTHERS_ASKED else 0
        return [*others[first:], *others[:first]][:OTHERS_ASKED]

    async def _ask(self, asked: list[str], voters: set[str], needed: int) -> bool:
        """Ask these members what they have seen of this peer. Return whether at least `needed` of the `voters` have
        recorded its start. Raises Amnesia."""
        if not asked:
            return needed <= 0
        poll = await self._exchange(asked, GRACE_S)
        return sum(1 for member, _ in poll.oks if member in voters) >= needed

    async def _judge(self, table: Sequence[Boot]) -> None:
        """Record what others have seen. If they have seen more of this peer than it remembers, stop voting
        (`_record_amnesia`) and raise Amnesia (ID-1)."""
        for member, boot, sequence, nonce in table:
            if member != self.me:
                self.seen.note(member, (boot, nonce), sequence)
            elif not self._remembers((boot, nonce), sequence):
                raise await self._record_amnesia((boot, nonce), sequence)

    def _hear_starting_member(self, table: Sequence[Boot]) -> None:
        """Judge at once what it knows of this peer. If an old copy voted until its next report, it could outvote the writes
        that the member brings back. A peer that is starting, too, judges in `confirm`."""
        if not self._evidence:
            self._evidence = [
                (member, boot, sequence, nonce)
                for member, boot, sequence, nonce in table
                if member == self.me and not self._remembers((boot, nonce), sequence)
            ]
        if self._evidence and self.confirmed:
            self._env.spawn(self._end_as_old_copy(), "identity")

    async def _end_as_old_copy(self) -> None:
        try:
            await self._judge(self._evidence)
        except Amnesia as error:
            self._on_amnesia(error)

    def _remembers(self, start: Start, sequence: int) -> bool:
        if start == self.start:  # a snapshot of a machine may include its memory
            return sequence <= self._rows.sequence
        return self.history.includes(start, sequence)

    async def _record_amnesia(self, start: Start, sequence: int) -> Amnesia:
        """Stop this peer from voting, try to store durably that its data is an old copy, and return the error to raise.
        `start` and `sequence` are what the cluster has seen of it."""
        self.amnesiac = True
        self.confirmed = False
        with suppress(AtollError):  # this peer stops in any case
            await durable(self._env, partial(self._rows.commit, [meta.write(_AMNESIAC, b"1")]))
            if not self._was_confirmed:  # ID-9
                await self._withdraw()
        known = f"start {self.history.last_boot}, commit {self.history.sequence}"
        boot, _ = start
        other = "another " if boot <= self.history.last_boot and start not in self._lineage else ""
        why = f"it remembers {known}, the cluster has seen {other}start {boot}, commit {sequence} of it"
        if self._was_confirmed:
            why += (
                "; it has served before this was known, so clients may have read older contents, and overwritten"
                " newer ones: check what was written since the copy was made"
            )
        return self._amnesia(why)

    async def _withdraw(self) -> None:
        """Tell the members that may have recorded this start that it never voted. One that misses this still counts it."""
        message = messages.Lineages(0, gather=False, withdrawn=[self._own_row()])
        if self._asked:
            await Poll(self._env, self._send, message, sorted(self._asked), GRACE_S).run()

    @staticmethod
    def _amnesia(why: str) -> Amnesia:
        """The error for a data directory that is an old copy and must not vote."""
        return Amnesia(f"this data directory is an old copy ({why}). It must not vote under its old id")

    def _own_row(self) -> Boot:
        return self.me, self.boot, self._rows.sequence, self._nonce

    def on_boots(self, message: messages.Boots, reply: Reply[Items[Boot]]) -> None:
        """Record the starts that the sender lists, its own and those of others. Answer with the starts that this peer
        knew before, and with its own if that is confirmed (ID-5).

        The answer waits until new starts are durable; higher commit sequences are stored later. A failed commit is
        answered with its status. If this peer's records show that the sender is an old copy, nothing is recorded, and
        the answer shows it the evidence (ID-4).
        """
        known_before = self.seen.table()
        if self.confirmed:  # ID-5
            known_before.append(self._own_row())
        sender, *_ = message.table[0]
        if self.seen.shows_old_copy(sender, message):
            if sender not in self.old_copies:
                self.old_copies.add(sender)
                for listener in self.on_old_copy:
                    listener(sender)
            return reply(Items(known_before))
        self.old_copies.discard(sender)
        is_new_start = message.lineage[-1] not in self.seen.starts.get(sender, {})
        if is_new_start and sender in self._members:
            self._hear_starting_member(message.table)
        for member, boot, sequence, nonce in message.table:
            if member != self.me:
                self.seen.note(member, (boot, nonce), sequence)
        self.seen.note_lineage(message, self.boot)
        if self.seen.is_durable:
            reply(Items(known_before))
            return

        def done(error: AtollError | None) -> None:
            reply(NoRoom(status_of(error)) if error is not None else Items(known_before))

        self.seen.persist(done)

    def known_lineages(self) -> lineages.Lineages:
        """Those that members have reported to this peer, and its own."""
        ends = {**self.history.ends, self.boot: self._rows.sequence}
        own = [(boot, nonce, ends.get(boot, self.history.sequence)) for boot, nonce in self._lineage]
        return {member: lineage for member, (_, lineage) in self.seen.lineages.items()} | {self.me: own}

    def ring_changed(self, everybody: frozenset[str]) -> None:
        """`everybody`: the ids of the new ring's members; in a joint epoch also of its previous ones."""
        self.old_copies &= everybody
        self._members = everybody
        for member in self.seen.forget_strangers(everybody):
            self._reported.pop(member, None)

    async def report(self, voters: Callable[[], list[str]]) -> None:
        """Run until this peer proves to be an old copy: about every REPORT_EVERY_S, report its commit sequence to the
        voters that do not know the latest one. So they also notice if the data is later replaced by an older copy of
        the same boot. Also store what this peer has seen of others."""
        while not self.amnesiac:
            await self._env.sleep(REPORT_EVERY_S * (0.8 + 0.4 * self._env.rng.random()))
            await self.report_to(self._unaware(voters()))
            self.seen.persist_if_due()

    def _unaware(self, voters: list[str]) -> list[str]:
        """The other voters that do not know this peer's latest commit."""
        latest = self._rows.sequence
        return [voter for voter in voters if voter != self.me and self._reported.get(voter) != latest]

    async def report_start(self, voters: list[str]) -> None:
        """Report this start to those of the voters that have not answered a BOOTS message of this process (ID-6)."""
        await self.report_to([voter for voter in voters if voter not in self._reported])

    async def report_stop(self, voters: list[str]) -> None:
        """Report the last commits, so that no copy from before them passes at the next start."""
        if unaware := self._unaware(voters):
            with suppress(Amnesia):  # it is stored for the next start
                await self._exchange(unaware, GRACE_S)

    async def report_to(self, members: list[str]) -> None:
        """Report this peer's start and commit sequence to these members, and wait up to ASK_S for their answers.
        Failures are ignored. If an answer shows that this peer is an old copy, call `on_amnesia`."""
        others = [member for member in members if member != self.me]
        try:
            if others:
                await self._exchange(others, ASK_S)
        except Amnesia as error:
            self._on_amnesia(error)

    async def _exchange(self, members: list[str], patience_s: float) -> Poll[Items[Boot]]:
        """Send these members a BOOTS message, wait up to `patience_s` for all answers, and record them (`_judge`).
        Return the finished poll. Raises Amnesia."""
        sequence = self._rows.sequence
        message = messages.Boots(
            0, [self._own_row(), *self.seen.table()], self.history.sequence, self._lineage
        )
        poll = Poll(self._env, self._send, message, members, patience_s)
        await poll.run()
        if len(self._reported) < MEMBERS_KEPT:
            self._reported.update(dict.fromkeys((member for member, _ in poll.oks), sequence))
        await self._judge([row for _, reply in poll.oks for row in reply.items])
        return poll


def _load_list(rows: meta.Readable, key: bytes) -> list[Any]:
    stored = meta.load(rows, key)
    return msgpack.unpackb(stored) if stored else []


def _continues(known: Start, sequence: int, before: int, lineage: Sequence[Start]) -> bool:
    """Whether a peer's data includes the start `known`, of which others have seen the commits up to `sequence`. If not,
    the data is an old copy.

    `lineage` lists the peer's own starts, the present one last; `before` is the commit at which its data was when the
    present one began. A start older than the whole lineage is judged by `sequence` alone.
    """
    if known == lineage[-1]:
        return True
    (boot, _), (oldest_boot, _) = known, lineage[0]
    if boot >= oldest_boot and known not in lineage:
        return False
    return sequence <= before
