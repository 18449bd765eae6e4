"""Goal: after a common mistake, the command line says what happened and what to do. The peers are real."""

import shlex
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import click
import pytest

from atoll.client.sync import Client
from tests.support.cli.runner import Atoll, on_cluster
from tests.support.cluster.world import ClusterWorld
from tools.cli import root

atoll = pytest.fixture(on_cluster)


def test_a_limited_listing_says_how_to_go_on(atoll: Atoll, bucket: str) -> None:
    """Goal: following the advice of `ls --limit` lists every entry once. The last page has no advice."""
    for key in ("a b", "c/1", "c/2", "d"):
        atoll("put", "-", f"{bucket}/docs/{key}", stdin=b"x")
    after: list[str] = []
    for name in ("a b", "c/", "d"):
        ran = atoll("ls", f"{bucket}/docs/", "--limit", "1", "-o", "name", *after)
        assert ran.lines == [f"docs/{name}"]
        after = shlex.split(ran.err.partition("go on with ")[2])
    assert not ran.err
    assert "--recursive cannot be used without a bucket" in atoll("ls", "-r").err


@pytest.mark.parametrize("command", ["get {}", "get {} -", "rm {}", "cp {0} {0}2", "mv {0} {0}2"])
def test_a_folder_in_place_of_an_object_is_answered_with_the_option_for_trees(
    atoll: Atoll, bucket: str, command: str
) -> None:
    atoll("put", "-", f"{bucket}/docs/a", stdin=b"x")
    folder, nothing = (atoll(*command.format(f"{bucket}/{key}").split()) for key in ("docs", "doc"))
    assert (folder.code, nothing.code) == (3, 3)
    assert "is a folder; give -r" in folder.err and "folder" not in nothing.err


def test_missing_and_foreign_keys_get_advice_for_the_command_line(
    atoll: Atoll, cluster: ClusterWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ATOLL_SECRET_KEY", "secret")
    for key in ("AK" + "0" * 18, "A" * 20):
        foreign = atoll("ls", "--access-key", key)
        assert foreign.code == 4 and "another cluster" in foreign.err
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(atoll.home / "empty"))
    none = atoll("ls", "--endpoint", cluster.api_url())
    assert none.code == 4 and "--credentials-file" in none.err and "curl" not in none.err


@pytest.mark.parametrize(("offset", "words"), [(0, "an S3 port"), (2, "closed without an answer")])
def test_another_port_of_a_peer_is_answered_with_the_right_one(
    atoll: Atoll, cluster: ClusterWorld, offset: int, words: str
) -> None:
    endpoint = f"http://127.0.0.1:{cluster.place(0).port + offset}"
    ran = atoll("status", "--endpoint", endpoint, "--patience", "0")
    assert ran.code and words in ran.err and "must be a peer's API port" in ran.err


def test_an_unknown_peer_is_answered_with_a_command(atoll: Atoll) -> None:
    ran = atoll("node", "remove", "peer-9")
    assert ran.code == 3 and "atoll node list" in ran.err and "GET" not in ran.err


def test_abort_asks_nothing_without_a_change(atoll: Atoll) -> None:
    ran = atoll("ring", "abort")
    assert ran.code == 6 and "no change of the ring is under way" in ran.err and "--yes" not in ran.err


@pytest.mark.parametrize(
    ("before", "owners", "words"),
    [
        ([[0], [0]], [[0], [1]], "moving data to b"),
        ([[0], [1]], [[0], [0]], "moving all data off b"),
        ([[0], [1]], [[0, 1], [1, 0]], "going from 1 to 2 copies"),
        ([[0], [0], [1]], [[0], [1], [1]], "giving 1 partition other owners"),
    ],
)
def test_abort_names_the_change(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, before: Any, owners: Any, words: str
) -> None:
    members = [{"name": "a"}, {"name": "b"}]
    ring = {"epoch": {"number": 4, "kind": "joint"}, "members": members, "before": before, "owners": owners}
    answer = {"change": "abort", "applied": True, "epoch": {"number": 5, "kind": "final"}}
    monkeypatch.setattr(Client, "ring", lambda client: ring)
    monkeypatch.setattr(Client, "abort_change", lambda client: answer)
    assert words in atoll("ring", "abort").err and words in atoll("ring", "abort", "--yes").out
    assert atoll("ring", "abort", "--yes", "-o", "json").json == answer | {"cancelled": ANY}


@pytest.mark.parametrize("name", root.COMMANDS)
def test_no_summary_of_a_command_is_cut_off(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if isinstance(root.load(name, root.COMMANDS[name]), click.Group):
        assert "..." not in Atoll(tmp_path, monkeypatch)(name, "--help").out.partition("Commands:")[2]
