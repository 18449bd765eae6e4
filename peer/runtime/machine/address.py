"""Follows changes of the IP address that a machine advertises to the cluster, such as a new DHCP lease.

This applies to a machine that listens on all its addresses (a wildcard `--host`). It asks only the kernel, never a name
server.

ADDRESS-1  The advertised address changes only when the machine has lost it, or has its configured address again. A host
    name is never replaced, nor is an address that the machine never had, such as that of a NAT.
ADDRESS-2  The new address is on the same interface as the old one. Failing that, it is one that has since appeared on
    another interface, if neither interface is a VPN or a bridge for containers. If the old address was a VPN's, the
    name of its interface is stored in the data directories, because at the next start the VPN may not be up yet.
"""

import logging
from collections.abc import Collection, Mapping

from atoll.base.addresses import is_address, is_loopback, is_own
from peer.health.status.local.interface import is_virtual, stable_addresses
from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.network_identity import source_towards
from peer.runtime.settings import PeerConfig, is_wildcard

log = logging.getLogger("atoll.serve")

POLL_INTERVAL_S = 3.0


class AdvertisedAddress:
    """`configured` is the address in the machine's options. `current` is the one to advertise now."""

    def __init__(self, options: PeerConfig, disks: Collection[DiskScan], *, guessed: bool) -> None:
        """`disks` has what each data directory has stored. `guessed` means that the operator has given no address."""
        self.configured = self.current = options.advertised_host
        # Loopback stays if the operator chose it. As a guess, it only means that the network was not up yet.
        wants_loopback = is_loopback(self.configured) and not guessed
        self._may_change = is_wildcard(options.host) and not wants_loopback
        self._ever_had_configured = any(disk.own_address == self.configured for disk in disks)
        seeds = (*options.join, *(seed for disk in disks for seed in disk.known.seeds))
        self._other_machines = [host for host, _ in seeds if host != self.configured and is_address(host)]
        self._interface = next((disk.own_vpn for disk in disks if disk.own_address == self.configured), "")
        """The interface of the advertised address; "" while it is unknown."""
        self._logged_problem = ""
        self._old_addresses: Collection[str] = ()
        """The machine's addresses when it last had `current`."""
        self._next_poll_s = 0.0
        self._last_choice = self._choose()
        self._switch_to(self._last_choice)

    def poll(self, now_s: float, bound_address: str) -> None:
        """Update `current` once two polls in a row agree.

        `bound_address` is the address on which the ports for clients listen; "" while they are closed.
        """
        if now_s < self._next_poll_s:
            return
        self._next_poll_s = now_s + POLL_INTERVAL_S
        previous_choice, self._last_choice = self._last_choice, self._choose()
        if previous_choice == self._last_choice:
            self._switch_to(previous_choice)
        problem = ""
        if bound_address and not is_own(bound_address):
            wildcard = "::" if ":" in bound_address else "0.0.0.0"
            problem = (
                f"this machine no longer has the address {bound_address} of --host, so nobody reaches it. Give it that"
                f" address again, or restart Atoll with `--host {wildcard}`, which follows a new address"
            )
        elif not (previous_choice or self._last_choice):
            problem = (
                f"this machine has no address in place of {self.current}, and waits for one. Check its cable, the"
                " router and its VPN, or restart Atoll with another of its addresses as --advertise"
            )
        if problem and problem != self._logged_problem:
            log.error("%s", problem)
        self._logged_problem = problem

    def _switch_to(self, address: str) -> None:
        if address and address != self.current:
            log.warning(
                "this machine's address has changed from %s to %s. If other machines have new addresses, too, and stay"
                " out of reach, restart Atoll with --join and the name or new address of one",
                self.current,
                address,
            )
            self.current = address

    def _choose(self) -> str:
        """Return the address to advertise, or "" if the machine has no suitable one."""
        self._ever_had_configured |= is_own(self.configured)
        if not (self._may_change and self._ever_had_configured):
            return self.configured
        interface_of = stable_addresses(ipv6=":" in self.configured)
        for address in (self.configured, self.current):
            if is_own(address) and not is_loopback(address):  # ADDRESS-1
                # `interface_of` may list only the first address of an interface. The kernel's route to any further one
                # starts at that first address.
                first_address = address if address in interface_of else source_towards(address)
                self._interface = interface_of.get(first_address, self._interface)
                self._old_addresses = interface_of
                return address
        return self._find_successor(interface_of)

    def _find_successor(self, interface_of: Mapping[str, str]) -> str:
        """Choose a replacement for the lost address (ADDRESS-2)."""
        interfaces: list[str | None] = [self._interface]
        if not self._interface:
            # The address was lost before this start. Try the interfaces towards the other machines.
            interfaces = [interface_of.get(source_towards(ip)) for ip in self._other_machines]
        candidates = [ip for name in interfaces for ip in interface_of if interface_of[ip] == name]
        if not is_virtual(self._interface):
            appeared = [ip for ip in interface_of if ip not in self._old_addresses]
            candidates += [ip for ip in appeared if not is_virtual(interface_of[ip])]
        return candidates[0] if candidates else ""
