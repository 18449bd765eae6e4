"""Real machines whose alerts wait less, and what their webhook was told."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.api.webhook_world import Hook
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.waiting import wait_until

TOLD_S = 240.0
BODY = bytes(range(256)) * 1000


@contextmanager
def hasty(home: Path, machines: int, disks: int = 1) -> Iterator[MachineWorld]:
    with MachineWorld(home, machines, disks, start=False) as world:
        for machine in world.machines:
            machine.module = "tests.support.cluster.alert_world"
        yield world


def start(world: MachineWorld) -> None:
    for machine in world.machines:
        machine.start()
    world.wait_healthy()


def heard_by(hook: Hook) -> list[Any]:
    """Its messages about faults, except a slow disk: on a busy machine any disk is slow for a few seconds."""
    bodies = [got.body for got in hook.got]
    lasting = [
        one | {key: [fault for fault in one[key] if "disk_slow" not in fault] for key in ("begun", "over")}
        for one in bodies
    ]
    return [one for one in lasting if one["begun"] or one["over"]]


def standing(hook: Hook) -> set[str]:
    """The faults that the webhook knows of. Fails if it was told anything twice."""
    known: set[str] = set()
    for body in heard_by(hook):
        assert known.isdisjoint(body["begun"]) and known.issuperset(body["over"]), hook.got
        known = known.union(body["begun"]).difference(body["over"])
    return known


def told(hook: Hook, *faults: str) -> Any:
    """Wait until the webhook knows of exactly these faults, and return its last message."""
    wait_until(lambda: standing(hook) == {*faults}, f"it is told {faults}", TOLD_S)
    return next(reversed(heard_by(hook)), None)


def write(machine: Machine) -> None:
    with suppress(OSError):
        machine.call("PUT", "/v1/buckets/kept")
        machine.call("PUT", "/v1/buckets/kept/objects/a", os.urandom(16) + BODY)
