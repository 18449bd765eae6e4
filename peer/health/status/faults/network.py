"""Faults about network links. Their ends are machines, or peers if status does not group the peers by machine."""

from collections.abc import Sequence

from peer.base.words import names
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.fault import Fault, Words


class LinkDown(Fault):
    """`source` and `target` are equal if the cut is between peers of one machine."""

    code = "link_down"
    source: str
    target: str
    unreached: str
    """The members that get no traffic."""
    addresses: Sequence[str]
    source_addresses: Sequence[str]
    """Empty unless the cut is mutual."""
    by_machine: bool

    def words(self) -> Words:
        if self.source_addresses:
            return Words(f"{self.source} and {self.target} cannot reach each other")
        return Words(f"{self.source} cannot reach {self.unreached}")

    def own_advice(self) -> Advice:
        if not self.by_machine:
            ports = _must_be_open([*self.source_addresses, *self.addresses])
            return Advice(
                text=f"Check cables, routes and firewalls between {self.source} and {self.target}: {ports}."
            )
        steps = [step("connect", machine=self.target, purpose=_must_be_open(self.addresses))]
        if self.source != self.target:
            steps.append(step("connect", machine=self.source, otherwise="that does not help"))
        if self.source_addresses:
            steps[-1]["purpose"] = _must_be_open(self.source_addresses)
        return advice(*steps)


def _must_be_open(addresses: Sequence[str]) -> str:
    return f"{names(sorted(addresses))} must be open for TCP and UDP"


class LinkNarrow(Fault):
    """Only small packets pass. The `first` end is more likely at fault."""

    code = "link_down"
    first: str
    second: str
    by_machine: bool

    def words(self) -> Words:
        return Words("large packets are lost between {} and {}".format(*sorted((self.first, self.second))))

    def own_advice(self) -> Advice:
        steps = [
            step("check_mtu", machine=self.first, purpose="small packets pass, so it is probably too large")
        ]
        if self.second != self.first:
            steps.append(step("check_mtu", machine=self.second, otherwise="that does not help"))
        # The steps that programs get must name machines.
        return advice(*steps) if self.by_machine else Advice(text=advice(*steps).remedy)


class CutOff(Fault):
    code = "cut_off"
    peers: str
    machines: Sequence[str]

    def words(self) -> Words:
        return Words(f"requests that are sent to {self.peers} can fail", "too few peers are in reach there")

    def own_advice(self) -> Advice | None:
        if not self.machines:
            return None
        steps = [step("connect", machine=machine) for machine in self.machines]
        steps[-1]["purpose"] = "meanwhile send clients to machines that reach the others"
        return advice(*steps)


class LinkLossy(Fault):
    code = "link_lossy"
    source: str
    target: str
    percent: int

    def words(self) -> Words:
        return Words(f"about {self.percent} % of the packets from {self.source} to {self.target} are lost")

    def own_advice(self) -> Advice:
        ends = names(sorted({self.source, self.target}))
        return Advice(text=f"Check cables, switch ports and load between {ends}.")
