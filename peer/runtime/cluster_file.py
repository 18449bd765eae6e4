"""DIR/cluster.json: what a peer knows about its cluster, kept outside the metadata database for the next start.

It is written again whenever the ring, or an address in it, changes. A peer that has lost its database finds the other
peers with it.
"""

import contextlib
import logging
import shlex
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from atoll.errors import StartupError
from peer.network.membership.addressbook import AddressBook
from peer.runtime.recovery.override import ring_note
from peer.storage.datadir import CLUSTER_FILE, PEER_FILE, DataDir, read_json
from ring.epoch import Epoch
from ring.members import ACTIVE, LEAVING

log = logging.getLogger("atoll.peer")

SEEDS_KEPT = 64
_WRITING = threading.Lock()


@dataclass(frozen=True, slots=True)
class Known:
    """The content of DIR/cluster.json.

    `seeds` are addresses at which other peers may be. `zone` and `weight` are those that this peer had when it was last
    in the ring (`atoll node set` may have changed them); "" and 0 if it never was in one. `book` is the result of
    `AddressBook.kept`; None if an earlier version wrote the file.
    """

    cluster_id: str
    seeds: tuple[tuple[str, int], ...]
    zone: str = ""
    weight: int = 0
    book: Any = None
    replicas: int = 0
    zones: int = 0
    leaving: bool = False
    """An operator has asked this peer to leave."""
    left: bool = False
    """It has done so, and starts again only with the operator's approval (REJOIN-5)."""
    code: str = ""
    order: tuple[int, ...] = ()
    """Generation and number of the ring."""
    members: frozenset[str] = frozenset()
    """The ids of its members; empty if an earlier version wrote the file."""

    @property
    def generation(self) -> int:
        return self.order[0] if self.order else 0


def left_behind(data: Path, *, alone: bool) -> tuple[str, str]:
    """Problem and remedy for a disk that the cluster went on without. `alone`: it was its ring's only member."""
    problem = (
        "it went on alone, and holds writes that the cluster lacks, if it took any meanwhile"
        if alone
        else "it may hold writes that the cluster lacks, which went on without it"
    )
    export = f"atoll recover export --data {shlex.quote(str(data))} OUT"
    remedy = f"keep the disk; save its objects with `{export}`, and upload those that you miss"
    return problem, f'{remedy} ("A disk is not served" in docs/troubleshoot.md)'


def known_cluster(data: Path) -> Known:
    """The content of DIR/cluster.json; empty if there is no such file. Raises StartupError if it is damaged or
    unreadable."""
    kept = read_json(data / CLUSTER_FILE)
    if kept is None:
        return Known("", ())
    try:
        seeds = tuple((str(host), int(port)) for host, port in kept["peers"])
        zone, weight = str(kept.get("zone", "")), int(kept.get("weight", 0))
        ring = int(kept.get("replicas", 0)), int(kept.get("zones", 0))
        leave = bool(kept.get("leaving")), bool(kept.get("left"))
        return Known(
            str(kept["id"]), seeds, zone, weight, kept.get("book"), *ring, *leave, str(kept.get("code", "")),
            tuple(map(int, kept.get("epoch", ()))), frozenset(map(str, kept.get("members", ()))),
        )  # fmt: skip
    except AttributeError, TypeError, KeyError, ValueError:
        raise StartupError(
            f"{data / CLUSTER_FILE} is damaged: remove it, and name a peer with --join"
        ) from None


def known_peers(data: Path) -> tuple[tuple[str, int], ...]:
    """The addresses of other peers in DIR/cluster.json; empty if the file is missing, damaged or unreadable."""
    try:
        return known_cluster(data).seeds
    except StartupError:
        return ()


def was_alone(data: Path) -> bool:
    """Whether DIR/cluster.json has a ring of only this peer; False if a file is missing, damaged or unreadable."""
    try:
        return known_cluster(data).members == {(read_json(data / PEER_FILE) or {}).get("id")}
    except StartupError:
        return False


def address_book(directory: DataDir) -> AddressBook:
    """The address book in DIR/cluster.json; empty if there is none. A damaged or unreadable file is logged, and gives
    an empty book, too."""
    book = AddressBook()
    try:
        kept = known_cluster(directory.path).book
        if kept is not None:
            book.restore(kept)
    except StartupError, AttributeError, KeyError, TypeError, ValueError:
        log.warning("%s is damaged, and written anew", directory.path / CLUSTER_FILE)
    return book


def joined_at(epoch: Epoch, me: str) -> dict[str, tuple[str, int]]:
    """The addresses with which the members other than `me` joined, keyed by member id. Includes the members that a
    joint epoch removes."""
    return {one.id: (one.host, one.peer_port) for one in epoch.everybody if one.id != me}


def note_cluster(
    directory: DataDir, me: str, epoch: Epoch, addresses: Mapping[str, Any] | None = None
) -> None:
    """Write DIR/cluster.json (`Known`) for `epoch`, with up to SEEDS_KEPT seeds. Raises OSError.

    `me` is this peer's member id; if `epoch` lacks it, the zone and weight in the file are kept. `addresses` is the
    result of `AddressBook.kept`; with None the address book in the file is used.
    """
    book = address_book(directory)
    if addresses is not None:
        book.restore(addresses)
    book.ring(joined_at(epoch, me))
    own = epoch.member(me)
    if own is not None:
        zone, weight, leaving = own.zone, own.weight, own.state == LEAVING
    else:
        zone, weight, leaving = "", 0, False
        with contextlib.suppress(StartupError):  # a damaged file is replaced
            before = known_cluster(directory.path)
            zone, weight, leaving = before.zone, before.weight, before.leaving
    peers = list(dict.fromkeys((*book.seeds, *book.places())))[:SEEDS_KEPT]
    content = {"id": epoch.cluster_id, "peers": peers, "zone": zone, "weight": weight, "book": book.kept()}
    zones = {one.zone for one in epoch.members if one.state == ACTIVE}
    left = leaving and own is None and epoch.kind == "final"
    more: dict[str, object] = {
        "replicas": epoch.replicas,
        "zones": len(zones),
        "leaving": leaving,
        "left": left,
    }
    more |= ring_note(epoch) | ({"code": str(epoch.code)} if epoch.code else {})
    with _WRITING:
        directory.write_json(CLUSTER_FILE, content | more)


def has_left(data: Path) -> bool:
    """`Known.left`; False if the file is missing, damaged or unreadable."""
    try:
        return known_cluster(data).left
    except StartupError:
        return False


def note_left(directory: DataDir, *, left: bool = True) -> None:
    """Note in DIR/cluster.json that this peer has left the ring as an operator wished, or that it may now return. A
    failure is only logged."""
    note = {"left": True} if left else {"left": False, "leaving": False}
    try:
        directory.write_json(CLUSTER_FILE, {**(directory.read_json(CLUSTER_FILE) or {}), **note})
    except (OSError, StartupError, TypeError) as error:
        log.warning("cannot note the removal in %s: %s", directory.path, error)
