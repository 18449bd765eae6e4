"""Clients that never retry see no error while three machines restart in turn behind the proxies of deploy/."""

import io
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
import urllib3
from minio import Minio
from obstore.store import S3Store

from tests.support.cluster.machine_world import ACCESS, SECRET, Machine
from tests.support.cluster.tools import MIB, content
from tests.support.deploy.proxy_world import FILES, S3, MachineBackends, Proxy, proxy_for
from tests.support.waiting import wait_until

pytestmark = pytest.mark.outside

BUCKET = "rolling"
SMALL, MEDIUM, LARGE = content(1, 2000), content(2, 300_000), content(3, 6 * MIB)


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MachineBackends]:
    with MachineBackends(tmp_path_factory.mktemp("rolling"), disks=2) as world:
        assert world.machines[0].call("PUT", f"/v1/buckets/{BUCKET}").status == 201
        yield world


def with_boto3(s3: Any, body: bytes, key: str) -> None:
    s3.put_object(Bucket=BUCKET, Key=key, Body=body)
    assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body
    assert s3.list_objects_v2(Bucket=BUCKET, Prefix=key)["KeyCount"] == 1
    s3.delete_object(Bucket=BUCKET, Key=key)


def with_minio_in_parts(s3: Minio, key: str) -> None:
    s3.put_object(BUCKET, key, io.BytesIO(LARGE), len(LARGE), part_size=5 * MIB)
    assert s3.get_object(BUCKET, key).read() == LARGE
    s3.remove_object(BUCKET, key)


def with_obstore(store: S3Store, key: str) -> None:
    store.put(key, MEDIUM)
    assert bytes(store.get(key).bytes()) == MEDIUM


def with_the_api(proxy: Proxy, key: str) -> None:
    path, bearer = f"/v1/buckets/{BUCKET}/objects/{key}", f"Bearer {ACCESS}:{SECRET}"
    for method, body in (("PUT", SMALL), ("GET", None)):
        answer = proxy.call(FILES, method, path, body, Authorization=bearer)
        assert answer.status == 200, answer
    assert answer.body == SMALL


def clients_of(proxy: Proxy) -> dict[str, Callable[[str], None]]:
    pool = urllib3.PoolManager(retries=False, ca_certs=str(proxy.ca_file), timeout=60, maxsize=4)
    minio = Minio(f"{S3}:{proxy.port}", ACCESS, SECRET, region="us-east-1", http_client=pool)
    store = S3Store(
        BUCKET,
        endpoint=proxy.url(S3),
        region="us-east-1",
        access_key_id=ACCESS,
        secret_access_key=SECRET,
        client_options={"allow_invalid_certificates": True},
        retry_config={"max_retries": 0},
    )
    return {
        "boto3-small": partial(with_boto3, proxy.boto(), SMALL),
        "boto3-large": partial(with_boto3, proxy.boto(), LARGE),
        "minio": partial(with_minio_in_parts, minio),
        "obstore": partial(with_obstore, store),
        "api": partial(with_the_api, proxy),
    }


def may_stop(machine: Machine) -> bool:
    return machine.call("GET", "/health/cluster?maintenance=self").status == 200


@pytest.mark.parametrize(
    ("name", "edits"),
    [
        *(pytest.param(name, {}, id=name) for name in ("nginx", "caddy", "apache2", "traefik", "haproxy")),
        # Fast machines can all restart within the time for which the proxy avoids the first one.
        pytest.param("nginx", {"fail_timeout=5s": "fail_timeout=600s"}, id="nginx-fast"),
        pytest.param("apache2", {"retry=5": "retry=600"}, id="apache2-fast"),
        # The checks alone must find a stop in time.
        pytest.param("haproxy", {"retries 3": "retries 0", "option redispatch 1": ""}, id="haproxy-once"),
    ],
)
def test_a_rolling_restart_fails_no_request(world: MachineBackends, name: str, edits: dict[str, str]) -> None:
    """Goal: each machine stops as soon as it says that it may, so the proxy gets no extra time."""
    done, rounds, errors = threading.Event(), Counter[str](), []

    def repeat(client: str, work: Callable[[str], None]) -> None:
        while not done.wait(0.01):
            try:
                work(f"{proxy.port}/{client}/{rounds[client]:06}")
            except Exception as error:  # noqa: BLE001 - each client has its own
                errors.append(f"{client}, while {phase}: {str(error)[:500]!r}")
            rounds[client] += 1

    def let_all_work() -> None:
        before = rounds.copy()
        wait_until(lambda: all(rounds[client] > before[client] for client in clients), "all have worked")

    with proxy_for(world, name, edits=edits) as proxy, ThreadPoolExecutor(8) as pool:
        clients, phase = clients_of(proxy), "all run"
        try:
            for client, work in clients.items():
                pool.submit(repeat, client, work)
            let_all_work()
            if name == "traefik":  # its first check comes after a second, and nothing shows when it has
                time.sleep(5)
            for machine in world.machines:
                wait_until(partial(may_stop, machine), f"{machine.name} may stop")
                phase = f"{machine.name} stops"
                assert machine.stop() == 0
                phase = f"{machine.name} starts"
                machine.start().wait_ready()
                phase = f"{machine.name} is back"
            let_all_work()
        finally:
            done.set()
    print(name, dict(rounds))
    assert not errors, "\n".join([f"{len(errors)} errors", *errors[:20]])
