"""Goal: `atoll dev` starts a cluster with the user's settings and all its peers, and shows it when it is healthy."""

import asyncio
import json
import os
import secrets
import signal
import sys
import urllib.request
from pathlib import Path

import pytest

from atoll.client import Client
from peer.runtime import masterkeys
from tests.support.cli.dev_world import cluster_of, layout_in
from tests.support.cluster import forked
from tests.support.ports import free_base
from tests.support.terminal.tmux_screen import Terminal, needs_tmux
from tests.support.waiting import DEADLINE_S, until, wait_until
from tools.dev import cluster as devcluster
from tools.dev import settings as devsettings
from tools.dev.firstlink import make_link
from tools.dev.layout import DevError, is_running, live_pid, load, peer_environment
from tools.dev.profile import for_founder
from tools.dev.run import add_one


def test_a_new_cluster_is_healthy_when_shown_has_the_users_settings_and_prints_mails(tmp_path: Path) -> None:
    key, log, data = tmp_path / "master", tmp_path / "output", tmp_path / "data"
    key.write_text(secrets.token_hex(32))
    key.chmod(0o600)
    given = {
        "ATOLL_CONFIG_HOME": str(tmp_path), "ATOLL_ENCRYPTION_KEY_FILE": str(key), "ATOLL_PARTITION_POWER": "8",
        "ATOLL_REGISTRATION": "confirm", "ATOLL_ROOT_SECRET_KEY": "a-secret-of-my-own-choice", "ATOLL_HOST": "127.0.0.2",
        "ATOLL_ROOT_ACCESS_KEY": "MYOWNROOTKEY",
    }  # fmt: skip
    command = [sys.executable, "-m", "tools.cli", "dev", "--data", str(data), "--port", str(free_base(4))]
    with log.open("wb") as output:
        process = forked.Popen(command, env=peer_environment() | given, stdout=output, stderr=output)
    try:
        wait_until(lambda: process.poll() is not None or "Ctrl-C stops them" in log.read_text())
        layout = load(data)
        assert layout is not None and process.poll() is None, log.read_text()
        access, secret = layout.credentials()
        with Client(layout.places[0].api_url, access_key=access, secret_key=secret) as client:
            assert client.cluster().verdict == "healthy"
        assert "(joint)" not in layout.places[0].log.read_text(), "no peer had to join"
        assert not for_founder(None, layout), "a restart must not bring back a deleted operator"
        assert secret == given["ATOLL_ROOT_SECRET_KEY"] and secret not in log.read_text()
        assert "decides that itself: ATOLL_HOST\n" in log.read_text()
        wanted = {"user": "ann", "email": "ann@example.org", "password": "a long enough password"}
        urllib.request.urlopen(
            f"{layout.places[1].api_url}/v1/auth/register", json.dumps(wanted).encode()
        ).close()
        wait_until(lambda: "mail to ann@example.org" in log.read_text(), "the mail is printed")
        added, _ = add_one(layout)  # from this process, which has none of the variables
        wait_until(lambda: added.initialised)
        for place in (*layout.places, added):
            assert json.loads((place.directory / "peer.json").read_text())["encryption_key_file"] == str(key)
        assert log.read_text().count("mail to") == 1
    finally:
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_S) == 0, log.read_text()


@pytest.mark.slow
@needs_tmux
def test_the_live_view_shows_commands_when_they_work_and_mails_to_their_end(tmp_path: Path) -> None:
    data = tmp_path / "data"
    given = {
        "ATOLL_CONFIG_HOME": str(tmp_path),
        "ATOLL_PARTITION_POWER": "8",
        "ATOLL_REGISTRATION": "confirm",
    }
    command = [sys.executable, "-m", "tools.cli", "dev", "--data", str(data), "--port", str(free_base(3))]
    with Terminal(tmp_path, command, peer_environment() | given, columns=80, rows=24) as terminal:
        terminal.wait_for("paste this")
        layout = load(data)
        assert layout is not None
        for place in layout.places:
            urllib.request.urlopen(f"{place.api_url}/ready").close()
        wanted = {"user": "ann", "email": "ann@example.org", "password": "a long enough password"}
        urllib.request.urlopen(f"{place.api_url}/v1/auth/register", json.dumps(wanted).encode()).close()
        terminal.wait_for("mail to ann@example.org", "/#/~confirm/", "nothing.", "3 peer-3")
    wait_until(lambda: not is_running(data) and not any(map(live_pid, layout.places)))


