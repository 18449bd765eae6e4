"""A restart reads all options that a start has accepted and written to DIR/peer.json."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from peer.errors import Invalid
from peer.runtime.settings import PEER_FILE, PeerConfig, remembered


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("encryption_key_command", "cat /master\n"),
        ("code_hook", "send\t--sms"),
        ("mail_from", "Atoll\u00a0Team <a@example.org>"),
        ("smtp_password_file", Path("/password\r")),
    ],
)
def test_unprintable_options_are_refused_at_the_first_start(tmp_path: Path, name: str, value: Any) -> None:
    """Goal: no peer starts with an option for which its restart would call peer.json damaged."""
    with pytest.raises(Invalid, match=f"--{name.replace('_', '-')} .*printable"):
        PeerConfig(data=tmp_path, **{name: value})


def test_printable_options_are_remembered(tmp_path: Path) -> None:
    config = PeerConfig(data=tmp_path, code_hook="send --to 'Zoë B'", smtp_password="not\tremembered")
    (tmp_path / PEER_FILE).write_text(json.dumps(config.to_json()))
    assert remembered(tmp_path)["code_hook"] == config.code_hook
