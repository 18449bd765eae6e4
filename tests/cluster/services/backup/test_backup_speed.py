"""What a backup costs, beside something else in the same run (docs/benchmarks.md)."""

import re
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from statistics import median

import pytest
import uvloop

from peer.services.backup.target.opening import open_store
from peer.services.backup.target.store import Address, Credentials
from tests.support.backup.drills import Target, succeed
from tests.support.cluster.throughput import (
    BUCKET,
    LINGER_S,
    Servers,
    catch_up,
    in_turns,
    proc_sum,
    store_small,
    wait_for,
)
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.importing import other_stores
from tests.support.s3.comparison import Account
from tools.lab.bench.workloads import LARGE, LARGE_CLIENTS

pytestmark = pytest.mark.figures
Record = Callable[[str, object], None]
ROUNDS = few(1, 3)
SMALL = few(100, 400)
"""Objects of 4 KiB in a round."""
LARGE_MB = LARGE_CLIENTS * LARGE / 1e6
SIZES = (few(200, 2_000), few(400, 8_000))
IDLE_S = few(2, 40)


@pytest.fixture(params=("folder", "minio"))
def target(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Target]:
    (home := tmp_path / "target").mkdir()
    with ExitStack() as running:
        if request.param == "folder":
            yield Target.folder(home)
        else:
            yield Target.bucket(home, running.enter_context(other_stores.minio(home)))


def cpu_of(servers: Servers, *acts: Callable[[], object]) -> float:
    before_s = servers.cpu_s()
    for act in acts:
        act()
    return servers.cpu_s() - before_s


def record_medians(record: Record, figures: dict[str, list[float]]) -> None:
    for name, found in figures.items():
        record(name, f"{median(found):,.1f} ({min(found):,.1f} to {max(found):,.1f})")


def test_puts_with_and_without_a_backup(target: Target, tmp_path: Path, record_property: Record) -> None:
    """Two clusters of three peers take turns."""
    figures: dict[str, list[float]] = defaultdict(list)
    serial = count()
    with (
        ClusterWorld(tmp_path / "a") as bare,
        ClusterWorld(tmp_path / "b") as world,
        world.client() as client,
    ):
        without, backed = Servers.of(bare), Servers.of(world)
        succeed(world, *target.add)

        def put(where: ClusterWorld, name: str) -> None:
            done = store_small(where, BUCKET, [f"small/{next(serial)}" for _ in range(SMALL)])
            figures[f"4 KiB a second, {name}"].append(done.ops / done.elapsed_s)
            time.sleep(LINGER_S)

        def resume() -> None:
            client.command_workers("resume", "backup")
            wait_for(lambda: client.backups()[0].state != "failing", "the copying begins")

        for one in (bare, world):
            store_small(one, BUCKET, [f"warm/{number}" for number in range(64)])
        catch_up(world)
        for _ in range(ROUNDS):
            figures["4 KiB, no backup"].append(SMALL / cpu_of(without, lambda: put(bare, "no backup")))
            client.command_workers("pause", "backup")
            paused_s = cpu_of(backed, lambda: put(world, "paused"))
            rest_s = cpu_of(backed, resume, lambda: put(world, "catching up"), lambda: catch_up(world))
            figures["4 KiB, with the copying"].append(2 * SMALL / (paused_s + rest_s))
            began_s = time.monotonic()
            client.put(BUCKET, "one", b"x")
            catch_up(world)
            figures["from a put to its claim, s"].append(time.monotonic() - began_s)
        for _ in range(ROUNDS):
            figures["MB, no backup"].append(without.put())
            client.command_workers("pause", "backup")
            paused = backed.put()
            figures["MB leaving"].append(
                leaving := LARGE_MB / cpu_of(backed, resume, lambda: catch_up(world))
            )
            figures["MB, with the copying"].append(1 / (1 / paused + 1 / leaving))
            figures["MB got by clients"].append(backed.get(1))
    record_medians(record_property, figures)


