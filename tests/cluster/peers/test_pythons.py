"""Goal: Atoll does its main job on every build of Python that it supports. `make test-pythons` runs this tour on each.

TOUR_VENV names the environment whose `atoll` is tried; by default it is that of the tests.
"""

import hashlib
import json
import os
import random
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.request import urlopen

import boto3
import pytest
from PIL import Image

from peer.base.client_budget import FEW_CONNECTIONS
from tests.support.console.media import heic, video
from tests.support.console.photos import saved
from tests.support.ports import free_base
from tests.support.system_names import used
from tests.support.terminal.tmux_screen import Terminal, needs_tmux
from tests.support.waiting import wait_until
from tools.dev.layout import peer_environment

pytestmark = pytest.mark.slow
BIN = Path(os.environ.get("TOUR_VENV", sys.prefix)).absolute() / "bin"
KIB, MIB = 1 << 10, 1 << 20
SIZES = (0, 1, 24 * KIB, 24 * KIB + 1, 30_000, 128 * KIB, 256 * KIB + 1, 4 * MIB, 4 * MIB + 1, 17 * MIB)
"""Both sides of each limit at which an object takes another way. Clients send the last in parts."""
PICTURES = ("jpeg", "png", "gif", "webp", "avif", "bmp", "tiff")
READS = 30
"""More than a peer has buffers."""


@contextmanager
def crowd(port: int, trust: ssl.SSLContext) -> Iterator[None]:
    """Hold so many connections that the peer reads further ones through `ShortReads`."""
    with ExitStack() as stack:
        for _ in range(FEW_CONNECTIONS):
            plain = stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=300))
            stack.enter_context(trust.wrap_socket(plain, server_hostname="127.0.0.1"))
        yield


def test_this_python_has_every_name_that_the_source_takes_from_the_system() -> None:
    program = "import json, sys; print(*(f'{m}.{n}' for m, n in json.load(sys.stdin) if not hasattr(__import__(m), n)))"
    asked = json.dumps([*used(), ("os", "nothing")])
    ran = subprocess.run(
        [BIN / "python", "-c", program], input=asked, capture_output=True, text=True, check=True
    )
    assert ran.stdout.split() == ["os.nothing"], "use these through peer/base/system.py"


@needs_tmux
def test_a_local_cluster_stores_every_size_and_outlives_a_peer(tmp_path: Path) -> None:
    environment = peer_environment() | {
        "ATOLL_CONFIG_HOME": str(tmp_path / "config"),
        "LC_ALL": "C.UTF-8",
        "TERM": "xterm-256color",
        "PYTHONWARNINGS": "default",
    }

    def atoll(*words: str | Path) -> bytes:
        ran = subprocess.run([BIN / "atoll", *words], env=environment, capture_output=True, timeout=300)
        assert ran.returncode == 0 and b"Warning" not in ran.stderr, (words, ran.stdout[-2000:], ran.stderr)
        return ran.stdout

    def digests(folder: Path) -> dict[str, bytes]:
        return {path.name: hashlib.sha256(path.read_bytes()).digest() for path in folder.iterdir()}

    data, files, port = tmp_path / "data", tmp_path / "files", free_base(3)
    for folder in (files, tmp_path / "dev", tmp_path / "top"):
        folder.mkdir()
    for size in SIZES:
        (files / str(size)).write_bytes(random.randbytes(size))
    command = [str(BIN / "atoll"), "dev", "--tls", "--data", str(data), "--port", str(port)]
    with Terminal(tmp_path / "dev", command, environment, rows=60) as dev:
        dev.wait_for("HEALTHY", "3 of 3", "paste this")
        atoll("mb", "tour")
        atoll("put", "-r", files, "tour/api")
        key = json.loads((data / "peer-1" / "root.json").read_text())
        s3 = boto3.client(
            "s3", "us-east-1", endpoint_url=f"https://127.0.0.1:{port}", verify=str(data / "peer-1" / "ca.pem"),
            aws_access_key_id=key["access_key"], aws_secret_access_key=key["secret_key"],
        )  # fmt: skip
        trust = ssl.create_default_context(cafile=data / "peer-1" / "ca.pem")
        for size in SIZES:
            sent = random.randbytes(size)
            (tmp_path / "sent").write_bytes(sent)
            with crowd(port, trust):
                s3.upload_file(str(tmp_path / "sent"), "tour", f"s3/{size}")
            for _ in range(READS if size == 128 * KIB else 1):
                assert s3.get_object(Bucket="tour", Key=f"s3/{size}")["Body"].read() == sent
        shown = {f"a.{kind}": saved(Image.new("RGB", (640, 480)), kind) for kind in PICTURES}
        shown |= {"a.heic": heic(), "a.mov": video()}
        link = atoll("share", "tour").split()[0].decode()
        for name, content in (shown | {"a.md": "# A\n[ä](http://bücher.example) &amp; <b>".encode()}).items():
            s3.put_object(Bucket="tour", Key=name, Body=content)  # a confined worker can import nothing more
            with urlopen(f"{link}/{name}?preview=large", context=trust, timeout=300) as answer:
                assert answer.read() != content
        s3.close()

        with Terminal(tmp_path / "top", [str(BIN / "atoll"), "top"], environment) as top:
            top.wait_for("HEALTHY", "3 of 3")
            atoll("dev", "kill", "peer-1")
            atoll("put", files / "30000", "tour/later")
            atoll("get", "-r", "tour/api", tmp_path / "back")
            assert digests(tmp_path / "back") == digests(files)
            top.wait_for("DEGRADED")
            atoll("dev", "start", "peer-1")
            top.wait_for("HEALTHY", "3 of 3")
            top.press("q")
            wait_until(lambda: top.exit_code is not None)
            assert top.exit_code == 0
        assert b"software_failing" not in atoll("status", "-o", "json")
        dev.press("C-c")
        wait_until(lambda: dev.exit_code is not None)
        assert dev.exit_code == 0 and not dev.shows("Traceback") and not dev.shows("Warning:")
    logs = [path.read_text() for path in data.rglob("*.log")]
    assert len(logs) >= 3
    assert [log for log in logs if "Traceback" in log or "Warning:" in log or "the trial" in log] == []
