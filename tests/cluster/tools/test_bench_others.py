"""Atoll beside other stores, with each feature, and beside an earlier version (docs/benchmarks.md)."""

import os
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import mean, stdev

import pytest
import uvloop

from tests.support.backup.drills import Target, succeed
from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.throughput import (
    BUCKET,
    LINGER_S,
    Servers,
    catch_up,
    flush,
    in_turns,
    own_network,
    proc_sum,
)
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.importing.other_stores import (
    GARAGE_SETTINGS,
    MINIO_SETTINGS,
    VERSIONING,
    GarageNodes,
    minio_cluster,
    seaweedfs_cluster,
)
from tests.support.released.earlier import RELEASE, earlier_code, runs
from tests.support.s3.comparison import Account
from tools.lab.bench.bodies import Bodies
from tools.lab.bench.report import number
from tools.lab.bench.stats import Result, Round, summarise
from tools.lab.bench.workloads import BY_NAME, RANGED, Plan, Runner

pytestmark = pytest.mark.figures

Figure = Callable[[str, object], None]

HOSTS = ("198.18.0.1", "198.18.0.2", "198.18.0.3")
ROWS = {
    "s3-list-folder": "list a folder of three keys",
    "s3-probe": "is there a key in this folder? (`max-keys=1`)",
    "s3-list-top": "list the top, three folders",
    "s3-list-folders": "list 1,000 folders",
    "s3-list-deleted": "list a tree whose 3,000 keys were just deleted",
    "s3-range-4k": "range of 4 KiB of a large object",
    "s3-range-128k": "range of 128 KiB",
    "s3-put-parts": "put 32 MiB in four parts",
    "s3-delete-1000": "delete 1,000 keys with one request",
}
OBJECTS = {
    "s3-get-4k": "get 4 KiB",
    "s3-get-64m": "get 64 MiB, MB",
    "s3-put-4k": "put 4 KiB",
    "s3-put-64m": "put 64 MiB, MB",
}
TURNS = few(1, 3)
QUIET_CORES, QUIET_S = 0.05, few(1, 10)
PAIRS = {"s3-get-4k": few(4, 36), "s3-head": few(4, 36), "s3-put-4k": few(4, 72)}
"""Reads come first, while both clusters hold the same. Puts vary most, by their checkpoints."""
WARM_PAIRS = few(2, 8)


def turn(runner: Runner, name: str) -> Round:
    one = uvloop.run(runner.turn(BY_NAME[name]))
    assert one.ops and not one.errors, (name, one.errors)
    return one


def let_rest(stores: Mapping[str, Servers]) -> None:
    """Give the servers up to QUIET_S for the work that the last requests have left."""
    for _ in range(QUIET_S):
        before = [one.cpu_s() for one in stores.values()]
        time.sleep(1)
        if all(one.cpu_s() - then < QUIET_CORES for one, then in zip(stores.values(), before, strict=True)):
            return


def measure(
    stores: Mapping[str, Servers], runners: Mapping[str, Runner], name: str, directory: Path
) -> list[Result]:
    """A turn that prepares and warms up, then TURNS that count. Each begins with another store. All lie in `directory`."""
    workload, order = BY_NAME[name], list(stores)
    for runner in runners.values():
        turn(runner, name)
    let_rest(stores)
    rounds: dict[str, list[Round]] = {store: [] for store in stores}
    for _ in range(TURNS):
        for store in (order := [*order[1:], order[0]]):
            flush(directory)
            before_s = stores[store].cpu_s()
            rounds[store].append(one := turn(runners[store], name))
            if workload.kind in ("parts", "put"):
                time.sleep(LINGER_S)
                one.cpu_s = stores[store].cpu_s() - before_s
    return [summarise(name, workload.clients or 0, workload.size, its) for its in rounds.values()]


def cold_range_kib(servers: Servers, directory: Path) -> float:
    """What one range of 4 KiB fetches from the disk after the store's files were dropped from the page cache."""
    for file in filter(Path.is_file, directory.rglob("*")):
        with suppress(FileNotFoundError), file.open("rb") as opened:
            os.fsync(opened.fileno())
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    before = proc_sum(servers.pids, "io", "read_bytes")
    servers.accounts[0].do("GET", f"{BUCKET}/{RANGED}", headers={"range": "bytes=30000000-30004095"})
    return (proc_sum(servers.pids, "io", "read_bytes") - before) / 1024


