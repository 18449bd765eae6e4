"""What a rewind costs against copying the same keys within the cluster (docs/benchmarks.md)."""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import uvloop

from atoll.client import AsyncClient
from tests.support.api.rewinds import Drive, now
from tests.support.cluster.throughput import store_small
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tools.lab.bench.target import cpu_of_pid

KEYS = few(1_500, 100_000)
CLIENTS = 32


@pytest.mark.figures
def test_a_rewind_of_many_keys_beside_copying_them(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    keys = [f"k/{number:06}" for number in range(KEYS)]
    with ClusterWorld(tmp_path, 1, replicas=1) as world, world.client() as client:

        @contextmanager
        def measured(what: str) -> Iterator[None]:
            began_s, before_s = time.monotonic(), cpu_of_pid(world.pid(0)) or 0.0
            yield
            used_s = (cpu_of_pid(world.pid(0)) or 0.0) - before_s
            record_property(what, f"{used_s:.1f} CPU-seconds in {time.monotonic() - began_s:.0f} s")

        async def copy_all() -> None:
            async def copy(names: Iterator[str]) -> None:
                for key in names:
                    await copying.copy("one", key, "two", key)

            access, secret = world.credentials
            async with AsyncClient(world.api_url(), access_key=access, secret_key=secret) as copying:
                await asyncio.gather(*map(copy, [iter(keys)] * CLIENTS))

        drive, _ = Drive.versioned(world, "one"), Drive.versioned(world, "two")
        store_small(world, "one", keys, 1024)
        then = now()
        with measured("copy"):
            uvloop.run(copy_all())
        client.delete_many("one", keys)
        with measured("preview"):
            as_of, _ = drive.run(then)
        with measured("rewind"):
            drive.run(then, as_of=as_of)
        assert list(drive.etags()) == keys
