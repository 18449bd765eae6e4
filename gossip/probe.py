"""Finds failures. Each interval one member is pinged. If it does not answer, it is pinged through others and probed over
TCP, and then accused.

One probe, by the awake clock (`timers.py`):

    start                 ping the next member of the round
    + probe_timeout       no answer: ask three others to ping it, and probe it over TCP
    + probe_interval      still no answer: accuse it

The time until the accusation is longer while this member's own health is bad (`awareness`), and for a member behind a
line with long queues (`Swim.queue_s`).

Without TCP and at a loss of p per datagram, a probe of a healthy member fails with probability
(1 - (1-p)^2) * (1 - (1-p)^4)^3, because a direct probe takes two datagrams, and one through a relay takes four.
"""

from dataclasses import dataclass

from gossip.codec import SEQUENCE_MAX, encode
from gossip.host import Host
from gossip.members import Member
from gossip.messages import ALIVE, SUSPECT, Ack, Address, Claim, Nack, Ping, PingRequest
from gossip.timers import Timer


@dataclass(slots=True)
class Probe:
    """This member's probe in progress. `belief` is what it believed about the target when the probe began."""

    sequence: int
    target: Member
    started: float
    belief: tuple[int, int, int]
    timer: Timer
    answered: bool = False
    relays_asked: int = 0
    nacks: int = 0


@dataclass(slots=True)
class Relay:
    """A probe on behalf of another member, which waits at the address `asker` for an answer with `sequence`."""

    asker: Address
    sequence: int
    target: str
    nacked: bool = False


