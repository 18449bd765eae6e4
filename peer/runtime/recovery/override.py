"""The operator's override: a new generation of the ring that has only the surviving peers (`atoll recover epoch`).

When a majority of the peers is lost for good, the cluster can decide nothing, because it cannot know what the lost
peers acknowledged. An operator may decide to go on with the data of the survivors. That decision is an epoch of a
higher generation, which supersedes all epochs of lower generations. It is written into the database of one stopped
survivor and spreads from there. Before a survivor answers requests under the new epoch, it merges what all others hold
(`peer.replication.healing.override_merge`).
"""

import asyncio
import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from atoll.errors import AtollError, Conflict, Corrupt, StartupError, invalid_argument
from peer.replication import meta
from peer.replication.agreement.epochs import store
from peer.replication.env import RowStore, Write
from peer.runtime.recovery import stale_log
from peer.runtime.recovery.disks import Disk
from peer.storage.datadir import CLUSTER_FILE, DataDir, read_json
from peer.storage.durable import write_file
from peer.storage.sqlite import SqliteRows
from ring.epoch import Epoch
from ring.members import ACTIVE, Member
from ring.placement import place
from ring.seats import reseated

_GIVEN_UP = b"given_up"


@dataclass(frozen=True, slots=True)
class Override:
    """The old ring, the new one, and what the change may lose. `total`, `in_doubt` and `gone` count partitions."""

    old: Epoch
    new: Epoch
    lost: tuple[Member, ...]
    total: int
    in_doubt: int
    """Partitions that lost a majority of their owners. Acknowledged writes may be lost, or older values come back."""
    gone: int
    """Partitions that lost all their owners. Their data is lost, unless `recover export` can read a lost peer's disk."""
    unreadable: int = 0
    """Partitions with fewer than k surviving holders. Their coded chunks are lost, as above."""


def plan(disk: Path, lost: Sequence[str]) -> Override:
    """Plan the override: the ring that the survivor with this data directory knows, without the members in `lost`
    (names or ids, or machines). Draining and leaving survivors get no partitions, unless no other survives: then all
    become active. Replicas that rise by themselves fall to the number of survivors. Changes nothing.

    Raises Invalid if `lost` is empty, has a wrong name or names the survivor, NotFound if `disk` is no data directory,
    Conflict (code NotNeeded) if every partition and the voters keep a majority, Corrupt if the survivor does not know
    its ring, StartupError if a peer runs there, OSError if `disk` cannot be opened.
    """
    with Disk(disk) as opened:
        epoch = opened.epoch()
        stored = opened.rows.get("meta", b"member") if opened.rows is not None else None
        if epoch is None or stored is None:
            raise Corrupt(
                f"{disk} does not know its ring: " + ("; ".join(opened.problems) or "it never joined one")
            )
        me = meta.value_of(b"member", stored).decode()
    gone = _members(epoch, lost)
    ids = {member.id for member in gone}
    if not gone:
        raise invalid_argument("name the peers that are lost for good: --lost NAME")
    if me in ids:
        raise invalid_argument(
            f"{disk} belongs to one of the lost peers: give the data directory of a survivor"
        )
    members = tuple(member for member in epoch.members if member.id not in ids)
    in_doubt, without_owner = _losses(epoch, {member.id for member in members})
    voters = epoch.voters()
    if not in_doubt and sum(voter not in ids for voter in voters) > len(voters) // 2:
        raise Conflict(
            "without the lost peers there is still a majority everywhere, so no override is needed: start the others, and"
            " remove the lost peers from the running cluster",
            code="NotNeeded",
        )
    if not any(member.state == ACTIVE for member in members):
        members = tuple(replace(member, state=ACTIVE) for member in members)
    active = [member for member in members if member.state == ACTIVE]
    replicas = min(epoch.replicas, len(active)) if epoch.wanted_replicas else epoch.replicas
    table = place(epoch.table, active, replicas, epoch.partition_power)
    new = replace(
        epoch, generation=epoch.generation + 1, number=epoch.number + 1, kind="final", members=members, table=table,
        replicas=replicas, previous=None, previous_members=(), seats=epoch.seats and reseated(epoch.seats, members, {}),
        unsettled=epoch.has_fragments,
    )  # fmt: skip
    absent = {member.id for member in epoch.everybody} - {member.id for member in members}
    unreadable = 0 if epoch.seats is None else epoch.seats.unreadable(absent)
    return Override(epoch, new, gone, 1 << epoch.partition_power, in_doubt, without_owner, unreadable)


