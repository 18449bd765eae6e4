"""Every number of the failure detector, with its reason. The defaults are those of memberlist for a LAN."""

import math
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Config:
    """Durations in seconds. The methods below turn them into what a cluster of n members uses."""

    # Each member probes one other per interval, in a random order without repetition. So some member notices a crash
    # within about one interval, whatever the size of the cluster (SWIM, section 4.3).
    probe_interval_s: float = 1.0
    # Far above a LAN's round trip and a busy interpreter's turn; half the interval, so that the indirect
    # probes get as long as the direct one.
    probe_timeout_s: float = 0.5
    # Three relays turn 5 % packet loss into 0.07 % failed probes; a fourth would gain little.
    indirect_probes: int = 3
    # Probe over TCP as well as through relays: a member behind a network that drops only UDP is not dead.
    tcp_probe: bool = True
    # A relay that has no answer from the target after this part of the timeout replies with a Nack. If relays send
    # nothing at all, the fault is at the prober (Lifeguard, section IV-A).
    nack_after: float = 0.8

    # How long an accused member has to refute. If enough others confirm the accusation: 4 intervals times log10(n), at
    # least 4 s. If none does: 6 times as long. At ten members that is 4 to 24 s.
    suspicion_multiplier: float = 4.0
    suspicion_max_multiplier: float = 6.0
    # The shortest time applies after so many independent accusers besides the first.
    confirmations: int = 2
    # Each member that believes an accusation repeats it to the accused, so many times within the shortest time, in a
    # datagram of a hundred bytes. The accused refutes it to each of them directly. Gossip alone would not bring the
    # refutation to every member under heavy loss, and each that missed it would declare a death. At 30 % loss
    # among 1,000 members, reminders and telling the accused first divide false deaths by sixteen
    # (tools/lab/sim/gossip/experiments.py).
    reminders: int = 3

    # The highest score of `awareness`, for the worst local health: at 7 an unanswered probe fails after 8 s.
    awareness_max: int = 7

    # News go to three random members five times a second. Each member sends each message 4 * ceil(log10(n + 1)) times.
    # That reaches all members almost surely, even if some per cent of the datagrams are lost.
    gossip_interval_s: float = 0.2
    gossip_fanout: int = 3
    retransmit_multiplier: int = 4
    # For this long a dead member is still sent the claim that it is dead, so that it can refute it if it lives.
    gossip_to_dead_s: float = 30.0

    # Whole memberships are compared this often, more rarely above 32 members.
    push_pull_interval_s: float = 30.0
    push_pull_timeout_s: float = 10.0
    # About this often some living member tries to reach each dead one. So the two sides of a healed network partition
    # find each other within a few intervals.
    reconnect_interval_s: float = 15.0

    # If a timer is later than this, the process was paused, and all its deadlines move back by the pause (`timers`).
    # Ordinary turns of a busy event loop are shorter.
    late_s: float = 0.1
    # After a longer pause, datagrams that wait in the socket may be stale, and others were dropped when the socket was
    # full. So this member fetches the whole membership at once.
    resync_after_s: float = 2.0

    # How long dead members stay known: long enough to reconnect after a network partition of a whole weekend. After a
    # longer one the seeds are still known. A member that has left is remembered until no member repeats older news of
    # it.
    forget_dead_s: float = 72 * 3600.0
    forget_left_s: float = 3600.0

    # Bounds. Beyond `max_members`, a new member takes the place of a dead one; if none is dead, it is ignored and
    # counted. Beyond `max_broadcasts`, the news sent most often are dropped, the oldest first. `max_relays` probes for
    # others run at a time.
    max_members: int = 10_000
    max_broadcasts: int = 4_096
    max_relays: int = 1_024

    def suspicion_s(self, members: int) -> tuple[float, float]:
        """The shortest and the longest time in seconds that an accused member has to refute, in a cluster of `members`."""
        scale = max(1.0, math.log10(max(1, members)))
        shortest = self.suspicion_multiplier * scale * self.probe_interval_s
        return shortest, shortest * self.suspicion_max_multiplier

    def reminder_s(self, members: int) -> float:
        """Seconds after which a member that believes an accusation repeats it to the accused, in a cluster of `members`."""
        return self.suspicion_s(members)[0] / (self.reminders + 1)

    def hearing_s(self, members: int) -> float:
        """Seconds for which a member must have been suspect before another's claim that it is dead is adopted. Enough
        for a refutation to spread, and well below the time for which a member that really died has been suspect."""
        return self.suspicion_s(members)[0] / 4

    def confirmations_wanted(self, members: int) -> int:
        """How many accusers besides the first bring the time to refute down to the shortest; 0 if a cluster of
        `members` is too small to have so many. With 0 the shortest time applies from the start."""
        return self.confirmations if members - 2 >= self.confirmations else 0

    def retransmits(self, members: int) -> int:
        """How many times one member sends each message of news, in a cluster of `members`."""
        return self.retransmit_multiplier * math.ceil(math.log10(members + 1))

    def push_pull_s(self, members: int) -> float:
        """Seconds between two comparisons of whole memberships. Above 32 members this grows with the logarithm of their
        number."""
        steps = math.ceil(math.log2(members / 32)) if members > 32 else 0
        return self.push_pull_interval_s * (1 + steps)
