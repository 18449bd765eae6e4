"""Machines in network namespaces lose their addresses, in ways that the drill does not draw."""

import json
from pathlib import Path

import pytest

from tests.support.drill.faults import new_address
from tests.support.drill.rig import SHAPES, DrillRig, Host
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import run_program

pytestmark = pytest.mark.slow


def wait_healthy(rig: DrillRig, host: Host, advertised: list[str], *, trusting: bool = False) -> None:
    def is_healthy() -> bool:
        answer = rig.call(host, "GET", "/v1/cluster", trusting=trusting)
        if answer.status != 200:
            return False
        assert rig.hosts[1:] or b"--accept-data-loss" not in answer.body
        status = json.loads(answer.body)
        urls = sorted(node["api_url"] for node in status["nodes"])
        return status["verdict"] == "healthy" and urls == sorted(f"https://{one}:7401" for one in advertised)

    wait_until(is_healthy, f"healthy at {advertised}")
    rig.say(f"healthy at {advertised}")


def test_a_mirror_works_without_an_address_and_grows_with_its_old_options(tmp_path: Path) -> None:
    with DrillRig(tmp_path, SHAPES["mirror"], own_certificates=False) as rig:
        rig.build()
        (host,) = rig.hosts
        host.environment["ATOLL_ADVERTISE"] = host.host
        wait_healthy(rig, host, [host.host] * 2)
        addresses = ("ip", "-n", rig.network.namespace(0), "addr")
        run_program(*addresses, "flush", "dev", "eth0")
        wait_until(lambda: "has no address in place of" in host.log, "the loss is noticed")
        host.host = "127.0.0.1"
        assert rig.atoll("mb", "meanwhile", on=host).returncode == 0

        host.host = rig.network.address(10)
        run_program(*addresses, "add", f"{host.host}/24", "dev", "eth0")
        rig.say("a new address")
        wait_healthy(rig, host, [host.host] * 2)
        assert "goes on alone" not in host.log
        rig.new_disk(rig.new_path(host))
        rig.restart(host)
        wait_healthy(rig, host, [host.host] * 3)


def test_machines_that_all_move_find_each_other_by_a_name_in_join(tmp_path: Path) -> None:
    """The first advertises its name, and the second, which is not in the list, its number."""
    names = tmp_path / "hosts"
    with DrillRig(tmp_path, SHAPES["mirror"], own_certificates=False) as rig:
        rig.build()
        first, second = rig.hosts[0], rig.new_host()
        names.write_text(f"{first.host} nas-1\n")
        for host in rig.hosts:
            host.join = ["--join", "nas-1"]
            host.within = [
                "unshare",
                "-m",
                "sh",
                "-c",
                'mount --bind "$0" /etc/hosts && exec "$@"',
                str(names),
            ]
            rig.restart(host)
        wait_healthy(rig, second, ["nas-1", second.host] * 2)
        for host in rig.hosts:
            new_address(rig, host, None)
        names.write_text(f"{first.host} nas-1\n")
        wait_healthy(rig, second, ["nas-1", second.host] * 2)
        wait_healthy(rig, first, ["nas-1", second.host] * 2, trusting=True)
