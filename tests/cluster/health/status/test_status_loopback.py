"""Goal: a machine that listens on loopback gets a second one by doing what status says. Only then can it invite."""

import json
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import ACCESS, SECRET
from tests.support.cluster.world import FEW
from tests.support.drill.rig import SHAPES, DrillRig, Host
from tests.support.waiting import wait_until


class Unstarted(DrillRig):
    def found(self, hosts: list[Host]) -> None:
        pass


@pytest.mark.outside
@pytest.mark.parametrize("shape", ["single", "mirror"])
def test_a_machine_on_loopback_gets_a_second_one(tmp_path: Path, shape: str) -> None:
    with Unstarted(tmp_path, SHAPES[shape], own_certificates=False) as rig:
        rig.build()
        first, second = rig.hosts[0], rig.new_host()
        for host in rig.hosts:
            host.options = ["--encryption-key-file", str(tmp_path / "master.key")]
            host.environment["DRILL_NAME"] = host.name

        (tmp_path / "etc/atoll").mkdir(parents=True)
        (tmp_path / "etc/atoll/atoll.toml").touch()
        own_etc = f'mount -t overlay overlay -o lowerdir={tmp_path}/etc:/etc /etc && exec "$@"'
        first.within = ["unshare", "--mount", "sh", "-c", own_etc, "sh"]
        first.environment |= {"INVOCATION_ID": "1", "ATOLL_CONFIG": "/etc/atoll/atoll.toml"}  # as the unit

        def curl(path: str, *options: str) -> str:
            assert first.running, first.log
            within = ["ip", "netns", "exec", rig.network.namespace(first.index)]
            request = ["-H", f"Authorization: Bearer {ACCESS}:{SECRET}", f"http://127.0.0.1:7401{path}"]
            command = [*within, "curl", "-fs", "--noproxy", "*", *options, *request]
            return subprocess.run(command, capture_output=True, text=True, check=False).stdout

        first.start(*FEW)
        wait_until(lambda: curl("/v1/buckets/kept", "-XPUT"), "a bucket is made")
        assert curl("/v1/buckets/kept/objects/a", "-XPUT", "-d", "before")
        command = json.loads(curl("/v1/cluster"))["add_machine"].split("`")[1]
        key = shutil.copy(first.disks[0] / "cluster.key", tmp_path / "copied.key")
        for blank, value in {"THIS-HOST": first.host, "NEW-HOST": second.host, "FILE": str(key)}.items():
            assert blank in command
            command = command.replace(blank, value)
        first.stop()
        for host in rig.hosts:
            host.start(*shlex.split(command)[3:])
            wait_until(
                lambda host=host: rig.call(host, "GET", "/ready", trusting=True).status == 200, "ready"
            )
        shutil.copy(first.disks[0] / "ca.pem", tmp_path)

        def has_grown() -> bool:
            cluster = rig.call(second, "GET", "/v1/cluster").json
            return cluster["verdict"] == "healthy" and len(cluster["nodes"]) == 2 * len(first.disks)

        wait_until(has_grown, "all disks are members")
        assert rig.call(second, "GET", "/v1/buckets/kept/objects/a").body == b"before"
        machines = rig.call(first, "GET", "/v1/cluster").json["machines"]["each"]
        assert len(machines) == 2 and first.name in [machine["name"] for machine in machines]
        assert (
            f"`ssh root@{first.host} atoll setup"
            in rig.call(second, "GET", "/v1/cluster").json["add_machine"]
        )
