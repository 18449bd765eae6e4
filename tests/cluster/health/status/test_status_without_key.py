"""A real machine that starts without its master key."""

from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.waiting import wait_until


@pytest.mark.slow
def test_it_is_never_healthy_although_no_request_has_failed(tmp_path: Path) -> None:
    key = {"ATOLL_ENCRYPTION_KEY": "ab" * 32}
    plain = {"ATOLL_CLUSTER_KEY_FILE": str(tmp_path / "cluster.key")}  # with it, the sealed disk starts
    with MachineWorld(tmp_path, 1, 1, environment=key | plain) as world:
        (machine,) = world.machines
        assert machine.call("PUT", "/v1/buckets/closed").status < 300
        machine.environment = {name: value for name, value in machine.environment.items() if name not in key}

        def says_no() -> bool:
            with suppress(OSError):
                status = machine.call("GET", "/v1/cluster").json
                assert status.get("verdict") != "healthy"
                return "no file can be read" in str(status)
            return False

        for command in ("", f"echo {'cd' * 32}", "false"):
            machine.stop()
            machine.start(*(("--encryption-key-command", command) if command else ()))
            wait_until(says_no, "status says that nothing can be read")
