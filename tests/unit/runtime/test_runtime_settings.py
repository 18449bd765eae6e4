"""The options of a start: which are refused, which cause a warning, and which a restart reads from DIR/peer.json."""

import ipaddress
import json
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from atoll.errors import Invalid
from peer.runtime.preflight import warn_of_options
from peer.runtime.settings import PEER_FILE, PeerConfig, is_wildcard, remembered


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


def test_options_that_open_or_delete_end_when_they_are_removed(tmp_path: Path) -> None:
    """Goal: this also holds for a peer.json in which an earlier version has stored them."""
    risky: dict[str, Any] = {"registration": "open", "metrics_public": True, "lifecycle_day_s": 0.3}
    stored = PeerConfig(data=tmp_path, **risky).to_json()
    assert stored.keys().isdisjoint(risky)
    (tmp_path / PEER_FILE).write_text(json.dumps(stored | risky))
    assert remembered(tmp_path).keys().isdisjoint(risky)


@pytest.mark.parametrize(
    ("options", "warned"),
    [
        ({"registration": "open", "registration_domains": "example.org"}, True),
        ({"registration": "open", "registration_domains": "example.org", "smtp": "smtp://localhost"}, False),
        ({"registration": "open"}, False),
        ({"registration": "off", "registration_domains": "example.org"}, False),
    ],
)
def test_domains_of_registration_without_a_mail_server_cause_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, options: dict[str, Any], warned: bool
) -> None:
    """Goal: an operator learns at the start that registrations are refused, because no address can be confirmed."""
    warn_of_options(PeerConfig(data=tmp_path, **options))
    assert ("nobody can register" in caplog.text) == warned


def test_the_former_defaults_of_scrub_are_not_taken_for_choices(tmp_path: Path) -> None:
    former = {"scrub_every_s": 86_400.0, "scrub_bytes_per_s": 20 << 20}
    chosen = PeerConfig(data=tmp_path, scrub_every_s=86_400.0, scrub_bytes_per_s=20 << 20).to_json()
    for kept, wanted in (
        (former, (30 * 86_400.0, None)),
        (former | {"scrub_bytes_per_s": 5_000_000}, (30 * 86_400.0, 5_000_000)),
        (former | {"scrub_every_s": 3600.0}, (3600.0, None)),
        (chosen, (86_400.0, 20 << 20)),
    ):
        (tmp_path / "peer.json").write_text(json.dumps(kept))
        config = PeerConfig(data=tmp_path, **remembered(tmp_path))
        assert (config.scrub_every_s, config.scrub_bytes_per_s) == wanted


def test_the_former_default_of_evict_after_is_not_taken_for_a_choice(tmp_path: Path) -> None:
    for kept, wanted in (
        ({"evict_after_s": 900.0}, None),
        ({"defaults": 2, "evict_after_s": 900.0}, None),
        ({"defaults": 2, "evict_after_s": 0.0}, 0.0),
        (PeerConfig(data=tmp_path).to_json(), None),
        (PeerConfig(data=tmp_path, evict_after_s=900.0).to_json(), 900.0),
    ):
        (tmp_path / "peer.json").write_text(json.dumps(kept))
        assert PeerConfig(data=tmp_path, **remembered(tmp_path)).evict_after_s == wanted


def test_the_address_to_listen_on_is_not_parsed_for_each_datagram() -> None:
    with patch("ipaddress.ip_address", wraps=ipaddress.ip_address) as parse:
        assert all(is_wildcard("0.0.0.0") for _ in range(10))
    assert parse.call_count <= 1
