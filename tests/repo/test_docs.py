"""Goal: the links, commands, options, targets and numbers in the documents are right. No command is run."""

import ast
import fnmatch
import importlib
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from peer.health.status.faults.codes import CODES, REMEDIES
from peer.replication import messages
from tests import ROOT
from tests.support.documents import anchor, anchors, every_option, fences, health_codes, parse, prose
from tests.support.sources import assert_none, sources
from tests.support.targets import QUICK
from tools.clikit import exits

DOCUMENTS = [
    ROOT / "README.md",
    ROOT / "CHANGELOG.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "SECURITY.md",
    *sorted((ROOT / "docs").rglob("*.md")),
]
SPAN = re.compile(r"`([^`\n]+)`")
LINK = re.compile(r"\]\(([^)\s]+)\)")

STRANGERS = (
    "docker ",
    "pip ",
    "systemctl ",
    "aws ",
    "AWS_CA_BUNDLE= rclone ",
    "duplicity ",
    "rclone ",
    "restic ",
    "s3cmd ",
    "s3fs ",
)
"""Commands of other programs, which have their own options."""
REDIRECTIONS = {">", ">>", "<"}
SEPARATORS = {"&&", "||", "|", ";", "&", "(", ")"}
NAMED_SECTIONS = {
    "A database is older than its disk",
    "A dead peer",
    "A disk is not served",
    "A file cannot be read",
    "A lost majority",
    "A wrong clock",
    "Background repair",
    "Exit codes",
    "Full disks",
    "Health codes",
    "Slow disks, read-only disks, blocked peers",
    "Where to look",
}
"""The sections of troubleshoot.md that released code and Prometheus rules name. Remove none."""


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


def resolves(path: Path, link: str) -> bool:
    name, _, fragment = link.partition("#")
    target = (path.parent / name).resolve() if name else path
    return target.is_file() and target.is_relative_to(ROOT) and (not fragment or fragment in anchors(target))


def test_links_resolve() -> None:
    """Goal: every relative link leads to a file of the project, and to a heading that exists."""
    links = [(path, link) for path in DOCUMENTS for link in LINK.findall(prose(path)) if "://" not in link]
    assert_none(f"{path.name}: {link}" for path, link in links if not resolves(path, link))


def test_commands_parse() -> None:
    """Goal: every `atoll` command in a block exists, and so do its options and arguments."""
    wrong = []
    for path in DOCUMENTS:
        for words in (words for words in commands(path) if Path(words[0]).name == "atoll"):
            try:
                parse(words[1:])
            except click.UsageError as problem:
                wrong.append(f"{path.name}: {shlex.join(words)}: {problem.format_message()}")
    assert_none(wrong)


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


def test_options_in_the_text_exist() -> None:
    """Goal: every option named in the text belongs to some command."""
    assert_none(
        f"{path.name}: {span}"
        for path in DOCUMENTS
        for span in SPAN.findall(prose(path))
        if not span.startswith(STRANGERS)
        and set(re.findall(r"(?<!\S)--[a-z][a-z0-9-]*", span)) - every_option()
    )


def test_make_targets_exist() -> None:
    """Goal: every `make` target named in a document is in the Makefile."""
    rules = re.findall(r"^([a-z][a-z0-9 -]*):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    code = "\n".join(text for path in DOCUMENTS for text in (*fences(path, "sh"), *SPAN.findall(prose(path))))
    named = set(re.findall(r"(?:^|&& )make ([a-z][a-z0-9-]*)", code, re.MULTILINE))
    assert_none(named - {name for rule in rules for name in rule.split()})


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
    """Goal: internals/health.md has a meaning for each code that a reason or warning of the verdict can have."""
    assert sorted(code for code, _ in health_codes()) == sorted(CODES)


def test_the_manual_advises_where_status_has_no_remedy() -> None:
    """Goal: troubleshoot.md names only codes that exist, and all without a remedy that may need more than patience."""
    section = (ROOT / "docs" / "troubleshoot.md").read_text().partition("## Health codes")[2]
    cells = re.findall(r"^\| (`.+?) \|", section.partition("\n#")[0], re.MULTILINE)
    advised = set(SPAN.findall(" ".join(cells)))
    assert advised <= CODES.keys()
    assert CODES.keys() - REMEDIES.keys() - advised == {"catching_up", "chunks_moving"}


def test_messages_lead_to_sections_that_exist() -> None:
    """Goal: troubleshoot.md keeps every section that a release names, and messages name no others."""
    assert_none(set(map(anchor, NAMED_SECTIONS)) - anchors(ROOT / "docs" / "troubleshoot.md"))
    mention = re.compile(r'"([^"\n]+)" in docs/troubleshoot\.md|docs/troubleshoot\.md, "?([A-Z][a-z ]+)')
    named = {before or after for text in sources().values() for before, after in mention.findall(text)}
    assert named
    assert_none(named - NAMED_SECTIONS)


def test_no_rule_words_its_own_reason() -> None:
    """Goal: health codes come from `faults.codes`, so the test above sees them all. The other literals are notes."""
    literals = {
        code
        for file, text in sources().items()
        if file.startswith("peer/health/status/")
        for code in re.findall(r'"code": "(\w+)"', text)
    }
    assert literals.isdisjoint(CODES)


def test_named_tests_exist() -> None:
    """Goal: the test files that testing.md names exist."""
    spans = SPAN.findall(prose(ROOT / "docs" / "internals" / "testing.md"))
    named = {name for span in spans for name in re.findall(r"(?:^|/)(test_[a-z0-9_*]+)", span)}
    assert_none(name for name in named if not fnmatch.filter(sources("tests"), f"*/{name}.py"))


def test_each_guarantee_names_a_test_of_make_test() -> None:
    """Goal: the README and the table agree. The next test finds the named functions."""
    promises, table = (
        (ROOT / page).read_text().partition("\n## Guarantees\n")[2].partition("\n## ")[0]
        for page in ("README.md", "docs/internals/testing.md")
    )
    tested = re.findall(r"^\| ([^|]+) \| `test_\w+\.py::test_\w+` \|", table, re.MULTILINE)
    assert tested and set(tested) == set(re.findall(r"^- \*\*(.+?)\.?\*\*", promises, re.MULTILINE))
    paths = {path.rpartition("/")[2]: path for path in sources("tests")}
    tests = [paths[file] + name for file, name in re.findall(r"`(test_\w+\.py)(::\w+)`", table)]
    assert_none(test for test in tests if not QUICK.match(test))


def test_the_test_functions_that_a_page_names_exist() -> None:
    pages = "".join(path.read_text() for path in DOCUMENTS)
    named = set(re.findall(r"`(test_\w+)\.(?:py::)?(test_\w+)`", pages))
    assert named
    for file, text in sources("tests").items():
        named -= {(Path(file).stem, function) for function in re.findall(r"def (test_\w+)\(", text)}
    assert_none(map("::".join, named))
