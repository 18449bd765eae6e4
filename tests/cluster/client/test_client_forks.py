"""Goal: a client that was used before os.fork() works in every process, and each process gets its own answers."""

import http.client
import socket
import subprocess
import sys
import time
from collections import deque
from datetime import UTC, datetime
from pathlib import Path

import pytest

from atoll.base.etag import etag_of
from atoll.client.network.connections import Connections
from tests.support.api.fake_api import ACCESS_KEY, CHUNK_BYTES, SECRET_KEY, Stored, fake_cluster
from tests.support.client.forking_child import PROCESSES, READS, content
from tests.support.effort import only


@pytest.mark.parametrize("kind", only(["blocking"], ["async"]))
def test_every_process_reads_its_own_objects(kind: str) -> None:
    """Goal: no process reads the answer to another one's request, and none disturbs its parent's connections."""
    with fake_cluster(bucket="box") as cluster:
        for number in range(8):
            data = content(number)
            stored = Stored(data, etag_of(data, CHUNK_BYTES), datetime.now(UTC), "text/plain", {})
            cluster.buckets["box"][str(number)] = stored
        command = [sys.executable, "-m", "tests.support.client.forking_child", kind, *cluster.urls]
        done = subprocess.run(command, capture_output=True, text=True, timeout=240)
        asked = sum("/objects/" in path for _, path in cluster.seen)
    assert done.returncode == 0, done.stderr[-3000:]
    if kind == "async":
        assert asked == READS * (3 + 2 * (PROCESSES - 1)), (
            "a request was sent again, as its answer was not heard"
        )


IMPORTS = """
import asyncio, sys
from atoll import {client}

async def use(client):
    for call in (client.put("box", "k", bytes(2_000_000)), client.get("box", "k"), client.cluster()):
        answer = await call if asyncio.iscoroutine(call) else call
        if hasattr(answer, "read"):
            whole = answer.read()
            len(await whole if asyncio.iscoroutine(whole) else whole)
    download = client.get("box", "k")
    saved = (await download if asyncio.iscoroutine(download) else download).save(sys.argv[1])
    assert (await saved if asyncio.iscoroutine(saved) else saved) == 2_000_000

client = {client}(sys.argv[2:], access_key={access!r}, secret_key={secret!r})
before = set(sys.modules)
asyncio.run(use(client))
print(*set(sys.modules) - before)
"""


@pytest.mark.parametrize("client", only(["AsyncClient"], ["Client"]))
def test_requests_import_nothing(client: str, tmp_path: Path) -> None:
    """Goal: requests import no modules, since a process forked during another thread's import could wait for it for ever."""
    program = IMPORTS.format(client=client, access=ACCESS_KEY, secret=SECRET_KEY)
    with fake_cluster(bucket="box") as cluster:
        urls = [url.replace("127.0.0.1", "localhost") for url in cluster.urls]
        done = subprocess.run(
            [sys.executable, "-c", program, str(tmp_path / "saved"), *urls],
            capture_output=True,
            text=True,
            timeout=240,
        )
    assert (done.returncode, done.stdout.split()) == (0, []), done.stderr[-3000:]


def test_a_forked_process_closes_idle_connections_even_if_one_was_being_closed() -> None:
    """Goal: a forked process closes its copies of all idle connections, also if another thread was just closing one."""
    connections = Connections(None)
    closing, kept = http.client.HTTPConnection("localhost"), http.client.HTTPConnection("localhost")
    closing.sock, kept.sock = socket.socket(), socket.socket()
    closing.sock.close()
    descriptor = kept.sock.fileno()
    connections._idle["http://localhost"] = deque([(closing, time.monotonic()), (kept, time.monotonic())])
    connections._begin_anew()
    assert descriptor >= 0 and kept.sock.fileno() == -1
    assert not connections._idle
