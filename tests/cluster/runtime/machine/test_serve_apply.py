"""`atoll serve --apply`, with real machines, and boto3 with the key that the file gives."""

import signal
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError

from atoll.errors import NotFound
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.waiting import wait_until

FILE = """
[users.monitoring]
[buckets.loki]
tenant = "monitoring"
shards = 2
quota = "200GB"
[keys.loki]
user = "monitoring"
secret-file = "secret"
read = "loki"
write = "loki"
"""
OLD, NEW = "the first secret", "the second secret"


def give_file(machine: Machine, secret: str, text: str = FILE) -> None:
    (machine.place / "secret").write_text(secret)
    (machine.place / "store.toml").write_text(text)
    machine.environment |= {"ATOLL_APPLY": str(machine.place / "store.toml"), "ATOLL_BUCKETS": "spare"}


def s3_of(machine: Machine, secret: str) -> Any:
    return boto3.client(
        "s3", "us-east-1", endpoint_url=machine.s3_url, aws_access_key_id="loki", aws_secret_access_key=secret
    )


def accepts(machine: Machine, secret: str) -> bool:
    try:
        return bool(s3_of(machine, secret).get_object(Bucket="loki", Key="a")["Body"].read() == b"line")
    except ClientError as error:
        assert error.response["Error"]["Code"] == "SignatureDoesNotMatch"
        return False


@pytest.mark.parametrize("machines", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_machines_are_ready_with_the_file_applied_and_later_starts_undo_nothing(
    tmp_path: Path, machines: int
) -> None:
    with MachineWorld(tmp_path, machines, start=False) as world, world.client() as root:
        first, last = world.machines[0], world.machines[-1]
        for machine in world.machines:
            give_file(machine, OLD)
            machine.start()
        for machine in world.machines:
            s3_of(machine.wait_ready(), OLD).put_object(Bucket="loki", Key="a", Body=b"line")
        assert [one.name for one in root.tenants()] == ["monitoring", "operators"]

        root.delete_bucket("spare")
        root.change_bucket("loki", max_bytes=10**6)
        give_file(first, NEW)
        first.signal(signal.SIGHUP)
        wait_until(lambda: accepts(last, NEW), "the new secret works")
        wait_until(lambda: "key loki: secret changed" in first.log, "the log has the change")
        last.kill()
        give_file(last, OLD)
        last.start().wait_ready()
        assert accepts(last, NEW) and not accepts(last, OLD)
        assert root.buckets() == [] and root.bucket("loki").max_bytes == 10**6
        assert not [one for one in world.machines if OLD in one.log or NEW in one.log]


def test_a_deleted_line_is_a_fault_in_status_of_a_ready_machine(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, start=False) as world, world.client() as root:
        machine = world.machines[0]

        def faults() -> list[str]:
            return [one["message"] for one in root.cluster().raw["warnings"] if one["code"] == "not_applied"]

        give_file(machine, OLD, "[buckets.web]\nshards = 1\npublic = true")
        machine.start().wait_ready()
        machine.kill()
        give_file(machine, OLD, '[buckets.web]\nshards = 1\ntitle = "Web"')
        machine.start().wait_ready()
        wait_until(lambda: "write `public = false`" in str(faults()), "status names the line")
        assert root.bucket("web").title == "Web"
        give_file(machine, OLD, "[buckets.web]\nshards = 1\npublic = false")
        wait_until(lambda: not faults(), "the fault ends")
        with pytest.raises(NotFound):
            root.bucket_setting("web", "policy")


def test_a_mistake_in_the_file_ends_the_start_before_anything_is_written(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, start=False) as world:
        machine = world.machines[0]
        give_file(machine, OLD, FILE.replace("quota", "qouta"))
        assert machine.start().exit_code() == 2
        assert "[buckets.loki]: qouta is unknown; did you mean quota?" in machine.log
        assert not list(machine.disks[0].iterdir())
