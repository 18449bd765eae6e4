"""Goal: the packages, files, functions and rules that docs/internals/ and docstrings name exist."""

import ast
import re
from collections import Counter
from functools import cache
from pathlib import Path

from peer.health.status import members
from peer.health.status.local import vitals
from peer.network.rpc import hello
from peer.replication import meta
from peer.storage import records, sqlite_connections
from ring import levels
from tests import ROOT
from tests.support.sources import PACKAGES, assert_none, sources

PAGES = sorted((ROOT / "docs" / "internals").glob("*.md"))
ARCHITECTURE = ROOT / "docs" / "internals" / "architecture.md"
FORMATS = (ROOT / "docs" / "internals" / "formats.md").read_text()
SPAN = re.compile(r"`([^`\n]+)`")
RULE = r"[A-Z]{2,}-\d{1,2}"
"""A rule's label: SEG-1. Defined at the beginning of a line of a docstring, with two spaces before its text."""
NO_RULES = re.compile(r"UTF-\d+|SSH-2|CURRENT-1|CRC-32|BLAKE-3")


def section(heading: str) -> str:
    """Return the part of architecture.md from this heading to the next one of the same level."""
    level = heading.partition(" ")[0]
    _, found, rest = ARCHITECTURE.read_text().partition(f"\n{heading}\n")
    assert found, f"architecture.md has no {heading!r}"
    return rest.partition(f"\n{level} ")[0]


def files_named(name: str) -> list[Path]:
    """Return the source files whose path ends with `name`."""
    return [ROOT / file for file in sources(*PACKAGES, "tests") if f"/{file}".endswith(f"/{name}")]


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


def test_the_picture_has_exactly_the_layers_of_peer_in_their_order() -> None:
    layers = re.findall(r"^    (\w+)  ", sources()["peer/__init__.py"], re.MULTILINE)
    assert re.findall(r"^(?:│  |┌─ peer/)(\w+)", ARCHITECTURE.read_text(), re.MULTILINE) == layers


def test_traced_functions_exist() -> None:
    """Goal: each step of a trace names one file, and functions that this file defines."""
    wrong = []
    for heading in ("## A put, step by step", "## A large coded put through S3", "## A get, step by step"):
        steps = re.findall(r"^\| \d+ \| (.+?) \|", section(heading), re.MULTILINE)
        assert steps
        for step in steps:
            name, *functions = SPAN.findall(step)
            paths = files_named(name)
            if not (len(paths) == 1 and functions and set(functions) <= defined(paths[0])):
                wrong.append(step)
    assert_none(wrong)


def test_files_and_folders_that_a_page_names_exist() -> None:
    assert_none(
        f"{page.name}: {span}"
        for page in PAGES
        for span in SPAN.findall(page.read_text())
        if (re.fullmatch(r"[\w/]+\.py", span) and not files_named(span))
        or (re.fullmatch(r"(atoll|peer|ring|gossip|tools|tui)/[\w/]*", span) and not (ROOT / span).exists())
    )


def test_each_rule_that_code_or_a_page_cites_is_defined_once() -> None:
    code = "\n".join(sources().values())
    definitions = Counter(re.findall(rf"\n *({RULE})  \S", code))
    text = code + "".join(page.read_text() for page in PAGES)
    cited = {rule for rule in re.findall(rf"(?<![\w-]){RULE}\b(?!-)", text) if not NO_RULES.fullmatch(rule)}
    assert cited
    assert_none(f"{rule} is defined {definitions[rule]} times" for rule in cited if definitions[rule] != 1)


def test_pages_and_headings_that_code_refers_to_exist() -> None:
    pages = {str(path.relative_to(ROOT)): path.read_text() for path in (ROOT / "docs").rglob("*.md")}
    wrong = []
    for file, text in sources().items():
        unwrapped = " ".join(line.strip(' #"') for line in text.splitlines())
        for page, heading in re.findall(r"(docs/[\w/-]+\.md)(?:, \"?([A-Z][\w ]+))?", unwrapped):
            if page not in pages or (heading and f"# {heading}\n" not in pages[page]):
                wrong.append(f"{file}: {page} {heading}")
    assert_none(wrong)


def in_table(text: str) -> set[str]:
    """The names at the beginning of lines such as `name, other  their purpose`."""
    found: set[str] = set()
    for line in text.splitlines():
        for column in re.split(r" {2,}", line.strip().removeprefix("- "))[:-1]:
            names = [name.strip("`/") for name in column.split(", ")]
            if not all(re.fullmatch(r"[a-z_0-9]+", name) for name in names):
                break
            found.update(names)
    return found


def test_a_package_docstring_lists_exactly_its_modules() -> None:
    wrong = []
    for top in (
        "atoll/base",
        "atoll/client",
        "peer",
        "ring",
        "gossip",
        "tools/lab/chaos",
        "tools/lab/churn",
        "tools/lab/sim",
    ):
        for init in (ROOT / top).rglob("__init__.py"):
            listed = in_table(ast.get_docstring(ast.parse(init.read_text())) or "")
            present = {path.stem for path in init.parent.glob("*.py") if path != init}
            present |= {path.parent.name for path in init.parent.glob("*/__init__.py")}
            wrong += [f"{init.relative_to(ROOT)}: {name}" for name in listed ^ present]
    assert_none(wrong)


def test_formats_md_lists_every_gossip_flag() -> None:
    """Goal: formats.md has a row for each flag that a member raises in gossip."""
    table = FORMATS.partition("| flag | raised while |")[2].partition("\n\n")[0]
    assert set(re.findall(r"^\| `([\w-]+)` \|", table, re.MULTILINE)) == {
        vitals.FULL,
        *vitals.DEGRADED,
        vitals.IDLE,
        vitals.WAKING,
        members.TLS,
        members.ALERTING,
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
        "wire level of calls and bulk requests": levels.WIRE_LEVEL,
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
    assert levels.NEEDS[levels.READS].wire <= levels.WIRE_LEVEL, "a release has at most one new level"
