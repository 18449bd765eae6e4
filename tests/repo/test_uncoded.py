"""No code decides by the words of a message, except by the patterns of `peer/base/uncoded.py` and the page's
`link/uncoded.js`. Those that stand for a peer's message still match what this version writes."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from peer.base import uncoded
from peer.machine.triage import _approval
from tests import ROOT

MESSAGE = (
    r"(str\((e|err|error|exc|fault|failure|problem)\)"
    r"|[\w.\]\[\"]*\b(message|why|last_error|problem|remedy)\b(\"\])?)(\.lower\(\))?"
)
WORDS = r"""[rf]?["`][^"`]*[a-zA-Z]{2} [^"`]*["`]"""
DECIDES = re.compile(
    rf"{WORDS} (not )?in {MESSAGE}"
    rf"|{MESSAGE}( [!=]==? |\.(starts[wW]ith|ends[wW]ith|includes)\(\(?){WORDS}"
    rf"|re\.(search|match|fullmatch)\(r?\".*\", {MESSAGE}\)"
    rf"|/[a-z]*\.(test|exec)\({MESSAGE}\)|{MESSAGE}\.match\(/"
)
GRAMMAR = {"peer/machine/triage.py"}
"""It joins a path to a sentence that may begin with "it"."""


def test_no_code_decides_by_the_words_of_a_message() -> None:
    found = [
        f"{path.relative_to(ROOT)}: {line.strip()}"
        for package in ("atoll", "peer", "ring", "gossip", "tui", "tools")
        for path in (*(ROOT / package).rglob("*.py"), *(ROOT / package).rglob("*.js"))
        if not path.name.endswith(".test.js") and str(path.relative_to(ROOT)) not in GRAMMAR
        for line in path.read_text().splitlines()
        if re.search(r"message|why|error|problem|remedy|str\(", line) and DECIDES.search(line)
    ]
    assert not found


def of_page(name: str) -> re.Pattern[str]:
    text = (ROOT / "peer/console/web/link/uncoded.js").read_text()
    return re.compile(re.findall(rf"{name} = /(.*)/\w*;", text)[0])


@pytest.mark.parametrize(
    ("pattern", "writer"),
    [
        (uncoded.MISSING_BUCKET, "peer/objects/buckets.py"),
        (uncoded.POLICY_LINE, "peer/access/identity.py"),
        (of_page("POLICY_LINE"), "peer/access/identity.py"),
        (re.compile(f"^{uncoded.CODER_WAITS.pattern}"), "peer/replication/healing/coder/turns.py"),
        (of_page("NO_MAJORITY"), "peer/replication/registers/coordinator.py"),
        (of_page("NO_MAJORITY"), "peer/replication/registers/scan.py"),
        (of_page("NO_MAJORITY"), "peer/replication/chunks/put.py"),
        (of_page("STORED_BEFORE"), "peer/api/data/forms.py"),
    ],
)
def test_peers_still_write_the_words_that_clients_look_for(pattern: re.Pattern[str], writer: str) -> None:
    """Each value in an f-string is taken to be 1, in quotes if it is formatted by `!r`."""
    written = [
        "".join(
            str(part.value) if isinstance(part, ast.Constant) else "'1'" if "!r" in ast.unparse(part) else "1"
            for part in node.values
        )
        for node in ast.walk(ast.parse((ROOT / writer).read_text()))
        if isinstance(node, ast.JoinedStr)
    ]
    assert any(map(pattern.search, written))


def test_the_command_that_accepts_a_disk_is_recognised() -> None:
    assert uncoded.DISK_CONSENT.fullmatch(_approval(Path("/mnt/disk 1"), create=True))
