"""Network namespaces: each peer has a network of its own, whose packets can be dropped silently.

A virtual cable leads from a peer's namespace to a bridge. While it is detached from the bridge, everything sent through it
is lost. The neighbour tables are fixed, so that no peer gets "no route to host". Needs root and `ip`.
"""

import os
from contextlib import suppress
from functools import partial

from tools.lab.chaos.ailments import NotAllowed, run_program

_ip = partial(run_program, "ip")


class Network:
    """A bridge with a namespace for each of `peers`. Use as a context manager; entering raises NotAllowed if they cannot
    be created, and leaving removes everything."""

    def __init__(self, peers: int) -> None:
        """Derive names and subnet from this process's pid. Nothing is created before the context is entered."""
        self._peers = peers
        self._tag = f"{os.getpid() % 100_000:05d}"
        self._third = os.getpid() % 250
        self._bridge = f"atb{self._tag}"

    def address(self, peer: int) -> str:
        """The IP address of the peer in its namespace."""
        return f"10.219.{self._third}.{peer + 1}"

    @property
    def _host(self) -> str:
        """The IP address of the bridge, through which this process reaches the peers."""
        return f"10.219.{self._third}.254"

    def _mac(self, number: int) -> str:
        """The MAC address of peer `number`, or of the bridge if that is 254."""
        return f"02:a7:{self._third:02x}:00:00:{number:02x}"

    def namespace(self, peer: int) -> str:
        """The name of the peer's network namespace."""
        return f"at{self._tag}p{peer}"

    def _cable(self, peer: int) -> str:
        """The name of the bridge's end of the peer's veth pair."""
        return f"atv{self._tag}p{peer}"

    def words(self, peer: int) -> list[str]:
        """The words to put before a command, so that it runs in the peer's namespace."""
        return ["/usr/bin/env", "ip", "netns", "exec", self.namespace(peer)]

    def __enter__(self) -> Network:
        """Create the bridge and the peers' namespaces. On failure, remove what was created and raise NotAllowed."""
        try:
            _ip("link", "add", self._bridge, "address", self._mac(254), "type", "bridge")
            _ip("addr", "add", f"{self._host}/24", "dev", self._bridge)
            _ip("link", "set", self._bridge, "up")
            for peer in range(self._peers):
                self._add(peer)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        """Remove namespaces, cables and bridge. Idempotent; failures are ignored."""
        for peer in range(self._peers):
            with suppress(NotAllowed):
                _ip("netns", "del", self.namespace(peer))
            with suppress(NotAllowed):
                _ip("link", "del", self._cable(peer))
        with suppress(NotAllowed):
            _ip("link", "del", self._bridge)

    def _add(self, peer: int) -> None:
        """Create a peer's namespace, its cable to the bridge, and the fixed neighbour tables."""
        space, cable = self.namespace(peer), self._cable(peer)
        _ip("netns", "add", space)
        inside = ["name", "eth0", "address", self._mac(peer), "netns", space]
        _ip("link", "add", cable, "type", "veth", "peer", *inside)
        _ip("link", "set", cable, "master", self._bridge, "up")
        _ip("-n", space, "link", "set", "lo", "up")
        _ip("-n", space, "addr", "add", f"{self.address(peer)}/24", "dev", "eth0")
        _ip("-n", space, "link", "set", "eth0", "up")
        _know(space, "eth0", self._host, self._mac(254))
        _know("", self._bridge, self.address(peer), self._mac(peer))
        for other in range(self._peers):
            if other != peer:
                _know(space, "eth0", self.address(other), self._mac(other))

    def drop(self, peer: int) -> None:
        """Drop every packet from and to this peer, until `restore`."""
        _ip("link", "set", self._cable(peer), "nomaster")

    def restore(self, peer: int) -> None:
        """Reconnect the peer by attaching its cable to the bridge."""
        _ip("link", "set", self._cable(peer), "master", self._bridge)


def _know(space: str, device: str, address: str, mac: str) -> None:
    """Add a permanent ARP entry to the namespace `space`; "" for that of this process."""
    inside = ("-n", space) if space else ()
    _ip(*inside, "neigh", "replace", address, "lladdr", mac, "dev", device, "nud", "permanent")
