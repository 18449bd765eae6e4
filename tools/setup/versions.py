"""Refuses an upgrade that would stop the cluster's writes: beside peers that are too old, or during a change of the ring.

A peer's hello tells its wire level, so this works while this machine's service is stopped.
"""

import asyncio
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, suppress
from typing import NamedTuple

from atoll.base.addresses import address_text
from atoll.errors import AtollError, Conflict
from peer.base.remedies import FROM_OLDER_VERSION
from peer.base.words import names
from peer.network.rpc.hello import OUTDATED, Hello
from peer.network.rpc.sockets import connect
from peer.replication import meta
from peer.runtime.machine.bootstrap import CALL_TIMEOUT_S, HostPort
from peer.storage.relocation import DATABASE
from peer.storage.sqlite_connections import GET
from ring.epoch import Epoch
from ring.levels import FLOOR, NEEDS, WIRE_LEVEL
from tools.setup.host import Host, fetch_ring

MIN_WIRE_LEVEL = NEEDS[FLOOR].wire


class RunningPeer(NamedTuple):
    address: HostPort
    member_id: str
    wire_level: int


class Versions:
    """The versions that the cluster's peers run now. `ring` is the current ring, if a peer has told it already."""

    def __init__(self, host: Host, ring: Epoch | None, keys: Sequence[str]) -> None:
        addresses = {seed for disk in host.disks.values() for seed in disk.known.seeds}
        if ring:
            addresses |= {(member.host, member.peer_port) for member in ring.everybody}
        cluster_id = ring.cluster_id if ring else host.cluster
        peers = asyncio.run(_running_at(sorted(addresses), cluster_id, keys)) if keys else []
        if ring is None:
            told = fetch_ring([address_text(*peer.address) for peer in peers], keys)
            ring = told or max(_stored_rings(host), key=lambda stored: stored.order, default=None)
        if ring:  # a former member may still run
            peers = [peer for peer in peers if peer.member_id in {member.id for member in ring.everybody}]
        own_ids = {disk.member for disk in host.disks.values()}
        self._ring, self._is_joining = ring, host.member_dir is None
        self._own = [peer for peer in peers if peer.member_id in own_ids]
        self._others = [peer for peer in peers if peer.member_id not in own_ids]

    def check(self) -> None:
        """Raise Conflict if this version must not start here now."""
        # The change comes first, because it must end before the machines are stopped.
        if self._must_end_change:
            raise Conflict(
                "a change of the ring is under way, and this version could take no writes until it has ended. Let the"
                " earlier version run on all machines until `atoll status` shows no change, or cancel the change with"
                " `atoll ring abort`; then run setup again"
            )
        if hosts := {peer.address[0] for peer in self._others if peer.wire_level < MIN_WIRE_LEVEL}:
            raise Conflict(f"Atoll is too old on {names(sorted(hosts))}: {FROM_OLDER_VERSION}", code=OUTDATED)
        if self._is_joining and self._ring is not None and self._ring.format_level < FLOOR:
            raise Conflict(
                "the cluster's storage format is too old for this version to join; run `atoll ring upgrade` on one of"
                " its machines first"
            )

    @property
    def _must_end_change(self) -> bool:
        """A joint epoch is not raised to the floor (RAISE-1). But once only this version can end the change, a refusal
        would keep out the machines that it waits for."""
        levels = {peer.wire_level for peer in (*self._own, *self._others)}
        is_too_late = WIRE_LEVEL in levels and MIN_WIRE_LEVEL not in levels
        ring = self._ring
        return ring is not None and ring.kind == "joint" and ring.format_level < FLOOR and not is_too_late

    @property
    def is_left_behind(self) -> bool:
        """Whether this machine runs an old version that no other running peer works with. Nobody needs it then."""
        is_old = any(peer.wire_level < MIN_WIRE_LEVEL for peer in self._own)
        return is_old and all(peer.wire_level > MIN_WIRE_LEVEL for peer in self._others)


async def _running_at(
    addresses: Iterable[HostPort], cluster_id: str, keys: Sequence[str]
) -> list[RunningPeer]:
    hello = Hello(cluster_id, member_id="", boot=0, wire_level=WIRE_LEVEL, partition_power=0)
    secrets = list(map(bytes.fromhex, keys))

    async def greet(address: HostPort) -> RunningPeer | None:
        try:
            sock, session = await connect(
                address, keys=secrets, hello=lambda: hello, kind="calls", wanted="", timeout_s=CALL_TIMEOUT_S
            )
        except AtollError:
            return None
        sock.close()
        return RunningPeer(address, session.theirs.member_id, session.theirs.wire_level)

    return [peer for peer in await asyncio.gather(*map(greet, addresses)) if peer and peer.member_id]


def _stored_rings(host: Host) -> Iterator[Epoch]:
    """The rings in this machine's databases. They are opened as immutable, which creates no file but skips the log of a
    crashed peer. So a ring counts only if cluster.json knows no later one."""
    newest = max((disk.known.order for disk in host.disks.values()), default=())
    for path in host.disks:
        uri = f"{(path / 'rows' / DATABASE).as_uri()}?immutable=1&mode=ro"
        with suppress(sqlite3.Error, AtollError, ValueError), closing(sqlite3.connect(uri, uri=True)) as rows:
            ((stored,),) = rows.execute(GET["meta"], (b"epoch",)).fetchall()
            ring = Epoch.decode(meta.value_of(b"epoch", stored))
            if ring.order >= newest:
                yield ring
