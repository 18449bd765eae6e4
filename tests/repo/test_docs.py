"""Goal: the links, commands, options, targets and numbers in the documents are right. No command is run."""

from __future__ import annotations

import ast
import importlib
import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from peer.base.remedies import REMEDIES
from peer.replication import messages
from peer.status import disks
from tests import ROOT
from tests.support.documents import anchors, every_option, fences, health_codes, parse, prose
from tools.clikit import exits

DOCUMENTS = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", *sorted((ROOT / "docs").rglob("*.md"))]
IDS = [path.name for path in DOCUMENTS]
SPAN = re.compile(r"`([^`\n]+)`")
LINK = re.compile(r"\]\(([^)\s]+)\)")
PICTURE_BYTES = 150_000

# The first parts that absolute paths in documents may have: examples, and paths of the HTTP API.
PATHS = {
    "secrets",
    "srv",
    "var",
    "mnt",
    "opt",
    "etc",
    "backup",
    "v1",
    "health",
    "ready",
    "openapi",
    "metrics",
    "dev",
}
STRANGERS = (
    "docker ",
    "systemctl ",
    "aws ",
    "AWS_CA_BUNDLE= rclone ",
    "rclone ",
    "restic ",
    "s3cmd ",
    "s3fs ",
)
"""Commands of other programs, which have their own options."""
REDIRECTIONS = {">", ">>", "<"}
SEPARATORS = {"&&", "||", "|", ";", "&", "(", ")"}

documents = pytest.mark.parametrize("path", DOCUMENTS, ids=IDS)


def command_lines(path: Path) -> Iterator[str]:
    """The lines of a document that are commands: in blocks of shell, and in units of systemd."""
    for body in fences(path, "sh"):
        yield from body.replace("\\\n", " ").splitlines()
    for body in fences(path, "ini"):
        yield from re.findall(r"^ExecStart=(.+)$", body, re.MULTILINE)


def commands(path: Path) -> Iterator[list[str]]:
    """Yield each simple command in the shell blocks of a document, as a list of words."""
    for line in command_lines(path):
        lexer = shlex.shlex(line, posix=True, punctuation_chars="&|;()<>")
        lexer.whitespace_split = True
        words: list[str] = []
        before = ""
        for word in [*lexer, ";"]:
            redirected, before = before in REDIRECTIONS, word
            if redirected or word in REDIRECTIONS:
                continue
            if word not in SEPARATORS:
                words.append(word)
                continue
            if words:
                yield words
            words = []


@pytest.fixture(autouse=True)
def _no_options_from_outside(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("ATOLL_")]:
        monkeypatch.delenv(name)


@documents
def test_links_resolve(path: Path) -> None:
    """Goal: every relative link leads to a file of the project, and to a heading that exists."""
    for link in LINK.findall(prose(path)):
        if "://" in link:
            continue
        name, _, fragment = link.partition("#")
        target = (path.parent / name).resolve() if name else path
        assert target.is_file() and target.is_relative_to(ROOT), f"{path.name}: {link}"
        if fragment:
            assert fragment in anchors(target), f"{path.name}: {link} names no heading"


@documents
def test_commands_parse(path: Path) -> None:
    """Goal: every `atoll` command in a block exists, and so do its options and arguments."""
    for words in commands(path):
        if Path(words[0]).name != "atoll":
            continue
        try:
            parse(words[1:])
        except click.UsageError as problem:
            pytest.fail(f"{path.name}: {shlex.join(words)}: {problem.format_message()}")


def test_wrong_commands_are_noticed() -> None:
    """Goal: the check of commands finds unknown commands, options and arguments."""
    for line in (
        "frobnicate",
        "put",
        "ls --frobnicate",
        "mb one two",
        "ring frob",
        "sim registers --seeds many",
    ):
        with pytest.raises(click.UsageError):
            parse(line.split())


