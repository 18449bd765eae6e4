"""Real clusters whose ring changes while clients write, and the audit afterwards."""

import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from tests.support.cluster.tools import Writer, content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.waiting import wait_until

BUCKET = "filled"
SMALL, LARGE = 900, 120_000
OBJECTS = few(40, 300)
CHANGE_S = 120.0


class RingWorld(ClusterWorld):
    """A cluster whose first `first` peers start at once. Tests start the others when they shall join."""

    def __init__(self, directory: Path, peers: int, first: int, **more: Any) -> None:
        super().__init__(directory, peers, **more)
        self.first = first

    def start_all(self) -> None:
        """Start only the first peers. Tests add the others."""
        whole = self.layout.peers
        self.layout = replace(self.layout, peers=self.first)
        super().start_all()
        self.layout = replace(self.layout, peers=whole)


@contextmanager
def filled(
    directory: Path,
    peers: int,
    objects: int = OBJECTS,
    environment: Mapping[str, str] | None = None,
    first: int = 3,
) -> Iterator[ClusterWorld]:
    """A cluster of `first` peers with small and large objects, and room for further peers up to `peers`."""
    power = ["--partition-power", "8"]
    with RingWorld(directory, peers, first, options=power, environment=environment) as world:
        world.call("PUT", f"/v1/buckets/{BUCKET}")
        with world.client(0, 1, 2) as client:
            for number in range(objects):
                client.put(BUCKET, f"old/{number:05d}", content(number, LARGE if number % 10 == 0 else SMALL))
        if first > 3:
            wait_settled(world, list(range(first)), first)
        yield world


@contextmanager
def writing(world: ClusterWorld, writers: tuple[int, ...], reader: int) -> Iterator[Writer]:
    """Let clients write through some peers during the block. Afterwards check all their writes through another one."""
    with world.client(*writers) as client, Writer(client, BUCKET, "new/") as writer:
        yield writer
    with world.client(reader, pin=True) as client:
        assert writer.check(client)


def check_old(world: ClusterWorld, peer: int, objects: int = OBJECTS) -> None:
    """Read every object of `filled` through this peer."""
    with world.client(peer, pin=True) as client:
        for number in range(objects):
            found = client.get(BUCKET, f"old/{number:05d}").read()
            assert found == content(number, LARGE if number % 10 == 0 else SMALL), number


def settled(world: ClusterWorld, peers: list[int], members: int) -> bool:
    """Whether all of these peers are healthy and see the same final ring with this number of members."""
    seen = set()
    for peer in peers:
        told = world.json_of("/v1/cluster", peer=peer)
        if told["verdict"] != "healthy" or len(told["nodes"]) != members:
            return False
        seen.add((told["epoch"]["number"], told["epoch"]["kind"]))
    return len(seen) == 1 and next(iter(seen))[1] == "final"


def wait_settled(world: ClusterWorld, peers: list[int], members: int) -> None:
    """Wait until these peers agree on a ring of so many members, and nothing is left to move."""
    try:
        wait_until(lambda: settled(world, peers, members), f"a ring of {members} at rest", CHANGE_S)
    except AssertionError as error:
        told = [world.json_of("/v1/cluster", peer=peer) for peer in peers]
        story = [(one["epoch"], one["verdict"], one["reasons"], len(one["nodes"])) for one in told]
        raise AssertionError(f"{error}: {story}") from error


def held(world: ClusterWorld, peer: int, table: str) -> dict[int, set[bytes]]:
    """The keys in a table of a peer's database, by partition."""
    database = world.place(peer).directory / "rows" / "atoll.db"
    found: dict[int, set[bytes]] = {}
    at = 1 if table == "rows" else 0
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True)) as rows:
        for (key,) in rows.execute(f"SELECT k FROM {table}"):
            found.setdefault(int.from_bytes(key[at : at + 2], "big"), set()).add(bytes(key))
    return found


def misplaced(world: ClusterWorld, peers: dict[str, int]) -> str:
    """Describe the first missing or misplaced data in the data directories; "" if there are none. `peers`: the number of
    each member id."""
    ring: dict[str, Any] = world.json_of("/v1/cluster/ring", peer=next(iter(peers.values())))
    ids = [member["id"] for member in ring["members"]]
    for table in ("rows", "chunks"):
        disks = {member: held(world, number, table) for member, number in peers.items()}
        for partition, row in enumerate(ring["owners"]):
            owners = [ids[index] for index in row]
            keys = set().union(*(disk.get(partition, set()) for disk in disks.values()))
            for member, disk in disks.items():
                mine = disk.get(partition, set())
                if member in owners and mine != keys:
                    return f"peer {peers[member]} lacks {len(keys - mine)} {table} of partition {partition}"
                if member not in owners and mine and table == "rows":
                    return (
                        f"peer {peers[member]} holds {len(mine)} rows of partition {partition}, not its own"
                    )
    return ""


def audit(world: ClusterWorld, numbers: list[int]) -> None:
    """Wait until the disks of these peers hold every partition on all its owners, and its rows on no other peer."""
    ids = {world.json_of("/v1/cluster", peer=number)["peer"]["id"]: number for number in numbers}
    wait_until(lambda: misplaced(world, ids) == "", "all in place on the disks", CHANGE_S)


@contextmanager
def paused(world: ClusterWorld, worker: str, *names: str) -> Iterator[None]:
    """Pause a worker on these peers during the block, also over restarts."""
    for name in names:
        assert world.atoll("repair", "pause", worker, "--node", name).returncode == 0
    yield
    for name in names:
        assert world.atoll("repair", "resume", worker, "--node", name).returncode == 0


def ring_state(world: ClusterWorld, name: str) -> str:
    return str(node_of(world, name).get("ring"))


def state(world: ClusterWorld, name: str) -> str:
    return str(node_of(world, name).get("state"))


def node_of(world: ClusterWorld, name: str) -> dict[str, Any]:
    """What the cluster says about a peer; empty if it does not know it."""
    nodes = world.json_of("/v1/cluster/nodes")["nodes"]
    return next((dict(node) for node in nodes if node["name"] == name), {})


SOON = {"ATOLL_EVICT_AFTER": "6s"}
LATER = {"ATOLL_EVICT_AFTER": "12s"}  # long enough to read the announcement on a busy machine
