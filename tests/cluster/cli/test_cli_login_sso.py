"""`atoll login --sso`, with a provider on loopback."""

import hashlib
import json
import os
import pty
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlencode

import pytest

from atoll.client import Client
from atoll.errors import Denied
from tests.support.accounts.provider import Browser, Provider
from tests.support.cluster.world import ClusterWorld
from tools.dev.layout import peer_environment

pytestmark = pytest.mark.xdist_group("login_sso")


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with Provider() as provider, ClusterWorld(tmp_path_factory.mktemp("sso"), 1, replicas=1) as world:
        provider.person("ann", preferred_username="ann")
        body = json.dumps(provider.settings(rules=[{"subject": "ann"}])).encode()
        assert world.call("PUT", "/v1/providers/id", body, {"Content-Type": "application/json"}).status < 300
        yield world


@contextmanager
def waiting(
    world: ClusterWorld, home: Path, stdin: int = subprocess.DEVNULL
) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """The command, and the address that it prints. It finds no browser to start."""
    told = {
        name: value
        for name, value in peer_environment().items()
        if "DISPLAY" not in name and name != "BROWSER"
    }
    with subprocess.Popen(
        [sys.executable, "-m", "tools.cli", "login", "--sso", "--endpoint", world.api_url()],
        env=told | {"ATOLL_CONFIG_HOME": str(home)}, stdin=stdin, stderr=subprocess.PIPE, text=True,
    ) as command:  # fmt: skip
        try:
            assert command.stderr is not None
            assert "sign in within" in command.stderr.readline()
            yield command, command.stderr.readline().strip()
        finally:
            command.kill()


def end_of(address: str, subject: str) -> str:
    """Where a browser that begins at `address` ends."""
    browser = Browser()
    back = browser.ask(browser.ask(address)[0], urlencode({"sub": subject}))[0]
    end = browser.ask(back)[0]
    assert end.startswith("http://127.0.0.1:") and not browser.token
    return end


def signed_in(world: ClusterWorld, home: Path) -> str:
    (profile,) = tomllib.loads(next(home.rglob("config.toml")).read_text())["profiles"].values()
    return str(
        world.call("GET", "/v1/auth/me", headers={"Authorization": f"Bearer {profile['token']}"}).json["name"]
    )


def test_the_command_takes_the_code_of_its_own_sign_in_and_no_other(
    world: ClusterWorld, tmp_path: Path
) -> None:
    with world.client() as root:
        root.create_user("eve")
        foreign = root.make_sign_in_link("eve").url.rpartition("/")[2]
    with waiting(world, tmp_path) as (command, address):
        end = end_of(address, "ann")
        Browser().ask(f"{end.partition('?')[0]}?code={foreign}")
        assert b"close this page" in Browser().ask(end)[1]
        assert command.wait(60) == 0
    assert signed_in(world, tmp_path) == "ann"


def test_a_code_works_once_and_only_with_its_verifier(world: ClusterWorld) -> None:
    query = urlencode({"provider": "id", "to": f"~command/4000/{hashlib.sha256(b'mine').hexdigest()}"})
    code = end_of(f"{world.api_url()}/v1/auth/sso?{query}", "ann").partition("?code=")[2]
    with Client(world.api_url()) as client:
        for verifier in ("", "other"):
            with pytest.raises(Denied, match="another sign-in"):
                client.sign_in_by_link(code, verifier)
        client.sign_in_by_link(code, "mine")
        with pytest.raises(Denied):
            client.sign_in_by_link(code, "mine")


@pytest.mark.parametrize("subject", ["ann", "unknown"])
def test_an_address_pasted_from_another_machine_ends_the_command(
    world: ClusterWorld, tmp_path: Path, subject: str
) -> None:
    keyboard, terminal = pty.openpty()
    try:
        with waiting(world, tmp_path, terminal) as (command, address):
            os.write(keyboard, f"{end_of(address, subject)}\n".encode())
            said = command.communicate(timeout=60)[1]
    finally:
        os.close(keyboard)
        os.close(terminal)
    if subject == "ann":
        assert command.returncode == 0 and signed_in(world, tmp_path) == "ann"
    else:
        assert command.returncode != 0 and "no rule" in said and not list(tmp_path.rglob("config.toml"))
