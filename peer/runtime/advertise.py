"""Changes the address that a peer advertises when its machine gets another one.

With a wildcard `--host`, `--advertise` names the address that other peers use. With DHCP, or in a new container, the
machine may later have another address. Others could then not connect, and would believe the peer dead. So if the
advertised address was one of the machine's, and the machine has lost it, the peer advertises the address from which it
reaches the others, until the machine has the former one again. To change the address, the peer ends and starts again
within its process (`Moved`). A host name is never replaced, nor is an address that the machine never had, such as that
of a NAT or of a container's host. An address on a VPN is replaced only by another one of that VPN.
Under `atoll serve` the supervisor decides for all peers (`peer.runtime.machine.address`).
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields, replace
from typing import Any, Final, NoReturn

from atoll.base.addresses import family_of, is_own
from atoll.errors import AtollError
from peer.health.status.local.vpn import vpn_of
from peer.network.rpc.resolver import resolve
from peer.runtime.settings import PeerConfig, is_wildcard

log = logging.getLogger("atoll.peer")

OWN: Final = "own_address"
"""Key in DIR/peer.json: the last advertised address that the machine had; "" if it had none of them."""
OWN_VPN: Final = "own_vpn"
"""Key in DIR/peer.json: the interface of that address, if it is a VPN's. That may come up after the peer."""
ASKED_MOST: Final = 8
LOOK_EVERY_S: Final = 10.0
"""The pause between two looks. An address counts as lost if it is missing twice in a row: while a DHCP lease is renewed,
it may be missing for a moment."""

Places = Sequence[tuple[str, int]]
"""Addresses at which other peers may be. This module sends nothing to them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Readdressed(PeerConfig):
    """The operator's options, with `present_host` as the advertised address. DIR/peer.json keeps the address that the
    operator gave."""

    present_host: str = ""

    @property
    def advertised_host(self) -> str:
        """The host that other peers and clients connect to: `present_host`, in place of `--advertise`."""
        return self.present_host or self.advertise or self.host


def readdressed(config: PeerConfig, address: str) -> PeerConfig:
    """The options of a peer that advertises `address`. Seeds on its own machine have moved with it."""
    if address == config.advertised_host:
        return config
    join = tuple((address if host == config.advertised_host else host, port) for host, port in config.join)
    if not isinstance(config, Readdressed):
        config = Readdressed(**{item.name: getattr(config, item.name) for item in fields(PeerConfig)})
    return replace(config, present_host=address, join=join)


class Moved(AtollError):
    """The machine's address has changed. The peer must start again to advertise the present one."""

    code = "Moved"


def own_address_entry(config: PeerConfig, before: Any) -> dict[str, str]:
    """Return the entries OWN and OWN_VPN for DIR/peer.json. The address is that of `--advertise`, or else `--host`, if
    the machine has it now. If not, the network may not be up yet, so they are taken from `before`, the file's present
    content."""
    kept = before if isinstance(before, dict) else {}
    address = config.advertise or config.host
    address, vpn = (address, vpn_of(address)) if is_own(address) else (kept.get(OWN, ""), kept.get(OWN_VPN))
    return {OWN: str(address)} | ({OWN_VPN: str(vpn)} if vpn else {})


async def with_present_address(config: PeerConfig, before: Any, others: Places) -> PeerConfig:
    """Return `config`, or a `Readdressed` copy if the machine has lost the address of `--advertise`.

    `before`, the content of DIR/peer.json, must show that the machine had that address, and `--host` must be a
    wildcard. The copy advertises a local address with a route to one of the first ASKED_MOST of `others`. If there is
    none, a warning is logged and `config` is returned.
    """
    gone = config.advertise
    known = isinstance(before, dict) and before.get(OWN) == gone
    if not (gone and known and is_wildcard(config.host)) or is_own(gone):
        return config
    if address := await _present(gone, others, before.get(OWN_VPN, "")):
        log.warning("this machine no longer has the address %s; this peer now advertises %s", gone, address)
        return readdressed(config, address)
    log.warning("this machine no longer has the address %s; give its new address with --advertise", gone)
    return config


async def watch(config: PeerConfig, others: Callable[[], Places]) -> NoReturn:
    """Check the advertised address every LOOK_EVERY_S, and raise Moved when it has to change. Never returns.

    It has to change if it is missing twice in a row and another address has a route to one of `others()`, or if the
    machine has the operator's address again. It never changes if the machine did not have it at the start, or if
    `--host` is not a wildcard.
    """
    advertised = config.advertised_host
    mine = is_wildcard(config.host) and is_own(advertised)
    vpn, missed = vpn_of(advertised), False
    while True:
        await asyncio.sleep(LOOK_EVERY_S)
        gone = mine and not is_own(advertised)
        if gone and missed and await _present(advertised, others(), vpn):
            raise Moved(
                f"this machine no longer has the address {advertised}; the peer starts again with another one"
            )
        if mine and advertised != config.advertise and is_own(config.advertise):
            raise Moved(
                f"this machine has the address {config.advertise} again; the peer starts again with it"
            )
        missed = gone


async def _present(gone: str, others: Places, vpn: str) -> str:
    """The local address from which this machine would reach the first of `others` that has a route; "" if none has.
    Tries the first ASKED_MOST, and sends nothing to them. The result has the family (IPv4 or IPv6) of `gone`, the lost
    address, and is on the interface `vpn`, if that is given."""
    found = await asyncio.gather(*(_toward(one, family_of(gone)) for one in others[:ASKED_MOST]))
    return next((one for one in found if one and (not vpn or vpn_of(one) == vpn)), "")


async def _toward(other: tuple[str, int], family: int) -> str:
    """The machine's address from which datagrams to `other` would be sent; "" if there is no route, or its name has no
    address of this `family`."""
    try:
        found = await resolve(*other, socket.SOCK_DGRAM, family)
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect(found[0][4])  # on a datagram socket this sends nothing; it only chooses the route
            return str(probe.getsockname()[0])
    except OSError:
        return ""
