"""Goal: `atoll.testing.Server` serves S3 in any project, lets its peers fail, and leaves nothing behind."""

import asyncio
import hashlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

import pytest
from botocore.session import Session

from atoll import Client, testing
from atoll.testing import Server
from tests.support.deploy.neighbours import check_testing_page, write
from tests.support.ports import free_port
from tests.support.waiting import wait_until
from tools.dev import supervisor
from tools.dev.layout import BLOCK_PORTS, DevError, reserve


def processes_in(folder: Path) -> list[int]:
    pids = []
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if f"{folder}/atoll-test-".encode() in file.read_bytes():
                pids.append(int(file.parent.name))
    return pids


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The servers' temporary folder. It must be empty and unused in the end."""
    (folder := tmp_path / "temporary").mkdir()
    monkeypatch.setenv("TMPDIR", str(folder))
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    yield folder
    assert not list(folder.iterdir())
    wait_until(lambda: not processes_in(folder), "the processes end")


def status_of(url: str) -> int:
    with closing(HTTPConnection(urlsplit(url).netloc, timeout=120)) as connection:
        connection.request("GET", "/" + url.split("/", 3)[3])
        return connection.getresponse().status


def test_the_manuals_example_runs_in_a_project_with_the_same_package_names(tmp_path: Path) -> None:
    check_testing_page(sys.executable, tmp_path, "-k", "test_upload")


def test_one_address_survives_each_peer_whatever_the_callers_variables(
    temporary: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    dead = f"http://127.0.0.1:{free_port()}"
    variables = {
        **dict.fromkeys(("http_proxy", "HTTP_PROXY", "AWS_ENDPOINT_URL_S3"), dead),
        **dict.fromkeys(
            ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_RETRY_MODE", "ATOLL_ENCRYPTION_KEY"), "wrong"
        ),
        **dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "ATOLL_CONFIG_HOME"), str(temporary)),
        **dict.fromkeys(("no_proxy", "NO_PROXY"), ""),
        "AWS_USE_FIPS_ENDPOINT": "true",
        "AWS_CONFIG_FILE": __file__,
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with Server(peers=3) as server, closing(server.client()) as s3:
        s3.create_bucket(Bucket="demo")
        for peer in range(3):
            server.kill(peer)
            assert len(processes_in(temporary)) == 3  # with the supervisor
            s3.put_object(Bucket="demo", Key="key", Body=(body := os.urandom(100_000)))
            server.start(peer)
        for peer in (0, 1, 2, 2):
            server.kill(peer)
        port = urlsplit(server.endpoint_url).port or 0
        assert reserve(port - port % BLOCK_PORTS) is None
        for url in (server.endpoint_url, server.api_url):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("127.0.0.1", urlsplit(url).port))
        for peer in (2, 2, 1):
            server.start(peer)
        assert s3.get_object(Bucket="demo", Key="key")["Body"].read() == body
        with Client(server.api_url, access_key=server.access_key, secret_key=server.secret_key) as client:
            assert client.get("demo", "key").read() == body


def test_buckets_are_encrypted_as_on_aws(temporary: Path) -> None:
    with Server() as server, closing(server.client()) as s3:
        s3.create_bucket(Bucket="demo")
        for options in ({"ServerSideEncryption": "AES256"}, {}):
            s3.put_object(Bucket="demo", Key="key", Body=(body := os.urandom(100_000)), **options)
            answer = s3.get_object(Bucket="demo", Key="key")
            assert (answer["Body"].read(), answer["ServerSideEncryption"]) == (body, "AES256")
            assert answer["ETag"] == f'"{hashlib.md5(body).hexdigest()}"'


