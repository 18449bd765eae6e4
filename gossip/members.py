"""What one member believes about the others, and the order in which beliefs overrule each other.

A belief is (boot, incarnation, state). Within one incarnation suspect overrules alive, dead overrules suspect, and left
overrules dead.

GOSSIP-1  The larger belief wins, whichever member it comes from and in whatever order beliefs arrive. So two members
    that received the same claims believe the same, and lost, repeated or late messages do no harm. Only a death waits
    a moment, if the member was not suspect before (`Swim._hear_death`).
GOSSIP-2  Only the member itself raises its incarnation or boot. That overrules what others claim about it.

A member makes its record itself. Records are ordered by their own (boot, incarnation), separately from beliefs, because
an accusation may arrive before the record that it is about.
"""

from math import inf

from gossip.config import Config
from gossip.messages import ALIVE, DEAD, LEFT, STATE_NAMES, SUSPECT, Address
from gossip.record import Record
from gossip.roster import Rng, Roster
from gossip.suspicion import Suspicion
from gossip.timers import Timer

Belief = tuple[int, int, int]


class Member:
    """What this member knows about another one. Times are awake seconds (`timers.py`)."""

    __slots__ = ("belief", "due", "heard_at", "index", "raw", "record", "suspicion", "timer")

    def __init__(self, record: Record, raw: bytes, now: float) -> None:
        """The member begins as alive, and as heard at `now`. `raw` is the encoded record."""
        self.record = record
        self.raw = raw
        self.belief: Belief = (record.boot, record.incarnation, ALIVE)
        self.suspicion: Suspicion | None = None
        self.heard_at = now  # when it last sent a datagram or an exchange
        self.index = -1  # its position in the roster that lists it
        self.due = inf  # when `Swim._on_due` acts on it next
        self.timer: Timer | None = None  # armed for `due` or earlier

    @property
    def id(self) -> str:
        return self.record.id

    @property
    def address(self) -> Address:
        """The host and peer port in its record."""
        return self.record.address

    @property
    def state(self) -> int:
        """The state that this peer believes the member to be in: ALIVE, SUSPECT, DEAD or LEFT."""
        return self.belief[2]

    @property
    def state_name(self) -> str:
        """The believed state as a word, such as "suspect"."""
        return STATE_NAMES[self.belief[2]]

    @property
    def is_living(self) -> bool:
        """Whether it is alive or suspect. A suspect counts as a full member until its time to refute has passed."""
        return self.belief[2] <= SUSPECT


class Members:
    """All other members that are known. Each is in one roster, according to its state."""

    def __init__(self, config: Config, rng: Rng) -> None:
        self._most = config.max_members
        self.known: dict[str, Member] = {}
        self.living: Roster[Member] = Roster(rng)  # alive or suspect: probed and sent news
        # Dead or left recently. A dead member is sent the claim that it is dead, so that it can refute it.
        self.recent: Roster[Member] = Roster(rng)
        self.gone: Roster[Member] = Roster(rng)  # dead or left for longer
        self.refused = 0

    def __len__(self) -> int:
        """The number of living members, with this one: the n of every formula."""
        return len(self.living) + 1

    def add(self, record: Record, raw: bytes, now: float) -> Member | None:
        """Add a new member, as alive, and return it. `raw` is the encoded record. At `max_members`, a member that is
        dead or has left is forgotten for it; if there is none, count the refusal and return None."""
        if len(self.known) >= self._most:
            leaver = self.gone.pick() or self.recent.pick()
            if leaver is None:
                self.refused += 1
                return None
            self.forget(leaver)
        member = Member(record, raw, now)
        self.known[record.id] = member
        self.living.add(member)
        return member

    def believe(self, member: Member, belief: Belief) -> bool:
        """Adopt a belief, which must overrule the present one (GOSSIP-1). Return whether the member's state has
        changed.

        This clears the member's `suspicion` and `due`. The member moves to the roster `recent` when it stops living,
        and back to `living` when it returns.
        """
        assert belief > member.belief, "GOSSIP-1"
        before, state = member.belief[2], belief[2]
        if (before <= SUSPECT) != (state <= SUSPECT):
            self._move_to(member, self.living if state <= SUSPECT else self.recent)
        member.belief = belief
        member.suspicion = None
        member.due = inf
        return before != state

    def move_to_gone(self, member: Member) -> None:
        """Move a member that is dead or has left from `recent` to `gone`."""
        assert member.state in (DEAD, LEFT)
        self._move_to(member, self.gone)

    def forget(self, member: Member) -> None:
        """Remove a member. A record that arrives later adds it again."""
        self._take_out(member)
        member.due = inf
        del self.known[member.id]

    def _move_to(self, member: Member, roster: Roster[Member]) -> None:
        """Take a member out of the roster that lists it, and add it to `roster`."""
        self._take_out(member)
        roster.add(member)

    def _take_out(self, member: Member) -> None:
        """Remove a member from the roster that lists it, if there is one."""
        for roster in (self.living, self.recent, self.gone):
            if member in roster:
                roster.remove(member)
                return
