"""The two times of a peer, from its own clock and the readings of other machines (`timekeeper` fetches these).

A machine is a zone, and has one vote however many peers it runs. Clocks **agree** if they differ by AGREE_S at most.

CLOCK-1  **The time** is the own clock, unless the other machines form a majority without it and disagree with it. It is
    for stamps, signatures, certificates and the expiry of credentials.
CLOCK-2  **The cautious time** is for whatever destroys or unlocks. It is that of a majority of the machines, and without
    one the earliest of their clocks. It is 0 until a starting peer has compared its clock.
CLOCK-3  The only machine of a ring does not follow a leap of more than LEAP_S ahead of its last cautious time, whether it
    ran or was off, until it has run for DOUBT_S since. A further leap then begins a doubt of its own. One that is cut off
    from the others follows no leap at all, because it has a majority again before it has read their clocks.
CLOCK-8  Only readings taken since a request began may date its version earlier than the own clock. Older ones are all behind
    if this machine has slept since.

Every clock is kept as its offset from the monotonic one. So readings stay true when the own clock is set, and a leap counts
from the moment at which it happens. CLOCK_BOOTTIME would not do: it misses the pause of a virtual machine, and takes the
length of a suspend from the very clock that is in doubt.
"""

from collections.abc import Awaitable, Callable, Sequence
from statistics import median_low
from typing import Final, NamedTuple

from peer.base.jobs.setbacks import DOUBT_S, Kept, Setback, Setbacks

AGREE_S: Final = 5.0
LEAP_S: Final = 7 * 86_400.0


class Trusted(NamedTuple):
    """What a peer keeps over a restart (CLOCK-3)."""

    time_us: int
    doubted_us: int = 0
    """The time by the clock that has leapt; 0 without a doubt."""
    doubted_for_s: float = 0.0


class Leap(NamedTuple):
    """The own clock is `by_s` ahead of the cautious time, which follows after `left_s` more of running; with None, only
    once another machine agrees."""

    by_s: float
    left_s: float | None