def check_what_was_written(stores: Mapping[str, Servers]) -> None:
    """The workloads have compared each listing and range. Here, all stores have the same uploads and no deleted key."""
    seen = []
    for servers in stores.values():
        account = servers.accounts[-1]
        page = account.do("GET", BUCKET, {"prefix": "s3-"}).xml
        seen.append([(one.findtext("Key", ""), one.findtext("ETag")) for one in page.iter("Contents")])
        assert len(seen[-1]) == 1 + TURNS
        for key, _ in seen[-1]:
            body = account.do("GET", f"{BUCKET}/{key}").body
            assert Bodies(BUCKET).matches(key, BY_NAME["s3-put-parts"].size, body)
    assert all(one == seen[0] for one in seen), seen


@contextmanager
def three_stores(directory: Path) -> Iterator[dict[str, Servers]]:
    """Atoll, MinIO and SeaweedFS with three servers each, in a directory of its name."""
    with (
        minio_cluster(directory / "MinIO", HOSTS) as minio,
        seaweedfs_cluster(directory / "SeaweedFS", 3, volume_mb=1024) as weed,
        ClusterWorld(directory / "Atoll", executed=True) as world,
    ):
        yield {"Atoll": Servers.of(world), "MinIO": Servers(*minio), "SeaweedFS": Servers(*weed)}


def add(table: list[str], label: str, values: Iterable[float | None]) -> None:
    table.append(f"| {label} | {' | '.join(map(number, values))} |")


def test_listings_and_ranges_beside_minio_and_seaweedfs(large_path: Path, record_property: Figure) -> None:
    """Goal: all three give the right answers to the same requests. Prints what each request costs them."""
    costs = [""]
    with own_network(*HOSTS), three_stores(large_path) as stores:
        plan = Plan(seconds=0.6, deadline_s=300, verify=True)
        runners = {store: servers.runner(plan) for store, servers in stores.items()}
        for name, label in ROWS.items():
            add(costs, label, (one.cpu_ms for one in measure(stores, runners, name, large_path)))
            if name == "s3-range-4k":
                cold = [cold_range_kib(one, large_path / store) for store, one in stores.items()]
                add(costs, "KiB that it reads from the disk, with a cold cache", cold)
                for servers in stores.values():  # warms it again
                    servers.accounts[0].do("GET", f"{BUCKET}/{RANGED}")
        check_what_was_written(stores)
    record_property("Atoll, MinIO, SeaweedFS, with their defaults: CPU ms for one request", "\n".join(costs))
    record_property("load of the machine", os.getloadavg())


@contextmanager
def stores_in_each_setting(directory: Path) -> Iterator[dict[str, Servers]]:
    """Three servers of each store with its defaults, and with its durable settings. SeaweedFS 4.18 has none: its S3
    gateway ignores `fs.configure -fsync`."""
    with ExitStack() as running:
        world = running.enter_context(ClusterWorld(directory / "atoll", executed=True))
        stores = {"Atoll (defaults)": Servers.of(world)}
        for at, (store, environment) in enumerate(MINIO_SETTINGS.items()):
            minio = running.enter_context(minio_cluster(directory / f"minio{at}", HOSTS, **environment))
            stores[store] = Servers(*minio)
        for at, (store, settings) in enumerate(GARAGE_SETTINGS.items()):
            garage = GarageNodes(running, directory / f"garage{at}", settings)
            stores[store] = Servers(garage.accounts[:3], [server.pid for server in garage.servers.values()])
        weed = running.enter_context(seaweedfs_cluster(directory / "seaweedfs", 3, volume_mb=1024))
        stores["SeaweedFS (defaults)"] = Servers(*weed)
        yield stores


def test_three_servers_beside_other_stores(large_path: Path, record_property: Figure) -> None:
    """Goal: all four return the objects that they were given. Prints their rates."""
    rates, by_cpu = [""], [""]
    with own_network(*HOSTS), stores_in_each_setting(large_path) as stores:
        comparing = Plan(seconds=0.6, deadline_s=300, verify=True)
        runners = {store: servers.runner(comparing) for store, servers in stores.items()}
        for name, label in OBJECTS.items():
            for runner in runners.values():
                if BY_NAME[name].kind == "get":
                    runner.plan = comparing
                    turn(runner, name)
                    flush(large_path)
                # A client that compares is slow, which changes the servers' work.
                runner.plan = Plan(seconds=1.0, deadline_s=300)
            results, large = measure(stores, runners, name, large_path), BY_NAME[name].large
            add(rates, label, [one.mb_s if large else one.ops_s for one in results])
            add(by_cpu, label, [one.mb_per_cpu_s if large else one.ops_per_cpu_s for one in results])
    record_property(f"per second: {' | '.join(stores)}", "\n".join(rates))
    record_property(f"per CPU-second: {' | '.join(stores)}", "\n".join(by_cpu))
    record_property("load of the machine", os.getloadavg())


