"""The forecast and the graph of the used space, with real peers and a real browser."""

import json
import random
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import msgpack
import pytest

from peer.health.status.timeline import growth
from peer.replication import meta
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.console.steps import PASSWORD, enter
from tests.support.waiting import wait_until

MIB = 1 << 20


def give_past(world: ClusterWorld, index: int) -> None:
    """Give one peer the samples of 20 days, with one MiB more on each."""
    samples = [(int(time.time()) - (21 - day) * growth.DAY_S, day * MIB) for day in range(1, 21)]
    table, key, value = meta.write(growth.KEY, msgpack.packb(samples))
    world.stop(index)
    with closing(sqlite3.connect(world.place(index).directory / "rows" / "atoll.db")) as database, database:
        database.execute(f"INSERT OR REPLACE INTO {table} VALUES (?, ?)", (key, value))
    world.restart(index)


@pytest.mark.slow
def test_the_forecast_outlives_the_peer_that_had_the_samples(tmp_path: Path) -> None:
    """Goal (GROW-3). The page shows the forecast, and a bar for each day. Every worker has a title."""
    with ClusterWorld(tmp_path, 3, environment={"ATOLL_CAPACITY": "200MB"}) as world:
        operator = {"name": "olga", "password": PASSWORD, "role": "operator"}
        assert world.call("POST", "/v1/users", json.dumps(operator).encode()).status == 201
        with world.client() as client:
            client.create_bucket("films")
            client.put("films", "a", random.Random(1).randbytes(21 * MIB))
        assert "full_in_days" not in world.json_of("/v1/cluster")["room"]
        give_past(world, 2)

        def has_stored() -> bool:
            place = world.place(0).directory / "rows" / "atoll.db"
            with closing(sqlite3.connect(f"file:{place}?mode=ro", uri=True)) as database:
                row = dict(database.execute(f"SELECT * FROM {meta.TABLE}")).get(growth.KEY)
            return row is not None and len(msgpack.unpackb(meta.value_of(growth.KEY, row))) > 20

        wait_until(has_stored, "the first peer stores the samples", 3 * growth.LOOK_S)
        assert "full in about 170 days" in world.atoll("status").stdout
        world.kill(2)
        world.stop(0)
        world.restart(0)
        with browsers() as browser, page_of(browser, f"{world.api_url()}/admin") as page:
            enter(page, "olga")
            until(page, "full in about 170 days", ".said")
            until(page, "21 MiB today, grows by about 1.0 MiB a day", ".growth")
            assert page.locator(".growth li").count() == 21
            assert not (found := violations(page)), found

            titled = page.evaluate(
                """async () => {
                  const { src } = document.querySelector("script[type=module]");
                  return Object.keys((await import(new URL("control/repair/work.js", src))).WORK);
                }"""
            )
            assert {one["worker"] for one in world.json_of("/v1/cluster/workers")["workers"]} <= set(titled)
