"""Follows the IP address that a machine with a wildcard `--host` advertises. Asks only the kernel, never a name server.

ADDRESS-1  An address is given up only when the machine has lost it, or has that of its options again. A name is never
    replaced, nor is an address that the machine never had, such as that of a NAT.
ADDRESS-2  Its successor is on the same interface, or else has appeared since on another, if neither is a VPN or a bridge
    for containers. The disks remember a VPN's interface, because it may come up after the service.
"""

from __future__ import annotations

import logging
from collections.abc import Collection

from peer.base.addresses import is_address, is_loopback
from peer.machine.disk_scan import DiskScan
from peer.machine.network_identity import source_towards
from peer.runtime.advertise import is_own
from peer.runtime.settings import PeerConfig, is_wildcard
from peer.status.local.interface import is_virtual, stable_addresses

log = logging.getLogger("atoll.serve")

POLL_INTERVAL_S = 3.0
"""A change counts when two looks in a row agree."""


class AdvertisedAddress:
    """`present` is advertised in place of `meant`, which the options have. `guessed`: the operator did not choose that."""

    def __init__(self, options: PeerConfig, disks: Collection[DiskScan], *, guessed: bool) -> None:
        self.meant = self.present = options.advertised_host
        self._may_move = is_wildcard(options.host) and (guessed or not is_loopback(self.meant))
        self._was_own = any(disk.own_address == self.meant for disk in disks)
        places = (*options.join, *(seed for disk in disks for seed in disk.known.seeds))
        self._others = [host for host, _ in places if host != self.meant and is_address(host)]
        self._interface = next((disk.own_vpn for disk in disks if disk.own_address == self.meant), "")
        self._problem = ""
        self._beside: Collection[str] = ()
        """The machine's addresses when it last had `present`."""
        self._next_s = 0.0
        self._last = self._choose()
        self._move(self._last)

    def poll(self, now_s: float, listening: str) -> None:
        """Update `present` if a look is due. `listening`: the address to which the ports are bound, if they are."""
        if now_s < self._next_s:
            return
        self._next_s = now_s + POLL_INTERVAL_S
        before, self._last = self._last, self._choose()
        if before == self._last:
            self._move(before)
        problem = ""
        if listening and not is_own(listening):
            wildcard = "::" if ":" in listening else "0.0.0.0"
            problem = (
                f"this machine no longer has the address {listening} of --host, so nobody reaches it. Give it that"
                f" address again, or restart Atoll with `--host {wildcard}`, which follows a new address"
            )
        elif not (before or self._last):
            problem = (
                f"this machine has no address in place of {self.present}, and waits for one. Check its cable, the"
                " router and its VPN, or restart Atoll with another of its addresses as --advertise"
            )
        if problem and problem != self._problem:
            log.error("%s", problem)
        self._problem = problem

    def _move(self, address: str) -> None:
        if address and address != self.present:
            log.warning(
                "this machine's address has changed from %s to %s. If other machines have new addresses, too, and stay"
                " out of reach, restart Atoll with --join and the name or new address of one",
                self.present,
                address,
            )
            self.present = address

    def _choose(self) -> str:
        """The address to advertise; "" if the machine has none."""
        self._was_own |= is_own(self.meant)
        if not (self._may_move and self._was_own):
            return self.meant
        usable = stable_addresses(ipv6=":" in self.meant)
        for address in (self.meant, self.present):
            if is_own(address) and not is_loopback(address):  # ADDRESS-1
                # A secondary address is not listed, but is reached from the first one of its interface.
                self._interface = usable.get(address) or usable.get(source_towards(address), self._interface)
                self._beside = usable
                return address
        # After a start only a VPN's interface is known; else it is the one towards the other machines.
        wanted = (
            [self._interface] if self._interface else [usable.get(source_towards(ip)) for ip in self._others]
        )
        same = [ip for name in wanted for ip in usable if usable[ip] == name]
        new = [ip for ip, name in usable.items() if ip not in self._beside and not is_virtual(name)]
        return next(iter(same if is_virtual(self._interface) else same + new), "")  # ADDRESS-2
