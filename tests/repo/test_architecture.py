"""Goal: the rooms, files, functions and rules that docs/internals/ names exist."""

from __future__ import annotations

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from peer.replication import meta
from peer.rpc import hello
from peer.status import members
from peer.status.local import vitals
from peer.storage import records, sqlite_connections
from ring import levels
from tests import ROOT

PAGES = sorted((ROOT / "docs" / "internals").glob("*.md"))
ARCHITECTURE = ROOT / "docs" / "internals" / "architecture.md"
FORMATS = (ROOT / "docs" / "internals" / "formats.md").read_text()
SOURCES = [
    path
    for package in ("atoll", "peer", "ring", "gossip", "tui", "tools", "tests")
    for path in sorted((ROOT / package).rglob("*.py"))
]
SPAN = re.compile(r"`([^`\n]+)`")
RULE = re.compile(r"\b[A-Z]{2,}-\d{1,2}\b")

pages = pytest.mark.parametrize("page", PAGES, ids=lambda path: path.name)


def section(heading: str) -> str:
    """Return the part of architecture.md from this heading to the next one of the same level."""
    level = heading.partition(" ")[0]
    _, found, rest = ARCHITECTURE.read_text().partition(f"\n{heading}\n")
    assert found, f"architecture.md has no {heading!r}"
    return rest.partition(f"\n{level} ")[0]


def files_named(name: str) -> list[Path]:
    """Return the source files whose path ends with `name`."""
    return [path for path in SOURCES if str(path).endswith(f"/{name}")]


@cache
def defined(path: Path) -> frozenset[str]:
    """Return the names of a file's functions and classes, and of methods as Class.name."""
    found = set()
    kinds = ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef
    for node in ast.parse(path.read_text()).body:
        if isinstance(node, kinds):
            found.add(node.name)
        if isinstance(node, ast.ClassDef):
            found |= {f"{node.name}.{inner.name}" for inner in node.body if isinstance(inner, kinds)}
    return frozenset(found)


def test_the_table_of_rooms_lists_exactly_the_folders_of_peer() -> None:
    """Goal: the table of rooms has one row for each folder of `peer/`."""
    told = re.findall(r"^\| `(\w+)/` \|", section("## Rooms"), re.MULTILINE)
    assert sorted(told) == sorted(path.parent.name for path in (ROOT / "peer").glob("*/__init__.py"))


@pytest.mark.parametrize(
    "heading", ["## A put, step by step", "## A large coded put through S3", "## A get, step by step"]
)
def test_traced_functions_exist(heading: str) -> None:
    """Goal: each step of a trace names a file, and functions that this file defines."""
    steps = re.findall(r"^\| \d+ \| (.+?) \| (.+?) \|", section(heading), re.MULTILINE)
    assert len(steps) >= 5
    for where, step in steps:
        name, *functions = SPAN.findall(where)
        paths = files_named(name)
        assert len(paths) == 1, f"{name} names {len(paths)} files: {step}"
        assert functions, f"no function: {step}"
        assert set(functions) <= defined(paths[0]), f"{name} does not define {functions}"


@pages
def test_files_that_a_page_names_exist(page: Path) -> None:
    """Goal: each source file and folder that a page names exists."""
    for span in SPAN.findall(page.read_text()):
        if re.fullmatch(r"[\w/]+\.py", span):
            assert files_named(span), f"{page.name}: {span}"
        elif re.fullmatch(r"(peer|ring|gossip|tools|tui)/[\w/]*", span):
            assert (ROOT / span).exists(), f"{page.name}: {span}"


@cache
def rules() -> set[str]:
    """Return the labels that docstrings define."""
    return {rule for path in SOURCES for rule in re.findall(rf"\n *({RULE.pattern})  \S", path.read_text())}


@pages
def test_rules_that_a_page_cites_are_defined(page: Path) -> None:
    """Goal: each rule that a page cites is defined in a docstring."""
    cited = set(RULE.findall(page.read_text())) - {"AES-256", "CRC-32", "BLAKE-3", "SHA-256", "UTF-8"}
    assert cited - rules() == set()


def test_formats_md_lists_every_gossip_flag() -> None:
    """Goal: formats.md has a row for each flag that a member raises in gossip."""
    table = FORMATS.partition("| flag | raised while |")[2].partition("\n\n")[0]
    assert set(re.findall(r"^\| `([\w-]+)` \|", table, re.MULTILINE)) == {
        vitals.FULL,
        *vitals.DEGRADED,
        members.TLS,
    }


def test_formats_md_lists_every_key_of_the_meta_table() -> None:
    """Goal: formats.md lists every key of the rows in which a peer keeps its own state."""
    table = FORMATS.partition("| key in `meta` | value |")[2].partition("\n\n")[0]
    told = {key for row in re.findall(r"^\| (.+?) \|", table, re.MULTILINE) for key in SPAN.findall(row)}
    assert told == {key.decode() for key in meta._WHAT}


def test_formats_md_has_the_version_numbers_of_the_code() -> None:
    """Goal: formats.md has the version numbers that this code writes."""
    for row, version in {
        "hello": hello.VERSION,
        "wire level of calls and bulk requests": hello.WIRE_LEVEL,
        "format level of the cluster": levels.READS,
        "record in a segment": records.FRAGMENT_FORMAT,
        "database": sqlite_connections.FORMATS[-1],
    }.items():
        assert f"| {row} | {version} |" in FORMATS


def test_formats_md_has_the_format_levels_of_the_code() -> None:
    """Goal: formats.md lists every format level with the versions of database, wire and Atoll that it needs."""
    table = FORMATS.partition("| level | allows |")[2].partition("\n\n")[0]
    told = re.findall(r"^\| (\d+) \| .+ \| (\d+) \| (\w+) \| ([\d.]+) \|$", table, re.MULTILINE)
    wanted = [
        (str(level), str(needed.database), str(needed.wire or "any"), needed.since)
        for level, needed in levels.NEEDS.items()
    ]
    assert told == wanted
    assert max(levels.NEEDS) == levels.READS, "declare the level above READS"


def test_format_levels_are_named_from_their_table() -> None:
    bare = re.compile(
        r"(?:format_level ?[<>=!]+ ?|need\(.*epoch, |\blevel=|(?<!ZSTD_)LEVEL(?:: Final)? = )[1-9]"
    )
    product = (path for path in SOURCES if not path.is_relative_to(ROOT / "tests"))
    assert [path for path in product if bare.search(path.read_text())] == []
