"""Faults about wrong clocks. Their figures are rounded as they are shown, so that the peers of a machine have equal ones."""

from peer.health.status.faults.advice import Advice
from peer.health.status.faults.fault import PeerFault, Words
from ring.eviction import duration_text


def skew_text(skew_s: float) -> str:
    """As in "40 s ahead of the others"."""
    return f"{duration_text(abs(skew_s))} {'ahead of' if skew_s > 0 else 'behind'} the others"


class ClockDiffers(PeerFault):
    code = "clock_skew"
    skew: str
    suspects: str | None
    """The clocks to check, if it is not known which one is wrong."""

    def words(self) -> Words:
        rest = "; synchronise it by NTP" if self.suspects is None else ", or theirs are wrong"
        return Words(self.who, f"its clock is {self.skew}{rest}")

    def own_advice(self) -> Advice | None:
        if self.suspects is None:
            return None
        return Advice(text=f"Check the clocks of {self.suspects}, and synchronise them by NTP.")


class ClockJumped(PeerFault):
    code = "clock_skew"
    zone: str
    duration: str

    def own_advice(self) -> Advice:
        return Advice(
            text=f"Check the date on {self.zone}. If it is wrong, set it now; if it is right, just wait."
        )


class ClockSetBack(ClockJumped):
    left_h: int

    def words(self) -> Words:
        return Words(
            self.who,
            f"its clock is {self.duration} behind a time that it has shown before; for {self.left_h} h more, new objects"
            " and their retention are dated from that time; if the machine was off for long, extend that retention",
        )


class ClockLeapt(ClockJumped):
    left_h: int | None
    """How much longer the peer distrusts its clock; None if it does so until another machine agrees."""

    def words(self) -> Words:
        when = (
            "once another machine agrees" if self.left_h is None else f"after {self.left_h} h more of running"
        )
        problem = f"its clock has leapt {self.duration} ahead, or it was off for that long"
        return Words(self.who, f"{problem}; lifecycle rules, locks and pruning follow it {when}")
