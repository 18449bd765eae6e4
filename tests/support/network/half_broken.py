"""A network of namespaces whose links can lose packets by direction, protocol and size. Needs root, `ip` and `nft`."""

from tools.lab.chaos.ailments import run_program
from tools.lab.chaos.network import Network

LARGE, TCP, UDP, CONNECTING = "meta length > 1300", "meta l4proto tcp", "meta l4proto udp", "tcp flags == syn"
JUMBO, USUAL = 9000, 1500


class HalfBroken(Network):
    """No fault affects the ports of clients, so that a test can still ask every machine."""

    _filtered: frozenset[str] = frozenset()

    def set_mtu(self, peer: int, mtu: int, port_mtu: int = 0) -> None:
        """Set the MTU of a machine, and what its switch port carries if that differs."""
        # Otherwise the virtual cable passes many packets as one, whatever their size.
        own = ("mtu", str(mtu), "gso_max_segs", "1")
        run_program("ip", "-n", self.namespace(peer), "link", "set", "eth0", *own)
        run_program("ip", "link", "set", self._cable(peer), "mtu", str(port_mtu or mtu))
        run_program("ip", "link", "set", self._bridge, "mtu", str(USUAL - 100))
        # Unlike a switch, a bridge with netfilter may tell the sender that a packet was too large.
        rules = "icmp code frag-needed drop; icmpv6 type packet-too-big drop;"
        chain = f"chain arriving {{ type filter hook input priority 0; {rules} }}"
        run_program(*self.words(peer), "nft", f"table inet silent {{ {chain}; }}")

    def lose(self, peer: int, packets: str, *directions: str, other: int | None = None) -> None:
        """Lose these packets on their way "in" to a machine or "out" of it: all, or those of the `other` machine.

        They vanish at the far end of the cable, so that the sender gets no error.
        """
        for direction in directions:
            end = {"in": "saddr", "out": "daddr"}[direction]
            rules = [
                "tcp sport { 7400, 7401 } accept",
                "tcp dport { 7400, 7401 } accept",
                f"{'' if other is None else f'ip {end} {self.address(other)}'} {packets} drop",
            ]
            if direction == "in":
                self._filter(self.words(peer), "eth0", rules)
            else:
                self._filter([], self._cable(peer), rules)

    def repair(self, peer: int) -> None:
        for within, device in ((self.words(peer), "eth0"), ([], self._cable(peer))):
            run_program(*within, "nft", f"add table netdev {device}; delete table netdev {device}")

    def __exit__(self, *_: object) -> None:
        for cable in self._filtered:
            run_program("nft", f"add table netdev {cable}; delete table netdev {cable}")
        super().__exit__()

    def _filter(self, within: list[str], device: str, rules: list[str]) -> None:
        self._filtered |= set() if within else {device}
        chain = f"type filter hook ingress device {device} priority 0; {'; '.join(rules)};"
        run_program(*within, "nft", f"table netdev {device} {{ chain faults {{ {chain} }}; }}")
