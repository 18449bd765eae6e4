"""Measures `atoll.testing.Server` beside `moto_server`, with the same boto3 client."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median

import boto3
import pytest
from botocore.config import Config

from atoll.testing import Server
from tests.support.effort import few
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.figures
Access = tuple[str, str, str]


@contextmanager
def atoll(peers: int) -> Iterator[Access]:
    with Server(peers=peers) as server:
        yield server.endpoint_url, server.access_key, server.secret_key


@contextmanager
def moto() -> Iterator[Access]:
    port = free_port()

    def listens() -> bool:
        assert process.poll() is None
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    command = [Path(sys.executable).with_name("moto_server"), "-H", "127.0.0.1", "-p", str(port)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(listens)
            yield f"http://127.0.0.1:{port}", "any", "any"
        finally:
            process.kill()


def measure_s(store: Callable[[], AbstractContextManager[Access]]) -> dict[str, float]:
    body, keys = os.urandom(4096), [f"key-{number}" for number in range(100)]
    before, began_s = os.times(), time.monotonic()
    with store() as (url, access, secret):
        started_s = time.monotonic()
        credentials = {"aws_access_key_id": access, "aws_secret_access_key": secret}
        s3 = boto3.client("s3", "us-east-1", endpoint_url=url, config=Config(proxies={}), **credentials)
        with closing(s3):
            s3.create_bucket(Bucket="demo")
            created_s = time.monotonic()
            for key in keys:
                s3.put_object(Bucket="demo", Key=key, Body=body)
            put_s = time.monotonic()
            for key in keys:
                assert s3.get_object(Bucket="demo", Key=key)["Body"].read() == body
            got_s = time.monotonic()
    return {
        "start, until it takes connections": started_s - began_s,
        "start, until the first bucket exists": created_s - began_s,
        "100 puts of 4 KiB": put_s - created_s,
        "100 gets of 4 KiB": got_s - put_s,
        "the server's CPU time for all of it": sum(os.times()[2:4]) - sum(before[2:4]),
    }


def test_start_and_small_requests_beside_moto(record_property: Callable[[str, object], None]) -> None:
    stores = (partial(atoll, 1), partial(atoll, 3), moto)
    warm_up, *turns = [[measure_s(store) for store in stores] for _ in range(1 + few(1, 5))]
    lines = [""]
    for row in warm_up[0]:
        cells = [f"{median(run[row] for run in runs):.2f}" for runs in zip(*turns, strict=True)]
        lines.append(f"| {row} | {' | '.join(cells)} |")
    record_property("seconds: Server(), Server(peers=3), moto_server", "\n".join(lines))
    record_property("load of the machine", os.getloadavg())
