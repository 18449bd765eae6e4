"""What S3 clients without retries see of Atoll, MinIO and Garage: while nodes fail, and when they all write one key.

    make test-figures ONLY=tests/cluster/tools/test_bench_availability.py

prints the tables of docs/benchmarks.md. `-k` selects stores, and the parts `faults` and `one_key`.
"""

import signal
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from statistics import mean

import pytest

from tests.support.cluster.ring_changes import RingWorld, wait_settled
from tests.support.cluster.throughput import own_network
from tests.support.effort import few
from tests.support.importing.other_stores import VERSIONING, GarageNodes, MinioNodes
from tests.support.s3.comparison import Account
from tests.support.s3.unretried import (
    BUCKET,
    LARGE_BYTES,
    SMALL_BYTES,
    Traffic,
    clients,
    fill,
    overwrite,
    use_new_key,
)
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.figures, pytest.mark.parametrize("store", ["Atoll", "MinIO", "Garage"])]

HOSTS = ("198.18.0.1", "198.18.0.2", "198.18.0.3")
OBJECTS, CLIENTS, PAUSE_S = few(30, 500), 4, 0.05
DEAD_S, FROZEN_S, AFTER_S, WRITING_S = few(2, 10), few(2, 20), few(1, 2), few(1, 4)
MINIO_REST_S = 16
"""If a node of MinIO stops soon after another has started, requests fail although its health check allowed the stop."""
FAULTS = ("event", "store", "requests", "failed", "longest wait, ms")
ONE_KEY = ("one key", "store", "puts a second", "requests", "failed", "mean wait, ms", "longest wait, ms")
Tables = dict[tuple[str, ...], dict[str, list[tuple[object, ...]]]]
"""Rows by heading and first cell, so that the stores appear next to each other."""


class AtollNodes(RingWorld):
    members = 3

    @property
    def accounts(self) -> list[Account]:
        return [Account(place.s3_url, *self.credentials) for place in self.layout.places]

    def wait_healthy(self) -> None:
        for node in range(self.members):
            self.wait_ready(node)
        wait_settled(self, list(range(self.members)), self.members)

    def join(self) -> None:
        self.start(3)
        self.members = 4

    def leave(self) -> None:
        done = self.atoll("node", "remove", "peer-4", "--confirm", "peer-4")
        assert done.returncode == 0, done.stderr
        wait_until(lambda: not self.running(3), "the removed peer ends")
        self.members = 3


Nodes = AtollNodes | MinioNodes | GarageNodes


@pytest.fixture
def nodes(store: str, large_path: Path) -> Iterator[Nodes]:
    with own_network(*HOSTS), ExitStack() as running:
        if store == "Atoll":
            started = running.enter_context(AtollNodes(large_path, 4, 3, executed=True))
        elif store == "MinIO":
            started = MinioNodes(running, large_path, HOSTS)
        else:
            started = GarageNodes(running, large_path)
        started.wait_healthy()
        started.accounts[0].do("PUT", BUCKET)
        wait_until(
            lambda: all(account.send("GET", BUCKET).status == 200 for account in started.accounts[:3]),
            "all nodes know the bucket",
        )
        yield started


@pytest.fixture(scope="module")
def tables(pytestconfig: pytest.Config) -> Iterator[Tables]:
    collected: Tables = defaultdict(lambda: defaultdict(list))
    yield collected
    with pytestconfig.pluginmanager.getplugin("capturemanager").global_and_fixture_disabled():
        for heading, groups in collected.items():
            rows = [(label, *cells) for label, group in groups.items() for cells in group]
            print("\n")
            for row in (heading, ["---"] * len(heading), *rows):
                print(f"| {' | '.join(map(str, row))} |")


def failed(traffic: Traffic) -> str:
    codes = Counter(failure.code for failure in traffic.failures)
    return ", ".join(f"{count:,} {code}" for code, count in codes.most_common()) or "0"


def ms(seconds: float) -> str:
    return f"{1000 * seconds:,.0f}"


def test_faults(
    store: str, nodes: Nodes, tables: Tables, record_property: Callable[[str, object], None]
) -> None:
    def restart(node: int) -> None:
        nodes.stop(node)
        nodes.start(node)

    def kill(node: int) -> None:
        nodes.kill(node)
        time.sleep(DEAD_S)
        nodes.start(node)

    def freeze(node: int) -> None:
        nodes.signal(node, signal.SIGSTOP)
        time.sleep(FROZEN_S)
        nodes.signal(node, signal.SIGCONT)

    def measure(label: str, event: Callable[[int], None], *victims: int) -> None:
        total = Traffic()
        for victim in victims:
            if store == "MinIO" and label != "none":
                time.sleep(MINIO_REST_S)
            others = [nodes.accounts[node] for node in range(3) if node != victim]
            with clients(others, [use_new_key] * CLIENTS, PAUSE_S) as traffic:
                traffic.wait_for(2)
                event(victim)
                nodes.wait_healthy()
                time.sleep(AFTER_S)
            total.callers += traffic.callers
        waits_s = total.waits_s
        tables[FAULTS][label].append((store, f"{len(waits_s):,}", failed(total), ms(max(waits_s))))
        if total.failures:
            record_property(label, str(total))

    keys = fill(nodes.accounts[0], OBJECTS)
    measure("none", lambda _: None, 2)
    measure("each node is restarted in turn", restart, 0, 1, 2)
    measure(f"one is killed, and started after {DEAD_S} s", kill, 2)
    measure(f"one is frozen for {FROZEN_S} s", freeze, 2)
    if store != "MinIO":  # it grows and shrinks only by whole pools, with a restart of all servers
        measure("a fourth joins", lambda _: nodes.join(), 3)
        measure("the fourth leaves", lambda _: nodes.leave(), 3)
    for key in keys:
        nodes.accounts[2].do("GET", f"{BUCKET}/{key}")


def test_one_key(
    store: str, nodes: Nodes, tables: Tables, record_property: Callable[[str, object], None]
) -> None:
    sizes = {"4 KiB": SMALL_BYTES, "100 kB": LARGE_BYTES}
    for kind in ["plain"] if store == "Garage" else ["plain", "with versions"]:
        if kind != "plain":
            nodes.accounts[0].do("PUT", BUCKET, {"versioning": ""}, VERSIONING)
        with clients(nodes.accounts[:3], [use_new_key] * 3) as warm_up:
            warm_up.wait_for(5)
        for size, writers in product(sizes, (2, 8, 32)):
            # Each row has its own key, so that the versions of earlier rows do not slow it down.
            label, began_s = f"{kind}, {size}, {writers} writers", time.monotonic()
            with clients(nodes.accounts[:3], [overwrite(sizes[size], label)] * writers) as traffic:
                time.sleep(WRITING_S)
            waits_s = traffic.waits_s
            rate = (len(waits_s) - len(traffic.failures)) / (time.monotonic() - began_s)
            tables[ONE_KEY][label].append(
                (
                    store,
                    f"{rate:,.0f}",
                    f"{len(waits_s):,}",
                    failed(traffic),
                    ms(mean(waits_s)),
                    ms(max(waits_s)),
                )
            )
            if traffic.failures:
                record_property(label, str(traffic))