@documents
def test_options_in_the_text_exist(path: Path) -> None:
    """Goal: every option named in the text belongs to some command."""
    known = every_option()
    for span in SPAN.findall(prose(path)):
        if span.startswith(STRANGERS):
            continue
        for option in re.findall(r"(?<!\S)--[a-z][a-z0-9-]*", span):
            assert option in known, f"{path.name}: {span}"


@documents
def test_make_targets_exist(path: Path) -> None:
    """Goal: every `make` target named in a document is in the Makefile."""
    rules = re.findall(r"^([a-z][a-z0-9 -]*):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    targets = {name for rule in rules for name in rule.split()}
    code = [*fences(path, "sh"), *SPAN.findall(prose(path))]
    named = {
        name for text in code for name in re.findall(r"(?:^|&& )make ([a-z][a-z0-9-]*)", text, re.MULTILINE)
    }
    assert named <= targets


@documents
def test_nothing_outside_the_project_is_named(path: Path) -> None:
    """Goal: relative paths stay within the project, and absolute paths are general examples."""
    text = path.read_text()
    for step in re.findall(r"(?:\.\./)+[\w./-]*", text):
        assert (path.parent / step).resolve().is_relative_to(ROOT), f"{path.name}: {step}"
    for first in re.findall(r"(?<![\w.:/~*>\]}$\"])/(\w+)", text):
        assert first in PATHS, f"{path.name}: /{first}"


def long_cells(text: str) -> list[str]:
    """The cells of tables that have three sentences or more. Full stops in code end none."""
    rows = re.findall(r"^ *\|.*", SPAN.sub("`code`", text), re.MULTILINE)
    cells = [cell.strip() for row in rows for cell in re.split(r"(?<!\\)\|", row)]
    return [cell for cell in cells if len(re.findall(r"(?<!\.\.)[.?!][\"*)]* ", cell)) >= 2]


@documents
def test_no_cell_has_three_sentences(path: Path) -> None:
    """Goal: what needs three sentences is a paragraph, not a cell of a table."""
    assert long_cells(prose(path)) == []


def test_long_cells_are_noticed() -> None:
    """Goal: the check of cells counts sentences, and not code, numbers, ellipses or other cells."""
    assert long_cells("| a | One. **Two?** `three` follows |") == ["One. **Two?** `code` follows"]
    assert long_cells("| One. Two. | `a. b. c` takes 0.5 s ... or 1.5 s. Two |\nOne. Two. Three.") == []


def test_python_blocks_parse_and_import_names_that_exist() -> None:
    """Goal: Python blocks can be parsed, and the names that they import exist."""
    for path in DOCUMENTS:
        for body in fences(path, "python"):
            for node in ast.walk(ast.parse(body)):
                if isinstance(node, ast.ImportFrom):
                    assert node.module is not None
                    module = importlib.import_module(node.module)
                    for alias in node.names:
                        assert hasattr(module, alias.name), f"{path.name}: {node.module}.{alias.name}"


def test_documented_message_numbers_match_the_code() -> None:
    """Goal: formats.md lists all operations and statuses with the numbers that `peer/replication/messages.py` has."""
    rows = re.findall(
        r"^\| (\d+) ([A-Z_]+) \|", (ROOT / "docs" / "internals" / "formats.md").read_text(), re.MULTILINE
    )
    told = {name: int(number) for number, name in rows}
    known = {name: value for name, value in vars(messages).items() if name.isupper() and type(value) is int}
    del known["NO_GATE"]
    assert told == known


def test_documented_exit_codes_match_the_code() -> None:
    """Goal: troubleshoot.md lists every exit code of the command line."""
    section = (ROOT / "docs" / "troubleshoot.md").read_text().partition("## Exit codes")[2]
    section = section.partition("| other commands |")[2].partition("\n## ")[0]
    told = {
        int(code) for row in re.findall(r"^\| ([\d, ]+) \|", section, re.MULTILINE) for code in row.split(",")
    }
    assert told == {value for name, value in vars(exits).items() if name.isupper() and isinstance(value, int)}


def test_every_health_code_is_explained() -> None:
    """Goal: troubleshoot.md has a meaning and a remedy for each code that a reason or warning of the verdict can have."""
    codes = {*disks.CODES.values(), *(code for code in REMEDIES if code.startswith("backup_"))}
    for name in (
        "answers",
        "health",
        "reasons",
        "redundancy",
        "members",
        "service",
        "machines",
        "coding",
        "losses",
    ):
        for node in ast.walk(ast.parse((ROOT / "peer" / "status" / f"{name}.py").read_text())):
            codes |= set(_codes_in(node))
    assert {"peer_down", "disk_full", "no_failures_tolerated", "ring_changing"} <= codes, "they are found"
    told = [code for code, text in health_codes() if re.fullmatch(r".+ \*To do:\* .+", text)]
    assert sorted(told) == sorted(codes)


def _codes_in(node: ast.AST) -> Iterator[str]:
    """Yield the codes that this node assigns: {"code": "x"} or _sentence("x", ...)."""
    if isinstance(node, ast.Dict):
        for key, value in zip(node.keys, node.values, strict=True):
            if isinstance(key, ast.Constant) and key.value == "code" and isinstance(value, ast.Constant):
                yield str(value.value)
    elif isinstance(node, ast.Call) and getattr(node.func, "id", "") == "_sentence":
        yield from (str(word.value) for word in node.args[:1] if isinstance(word, ast.Constant))


def test_named_tests_exist() -> None:
    """Goal: the test files that testing.md names exist."""
    for span in SPAN.findall(prose(ROOT / "docs" / "internals" / "testing.md")):
        for name in re.findall(r"(?:^|/)(test_[a-z0-9_*]+)", span):
            assert list((ROOT / "tests").rglob(f"{name}.py")), span


def test_pictures_are_small_and_the_svg_loads_nothing_external() -> None:
    """Goal: the pictures are small, and the SVG loads nothing from elsewhere."""
    assert (ROOT / "docs" / "control-room.png").stat().st_size < PICTURE_BYTES
    svg = (ROOT / "docs" / "atoll-top.svg").read_text()
    assert len(svg.encode()) < PICTURE_BYTES
    assert not re.search(r"url\((?!['\"]?#)|@import|<image", svg)


@documents
def test_no_document_has_merge_conflict_markers(path: Path) -> None:
    """Goal: no document contains the conflict markers of a merge."""
    assert re.findall(r"^(?:<{7}|>{7}|\|{7}) .*$", path.read_text(), re.MULTILINE) == []


def test_the_table_of_schedules_names_all_their_tests() -> None:
    """Goal: the table of schedules in testing.md names exactly the tests whose docstrings begin with that schedule's
    number."""
    text = (ROOT / "docs" / "internals" / "testing.md").read_text()
    named = {
        (int(number), test)
        for number, row in re.findall(r"^\| (\d+) \| .* \| (`test_.*`) \|$", text, re.MULTILINE)
        for test in SPAN.findall(row)
    }
    told = set()
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        for node in ast.parse(path.read_text()).body:
            if isinstance(node, ast.FunctionDef):
                found = re.match(r"Schedule (\d+)\b", ast.get_docstring(node) or "")
                told |= {(int(found[1]), f"{path.name}::{node.name}")} if found else set()
    assert named == told
    assert {number for number, _ in named} >= set(range(1, 16))


def test_the_tests_that_asvs_md_names_exist() -> None:
    """Goal: docs/internals/asvs.md names tests that exist."""
    named = re.findall(r"`(test_\w+)\.(test_\w+)`", (ROOT / "docs" / "internals" / "asvs.md").read_text())
    assert len(named) > 20
    for module, function in named:
        assert f"def {function}(" in next((ROOT / "tests").rglob(f"{module}.py")).read_text(), (
            f"{module}.{function}"
        )
