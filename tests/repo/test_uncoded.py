"""Peers still write the messages that released clients know by their words (`atoll/base/uncoded.py`, `link/uncoded.js`)."""

import ast
import re

import pytest

from atoll.base import uncoded
from tests import ROOT


def of_page(name: str) -> re.Pattern[str]:
    text = (ROOT / "peer/gateway/console/web/link/uncoded.js").read_text()
    return re.compile(re.findall(rf"{name} = /(.*)/\w*;", text)[0])


@pytest.mark.parametrize(
    ("pattern", "writer"),
    [
        (uncoded.MISSING_BUCKET, "peer/objects/buckets.py"),
        (uncoded.POLICY_LINE, "peer/identity/access/identity.py"),
        (of_page("POLICY_LINE"), "peer/identity/access/identity.py"),
        (re.compile(f"^{uncoded.CODER_WAITS.pattern}"), "peer/replication/healing/coder/turns.py"),
        (uncoded.NO_ROOM, "peer/storage/sqlite_failures.py"),
        (of_page("NO_MAJORITY"), "peer/replication/registers/refusals.py"),
        (of_page("NO_MAJORITY"), "peer/replication/chunks/put.py"),
        (of_page("STORED_BEFORE"), "peer/gateway/api/data/forms.py"),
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
