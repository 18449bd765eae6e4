"""What compression saves and costs with real files, beside a bucket without it (docs/benchmarks.md)."""

import gzip
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median

import botocore
import pytest

from tests.support.cluster.steps import storage
from tests.support.cluster.throughput import LINGER_S, exact_cpu_s
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.effort import few

pytestmark = pytest.mark.figures

TURNS = few(3, 7)
TURN_BYTES = 40_000_000
BUCKETS = ("plain", "packed")


def logs() -> list[bytes]:
    return [Path(name).read_bytes() for name in ("/var/log/dpkg.log", "/var/log/apt/term.log")]


def json_files() -> list[bytes]:
    """The descriptions of AWS's services whose names begin with s."""
    files = sorted(Path(botocore.__file__).parent.glob("data/s*/*/service-2.json.gz"))
    return [text for file in files if len(text := gzip.decompress(file.read_bytes())) > 24 * 1024]


def random_bytes() -> list[bytes]:
    """As large as photos, which do not shrink either."""
    return [os.urandom(1_000_000) for _ in range(10)]


@pytest.mark.parametrize(("files", "most"), [(logs, 0.25), (json_files, 0.25), (random_bytes, 1.001)])
def test_space_and_cpu_beside_a_plain_bucket(
    large_path: Path,
    record_property: Callable[[str, object], None],
    files: Callable[[], list[bytes]],
    most: float,
) -> None:
    bodies, serial = files(), count(1)
    assert bodies, "run `make test-deps`"
    bodies *= -(-TURN_BYTES // sum(map(len, bodies)))
    with (
        ClusterWorld(large_path, options=FEW, executed=True) as world,
        world.client() as client,
        ThreadPoolExecutor(4) as threads,
    ):
        pids = [world.pid(peer) for peer in range(3)]

        def put(bucket: str, turn: int, at: int) -> None:
            number = next(serial)  # shifts all chunks, so that none is stored already
            client.put(bucket, f"{turn}/{at}", b"%d" % number + b" " * (number % 997) + bodies[at])

        def get(bucket: str, turn: int, at: int) -> None:
            assert client.get(bucket, f"{turn}/{at}").read().endswith(bodies[at])

        def cpu_s(work: Callable[[int], None]) -> float:
            began_s = exact_cpu_s(pids)
            list(threads.map(work, range(len(bodies))))
            time.sleep(LINGER_S)
            return exact_cpu_s(pids) - began_s

        for bucket in BUCKETS:
            client.create_bucket(bucket)
        client.set_bucket_setting("packed", "compression", {"compressed": True})
        stored, shares = dict.fromkeys(BUCKETS, 0), []
        for work in (put, get):
            used_s: dict[str, list[float]] = {bucket: [] for bucket in BUCKETS}
            for turn in range(TURNS + 1):
                for bucket in BUCKETS[:: 1 if turn % 2 else -1]:
                    before = storage(world, 0)["live_bytes"]
                    used_s[bucket].append(cpu_s(partial(work, bucket, turn)))
                    stored[bucket] += storage(world, 0)["live_bytes"] - before
            plain_s, packed_s = (used_s[bucket][1:] for bucket in BUCKETS)  # the first turn warms up
            rates = [round(sum(map(len, bodies)) / 1e6 / median(one)) for one in (plain_s, packed_s)]
            ratios = sorted(packed / plain for plain, packed in zip(plain_s, packed_s, strict=True))
            shares.append(median(ratios))
            record_property(f"{work.__name__}, MB per CPU-second: plain, compressed", rates)
            record_property(
                f"{work.__name__}, CPU of compressed by plain: least, median, most",
                [round(one, 3) for one in (ratios[0], median(ratios), ratios[-1])],
            )
    cells = (f"{100 * share:.0f} %" for share in (stored["packed"] / stored["plain"], *shares))
    record_property("space, CPU of a put, CPU of a get", f"| {' | '.join(cells)} |")
    record_property("load of the machine", os.getloadavg())
    assert stored["packed"] <= most * stored["plain"]
