"""Goal: a cluster of `atoll dev --tls`, with real peers, can be used with nothing but its profile."""

import json
import re
import signal
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from atoll.client import Client
from atoll.client.profile import load_profile
from tests.support.cluster import forked
from tests.support.waiting import DEADLINE_S, wait_until
from tools.dev.layout import free_port, load, peer_environment

READY = "atoll ls demo"  # the last line that `atoll dev` prints when it is ready


@contextmanager
def dev(home: Path, *words: str) -> Iterator[str]:
    """Run `atoll dev` in `home`; yield its output once it is ready."""
    log = home / "dev.log"
    command = [sys.executable, "-m", "tools.cli", "dev", "--plain", "--data", str(home / "data"), *words]
    environment = peer_environment() | {"ATOLL_CONFIG_HOME": str(home / "config"), "NO_COLOR": "1"}
    environment["ATOLL_PARTITION_POWER"] = "8"
    with log.open("wb") as output:
        process = forked.Popen(command, env=environment, stdout=output, stderr=output, start_new_session=True)
    try:
        wait_until(lambda: process.poll() is not None or READY in log.read_text())
        assert process.poll() is None, log.read_text()
        yield log.read_text()
    finally:
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_S) == 0, log.read_text()


def atoll(home: Path, *words: str) -> str:
    """Run a command that must succeed; return its output."""
    environment = peer_environment() | {"ATOLL_CONFIG_HOME": str(home / "config"), "NO_COLOR": "1"}
    done = forked.run(
        [sys.executable, "-m", "tools.cli", *words],
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == 0, (words, done.stdout, done.stderr)
    return done.stdout


def signs_in(said: str) -> None:
    """Check that the printed address, name and password sign an operator in."""
    found = re.search(r"(http://[^/\s]+)/#\S+.*? or sign in as (\w+) with (\S+)", said, re.DOTALL)
    assert found, said
    wanted = json.dumps({"user": found[2], "password": found[3]}).encode()
    with urllib.request.urlopen(f"{found[1]}/v1/auth/login", wanted) as answer:
        token = json.load(answer)["token"]
    asked = urllib.request.Request(f"{found[1]}/v1/auth/me", headers={"Authorization": f"Bearer {token}"})
    with urllib.request.urlopen(asked) as answer:
        assert json.load(answer)["operator"]


@pytest.mark.parametrize(
    "again", [False, pytest.param(True, marks=pytest.mark.slow)], ids=["one-start", "three-starts"]
)
def test_the_profile_is_enough_over_tls_which_stays_on_until_turned_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, again: bool
) -> None:
    """Goal: commands, programs, `dev kill` and `dev add` work over TLS with the profile alone. The next start keeps TLS, and
    --no-tls turns it off for the same data."""
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path / "config"))
    port = free_port(3)
    at = ("--data", str(tmp_path / "data"))
    with dev(tmp_path, "--tls", "--peers", "2", "--replicas", "2", "--port", str(port)) as said:
        assert f"https://127.0.0.1:{port + 1}" in said and "http://" not in said
        atoll(tmp_path, "mb", "box")
        atoll(tmp_path, "put", __file__, "box/file")
        assert atoll(tmp_path, "cat", "box/file") == Path(__file__).read_text()
        atoll(tmp_path, "dev", "kill", "peer-2", *at)
        atoll(tmp_path, "dev", "start", "peer-2", *at)
        assert "https://" in atoll(tmp_path, "dev", "add", *at)
        profile = load_profile()
        assert profile.name == "dev" and profile.ca_file == str(tmp_path / "data" / "peer-1" / "ca.pem")
        with Client.from_profile() as client:
            wait_until(lambda: len(client.cluster().nodes) == 3)
            assert all(node.api_url.startswith("https://") for node in client.cluster().nodes)
    if not again:
        return
    with dev(tmp_path) as said:
        assert "https://" in said
        assert atoll(tmp_path, "ls", "box", "-o", "name") == "file\n"
    with dev(tmp_path, "--no-tls") as said:
        assert "https://" not in said
        signs_in(said)
        assert atoll(tmp_path, "cat", "box/file") == Path(__file__).read_text()
    layout = load(tmp_path / "data")
    assert layout is not None and (layout.peers, layout.tls, layout.ca_file) == (3, "off", None)