class Clocks:
    """`own_us` reads the machine's wall clock, `now` its monotonic one. Until `begin`, both times are the own clock."""

    def __init__(self, own_us: Callable[[], int], now: Callable[[], float]) -> None:
        self._own_us = own_us
        self._now = now
        self._begun = False
        self._others: Sequence[float] = ()
        self._siblings: Sequence[float] = ()
        self._cut_off = False
        self._most: float | None = None
        self._trusted: float | None = None
        self._doubt: tuple[float, float] | None = None  # the clock that has leapt, and since when
        self.corrects = False
        """Whether the time was not the own clock at the last comparison."""
        self.known = True
        """False while a starting peer has not compared its clock."""
        self.setbacks = Setbacks(now)
        self.on_held_back: list[Callable[[], Awaitable[None]]] = []
        """Awaited by `confirm` while the time is held back, to read the other clocks anew."""

    def begin(self, kept: Trusted | None, setbacks: Kept | None = None, *, rebooted: bool = False) -> None:
        """Be cautious from now on, beginning with what the last process has kept."""
        self._begun, self.known = True, False
        if kept is not None:
            self._trusted = self.offset(kept.time_us)
            self.setbacks.begin(self._trusted, setbacks or Kept(), rebooted=rebooted)
            if kept.doubted_us:
                self._doubt = self.offset(kept.doubted_us), self._now() - kept.doubted_for_s

    def offset(self, time_us: int) -> float:
        """The offset of a clock that shows this time now."""
        return time_us / 1e6 - self._now()

    def compared(self, others: Sequence[float], siblings: Sequence[float] = (), *, lone: bool = True) -> None:
        """Take the offsets of the other machines, one for each, and those of the other peers in this zone. `lone`: the
        ring has no other machine."""
        self._others, self._siblings, self._cut_off = others, siblings, not (others or lone)
        self._most = _majority(others, of=len(others) + 1)
        self.corrects = abs(self.time_us() - self._own_us()) > AGREE_S * 1e6

    def none_is_set_back(self) -> None:
        """No other machine of the last comparison is behind its floor (CLOCK-6)."""
        votes = [self.offset(self._own_us()), *self._others]
        if self._others and (most := _majority(votes, of=len(votes))) is not None:
            self.setbacks.overrule(most)

    def vouched(self, trusted_us: int) -> None:
        """A peer of the same machine trusts this time. It may have run while this one was away, or had no disk yet."""
        offset = self.offset(trusted_us)
        self._trusted = offset if self._trusted is None else max(self._trusted, offset)

    def time_us(self) -> int:
        """CLOCK-1. Any thread may call it."""
        own_us, most = self._own_us(), self._most
        if most is None or abs(self.offset(own_us) - most) <= AGREE_S:
            return own_us
        return self._shown_us(most)

    @property
    def is_held_back(self) -> bool:
        """Whether readings make the time earlier than the own clock."""
        return self._most is not None and self.offset(self._own_us()) - self._most > AGREE_S

    async def confirm(self) -> None:
        """CLOCK-8. Raises Unavailable."""
        if self.is_held_back:
            for listener in self.on_held_back:
                await listener()

    async def stamp_us(self) -> int:
        """The date of a new version (CLOCK-6, CLOCK-8). Raises Unavailable."""
        await self.confirm()
        time_us = self.time_us()
        if behind_s := self.setbacks.behind_s(self.offset(time_us)):
            self.cautious_us()  # notes the setback, however short it is
        return time_us + round(behind_s * 1e6)

    def setback(self) -> Setback | None:
        self.cautious_us()
        return self.setbacks.setback(self.offset(self.time_us()))

    def cautious_us(self) -> int:
        """CLOCK-2."""
        own_us = self._own_us()
        if not self._begun:
            return own_us
        if not self.known:
            return 0
        own = self.offset(own_us)
        cautious = self._judge(own)
        assert self._trusted is not None
        self.setbacks.follow(self._trusted)
        return own_us if abs(own - cautious) <= AGREE_S else self._shown_us(cautious)

    def trusted(self) -> Trusted | None:
        """None on a new disk, until it knows."""
        if self.known:
            self.cautious_us()
        if self._trusted is None:
            return None
        if self._doubt is None:
            return Trusted(self._shown_us(self._trusted))
        leapt, since_s = self._doubt
        return Trusted(self._shown_us(self._trusted), self._shown_us(leapt), self._now() - since_s)

    def leap(self) -> Leap | None:
        kept = self.trusted()
        if not self.known or kept is None:
            return None
        by_s = (self._own_us() - kept.time_us) / 1e6
        if (self._cut_off or self._others) and by_s > LEAP_S:
            return Leap(by_s, None)
        return Leap(by_s, DOUBT_S - kept.doubted_for_s) if kept.doubted_us else None

    def _judge(self, own: float) -> float:
        if not self._others:
            return min([self._alone(own), *self._siblings])
        votes = [own, *self._others]
        most = _majority(votes, of=len(votes))
        self._trusted, self._doubt = min(votes) if most is None else most, None
        return self._trusted

    def _alone(self, own: float) -> float:
        """CLOCK-3."""
        trusted = own if self._trusted is None else self._trusted
        if self._cut_off:
            self._trusted, self._doubt = min(own, trusted), None
            return self._trusted
        if self._doubt is not None and self._now() - self._doubt[1] >= DOUBT_S:
            trusted, self._doubt = max(trusted, self._doubt[0]), None
        if own - trusted - self.setbacks.behind_s(trusted) <= LEAP_S:
            trusted, self._doubt = own, None
        elif self._doubt is None:
            self._doubt = own, self._now()
        else:
            self._doubt = min(own, self._doubt[0]), self._doubt[1]
        self._trusted = trusted
        return trusted

    def _shown_us(self, offset: float) -> int:
        return int((self._now() + offset) * 1e6)


def _majority(clocks: Sequence[float], *, of: int) -> float | None:
    """The clock on which more than half `of` the machines agree."""
    if not clocks:
        return None
    middle = median_low(clocks)
    return middle if 2 * sum(abs(one - middle) <= AGREE_S for one in clocks) > of else None