def test_an_idle_backup_and_puts_beside_a_paused_one(tmp_path: Path, record_property: Record) -> None:
    with ClusterWorld(tmp_path / "a") as bare, ClusterWorld(tmp_path / "b") as world:
        both = {"no backup": Servers.of(bare), "backup": Servers.of(world)}
        succeed(world, *Target.folder(tmp_path / "target").add)
        catch_up(world)
        time.sleep(IDLE_S / 2)
        before = [servers.cpu_s() for servers in both.values()]
        time.sleep(IDLE_S)
        for (name, servers), before_s in zip(both.items(), before, strict=True):
            record_property(
                f"{name}, CPU-seconds a day", round((servers.cpu_s() - before_s) * 86_400 / IDLE_S)
            )
        with world.client() as client:
            client.command_workers("pause", "backup")
        serial = count()

        def small(where: ClusterWorld, servers: Servers) -> float:
            keys = [f"small/{next(serial)}" for _ in range(2 * SMALL)]
            return len(keys) / cpu_of(
                servers, lambda: store_small(where, BUCKET, keys), lambda: time.sleep(LINGER_S)
            )

        without, backed = both.values()
        for name, rates in (
            ("4 KiB", in_turns(lambda: small(bare, without), lambda: small(world, backed), rounds=few(1, 7))),
            ("MB", in_turns(without.put, backed.put, rounds=ROUNDS)),
        ):
            record_property(
                name, f"no backup {rates[0]:.0f}, paused {rates[1]:.0f}: {rates[1] / rates[0]:.0%}"
            )


def test_a_first_copy_and_a_comparison_at_two_sizes(tmp_path: Path, record_property: Record) -> None:
    """One peer, and another Atoll as the target. A check is the daily comparison and a sample of 200 keys."""
    with (
        ClusterWorld(tmp_path / "a", 1, replicas=1, executed=True) as world,
        ClusterWorld(tmp_path / "b", 1, replicas=1) as other,
        world.client() as client,
    ):
        servers, account = Servers.of(world), Account(other.place(0).s3_url, *other.credentials)

        def requests() -> int:
            lines = re.findall(
                r'(?m)^atoll_http_requests_total{api="s3".* (\S+)',
                other.call("GET", "/metrics").body.decode(),
            )
            return round(sum(map(float, lines)))

        def measure(what: str, *acts: Callable[[], object]) -> None:
            Path(f"/proc/{world.pid(0)}/clear_refs").write_text("5")  # resets the peak
            asked, before = requests(), proc_sum(servers.pids, "status", "VmRSS") >> 10
            used_s = cpu_of(servers, *acts)
            peak = proc_sum(servers.pids, "status", "VmHWM") >> 10
            record_property(
                what, f"{used_s:.2f} CPU-s, {requests() - asked} requests, RSS {before} to {peak} MiB"
            )

        def check() -> None:
            asked = client.check_backup("offsite").raw["check"]["asked"]
            wait_for(
                lambda: (now := client.backups()[0].raw["check"])["asked"] >= asked and now["ended"],
                "a check",
            )

        async def list_target(address: str) -> None:
            store = open_store(Address.parse(address), Credentials(*other.credentials))
            async for _ in store.list(f"{BUCKET}/"):
                pass
            await store.close()

        for stored, size in zip((0, *SIZES), SIZES, strict=False):
            target = Target.bucket(tmp_path / f"target-{size}", account, f"copy-{size}")
            store_small(world, BUCKET, (f"small/{number}" for number in range(stored, size)))
            measure(
                f"{size}: first copy", lambda add=target.add: succeed(world, *add), lambda: catch_up(world)
            )
            measure(f"{size}: check", check)
            measure(f"{size}: listing the cluster", lambda: list(client.versions(BUCKET)))
            asked, before_s = requests(), time.process_time()
            uvloop.run(list_target(target.address))
            record_property(
                f"{size}: listing the target",
                f"{time.process_time() - before_s:.2f} CPU-s, {requests() - asked} requests",
            )
            client.remove_backup("offsite")
