"""Goal: with `-o`, `atoll rm` says exactly what it has removed, in the one JSON object that scripts expect."""

import sys
from typing import Any
from uuid import uuid4

import pytest

from tests.support.cli.runner import Atoll, on_cluster
from tests.support.cluster.world import ClusterWorld
from tools.cli.data import remove_tree

atoll = pytest.fixture(on_cluster)
KEYS = ["d/a", "d/b", 'd/"é"\n', "e/a"]


@pytest.fixture
def box(cluster: ClusterWorld, atoll: Atoll) -> str:
    name = f"rm-{uuid4().hex}"
    assert atoll("mb", name).code == atoll("bucket", "versioning", name, "--enable").code == 0
    with cluster.client() as client:
        for key in KEYS:
            client.put(name, key, b"x")
    return name


def _versions(rows: list[dict[str, Any]]) -> set[tuple[str, str, bool]]:
    return {(row["key"], row["version"], row["marker"]) for row in rows}


@pytest.mark.parametrize("form", ["json", "jsonl"])
def test_it_names_the_markers_that_it_makes_and_the_versions_that_it_removes(
    atoll: Atoll, box: str, form: str
) -> None:
    def stored() -> set[tuple[str, str, bool]]:
        return _versions(atoll("versions", "-r", box, "-o", "json").json)

    def rm(*words: str, code: int = 0) -> set[tuple[str, str, bool]]:
        ran = atoll("rm", *words, "-y", "-o", form)
        assert (ran.json["command"], ran.json["exit_code"], ran.code) == ("rm", code, code)
        assert form == "json" or len(ran.lines) == 1
        assert all(row["bucket"] == box for row in ran.json["removed"])
        return _versions(ran.json["removed"])

    first = stored()
    marked = rm(f"{box}/e/a", f"{box}/none", code=7) | rm("-r", f"{box}/d")
    assert marked == stored() - first and len(marked) == len(KEYS)
    assert rm("-r", f"{box}/none", code=3) == set()
    one = min(first)
    assert rm(f"{box}/{one[0]}", "--version", one[1]) == {one}
    assert rm("-r", "--versions", box) == (first | marked) - {one} and not stored()


def test_names_are_printed_only_on_request(atoll: Atoll, box: str) -> None:
    assert atoll("rm", f"{box}/d/a").out == ""
    assert atoll("rm", f"{box}/d/b", f"{box}/e/a", "-o", "name").lines == ["d/b", "e/a"]


def test_removals_are_printed_while_it_works_and_survive_an_interruption(
    atoll: Atoll, box: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    printed = []

    def confirm(question: str) -> None:
        if f"{box}/e" in question:
            printed.append(sys.stdout.buffer.getvalue().count(b'"key"'))  # type: ignore[attr-defined]
            raise KeyboardInterrupt

    monkeypatch.setattr(remove_tree, "confirm", confirm)
    ran = atoll("rm", "-r", f"{box}/d", f"{box}/e", "-o", "json")
    assert printed == [2]  # the last waits for its comma
    assert {row["key"] for row in ran.json["removed"]} == set(KEYS[:3])
    assert ran.json["exit_code"] == ran.code == 130
