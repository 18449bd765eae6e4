"""`atoll serve` expands the braces that no shell has expanded."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.cli.runner import Atoll
from tools.serve.braces import paths, words


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("d{1..3}", "d1 d2 d3"),
        ("d{1...3}/x", "d1/x d2/x d3/x"),
        ("{09..10}", "09 10"),
        ("{10..9}", "10 9"),
        ("sd{b..c}{1,7}", "sdb1 sdb7 sdc1 sdc7"),
        ("{1}{}{1..}", "{1}{}{1..}"),
    ],
)
def test_braces_mean_what_they_do_in_bash(text: str, meant: str) -> None:
    assert words(text) == meant.split()


def test_what_exists_as_it_is_written_stays(tmp_path: Path) -> None:
    (odd := tmp_path / "d{1..2}").mkdir()
    assert (paths(odd), paths(odd / "new")) == ([odd], [odd / "new"])
    assert paths(odd / "{1..2}") == [odd / "1", odd / "2"]


@pytest.mark.parametrize("source", ["line", "variable", "file"])
def test_directories_and_machines_are_expanded_from_every_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    atoll, served = Atoll(tmp_path, monkeypatch), list[Any]()
    monkeypatch.setattr("peer.runtime.machine.supervisor.serve", lambda *given: served.extend(given) or 0)
    data, join = f"{tmp_path}/d{{1...2}}", "a{1..2},b{x,y}:9, c"
    (file := tmp_path / "atoll.toml").write_text(f'[serve]\ndata = ["{data}"]\njoin = ["{join}"]\n')
    if source == "variable":
        monkeypatch.setenv("ATOLL_DATA", data)
        monkeypatch.setenv("ATOLL_JOIN", join)
    given = {"line": (data, "--join", join), "variable": (), "file": ("--config", str(file))}[source]
    assert atoll("serve", *given).code == 0
    machine, reread, _ = served
    assert machine.paths == reread() == (tmp_path / "d1", tmp_path / "d2")
    assert machine.join == (("a1", 7402), ("a2", 7402), ("bx", 9), ("by", 9), ("c", 7402))


@pytest.mark.parametrize(
    ("given", "said"),
    [(("d{1..999999999}",), "more than 1000"), (("d", "--rows", "r{1..2}"), "give one directory")],
)
def test_braces_that_cannot_be_meant_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, given: tuple[str, ...], said: str
) -> None:
    refused = Atoll(tmp_path, monkeypatch)("serve", *given)
    assert refused.code == 2 and said in refused.err
