"""`atoll find`, the sorting of `du`, and what `ls` and `du` show of other tenants."""

import secrets
import shlex
import weakref
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli.runner import Atoll, on_cluster
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.waiting import wait_until
from tools.cli.data import ordering, other_tenants

atoll = pytest.fixture(on_cluster)
SIZES = {"z.log": 30, "logs/2026/b.log": 2000, "logs/a.gz": 30, "a.log/keep": 5, "m/\x1b[2J": 0}
"""In the order in which they are stored."""
Z, B, A, KEEP, ODD = SIZES


@pytest.fixture(scope="module")
def box(cluster: ClusterWorld) -> Iterator[str]:
    name = f"find-{secrets.token_hex(4)}"
    with cluster.client() as root:
        root.create_bucket(name, shards=1)
        for key, size in SIZES.items():
            root.put(name, key, bytes(size), metadata={"mtime": "1000000000"})
        yield name
        root.delete_many(name, list(SIZES))
        root.delete_bucket(name)


def found(atoll: Atoll, line: str) -> list[str]:
    ran = atoll("find", *shlex.split(line), "-o", "name")
    assert (ran.code, ran.err) == (0, "")
    return ran.lines


def test_find_selects_and_sorts(atoll: Atoll, box: str) -> None:
    for options, keys in {
        "--name *.log": [B, Z],
        "--name *.gz --name keep": [KEEP, A],
        "--name logs/*": [A],
        "--name /logs/**/*.*": [B, A],
        "--name ./*.log": [Z],
        "--name *.LOG": [],
        "--larger 30": [B],
        "--smaller 1": [ODD],
        "--larger 4 --smaller 6": [KEEP],
        "--larger 5 --smaller 2kB": [A, Z],
        "--limit 2": [KEEP, B],
        "--reverse --limit 2": [Z, ODD],
        "--sort size": [B, A, Z, KEEP, ODD],
        "--sort size --limit 2": [B, A],
        "--sort size --reverse --limit 3": [ODD, KEEP, A],
        "--sort time": [ODD, KEEP, A, B, Z],
        "--sort time --reverse --name *.log": [Z, B],
    }.items():
        assert found(atoll, f"{box} {options}") == keys, options
    assert found(atoll, f"s3://{box}/logs") == [B, A]
    assert atoll("find", f"{box}/log").code == 3


def test_find_prints_the_records_and_times_of_ls(atoll: Atoll, box: str) -> None:
    for form in ("table", "json", "jsonl", "name"):
        assert atoll("find", box, "-o", form, on_terminal=True) == atoll(
            "ls", "-r", box, "-o", form, on_terminal=True
        )
    assert atoll("find", box, "--name", "none", "-o", "json").json == []
    middle = atoll("ls", f"{box}/{A}", "-o", "jsonl").json["modified"]
    assert found(atoll, f"{box} --older-than {middle}") == [B, Z]
    assert found(atoll, f"{box} --newer-than {middle}") == [KEEP, ODD]
    assert found(atoll, f"{box} --older-than 1d") == [], "the files' own times do not count"


def test_find_refuses_conditions_that_cannot_be_meant(atoll: Atoll, box: str) -> None:
    for options in ("--larger none", "--larger 2kB --smaller 1kB", "--older-than 30", "--older-than 6M",
                    "--older-than 9d --newer-than 1d", "--name logs/", "--name ''", "--limit 0",
                    "--smaller 0", "--larger 4 --smaller 5"):  # fmt: skip
        ran = atoll("find", box, *shlex.split(options))
        assert (ran.code, ran.out) == (2, "") and options.split()[0] in ran.err, options


def test_find_ignores_the_name_of_a_peer_and_a_bandwidth(
    atoll: Atoll, box: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("it.toml").write_text('name = "nas"\nlimit = 1')
    assert found(atoll, f"{box} --config it.toml") == sorted(SIZES)
    monkeypatch.setenv("ATOLL_NAME", "nas")
    monkeypatch.setenv("ATOLL_LIMIT", "1MB")
    assert found(atoll, box) == sorted(SIZES)


def test_too_large_a_sort_is_refused(atoll: Atoll, box: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ordering, "MAX_SORTED", 3)
    for command, *options in (["find"], ["find", "--limit", "4"], ["du"]):
        ran = atoll(command, box, "--sort", "size", *options, "-o", "json")
        assert (ran.code, ran.out) == (2, "") and "cannot sort more than 3 " in ran.err
    assert found(atoll, f"{box} --sort size --limit 3") == found(atoll, f"{box} --sort size --larger 5")
    assert len(found(atoll, box)) == 5


def test_the_largest_ten_need_memory_for_little_more() -> None:
    class Entry:
        size = 0

    alive: weakref.WeakSet[Entry] = weakref.WeakSet()

    def listing() -> Iterator[Entry]:
        for size in range(1000):
            alive.add(entry := Entry())
            entry.size = size
            assert len(alive) < 15
            yield entry

    largest = ordering.ordered(listing(), lambda entry: entry.size, descending=True, limit=10, advice="")
    assert [entry.size for entry in largest] == list(range(999, 989, -1))


def test_du_sorts_folders_by_size_and_ends_with_the_total(atoll: Atoll, box: str) -> None:
    names = atoll("du", box, "--sort", "size", "-o", "name").lines
    assert names == [f"{box}/{folder}" for folder in ("logs/", "a.log/", "m/", "")]


def test_only_operators_learn_of_the_buckets_of_other_tenants(
    atoll: Atoll, cluster: ClusterWorld, box: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(other_tenants, "PROBE_PAGE", 1)
    name = f"g-{secrets.token_hex(4)}"  # sorts after `box`
    with cluster.client() as root:
        root.create_user(name)
        root.create_bucket(name, shards=1)
        root.put(name, "a", b"abc")
        root.change_bucket(name, tenant=name)

    def figures(command: str) -> list[tuple[str, int, int]]:
        rows = atoll(command, "--all", "-o", "json").json
        return [(row["tenant"], row["objects"], row["size"]) for row in rows if row["name"].startswith(name)]

    wait_until(lambda: figures("ls") == figures("du") == [(name, 1, 3)], PATIENCE_S, "the totals")
    assert [row["size"] for row in atoll("ls", "-o", "json").json if row["name"] == box] == [
        sum(SIZES.values())
    ]
    for command in ("ls", "du"):
        own, everything = atoll(command), atoll(command, "--all")
        assert name not in own.out and f"`atoll {command} --all`" in own.err
        assert everything.out.count(name) == 2 and "other tenants" not in everything.err

    Path("ann.json").write_bytes(atoll("key", "create", "--user", name, "-o", "json").raw)
    as_user = ("--credentials-file", "ann.json")
    for command in ("ls", "du"):
        own, refused = atoll(command, *as_user), atoll(command, "--all", *as_user)
        assert name in own.out and box not in own.out and "tenant" not in own.err
        assert (refused.code, refused.out) == (4, "")
    for line in (["ls"], ["find"], ["put", "ann.json"]):
        theirs, missing = (atoll(*line, bucket, *as_user).err.splitlines()[:2] for bucket in (box, "no-such"))
        assert theirs == [text.replace("no-such", box) for text in missing]
