"""The addresses of the other members of the ring, also after a restart.

A member states its address in gossip. The ring has only the address with which the member joined. So each peer stores
the later addresses in DIR/cluster.json, for its next start.

ADDR-1  Of the addresses that a member stated, the one with the highest (boot, incarnation) counts, in whatever order
    they arrive.
ADDR-2  An address says where to call, not which member answers there: only the member id in the hello shows that. So
    it does no harm to call a member at an address that another member has by now.
ADDR-3  Addresses are reused. A missing member may be at a former address of another member or of this peer.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final

from gossip.record import Record
from peer.base.roundtrips import RoundTrips

Address = tuple[str, int]
"""Host name or IP address, and the peer port."""
Life = tuple[int, int]
"""Boot and incarnation, as a member states them in gossip."""

FORMER_MOST: Final = 16
"""Most former addresses that are kept, the latest ones."""


class AddressBook:
    """Addresses of the other members, of this peer itself, and of the seeds."""

    def __init__(self) -> None:
        """Make an empty book. `restore` loads that of an earlier start."""
        self.changed = asyncio.Event()
        """Set when there is something new to write to disk. The task that writes it clears it."""
        self.seeds: tuple[Address, ...] = ()
        """The addresses that the last `--join` named."""
        self.round_trips = RoundTrips(self.changed.set)
        """They are stored with the addresses, because a member may be away when this peer starts."""
        self._here: Address | None = None
        self._former: dict[Address, None] = {}  # the latest one at the end
        self._ring: dict[str, Address] = {}
        self._stated: dict[str, tuple[Life, Address]] = {}

    # Learning addresses

    def ring(self, members: Mapping[str, Address]) -> None:
        """Set the other members of the ring, with the addresses with which they joined. Forgets members that are not
        among them. Sets `changed`."""
        self._ring = dict(members)
        self._stated = {member: stated for member, stated in self._stated.items() if member in members}
        self.round_trips.keep_only(members)
        self.changed.set()

    def heard(self, record: Record) -> None:
        """Learn the address that a member of the ring states (ADDR-1). Records of non-members, and outdated ones, are
        ignored. Sets `changed` for a new address or boot."""
        joined = self._ring.get(record.id)
        if joined is None:
            return
        life, address = self._stated.get(record.id, ((-1, -1), joined))
        if record.life < life:
            return
        self._stated[record.id] = record.life, record.address
        if record.address != address:
            self._leave(address)
        if record.address != address or record.boot != life[0]:
            self.changed.set()

    def be_at(self, address: Address) -> Address | None:
        """Set the address of this peer itself. Returns the one that was set before, None if there was none. If that
        differs, it is kept as a former address (ADDR-3). Does not set `changed`."""
        before, self._here = self._here, address
        if before is not None and before != address:
            self._leave(before)
            for _, (host, port) in self._stated.values():
                if host == before[0] != address[0]:  # the peers of one machine move together
                    self._leave((address[0], port))
        return before

    def _leave(self, address: Address) -> None:
        """Remember an address that a member or this peer has left. Beyond FORMER_MOST, the oldest is forgotten."""
        self._former.pop(address, None)
        self._former[address] = None
        if len(self._former) > FORMER_MOST:
            del self._former[next(iter(self._former))]

    # Looking up

    def of(self, member: str) -> Address | None:
        """The address that this member stated last; None if that is not known."""
        stated = self._stated.get(member)
        return stated[1] if stated is not None else None

    def latest(self, wanted: Callable[[str], bool] = lambda member: True) -> list[Address]:
        """For each member of the ring whose id is `wanted`, the address that it stated last, or else the one with which
        it joined."""
        return [self.of(member) or joined for member, joined in self._ring.items() if wanted(member)]

    def places(self, wanted: Callable[[str], bool] = lambda member: True) -> list[Address]:
        """All addresses at which the `wanted` members may be: their last known ones, those with which they joined, and
        the last FORMER_MOST addresses that any peer has left (ADDR-3). This peer's present address is left out. Empty
        if no member is wanted."""
        joined = [address for member, address in self._ring.items() if wanted(member)]
        former = reversed(self._former) if joined else ()
        return [
            place for place in dict.fromkeys((*self.latest(wanted), *joined, *former)) if place != self._here
        ]

    # Over a restart

    def kept(self) -> dict[str, Any]:
        """The book as JSON values, for `restore`; without the addresses given to `ring`."""
        members = {member: [*address, *life] for member, (life, address) in self._stated.items()}
        places = {"seeds": self.seeds, "former": self._former, "here": [self._here] if self._here else ()}
        kept = {"members": members, "round_trips_s": dict(self.round_trips.known_s)}
        return kept | {name: [list(one) for one in some] for name, some in places.items()}

    def restore(self, kept: Mapping[str, Any]) -> None:
        """Load what `kept` returned in an earlier start. Raises ValueError, TypeError or KeyError for anything else;
        nothing is changed then."""
        stated = {
            str(member): ((int(boot), int(incarnation)), (str(host), int(port)))
            for member, (host, port, boot, incarnation) in dict(kept["members"]).items()
        }
        seeds, former, here = (
            [(str(host), int(port)) for host, port in kept[name]] for name in ("seeds", "former", "here")
        )
        self.round_trips.known_s = {
            str(member): float(time_s) for member, time_s in dict(kept.get("round_trips_s", {})).items()
        }
        self.seeds, self._former, self._stated = tuple(seeds), dict.fromkeys(former), stated
        self._here = here[0] if here else None
