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

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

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
        lineage = [(boot, nonce) for boot, nonce in msgpack.unpackb(meta.load(rows, _BOOT) or b"\x90")]
        last_boot, sequence = (lineage[-1][0], sequence) if lineage else (0, 0)
        ends = msgpack.unpackb(meta.load(rows, _ENDS) or b"\x90")
        return cls(lineage, dict([*ends[1 - LINEAGE_KEPT :], (last_boot, sequence)]), sequence)

    @property
    def last_start(self) -> Start:
        return self.lineage[-1] if self.lineage else (0, 0)

    def includes(self, start: Start, sequence: int) -> bool:
        """Whether the database has been through this start, and has its commits up to `sequence`."""
        next_start = self.last_start[0] + 1, -1
        return _continues(
            start, sequence, self.ends.get(start[0], self.sequence), [*self.lineage, next_start]
        )


class Identity:
    """This peer's id and starts, and the starts that it has seen of other peers."""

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
        self.boot = self.history.last_start[0] + 1
        self._nonce = env.rng.getrandbits(63)
        self.start = self.boot, self._nonce
        self._lineage = [*self.history.lineage[1 - LINEAGE_KEPT :], self.start]
        self._seen: dict[str, dict[Start, int]] = {}  # member -> its starts -> highest sequence seen in each
        self._lineages = lineages.stored(rows)
        self.confirmed = False
        self._was_confirmed = False
        self._asked: set[str] = set()  # members that may have recorded this start while it was not confirmed
        self.amnesiac = meta.load(rows, _AMNESIAC) is not None
        self._on_amnesia = on_amnesia
        self.old_copies: set[str] = set()
        """Members whose last report of a start came from an old copy of their data."""
        self._members: frozenset[str] = frozenset()
        self._evidence: list[Boot] = []  # what a starting member knew of this peer, and this peer does not
        self.on_old_copy: Callable[[str], None] = lambda member: None
        self._reported: dict[str, int] = {}
        """Member that has answered since this start -> the last commit sequence reported to it."""
        self._strangers: set[str] = set()  # known peers that were not members when the ring last changed
        self._persisted_s = env.now()
        self._starts_noted = self._starts_durable = 0
        for member, *seen in msgpack.unpackb(meta.load(rows, _SEEN) or b"\x90"):
            self._note(member, *seen)
        self._starts_durable = self._starts_noted
        self._stored = self._known()
        self._stored_at = rows.sequence  # of the commit that stored it
        self._was_busy = False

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
            others = [voter for voter in epoch.voters() if voter != self.me]
            voters = len(epoch.voters())
            needed = voters // 2 + 1 - (1 if self.me in epoch.voters() else 0)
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
        one = await self._exchange(asked, GRACE_S)
        return sum(1 for member, _ in one.oks if member in voters) >= needed

    async def _judge(self, table: Sequence[Boot]) -> None:
        """Record what others have seen. If they have seen more of this peer than it remembers, stop voting
        (`_record_amnesia`) and raise Amnesia (ID-1)."""
        for member, boot, sequence, nonce in table:
            if member != self.me:
                self._note(member, boot, sequence, nonce)
            elif not self._remembers((boot, nonce), sequence):
                raise await self._record_amnesia((boot, nonce), sequence)

    def _hear_starting_member(self, table: Sequence[Boot]) -> None:
        """Judge at once what it knows of this peer. If an old copy voted until its next report, it could outvote the writes
        that the member brings back. A peer that is starting, too, judges in `confirm`."""
        self._evidence = self._evidence or [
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
        known = f"start {self.history.last_start[0]}, commit {self.history.sequence}"
        other = "another " if start[0] <= self.history.last_start[0] and start not in self._lineage else ""
        why = f"it remembers {known}, the cluster has seen {other}start {start[0]}, commit {sequence} of it"
        if self._was_confirmed:
            why += (
                "; it has served before this was known, so clients may have read older contents, and overwritten"
                " newer ones: check what was written since the copy was made"
            )
        return self._amnesia(why)

    async def _withdraw(self) -> None:
        """Tell the members that may have recorded this start that it never voted. One that misses this still counts it."""
        mine = (self.me, self.boot, self._rows.sequence, self._nonce)
        message = messages.Lineages(0, gather=False, withdrawn=[mine])
        if self._asked:
            await Poll(self._env, self._send, message, sorted(self._asked), GRACE_S).run()

    def on_withdrawn(self, member: str, boot: int, sequence: int, nonce: int) -> None:
        """Take a start that never voted out of the member's lineage (ID-9). It stays among the starts of ID-4."""
        heard_in, known = self._lineages.get(member, (0, ()))
        shorter = lineages.without(known, (boot, nonce), sequence)
        if shorter != known:
            self._lineages[member] = heard_in, shorter
            self._persist(lambda _: None)

    @staticmethod
    def _amnesia(why: str) -> Amnesia:
        """The error for a data directory that is an old copy and must not vote."""
        return Amnesia(f"this data directory is an old copy ({why}). It must not vote under its old id")

    def _message(self) -> messages.Boots:
        mine = (self.me, self.boot, self._rows.sequence, self._nonce)
        return messages.Boots(0, [mine, *self._known()], self.history.sequence, self._lineage)

    def on_boots(self, message: messages.Boots, reply: Reply[Items[Boot]]) -> None:
        """Record the starts that the sender lists, its own and those of others. Answer with the starts that this peer
        knew before, and with its own if that is confirmed (ID-5).

        The answer waits until new starts are durable; higher commit sequences are stored later. A failed commit is
        answered with its status. If this peer's records show that the sender is an old copy, nothing is recorded, and
        the answer shows it the evidence (ID-4).
        """
        table, sender_before, lineage = message.table, message.before, message.lineage
        before = self._known()
        if self.confirmed:  # ID-5
            before.append((self.me, self.boot, self._rows.sequence, self._nonce))
        sender = table[0][0]
        known = self._seen.get(sender, {})
        if not all(_continues(start, seq, sender_before, lineage) for start, seq in known.items()):
            if sender not in self.old_copies:
                self.old_copies.add(sender)
                self.on_old_copy(sender)
            return reply(Items(before))  # the sender is an old copy: keep the evidence (ID-4)
        self.old_copies.discard(sender)
        if sender in self._members and lineage[-1] not in known:
            self._hear_starting_member(table)
        for member, *seen in table:
            if member != self.me:
                self._note(member, *seen)
        self._forget_continued(sender, sender_before, lineage)
        if sender in self._seen:
            self._note_lineage(sender, lineage[-LINEAGE_KEPT:], sender_before, table[0][2])
        # A start that was noted may not be durable: its commit may be under way, or have failed.
        if self._starts_durable == self._starts_noted:
            return reply(Items(before))

        def done(error: AtollError | None) -> None:
            reply(NoRoom(status_of(error)) if error is not None else Items(before))

        self._persist(done)
        return None

    def _note(self, member: str, boot: int, sequence: int, nonce: int) -> None:
        """Record a start of a member, or raise the commit sequence seen in it (ID-4). Only memory changes. Members
        beyond MEMBERS_KEPT are ignored; beyond STARTS_KEPT, a member's oldest start is forgotten."""
        starts = self._seen.get(member)
        if starts is None:
            if len(self._seen) >= MEMBERS_KEPT:
                return
            starts = self._seen[member] = {}
        known = starts.get((boot, nonce))
        if known is not None:
            starts[boot, nonce] = max(known, sequence)
            return
        starts[boot, nonce] = sequence
        self._starts_noted += 1
        if len(starts) > STARTS_KEPT:
            del starts[min(starts)]

    def _note_lineage(self, member: str, starts: Sequence[Start], before: int, sequence: int) -> None:
        _, known = self._lineages.get(member, (0, ()))
        self._lineages[member] = self.boot, lineages.continued(known, starts, before, sequence)

    def known_lineages(self) -> lineages.Lineages:
        """Those that members have reported to this peer, and its own."""
        ends = {**self.history.ends, self.boot: self._rows.sequence}
        own = [(boot, nonce, ends.get(boot, self.history.sequence)) for boot, nonce in self._lineage]
        return {member: lineage for member, (_, lineage) in self._lineages.items()} | {self.me: own}

    def _forget_continued(self, member: str, before: int, lineage: Sequence[Start]) -> None:
        """Forget the member's earlier starts that its present data includes. The record of its present start exposes
        every old copy that they would. `lineage` lists the member's starts, the present one last, and `before` is the
        commit at which its data was when that start began."""
        starts = self._seen.get(member, {})
        for start in [start for start in starts if start != lineage[-1]]:
            if lineage[-1] in starts and _continues(start, starts[start], before, lineage):
                del starts[start]

    def ring_changed(self, everybody: frozenset[str]) -> None:
        """Forget peers that are not members now and were not at the last change (ID-7). `everybody`: the ids of the new
        ring's members; in a joint epoch also of its previous ones."""
        self.old_copies &= everybody
        self._members = everybody
        strangers = self._seen.keys() - everybody
        for member in strangers & self._strangers:
            del self._seen[member]
            self._reported.pop(member, None)
            if member in self._lineages:  # so that the last to leave is kept longest
                self._lineages[member] = self._lineages.pop(member)
        self._strangers = strangers - self._strangers
        # A former member's original disk may return much later, so its lineage stays.
        former = [member for member in self._lineages if member not in everybody and member not in self._seen]
        for member in former[:-FORMER_KEPT]:
            del self._lineages[member]

    def _known(self) -> list[tuple[str, int, int, int]]:
        """The starts of others that this peer has seen: (member, boot, sequence, nonce) for each."""
        return [
            (member, boot, sequence, nonce)
            for member, starts in self._seen.items()
            for (boot, nonce), sequence in starts.items()
        ]

    def _persist(self, done: Callable[[AtollError | None], None]) -> None:
        """Store what this peer has seen of others. `done` is called when that is durable, or with the error."""
        table = self._known()
        starts = self._starts_noted
        self._persisted_s = self._env.now()

        def committed(error: AtollError | None) -> None:
            """Unless the commit failed, count its starts as durable. Then call `done`."""
            if error is None:
                self._starts_durable = max(self._starts_durable, starts)
                self._stored, self._stored_at = table, self._rows.sequence
            done(error)

        values = {_SEEN: table, lineages.KEY: self._lineages}
        writes = [meta.write(key, bytes(msgpack.packb(value))) for key, value in values.items()]
        self._rows.commit(writes, committed)

    async def report(self, voters: Callable[[], list[str]]) -> None:
        """Run until this peer proves to be an old copy: about every REPORT_EVERY_S, report its commit sequence to the
        voters that do not know the latest one. So they also notice if the data is later replaced by an older copy of
        the same boot. Every PERSIST_EVERY_S, store what this peer has seen of others, if that is worth a write."""
        while not self.amnesiac:
            await self._env.sleep(REPORT_EVERY_S * (0.8 + 0.4 * self._env.rng.random()))
            await self.report_to(
                [voter for voter in voters() if self._reported.get(voter) != self._rows.sequence]
            )
            if self._env.now() - self._persisted_s > PERSIST_EVERY_S:
                self._persist_news()

    def _persist_news(self) -> None:
        """Store what this peer has seen of others, as far as ID-8 asks. Its own disk counts as busy for two periods after
        a commit, because the other owners of that write may report it just after the first."""
        self._persisted_s = self._env.now()
        busy, known = self._rows.sequence != self._stored_at, self._known()
        lately, self._was_busy = busy or self._was_busy, busy
        stored = {(member, boot, nonce): sequence for member, boot, sequence, nonce in self._stored}
        grown = any(seen > stored.get((member, boot, nonce), -2) + 1 for member, boot, seen, nonce in known)
        if grown or (lately and known != self._stored):
            self._persist(lambda _: None)
        else:
            self._stored_at = self._rows.sequence

    async def report_start(self, voters: list[str]) -> None:
        """Report this start to those of the voters that have not answered a BOOTS message of this process (ID-6)."""
        await self.report_to([voter for voter in voters if voter not in self._reported])

    async def report_stop(self, voters: list[str]) -> None:
        """Report the last commits, so that no copy from before them passes at the next start."""
        unaware = [
            voter for voter in voters if voter != self.me and self._reported.get(voter) != self._rows.sequence
        ]
        if unaware:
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
        one = Poll(self._env, self._send, self._message(), members, patience_s)
        await one.run()
        if len(self._reported) < MEMBERS_KEPT:
            self._reported.update(dict.fromkeys((member for member, _ in one.oks), sequence))
        await self._judge([row for _, reply in one.oks for row in reply.items])
        return one


def _continues(known: Start, sequence: int, before: int, lineage: Sequence[Start]) -> bool:
    """Whether a peer's data includes the start `known`, of which others have seen the commits up to `sequence`. If not,
    the data is an old copy.

    `lineage` lists the peer's own starts, the present one last; `before` is the commit at which its data was when the
    present one began. A start older than the whole lineage is judged by `sequence` alone.
    """
    if known == lineage[-1]:
        return True
    if known[0] >= lineage[0][0] and known not in lineage:
        return False
    return sequence <= before
