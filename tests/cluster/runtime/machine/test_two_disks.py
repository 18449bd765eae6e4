"""Six ext4 disks at 4+2, of which two fail under load: what `status` has said before is true (LOSS-1, LOSS-2)."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.ledgers import NUMBER, Ledger, check_ledgers
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.tools import MIB, Writer, content, exists, listing
from tests.support.cluster.world import FEW
from tests.support.faults.loop_disks import Shelf, cut_off
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

HEALS_S = 300.0
SIZES = {"inline/": 3000, "copied/": 100_000, "coded/": MIB // 2}


@pytest.fixture
def shelf(tmp_path: Path) -> Iterator[Shelf]:
    with Shelf(tmp_path) as made:
        yield made


@pytest.fixture
def world(tmp_path: Path, shelf: Shelf) -> Iterator[MachineWorld]:
    with MachineWorld(tmp_path, disks=6, options=[*FEW, "--code", "4+2"], start=False) as made:
        machine = made.machines[0]
        machine.options.remove("--trial")
        for disk in machine.disks:
            shelf.new(disk)
        machine.start()
        whole(made, survives=1)
        with made.client() as client:
            client.create_bucket("kept")
        yield made


def status(world: MachineWorld, verdict: str, **coding: object) -> Any:
    """Wait until the status has this verdict, and these fields of `coding`."""
    told: dict[str, Any] = {}

    def holds() -> bool:
        told.update(world.machines[0].json_of("/v1/cluster") or {})
        return told.get("verdict") == verdict and coding.items() <= told.get("coding", {}).items()

    wait_until(holds, f"{verdict} with {coding} (see {world.directory})", HEALS_S)
    return told


def whole(world: MachineWorld, survives: int) -> Any:
    return status(world, "healthy", code="4+2", done=True, survives_disks=survives)


def writers_of(world: MachineWorld, stack: ExitStack) -> list[Writer]:
    """Each keeps its own record of what was acknowledged."""
    writers = [
        stack.enter_context(Writer(stack.enter_context(world.client()), "kept", prefix, size=size))
        for prefix, size in SIZES.items()
    ]
    for writer in writers:
        writer.wait_for(10)
    return writers


def fail_two(world: MachineWorld) -> list[Path]:
    """The disks of two owners of the bucket's first object."""
    with world.client() as client:
        owners = {one["name"] for one in client.lookup("kept", "coded/000001")["owners"][:2]}
    disks = [disk for disk in world.machines[0].disks if f"m1-{disk.name}" in owners]
    assert len(disks) == 2
    for disk in disks:
        cut_off(disk)
    return disks


def test_with_three_replicas_two_disks_stop_clients_and_nobody_said_otherwise(
    world: MachineWorld, shelf: Shelf
) -> None:
    plan = world.atoll("ring", "set-code", "4+2", "--plan").stderr
    assert re.search(r"^afterwards +4\+2 .* 1 disk$", plan, re.MULTILINE) and "set-replicas 5" in plan
    for command in ("status", "doctor"):
        shown = world.atoll(command).stdout
        assert "Reads and writes continue if any disk fails" in shown and "set-replicas 5" in shown

    machine = world.machines[0]
    with ExitStack() as stack:
        writers = writers_of(world, stack)
        failed = fail_two(world)
        status(world, "unavailable")
        wait_until(lambda: machine.log.count("Input/output error") >= 2, "both peers have noticed")
        assert machine.call("GET", "/v1/buckets/kept/objects").status == 503
        assert machine.call("GET", "/v1/buckets/kept/objects/coded/000001").status == 503
        for disk in failed:
            shelf.remount(disk)
    assert whole(world, survives=1)["replicas"] == 3
    with world.client() as client:
        for writer, size in zip(writers, SIZES.values(), strict=True):
            # A writer that was refused may have overwritten or deleted its last key without knowing.
            for key, number in list(writer.state.items())[: -1 if writer.failure else None]:
                if number is None:
                    assert not exists(client, "kept", key), key
                else:
                    assert client.get("kept", key).read() == content(number, size), key


def test_with_the_offered_replicas_clients_go_on_and_both_disks_are_replaced(
    world: MachineWorld, shelf: Shelf
) -> None:
    with world.client() as client:
        client.put("kept", NUMBER, b"0")
        with ExitStack() as stack:
            earlier = stack.enter_context(Writer(client, "kept", "earlier/", size=MIB // 2))
            earlier.wait_for(10)
        (command,) = re.findall("`atoll (.*?)`", whole(world, survives=1)["coding"]["offer"])
        assert world.atoll(*command.split(), "--yes").returncode == 0
        told = whole(world, survives=2)
        assert (
            "Reads and writes continue if any 2 disks fail" in told["summary"]["told"]
            and "offer" not in told["coding"]
        )

        with ExitStack() as stack:
            writers = writers_of(world, stack)
            ledgers = [
                stack.enter_context(Ledger(stack.enter_context(world.client()), "kept", who))
                for who in (1, 2)
            ]
            failed = fail_two(world)
            status(world, "degraded", survives_disks=0, as_copies=told["partitions"]["total"])
            for load in (*writers, *ledgers):
                acknowledged = {
                    key for one in writers for key, number in list(one.state.items())[:-1] if number
                }
                assert acknowledged <= {one.key for one in listing(client, "kept")}
                load.wait_for(5)

        def check() -> None:
            for writer in (earlier, *writers):
                assert writer.check(client)
            check_ledgers(client, "kept", ledgers)

        check()
        for disk in failed:
            shelf.unmount(disk)
            shelf.new(disk)
        whole(world, survives=2)
        check()
