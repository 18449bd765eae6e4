"""Rows of the audit log as sentences."""

import re
from pathlib import Path

import pytest

import peer
from peer.identity.accounts.wording import PHRASES, sentence


@pytest.mark.parametrize(
    ("row", "text"),
    [
        (("session.sso", "ann", "company"), "ann signed in through company"),
        (("session.begin", "ann", "", "", "InvalidCredentials"), "ann gave a wrong password"),
        (
            ("session.begin", "(nobody)", "", "", "TooManyTries"),
            "Somebody unknown tried to sign in, but it failed: too many tries",
        ),
        (("session.end", "ann", "all"), "ann signed out everywhere"),
        (("user.reset", "ann", ""), "Somebody asked for a new password for ann"),
        (
            ("share.revoke", "ann", "tax", "with ben to view"),
            "ann ended the share of files in the bucket tax with ben to view",
        ),
        (("root.off", "ann", "root"), "ann switched off the root key"),
        (("root.recover", "root", "AK1"), "Somebody used cluster.key to set a new root key AK1"),
        (("factor.confirm", "ann", "totp"), "ann switched on codes by authenticator app"),
        (("cluster.undrain", "ann", "/v1/cluster/nodes/peer-2/undrain"), "ann stopped draining peer-2"),
        (("cluster.code", "ann", "/v1/cluster/ring/code"), "ann changed the erasure code"),
        (("user.create", "ann", "{0}"), "ann created the user {0}"),
        (("later.kind", "ann", "x"), "ann requested later.kind x"),
        (("cluster.{verb} {} {", "ann", "/v1/cluster/workers/x"), "ann requested cluster.{verb} {} { x"),
    ],
)
def test_a_row_says_what_happened(row: tuple[str, ...], text: str) -> None:
    assert sentence(*row) == text


def test_every_kind_has_words() -> None:
    source = "".join(one.read_text() for one in Path(peer.__file__).parent.rglob("*.py"))
    kinds = set(re.findall(r'(?:audit[=(]|audit\.note\(\s*|_noted\()"(\w+\.\w+)"', source))
    assert len(kinds) > 30 and kinds <= set(PHRASES)
