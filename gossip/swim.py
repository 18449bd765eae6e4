"""The membership of one peer: SWIM with Lifeguard's extensions, as a state machine.

Events are method calls with the caller's monotonic clock in seconds: `receive` for a datagram, `serve` for an exchange
that another member began, `answered` for the reply to an own one, and `tick` when `next_clock()` has come. Afterwards
`outbox` holds what to send, and `changes` the members whose state or record has changed; the caller empties both. Before
`tick` the caller reads all datagrams from its socket, so that an answer that has arrived counts before its deadline
passes.

Three rules keep it correct. Beliefs are ordered, and the larger one wins (`members.py`, GOSSIP-1). Only a member itself
raises its incarnation (GOSSIP-2), and only in `_reincarnate`. Time during which this process did not run does not count
against others (`timers.py`).

Sources: Das, Gupta, Motivala: SWIM, DSN 2002. Dadgar, Phillips, Currey: Lifeguard, DSN 2018.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace

from gossip.awareness import Awareness
from gossip.broadcast import Broadcasts
from gossip.codec import ROOM_BYTES, encode, pack
from gossip.config import Config
from gossip.exchange import Entry
from gossip.host import Exchange, Send, Stats
from gossip.members import Belief, Member, Members
from gossip.messages import (
    ALIVE,
    DEAD,
    LEFT,
    SUSPECT,
    Ack,
    Address,
    Alive,
    Claim,
    Nack,
    Packet,
    Ping,
    PingRequest,
)
from gossip.probe import Prober
from gossip.pushpull import Sync
from gossip.record import INCARNATION_MAX, Record, decode_record, encode_record
from gossip.roster import Rng
from gossip.suspicion import Suspicion
from gossip.timers import Timer, Timers


class Swim:
    """One member's state machine. `me.boot` must be higher than in any earlier run of this id."""

    def __init__(
        self,
        me: Record,
        cluster_id: str,
        config: Config,
        rng: Rng,
        clock: float,
        queue_s: Callable[[str], float],
    ) -> None:
        """Begin with no other member known, and arm the timers for probes and exchanges. `clock`: the caller's present
        time."""
        self.config = config
        self.rng = rng
        self.me = me
        self.raw = encode_record(me)
        self.timers = Timers(clock, config.late_s)
        self.members = Members(config, rng)
        self.awareness = Awareness(config.awareness_max)
        self.stats = Stats()
        self.leaving = False
        self.queue_s = queue_s
        """What queues may add to a round trip to a member. It has so much longer to answer a probe, and to refute."""
        # Another process has this member's id and a later boot: one of the two runs on a copied data directory.
        self.superseded = False
        self.outbox: list[Send | Exchange] = []
        self.changes: list[Member] = []
        self._broadcasts = Broadcasts(me.id, config.max_broadcasts)
        self._gossip_timer: Timer | None = None
        self._owe_record = False
        self._prober = Prober(self)
        self._sync = Sync(self, cluster_id)
        self._prober.start()
        self._sync.start()

    # Events

    def receive(self, clock: float, packet: Packet, source: Address) -> None:
        """Handle a datagram: apply its records and claims, and pass the messages that belong to probes to `_answer`.
        Its sender, if known, is noted as heard. Answers go to `source`. If the datagram accuses this member or names an
        earlier boot of it, this member's record may be sent there too (`_defend`)."""
        self._observe(clock)
        sender = self.members.known.get(packet.sender)
        if sender is not None:
            sender.heard_at = self.timers.now
        self.stats.unknown += packet.unknown
        self._owe_record = False
        for message in packet.messages:
            kind = type(message)
            if kind is Claim:
                self._hear(message)  # type: ignore[arg-type]
            elif kind is Alive:
                self._introduce(message.record, message.raw)  # type: ignore[union-attr]
            else:
                self._answer(message, source)  # type: ignore[arg-type]
        if self._owe_record:
            # The sender accuses this member, or repeats old news about it: answer directly, not only by gossip.
            self.send(source, encode(Alive(self.me, self.raw)))

    def _answer(self, message: Ping | PingRequest | Ack | Nack, source: Address) -> None:
        """Handle a message of a probe from `source`: answer a Ping that is meant for this member, and pass the other
        kinds to the prober."""
        if type(message) is Ping:
            if message.target == self.me.id:
                self.send(source, encode(Ack(message.sequence, self.me.id)))
            else:
                self.stats.misdirected += 1
        elif type(message) is Ack:
            self._prober.acknowledged(message)
        elif type(message) is PingRequest:
            self._prober.relay(message, source)
        elif type(message) is Nack:
            self._prober.nacked(message)

    def tick(self, clock: float) -> None:
        """Run all timers that are due. Call it when `next_clock()` has come and the socket is empty."""
        self._observe(clock)
        while (timer := self.timers.pop_due()) is not None:
            timer[2](timer[3])

    def next_clock(self) -> float:
        """When to call `tick` next, on the caller's clock. Any event may make this earlier."""
        return self.timers.next_clock()

    def serve(self, clock: float, payload: bytes) -> bytes:
        """Return the reply to another member's request over TCP. The request is a probe or a membership; a membership
        is merged first. Raises Malformed or Stranger; then no belief has changed."""
        self._observe(clock)
        return self._sync.serve(payload)

    def answered(self, clock: float, token: int, reply: bytes | None) -> None:
        """Take the reply to the `Exchange` from `outbox` that has this token; None if there was none. A membership in
        the reply is merged, and the target's reply to a probe counts as its Ack. An unknown token is ignored. Raises
        Malformed or Stranger for a bad reply."""
        self._observe(clock)
        self._sync.answered(token, reply)

    def join_request(self, clock: float) -> bytes:
        """The request to send to an address where a member may be, such as a seed. Pass the reply to `joined`."""
        self._observe(clock)
        return self._sync.request()

    def joined(self, clock: float, reply: bytes) -> str:
        """Merge the membership in the reply to `join_request`, and return the id of the member that sent it. Raises
        Malformed or Stranger; then no belief has changed."""
        self._observe(clock)
        return self._sync.merge_reply(reply)

    def update(
        self, clock: float, *, epoch: tuple[int, int] | None = None, flags: frozenset[str] | None = None
    ) -> None:
        """Set this member's epoch or flags (None keeps the value), raise its incarnation and spread the new record.
        Does nothing if neither has changed, or if this member is leaving. Raises ValueError for a value that is out of
        the bounds of `Record`."""
        self._observe(clock)
        record = replace(
            self.me,
            epoch=self.me.epoch if epoch is None else epoch,
            flags=self.me.flags if flags is None else flags,
        )
        if record != self.me and not self.leaving:
            self.me = record
            self._reincarnate(record.incarnation)

    def leave(self, clock: float) -> None:
        """Announce that this member leaves on purpose, and begin no more probes or periodic exchanges. A second call
        does nothing. `announced` becomes True when the news have been sent often enough."""
        self._observe(clock)
        if self.leaving:
            return
        self.leaving = True
        self._reincarnate(self.me.incarnation)
        self._broadcasts.put(self.me.id, encode(Claim(LEFT, self.me.id, *self.me.life, self.me.id)))
        if self._gossip_timer is not None:
            self.timers.cancel(self._gossip_timer)
        self._gossip(None)

    @property
    def announced(self) -> bool:
        """Whether the latest news about this member, such as its leaving, were sent often enough; True if there were
        none. Stays False while there is no member to send them to."""
        return self.me.id not in self._broadcasts

    def learn(self, clock: float, records: Iterable[bytes]) -> None:
        """Add members that are known from elsewhere, by their encoded records; known ones, this member, and those that
        `Members.add` refuses are skipped. The added ones count as alive until probes fail, and appear neither in
        `changes` nor in the news. Raises Malformed at the first bad record."""
        self._observe(clock)
        for raw in records:
            record = decode_record(raw)
            if record.id != self.me.id and record.id not in self.members.known:
                self.members.add(record, raw, self.timers.now)

    def _observe(self, clock: float) -> None:
        """Advance the clock, and react to a pause of this process. If a timer is overdue by more than
        `probe_timeout_s`, raise the awareness score. Beyond `resync_after_s`, also begin to fetch the whole membership,
        unless this member is leaving."""
        late = self.timers.observe(clock)
        if late > 0.0:
            self.stats.pauses += 1
            if late > self.config.probe_timeout_s:
                self.awareness.add(1)
            if late > self.config.resync_after_s and not self.leaving:
                self._sync.resync()

    # Beliefs about others

    def _introduce(self, record: Record, raw: bytes) -> None:
        """Apply a record, in which a member states that it is alive in this boot and incarnation. `raw` is its
        encoding.

        An unknown member is added, unless `Members.add` refuses it, and a newer record replaces the known one; both are
        listed in `changes`. If the member was added or the present belief is overruled, the member counts as alive and
        the record is passed on. One with this member's id goes to `_defend`.
        """
        member = self.members.known.get(record.id)
        # The usual case: cached decoding gives the same object for equal bytes.
        if member is not None and member.record is record:
            self.stats.stale += 1
            return
        if record.id == self.me.id:
            self._defend(ALIVE, record.boot, record.incarnation)
            return
        if member is None:
            member = self.members.add(record, raw, self.timers.now)
            if member is not None:
                self.changes.append(member)
                self._spread(member.id, encode(Alive(record, raw)))
            return
        life = record.life
        newer = life > member.record.life
        if newer:
            member.record, member.raw = record, raw
        belief = (*life, ALIVE)
        if belief > member.belief:
            self._believe(member, belief, member.id)
        elif not newer:
            self.stats.stale += 1
        if newer and (not self.changes or self.changes[-1] is not member):
            self.changes.append(member)

    def _hear(self, claim: Claim) -> None:
        """Apply a claim that a member is suspect or dead, or has left: adopt it if it overrules the present belief, or
        count its accuser if it repeats the present suspicion. A death may have to wait (`_hear_death`). A claim about
        this member goes to `_defend`. Older claims, and those about unknown members, are only counted."""
        state, about, boot, incarnation, accuser = claim
        if about == self.me.id:
            self._defend(state, boot, incarnation)
            return
        member = self.members.known.get(about)
        if member is None:
            # Only a record makes a member known. A member that others believe dead need not be added.
            self.stats.unknown += 1
            return
        belief = (boot, incarnation, state)
        if belief < member.belief:
            self.stats.stale += 1
        elif state == DEAD and member.is_living:
            self._hear_death(member, boot, incarnation, accuser)
        elif belief > member.belief:
            self._believe(member, belief, accuser)
        elif state == SUSPECT:
            self._confirm(member, accuser)

    def _hear_death(self, member: Member, boot: int, incarnation: int, accuser: str) -> None:
        """Adopt another member's verdict, but only once the accused has been suspect here for `Config.hearing_s`.

        The verdict may come from members that were cut off together, such as the disks of one machine, and confirmed
        each other's suspicions. A real death is not delayed, because its suspicion has arrived long before."""
        suspect = (boot, incarnation, SUSPECT)
        if suspect > member.belief:
            self._believe(member, suspect, accuser)
            self.send(member.address, self._claim(member, accuser))
        assert member.suspicion is not None
        member.suspicion.limit(self.config.hearing_s(len(self.members)))
        if member.suspicion.deadline <= self.timers.now:
            self._believe(member, (boot, incarnation, DEAD), accuser)
        else:
            self._set_due(member, min(member.due, member.suspicion.deadline))

    def accuse(self, member: Member) -> None:
        """Accuse `member`, because this member's own probe of it failed. An alive member becomes suspect; for a suspect
        this is a confirmation. The accusation is also sent to the member directly."""
        self.stats.accusations += 1
        boot, incarnation, state = member.belief
        if state == ALIVE:
            self._believe(member, (boot, incarnation, SUSPECT), self.me.id)
        elif state == SUSPECT:
            self._confirm(member, self.me.id)
        # Tell the accused first, so that it can refute at once. Most false accusations then end before they spread.
        self.send(member.address, encode(Claim(SUSPECT, member.id, boot, incarnation, self.me.id)))

    def _confirm(self, member: Member, accuser: str) -> None:
        """Count `accuser`, which may be this member, against a suspect. If it is a new accuser and more were wanted,
        the deadline comes nearer and the claim is passed on."""
        assert member.suspicion is not None
        if member.suspicion.confirm(accuser):
            self._set_due(member, min(member.due, member.suspicion.deadline))
            self._spread(member.id, self._claim(member, accuser))

    def _believe(self, member: Member, belief: Belief, accuser: str) -> None:
        """Adopt a belief that overrules the present one, and pass it on. The member is listed in `changes` if its state
        changed. For a suspect a new `Suspicion` begins. For any state but alive, the member's timer is set, and the
        claim that is passed on names `accuser`."""
        now, state = self.timers.now, belief[2]
        if self.members.believe(member, belief):
            self.changes.append(member)
        if state == SUSPECT:
            size = len(self.members)
            wanted = self.config.confirmations_wanted(size)
            shortest_s, longest_s = self.config.suspicion_s(size)
            more_s = self.queue_s(member.id)
            member.suspicion = Suspicion(accuser, now, shortest_s + more_s, longest_s + more_s, wanted)
            self._set_due(member, min(member.suspicion.deadline, now + self.config.reminder_s(size)))
        elif state != ALIVE:
            self._set_due(member, now + self.config.gossip_to_dead_s)
        if state == ALIVE:
            self._spread(member.id, encode(Alive(member.record, member.raw)))
        else:
            self._spread(member.id, self._claim(member, accuser))

    @staticmethod
    def _claim(member: Member, accuser: str) -> bytes:
        """The present belief about a member, encoded as a claim of `accuser`."""
        boot, incarnation, state = member.belief
        return encode(Claim(state, member.id, boot, incarnation, accuser))

    def merge(self, sender: str, entries: list[Entry]) -> None:
        """Adopt each belief from an exchange that overrules the present one, and note that `sender`, if known, was heard.

        There are exceptions. A belief about this member goes to `_defend`. A member that is dead there but living here
        becomes only suspect. An unknown member is not added if it is dead or has left, or if `Members.add` refuses it.
        """
        for entry in entries:
            if entry.state in (ALIVE, SUSPECT):
                self._introduce(entry.record, entry.raw)
            if entry.state == ALIVE:
                continue
            state, about = entry.state, entry.record.id
            member = self.members.known.get(about)
            if state == DEAD and member is not None and member.is_living:
                # This may be old news from a network partition that has ended: give the member time to refute.
                state = SUSPECT
            self._hear(Claim(state, about, entry.boot, entry.incarnation, sender))
        member = self.members.known.get(sender)
        if member is not None:
            member.heard_at = self.timers.now

    # This member

    def _defend(self, state: int, boot: int, incarnation: int) -> None:
        """Handle a claim about this member, or a record with its id (`state` ALIVE).

        A later boot belongs to another process and sets `superseded`. An earlier boot sets `_owe_record`, so that
        `receive` answers with the present record.

        Within this boot, a leaving member does nothing. Otherwise an accusation sets `_owe_record`. Unless it is
        outdated, it also raises the incarnation and the awareness score. A record of a higher incarnation is overruled
        by a still higher one. An accusation at INCARNATION_MAX is ignored.
        """
        if boot != self.me.boot:
            # After a claim about an earlier boot, the sender gets the present record. A later boot belongs to another
            # process.
            self._owe_record |= boot < self.me.boot
            if boot > self.me.boot and not self.superseded:
                self.superseded = True
                self.stats.twins += 1
            return
        if state == ALIVE:
            if incarnation > self.me.incarnation and not self.leaving:
                self.stats.twins += 1
                self._reincarnate(incarnation)
            return
        if incarnation < self.me.incarnation:
            self._owe_record |= not self.leaving
        elif not self.leaving and incarnation < INCARNATION_MAX:
            self.stats.refutations += 1
            self._owe_record = True
            self.awareness.add(1)
            self._reincarnate(incarnation)

    def _reincarnate(self, above: int) -> None:
        """Raise this member's incarnation to `above` + 1, at most INCARNATION_MAX, and spread its record. No other code
        makes an incarnation (GOSSIP-2)."""
        self.me = replace(self.me, incarnation=min(above + 1, INCARNATION_MAX))
        self.raw = encode_record(self.me)
        self._spread(self.me.id, encode(Alive(self.me, self.raw)))

    def own_entry(self) -> tuple[bytes, int, int, int]:
        """This member, as an entry of an exchange: (encoded record, boot, incarnation, ALIVE or LEFT)."""
        return (self.raw, *self.me.life, LEFT if self.leaving else ALIVE)

    # Time

    def _set_due(self, member: Member, due: float) -> None:
        """Have `_on_due` act on the member at `due`.

        A timer that fires earlier is kept, and armed again when it fires. So a member that is accused and refutes again
        and again has one timer, not one for each accusation.
        """
        member.due = due
        if member.timer is not None:
            if member.timer[0] <= due:
                return
            self.timers.cancel(member.timer)
        member.timer = self.timers.at(due, self._on_due, member)

    def _on_due(self, member: Member) -> None:
        """The member's timer fired. Remind a suspect that it is accused, or declare it dead at its deadline. Move a
        member that is dead or has left from `recent` to `gone`, and forget it the next time. If `member.due` has been
        put off, only arm the timer for it; if it has been cleared, do nothing."""
        member.timer = None
        if member.due > self.timers.now:
            if member.due != float("inf"):
                member.timer = self.timers.at(member.due, self._on_due, member)
        elif member.suspicion is not None and member.suspicion.deadline > self.timers.now:
            reminder = pack(self.me.id, [self._claim(member, next(iter(member.suspicion.accusers)))])
            self.outbox.append(Send(member.address, reminder))
            reminder_at = self.timers.now + self.config.reminder_s(len(self.members))
            self._set_due(member, min(member.suspicion.deadline, reminder_at))
        elif member.state == SUSPECT:
            boot, incarnation, _ = member.belief
            self.stats.deaths += 1
            self._believe(member, (boot, incarnation, DEAD), self.me.id)
        elif member in self.members.recent:
            self.members.move_to_gone(member)
            keep = self.config.forget_left_s if member.state == LEFT else self.config.forget_dead_s
            self._set_due(member, self.timers.now + keep)
        else:
            self.members.forget(member)
            self._broadcasts.discard(member.id)

    # Output

    def send(self, address: Address, *messages: bytes) -> None:
        """Put one datagram with these messages into `outbox`. News fill the room that is left."""
        room = ROOM_BYTES - sum(map(len, messages))
        news = self._broadcasts.take(room, self.config.retransmits(len(self.members)))
        self.outbox.append(Send(address, pack(self.me.id, [*messages, *news])))

    def ask(self, exchange: Exchange) -> None:
        """Put an exchange over TCP into `outbox`."""
        self.outbox.append(exchange)

    def probe_by_tcp(self, member: Member, sequence: int, timeout_s: float) -> None:
        """Probe a member over TCP, unless too many exchanges are pending. If it answers, `acknowledged_by_tcp` is
        called."""
        self._sync.probe(member, sequence, timeout_s)

    def acknowledged_by_tcp(self, sequence: int, member: str) -> None:
        """Treat the reply to a probe over TCP as an Ack. `member`: the id of the one that answered. The reply is
        ignored unless that is the target of the present probe, and `sequence` its number."""
        self._prober.acknowledged(Ack(sequence, member))

    def _spread(self, about: str, message: bytes) -> None:
        """Queue news about a member in place of older ones, and make sure that the timer for gossip runs."""
        self._broadcasts.put(about, message)
        if self._gossip_timer is None:
            wait = self.rng.random() * self.config.gossip_interval_s
            self._gossip_timer = self.timers.at(self.timers.now + wait, self._gossip)

    def _gossip(self, _: object) -> None:
        """Send news to up to `gossip_fanout` living members. Pick a random member of `recent`, and if it was declared
        dead, tell it so. Set the timer again only while there are news, and members in `living` or `recent`."""
        for member in self.members.living.sample(self.config.gossip_fanout, lambda member: True):
            if not self._broadcasts:
                break
            self.send(member.address)
        # Tell a member that was declared dead, so that it can refute the claim if it lives.
        wronged = self.members.recent.pick()
        if wronged is not None and wronged.state == DEAD:
            body = pack(self.me.id, [self._claim(wronged, self.me.id)])
            self.outbox.append(Send(wronged.address, body))
        self._gossip_timer = None
        if self._broadcasts and (self.members.living or self.members.recent):
            due = self.timers.now + self.config.gossip_interval_s
            self._gossip_timer = self.timers.at(due, self._gossip)