class Prober:
    """Runs one probe of this member at a time, and up to `max_relays` probes for others."""

    def __init__(self, host: Host) -> None:
        """Draw a random first sequence number. No probe begins before `start`."""
        self._host = host
        self._sequence = host.rng.getrandbits(32)
        self._probe: Probe | None = None
        self._relays: dict[int, Relay] = {}

    def start(self) -> None:
        """Start probing after a random part of an interval, so that members that started together do not probe together."""
        host = self._host
        host.timers.at(host.timers.now + host.rng.random() * host.config.probe_interval_s, self._begin)

    def _begin(self, _: object) -> None:
        """Ping the next living member of the round, and set the timer for `_ask_others`. A suspect is also told that it
        is accused. If no other member is living, try again after an interval. Once this member is leaving, probing
        ends."""
        host, now = self._host, self._host.timers.now
        self._probe = None
        if host.leaving:
            return
        target = host.members.living.draw()
        if target is None:
            host.timers.at(now + host.config.probe_interval_s, self._begin)
            return
        sequence = self._next_sequence()
        timer = host.timers.at(now + host.config.probe_timeout_s, self._ask_others)
        self._probe = Probe(sequence, target, now, target.belief, timer)
        host.stats.probes += 1
        parts = [encode(Ping(sequence, target.id))]
        if target.state == SUSPECT:
            # Tell a suspect about the accusation with each probe, because gossip alone may not reach it (Lifeguard's
            # buddy system).
            boot, incarnation, _state = target.belief
            parts.append(encode(Claim(SUSPECT, target.id, boot, incarnation, host.me.id)))
        host.send(target.address, *parts)

    def _ask_others(self, _: object) -> None:
        """The target has not answered in time: ask relays to ping it, probe it over TCP if `tcp_probe` is set, and set
        the timer for `_fail`."""
        host, probe = self._host, self._probe
        assert probe is not None
        target = probe.target
        relays = host.members.living.sample(
            host.config.indirect_probes,
            lambda member: member is not target and member.belief[2] == ALIVE,
        )
        request = encode(PingRequest(probe.sequence, target.id, *target.address))
        for relay in relays:
            host.send(relay.address, request)
        probe.relays_asked = len(relays)
        if host.config.tcp_probe:
            host.probe_by_tcp(target, probe.sequence, self._remaining_s(probe))
        probe.timer = host.timers.at(host.timers.now + self._remaining_s(probe), self._fail)

    def _remaining_s(self, probe: Probe) -> float:
        """Seconds until the probe fails. The interval is longer while this member's own health is bad."""
        interval = self._host.awareness.stretch(self._host.config.probe_interval_s)
        interval += self._host.queue_s(probe.target.id)
        return max(0.0, probe.started + interval - self._host.timers.now)

    def _fail(self, _: object) -> None:
        """The target has not answered at all: accuse it, unless the belief about it has changed or it was forgotten.
        Raise the awareness score by one for each relay that sent no Nack (by one if none was asked). Begin the next
        probe."""
        host, probe = self._host, self._probe
        assert probe is not None
        host.stats.probes_failed += 1
        # If relays did not even answer with a Nack, the fault is probably at this member, not at the target.
        host.awareness.add(probe.relays_asked - probe.nacks if probe.relays_asked else 1)
        # Do not accuse a target that has refuted an accusation meanwhile, or that is not a member any more.
        if probe.target.belief == probe.belief and host.members.known.get(probe.target.id) is probe.target:
            host.accuse(probe.target)
        self._begin(None)

    def acknowledged(self, ack: Ack) -> None:
        """Handle an Ack. The first for this member's own probe ends it, lowers the awareness score and schedules the
        next probe. One for a relayed probe is forwarded to the member that asked. Any other, or one that does not name
        the probe's target, is ignored."""
        host, probe = self._host, self._probe
        if probe is not None and ack.sequence == probe.sequence:
            if not probe.answered and ack.member == probe.target.id:
                probe.answered = True
                host.awareness.add(-1)
                host.timers.cancel(probe.timer)
                resume = max(host.timers.now, probe.started + host.config.probe_interval_s)
                probe.timer = host.timers.at(resume, self._begin)
            return
        relay = self._relays.get(ack.sequence)
        if relay is not None and ack.member == relay.target:
            del self._relays[ack.sequence]
            host.send(relay.asker, encode(Ack(relay.sequence, ack.member)))

    def nacked(self, nack: Nack) -> None:
        """Count a relay's Nack if it belongs to the current probe, up to the number of relays asked. `_fail` judges
        this member's own health by the count."""
        probe = self._probe
        if probe is not None and nack.sequence == probe.sequence:
            probe.nacks = min(probe.nacks + 1, probe.relays_asked)

    def relay(self, request: PingRequest, asker: Address) -> None:
        """Ping a member for another one, whose address is `asker`. The asker gets the Ack, and a Nack if that is late.
        If `max_relays` such probes are running, the request is counted and gets no answer."""
        host = self._host
        if len(self._relays) >= host.config.max_relays:
            host.stats.relays_refused += 1
            return
        sequence = self._next_sequence()
        self._relays[sequence] = Relay(asker, request.sequence, request.target)
        wait = host.config.probe_timeout_s * host.config.nack_after
        host.timers.at(host.timers.now + wait, self._relay_waits, sequence)
        # Use the asker's address of the target: the one known here may be newer, or older.
        host.send((request.host, request.port), encode(Ping(sequence, request.target)))

    def _relay_waits(self, sequence: int) -> None:
        """The timer of a relayed probe fired. The first time, after most of the timeout, send a Nack. The second time,
        an interval later, forget the probe. Does nothing if the target has answered."""
        host, relay = self._host, self._relays.get(sequence)
        if relay is None:
            return
        if relay.nacked:
            del self._relays[sequence]
            return
        relay.nacked = True
        host.send(relay.asker, encode(Nack(relay.sequence)))
        wait_s = host.config.probe_interval_s + host.queue_s(relay.target)
        host.timers.at(host.timers.now + wait_s, self._relay_waits, sequence)

    def _next_sequence(self) -> int:
        """Advance the sequence number and return it. It wraps to 0 after SEQUENCE_MAX."""
        self._sequence = (self._sequence + 1) & SEQUENCE_MAX
        return self._sequence