def _losses(epoch: Epoch, survivors: set[str]) -> tuple[int, int]:
    """Count the partitions that lose the majority of their owners, and those that lose all, if only the members with
    these ids go on. The first number includes the second.

    In a joint epoch a partition needs a majority in both tables, and only its previous owners are known to hold its data."""
    previous = epoch.table if epoch.previous is None else epoch.previous
    in_doubt = gone = 0
    for old, new in zip(previous.all_owners, epoch.table.all_owners, strict=True):
        in_doubt += any(len(survivors.intersection(owners)) <= len(owners) // 2 for owners in (old, new))
        gone += survivors.isdisjoint(old)
    return in_doubt, gone


def _members(epoch: Epoch, names: Sequence[str]) -> tuple[Member, ...]:
    """The members of the ring with these names or ids. A name that none has is looked up among the previous members of
    a joint epoch, and then among the zones. Raises Invalid for an unknown or ambiguous name."""
    found = []
    for name in dict.fromkeys(names):
        match = [member for member in epoch.members if name in (member.id, member.name)]
        match = match or [member for member in epoch.previous_members if name in (member.id, member.name)]
        machine = [one for one in epoch.everybody if not match and one.zone == name.removeprefix("machine:")]
        if len(match) != 1 and not machine:
            known = ", ".join(member.name for member in epoch.members)
            what = "is no member of this ring" if not match else "names several members: give the id"
            raise invalid_argument(f"{name[:80]!r} {what}; its members are {known}")
        found += match or machine
    return tuple(dict.fromkeys(found))


def write(disk: Path, override: Override) -> None:
    """Store the new ring in the survivor's database, durably, and delete its Paxos state for the next ring. Raises
    StartupError if a peer runs there, and the errors of `write_ring` if the database cannot be opened or written."""
    with DataDir.locked(disk):
        stale_log.settle(disk)
        with suppress(StartupError):  # the peer writes a damaged file anew
            if isinstance(known := read_json(disk / CLUSTER_FILE), dict):
                write_file(
                    disk / CLUSTER_FILE, json.dumps(known | ring_note(override.new), indent=2).encode()
                )
        lost = meta.write(_GIVEN_UP, " ".join(member.id for member in override.lost).encode())
        asyncio.run(write_ring(disk / "rows" / "atoll.db", override.new, [meta.remove(b"paxos"), lost]))


def given_up(rows: RowStore) -> list[str]:
    """The ids of the members that the last override on this disk has declared lost."""
    return (meta.load(rows, _GIVEN_UP) or b"").decode().split()


def ring_note(epoch: Epoch) -> dict[str, object]:
    """The keys of DIR/cluster.json by which `atoll serve` sees that two disks went on without each other."""
    return {"epoch": epoch.order, "members": [one.id for one in epoch.everybody]}


async def write_ring(database: Path, epoch: Epoch, more: Sequence[Write]) -> None:
    """Store a ring, and the writes `more`, durably in a database that no peer uses. The database is created if it is
    missing. Raises Full or ReadOnly, Corrupt if the database is damaged, StartupError if it cannot be opened."""
    loop = asyncio.get_running_loop()
    done: asyncio.Future[AtollError | None] = loop.create_future()

    def end(error: AtollError | None) -> None:
        """End the wait with the commit's outcome: None or an error. Only the first call counts."""
        if not done.done():
            done.set_result(error)

    # A commit that finds damage calls only `damaged`.
    rows = SqliteRows(database, loop, damaged=lambda why: loop.call_soon_threadsafe(end, Corrupt(why)))
    try:
        store(rows, epoch, more, end)
        if error := await done:
            raise error
    finally:
        rows.close()