def test_variables_of_clients_and_of_dev_itself_are_neither_passed_on_nor_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    names = ("ENDPOINT", "SECRET_KEY", "PORT", "DATA", "TLS", "EVICT_AFTER", "JOIN")
    monkeypatch.setattr(os, "environ", {f"ATOLL_{name}": "x" for name in names})
    assert devsettings.peer_settings() == {"ATOLL_EVICT_AFTER": "x"}
    assert [notice.split()[-1] for notice in devsettings.notices()] == ["ATOLL_EVICT_AFTER", "ATOLL_JOIN"]


def test_secrets_that_have_a_variable_but_no_option_are_passed_on(monkeypatch: pytest.MonkeyPatch) -> None:
    given = dict.fromkeys((masterkeys.VARIABLE, "ATOLL_ROOT_SECRET_KEY", "ATOLL_SMTP_PASSWORD"), "x")
    monkeypatch.setattr(os, "environ", given)
    assert devsettings.peer_settings() == given


@pytest.mark.parametrize("admitted", [True, False])
def test_a_peer_that_is_not_admitted_in_time_asks_again_but_not_for_ever(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, admitted: bool
) -> None:
    monkeypatch.setattr(devcluster, "JOINS_MOST", 10_000 if admitted else 2)
    cluster = cluster_of(layout_in(tmp_path, 2), [], peer_2="unadmitted")
    late = cluster.peers[1]

    async def story() -> None:
        starting = asyncio.create_task(cluster.start(DEADLINE_S))
        try:
            if admitted:
                await until(lambda: late.joins or starting.done())
                (late.place.directory / "go").touch()
            await starting
            assert late.joins and late.state == ("ready" if admitted else "dead")
            assert admitted or "no seed admitted" in late.detail
        finally:
            await cluster.stop()

    asyncio.run(story())


@pytest.mark.parametrize("grows", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_single_peer_is_healthy_and_a_second_one_adds_a_copy(tmp_path: Path, grows: bool) -> None:
    layout = layout_in(tmp_path, 1)
    cluster = devcluster.DevCluster(layout, settings={"ATOLL_PARTITION_POWER": "8"})

    async def story() -> None:
        try:
            await cluster.start(DEADLINE_S)
            await cluster.formed(DEADLINE_S)
            access, secret = layout.credentials()
            with Client(layout.places[0].api_url, access_key=access, secret_key=secret) as client:
                assert client.cluster().verdict == "healthy"
                if grows:
                    await cluster.add()
                    await until(lambda: client.cluster().raw["replicas"] == 2)
        finally:
            await cluster.kill_all()

    asyncio.run(story())


@pytest.mark.slow
def test_a_refused_or_interrupted_founding_is_completed_with_its_operator(tmp_path: Path) -> None:
    layout = layout_in(tmp_path, 2)

    def cluster_with(**settings: str) -> devcluster.DevCluster:
        return devcluster.DevCluster(layout, founder=for_founder(None, layout), settings=settings)

    async def story() -> None:
        with pytest.raises(DevError, match="--smtp"):
            await cluster_with(ATOLL_SMTP="wrong").start(DEADLINE_S)
        await cluster_with()._found()
        (layout.places[0].directory / "peer.json").unlink()  # the last file of a founding
        await cluster_with()._found()
        cluster = cluster_with()
        try:
            await cluster.start(DEADLINE_S)
            assert [peer.state for peer in cluster.peers] == ["ready", "ready"]
            make_link(layout, DEADLINE_S)
        finally:
            await cluster.kill_all()

    asyncio.run(story())


@pytest.mark.parametrize(("peers", "given", "power"), [(3, "", "9"), (48, "", None), (3, "12", None)])
def test_a_small_cluster_has_fewer_partitions_unless_the_user_chooses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, peers: int, given: str, power: str | None
) -> None:
    monkeypatch.setenv("ATOLL_PARTITION_POWER", given)
    assert for_founder(None, layout_in(tmp_path, peers)).get("ATOLL_PARTITION_POWER") == power