@contextmanager
def feature_clusters(directory: Path) -> Iterator[dict[str, ClusterWorld]]:
    """A cluster without any feature, and one for each."""
    (master := directory / "master").write_text(secrets.token_hex(32))
    master.chmod(0o600)
    kinds = {
        "plain": {},
        "TLS": {"tls": "auto"},
        "encryption": {"environment": {"ATOLL_ENCRYPTION_KEY_FILE": str(master)}},
        "versions": {},
        "code 2+1": {},
        "backup": {},
    }
    with ExitStack() as running:
        yield {
            name: running.enter_context(ClusterWorld(directory / str(at), executed=True, **options))
            for at, (name, options) in enumerate(kinds.items())
        }


def test_what_each_feature_costs(large_path: Path, record_property: Figure) -> None:
    """Prints requests or MB per CPU-second: of the plain cluster, and of the others as a share of that."""
    with feature_clusters(large_path) as worlds, MachineWorld(large_path / "four", 3, 4, options=()) as four:
        succeed(worlds["encryption"], "encryption", "on")
        worlds["code 2+1"].set_code("2+1")
        stores = {feature: Servers.of(world) for feature, world in worlds.items()}
        stores["four disks"] = Servers(
            [Account(one.s3_url, ACCESS, SECRET) for one in four.machines],
            [one.peer_pid(disk) for one in four.machines for disk in range(4)],
        )
        assert b"AES256" in stores["encryption"].accounts[0].do("GET", BUCKET, {"encryption": ""}).body
        stores["versions"].accounts[0].do("PUT", BUCKET, {"versioning": ""}, VERSIONING)
        succeed(worlds["backup"], *Target.folder(large_path / "usb").add)
        runners = {feature: one.runner(Plan(seconds=1.0, deadline_s=300)) for feature, one in stores.items()}

        def rate(feature: str, name: str) -> float:
            before_s = stores[feature].cpu_s()
            done = turn(runners[feature], name)
            if BY_NAME[name].kind == "put":
                time.sleep(LINGER_S)
                if feature == "backup":
                    catch_up(worlds[feature])
            amount = done.moved_bytes / 1e6 if BY_NAME[name].large else done.ops
            return amount / (stores[feature].cpu_s() - before_s)

        for name, label in OBJECTS.items():
            for runner in runners.values():
                turn(runner, name)
            catch_up(worlds["backup"])
            let_rest(stores)
            plain, *others = in_turns(*(partial(rate, feature, name) for feature in stores))
            shares = [
                f"{feature} {one / plain:.0%}" for feature, one in zip([*stores][1:], others, strict=True)
            ]
            record_property(label, f"plain {number(plain)}, {', '.join(shares)}")
    record_property("load of the machine", os.getloadavg())


def in_pairs(
    clusters: Sequence[Servers], runners: Sequence[Runner], name: str, pairs: int
) -> list[list[float]]:
    """For every two pairs of turns, the requests per CPU-second of both clusters. A cluster's time includes the other's
    turns, in which it finishes what it has put off."""
    rates = []
    for pair in range(0, pairs, 2):
        before = [one.cpu_s() for one in clusters]
        done = [0, 0]
        for at in (0, 1, 1, 0) if pair % 4 else (1, 0, 0, 1):
            done[at] += turn(runners[at], name).ops
        rates.append(
            [ops / (one.cpu_s() - then) for ops, one, then in zip(done, clusters, before, strict=True)]
        )
    return rates


def test_small_requests_beside_an_earlier_version(large_path: Path, record_property: Figure) -> None:
    """Prints the requests per CPU-second as a share of the last release's, with twice the standard error of that share."""
    earlier = earlier_code(large_path / "code")
    with (
        ClusterWorld(large_path / "old", code=earlier, executed=True) as old,
        ClusterWorld(large_path / "new", executed=True) as new,
    ):
        assert runs(old, 0, earlier) and runs(new, 0, None)
        clusters = [Servers.of(old), Servers.of(new)]
        runners = [one.runner(Plan(seconds=0.3, deadline_s=300)) for one in clusters]
        in_pairs(clusters, runners, "s3-get-4k", 2 * WARM_PAIRS)  # a start leaves work behind
        for name, pairs in PAIRS.items():
            in_pairs(clusters, runners, name, WARM_PAIRS)
            rates = in_pairs(clusters, runners, name, pairs)
            shares = [now / then for then, now in rates]
            then, now = map(mean, zip(*rates, strict=True))
            error = 2 * stdev(shares) / len(shares) ** 0.5
            record_property(
                name, f"{RELEASE} {then:,.0f}, now {now:,.0f} per CPU-second: {now / then:.1%} ± {error:.1%}"
            )
    record_property("load of the machine", os.getloadavg())