@pytest.mark.parametrize("value", ["wrong", "true"])
def test_no_variable_of_botocore_changes_a_request(value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server()
    server._access = {"endpoint_url": f"http://127.0.0.1:{free_port()}", "access_key": "a", "secret_key": "s"}

    def intercept(request: Any, **_: object) -> None:
        signer = request.headers["Authorization"].partition(b"/")[0]
        pytest.fail(f"{request.url} {signer} {sorted(request.headers)}")  # botocore does not catch this

    def describe_put() -> tuple[str, object]:
        with closing(server.client()) as s3, pytest.raises(pytest.fail.Exception) as intercepted:
            s3.meta.events.register("before-send", intercept)
            s3.put_object(Bucket="demo", Key="key", Body=b"body")
        return str(intercepted.value), s3.meta.config.retries

    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    expected = describe_put()
    for _, names, *_ in Session.SESSION_VARIABLES.values():
        for name in [names] if isinstance(names, str) else names or ():
            monkeypatch.setenv(name, value)
    assert describe_put() == expected


@pytest.mark.slow
def test_two_servers_run_inside_an_event_loop_and_a_minority_answers_503(temporary: Path) -> None:
    async def main() -> None:
        with Server(peers=3) as server, Server(peers=5) as other, closing(server.client()) as s3:
            assert server.endpoint_url != other.endpoint_url
            s3.create_bucket(Bucket="demo")
            url = s3.generate_presigned_url("get_object", {"Bucket": "demo", "Key": "key"})
            assert status_of(url) == 404
            for peer in (0, 1):
                server.kill(peer)
                other.kill(peer)
            assert status_of(url) == 503
            other.kill(2)
            other.start(2)

    asyncio.run(main())


FORKS = """
import os, signal, sys, atoll
signal.signal(signal.SIGINT, signal.default_int_handler)
with atoll.testing.Server() as server:
    assert not {"tools", "peer", "ring"} & set(sys.modules)
    if not os.fork():
        sys.exit()  # leaves the block
    os.wait()
    server.start(0)
    if os.fork():  # this child keeps the socket open
        print("ready", flush=True)
    sys.stdin.read()
"""


@pytest.mark.parametrize(
    ("send", "number"),
    [
        (os.kill, signal.SIGKILL),
        pytest.param(os.kill, signal.SIGINT, marks=pytest.mark.slow),
        pytest.param(os.killpg, signal.SIGKILL, marks=pytest.mark.slow),
        pytest.param(os.killpg, signal.SIGINT, marks=pytest.mark.slow),
    ],
)
def test_nothing_stays_after_a_signal_to_a_caller_that_has_forked(
    temporary: Path, send: Any, number: int
) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", FORKS], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
    ) as caller:
        assert caller.stdout is not None and caller.stdout.readline() == b"ready\n"
        assert processes_in(temporary) and list(temporary.iterdir())
        send(caller.pid, number)
        wait_until(lambda: not processes_in(temporary), "the server ends")


@pytest.mark.slow
def test_a_killed_supervisor_is_reported_and_leaves_nothing(temporary: Path) -> None:
    with Server() as server:
        server._running()._process.kill()
        with pytest.raises(RuntimeError, match="supervisor process has ended"):
            server.kill(0)


@pytest.mark.slow
def test_a_failed_restart_gives_the_reason_and_the_log(temporary: Path) -> None:
    with Server() as server:
        server.kill(0)
        next(temporary.glob("*/*/cluster.key")).unlink()
        with pytest.raises(RuntimeError, match=r"(?s)peer 0 could not start.*cluster\.key.*its log"):
            server.start(0)
        with pytest.raises(RuntimeError, match="earlier error"):
            server.start(0)


def test_a_start_that_crashes_or_hangs_raises(temporary: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(temporary.parent))
    write(temporary.parent, "mmap", text="raise ImportError('a broken library')")
    with pytest.raises(RuntimeError, match="a broken library"), Server():
        pass
    write(temporary.parent, "mmap", text="import signal; signal.pause()")
    monkeypatch.setattr(testing, "_ANSWER_S", 0.01)
    monkeypatch.setattr(testing, "_STOP_S", 0.01)
    with pytest.raises(RuntimeError, match="not ready after"), Server():
        pass


def test_a_disk_below_its_reserve_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=1 << 40, free=1 << 30))
    with pytest.raises(DevError, match=r"1024 MiB free.*4288 MiB.*TMPDIR"):
        supervisor._check_space(tmp_path, 1)


@pytest.mark.parametrize("wrong", [-1, 6, "1", 1.0, True, None])
def test_wrong_numbers_are_refused(wrong: Any) -> None:
    for call in (lambda peers: Server(peers=peers), Server(peers=3).kill, Server(peers=3).start):
        with pytest.raises(ValueError if type(wrong) is int else TypeError, match="must be"):
            call(wrong)


def test_the_interface_is_that_of_the_manual_and_needs_a_with_block() -> None:
    server = Server()
    public = {name for name in dir(server) if not name.startswith("_")}
    assert public == {"endpoint_url", "api_url", "access_key", "secret_key", "client", "kill", "start"}
    for use in (lambda: server.endpoint_url, lambda: server.kill(0)):
        with pytest.raises(RuntimeError, match="with Server"):
            use()
