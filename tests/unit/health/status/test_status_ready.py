"""The shipped probes pass a machine that only lacks room, and none that cannot serve."""

import asyncio
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from peer.base.stop_notice import StopNotice
from peer.gateway.api.operators import health
from tests.support.status.machines import Machines


def statuses(world: Machines, *waits: str) -> list[int]:
    shared = SimpleNamespace(sibling_is_ready=bool, waits=lambda: waits)
    call: Any = SimpleNamespace(context=SimpleNamespace(cluster=world.view, shared=shared))
    call.request, call.context.stop_notice = SimpleNamespace(headers={}), StopNotice()
    call.context.replica = SimpleNamespace(is_leaving=False)

    async def ask() -> list[int]:
        return [(await health.ready(call, reads=reads)).status for reads in (False, True)]

    return asyncio.run(ask())


@pytest.mark.parametrize("fault", [{"full": "no room"}, {"condition": {"read_only": "EROFS"}}])
def test_only_the_disk_is_excused(fault: dict[str, Any]) -> None:
    world = Machines(1, 1, 1)
    world.more["m1-1"] = fault
    assert statuses(world) == [503, 200]
    assert statuses(world, "starting") == [503, 503]
    world.dead = {"m2-1", "m3-1"}
    assert statuses(world) == [503, 503]


@pytest.mark.parametrize(
    "file",
    [
        "deploy/caddy/Caddyfile",
        "deploy/helm/atoll/templates/statefulset.yaml",
        "docs/websites.md",
        "tools/container/serving.py",
    ],
)
def test_shipped_probes_ask_for_reads(file: str) -> None:
    text = (Path(__file__).parents[4] / file).read_text()
    assert set(re.findall(r"/ready[?=\w]*", text)) == {"/ready?reads=true"}
