"""Three homes with two disks each, on shaped lines. Real processes."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from atoll.client import Client
from tests.support.cluster.machine_world import Machine
from tests.support.network.homes import in_homes, internet
from tests.support.released.earlier import earlier_code

slow = pytest.mark.slow


def put_at_once(machine: Machine, count: int, size: int) -> dict[str, bytes]:
    """Without a client's retries."""
    files = {os.urandom(4).hex(): os.urandom(size) for _ in range(count)}
    with ThreadPoolExecutor(count) as pool:
        answers = pool.map(
            lambda key: machine.call("PUT", f"/v1/buckets/box/objects/{key}", files[key], 300), files
        )
        assert {answer.status for answer in answers} <= {200, 201}
    return files


def read(client: Client, files: dict[str, bytes]) -> bool:
    with ThreadPoolExecutor(len(files)) as pool:
        return all(pool.map(lambda key: client.get("box", key).read() == files[key], files))


@pytest.mark.parametrize(
    ("round_trip_s", "code"),
    [(0, "off"), pytest.param(0.04, "off", marks=slow), pytest.param(0.04, "4+2", marks=slow)],
)
def test_confirmed_files_survive_the_loss_of_the_home_that_took_them(
    tmp_path: Path, round_trip_s: float, code: str
) -> None:
    """Goal (SPREAD-1), also on a line that is slow without being far, and for the copies that a code falls back to."""
    with (
        internet(mbit=10, round_trip_s=round_trip_s) as net,
        in_homes(tmp_path, net, options=["--code", code]) as world,
        world.client(1, pin=True) as elsewhere,
    ):
        elsewhere.create_bucket("box")
        if code != "off":
            net.drop(2)
        files = put_at_once(world.machines[0], 6, 700_000)
        net.drop(0)
        world.machines[0].kill()
        net.restore(2)
        net.shape(1000)
        assert read(elsewhere, files)


@slow
@pytest.mark.parametrize(("code", "most"), [("off", 2.5), ("4+2", 1.4)])
def test_many_large_uploads_pass_a_slow_line_without_a_refusal_or_a_second_try(
    tmp_path: Path, code: str, most: float
) -> None:
    with internet(mbit=10) as net, in_homes(tmp_path, net, options=["--code", code]) as world:
        with world.client(0, pin=True) as client:
            client.create_bucket("box")
        before = net.sent_bytes()
        files = put_at_once(world.machines[0], 12, 5_000_000)
        world.wait_healthy()
        assert net.sent_bytes() - before < most * sum(map(len, files.values()))


@slow
def test_the_slowest_home_does_not_pace_the_others(tmp_path: Path) -> None:
    with internet(mbit=50) as net, in_homes(tmp_path, net, options=["--code", "off"]) as world:
        with world.client(0, pin=True) as client:
            client.create_bucket("box")
        net.shape(1, 2, down=True)
        before = net.sent_bytes(0)
        files = put_at_once(world.machines[0], 8, 20_000_000)
        assert net.sent_bytes(0) - before < 1.5 * 160e6, "most third copies are left for later"
        net.shape(1000, 2, down=True)
        net.shape(1000)
        world.wait_healthy()
        with world.client(2, pin=True) as slowest:
            assert read(slowest, files)


@slow
@pytest.mark.parametrize("code", ["off", "4+2"])
def test_homes_are_upgraded_one_by_one(tmp_path: Path, code: str) -> None:
    earlier = {"PYTHONPATH": str(earlier_code(tmp_path / "earlier"))}
    with internet(mbit=50) as net:
        world, files = in_homes(tmp_path, net, options=["--code", code]), {}
        today = dict(world.machines[0].environment)
        for machine in world.machines:
            machine.environment |= earlier
        with world:
            with world.client(0) as client:
                client.create_bucket("box")
            for machine in world.machines:
                assert "+" in machine.json_of("/v1/cluster")["peer"]["version"] and machine.stop() == 0
                files |= put_at_once(world.machines[world.machines.index(machine) - 1], 2, 600_000)
                machine.environment = today
                machine.start()
                world.wait_healthy()
                for writer in world.machines:
                    files |= put_at_once(writer, 1, 5_000_000) | put_at_once(writer, 3, 50_000)
                for home in net.homes:
                    with world.client(home, pin=True) as client:
                        assert read(client, files)
