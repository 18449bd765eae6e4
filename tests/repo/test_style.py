"""Goal: no exception handler hides more than it should, each rule that is cited is defined once, and references to
documents are right."""

from __future__ import annotations

import ast
import re
from collections import Counter
from pathlib import Path

from tests import ROOT

PACKAGES = ("atoll", "peer", "ring", "gossip", "tui", "tools")


def sources() -> list[Path]:
    return [path for package in PACKAGES for path in sorted((ROOT / package).rglob("*.py"))]


def test_no_except_is_bare_or_swallows_base_exception() -> None:
    """Goal: there is no bare `except`, and each `except BaseException` raises an exception again."""
    for path in (path for path in sources() if re.search(r"except *:|BaseException", path.read_text())):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ExceptHandler):
                where = f"{path.relative_to(ROOT)}:{node.lineno}"
                assert node.type is not None, f"{where}: a bare except"
                if isinstance(node.type, ast.Name) and node.type.id == "BaseException":
                    assert any(isinstance(inner, ast.Raise) for inner in ast.walk(node)), (
                        f"{where} swallows cancellation"
                    )


RULE = r"[A-Z]{2,}-\d{1,2}"
"""A rule's label: SEG-1. Defined at the beginning of a line of a docstring, with two spaces before its text."""
NO_RULES = re.compile(r"UTF-\d+|SSH-2|CURRENT-1")


def test_each_rule_is_defined_once() -> None:
    """Goal: every label of a rule in the code, such as (SEG-9), is defined in exactly one place."""
    texts = [path.read_text() for path in sources()]
    defined = Counter(rule for text in texts for rule in re.findall(rf"^ *({RULE})  \S", text, re.MULTILINE))
    cited = {rule for text in texts for rule in re.findall(rf"(?<![\w-]){RULE}\b(?!-)", text)}
    assert len(defined) > 100, "rules are defined in another form now"
    assert {rule for rule, times in defined.items() if times > 1} == set()
    assert {rule for rule in cited - set(defined) if not NO_RULES.fullmatch(rule)} == set()


def test_references_to_documents_lead_somewhere() -> None:
    """Goal: code that refers to a document names a page that exists and, if it names a heading, one that the page has."""
    pages = {path.relative_to(ROOT).as_posix(): path.read_text() for path in (ROOT / "docs").rglob("*.md")}
    for path in sources():
        text = " ".join(line.strip(' #"') for line in path.read_text().splitlines())
        for page, heading in re.findall(r"(docs/[\w/-]+\.md)(?:, \"?([A-Z][\w ]+))?", text):
            assert page in pages, f"{path.relative_to(ROOT)} refers to {page}"
            assert re.search(rf"^#+ {heading}$", pages[page], re.MULTILINE) or not heading, (
                f"{path.relative_to(ROOT)}: {page} has no heading {heading!r}"
            )


def test_no_marks_of_a_merge_are_left() -> None:
    """Goal: no docstring or document has the marks of a conflict, which no other check sees there."""
    paths = [*sources(), *ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    assert [path for path in paths if re.search(r"^(<{7}|>{7}) ", path.read_text(), re.MULTILINE)] == []
