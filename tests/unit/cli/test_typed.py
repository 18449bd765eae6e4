"""Which times, secrets and CORS origins get a warning, and that all readers of master keys agree."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import click
import pytest

from atoll.base.textfile import secret_warnings
from atoll.errors import AtollError, Invalid
from peer.objects.encryption.masters import masters_in
from peer.runtime import mail, masterkeys
from peer.runtime.option import parse_time
from peer.runtime.recovery.export import Export
from peer.runtime.settings import OPTIONS, PeerConfig
from peer.services.bucketsettings.cors import CorsRule
from tests.support.cli.runner import Atoll, started_peers
from tools.cli.backup.commands import Keep
from tools.cli.data.cors_origins import as_browsers_send
from tools.cli.data.sync import sync
from tools.clikit.limits import Rate
from tools.setup import host, system

ORIGINS = {
    "https://app.example.org/": "https://app.example.org",
    "https://app.example.org/index.html": "https://app.example.org",
    "https://app.example.org:443": "https://app.example.org",
    "http://app.example.org:80/": "http://app.example.org",
    " https://app.example.org": "https://app.example.org",
    "app.example.org": "https://app.example.org",
    "app.example.org:443": "https://app.example.org",
    "app.example.org:8443": "https://app.example.org:8443",
    "localhost:3000": "http://localhost:3000",
    "localhost:*": "http://localhost:*",
    "*.example.org/": "*.example.org",
    "https://Bücher.example": "https://xn--bcher-kva.example",
    "https://*.straße.example:443": "https://*.xn--strae-oqa.example",
}
RIGHT = ["*", "null", "http*", "https://*", "http://a.example:443", "http://[::1]:8080", "tauri://localhost"]


def test_a_capital_m_without_smaller_neighbours_is_refused() -> None:
    for text in ("6M", "6 M", "1.5M", "1M15d"):
        with pytest.raises(Invalid, match="months or minutes"):
            parse_time(text)
    clear = {"6m": 360, "6 MIN": 360, "500MS": 0.5, "1H30M": 5400, "1M30s": 90, "6": 6}
    assert {text: parse_time(text) for text in clear} == clear


def test_a_backup_is_not_kept_for_minutes_unless_that_is_spelled_out() -> None:
    for text in ("6M", "6m", "1m15d"):
        with pytest.raises(click.BadParameter, match=f"'{text}' could mean months or minutes"):
            Keep().convert(text, None, None)
    assert [Keep().convert(text, None, None) for text in ("6min", "1h30m", "2D")] == [360, 5400, 172_800]


def test_the_limit_of_a_backup_is_read_like_that_of_repair() -> None:
    with pytest.raises(click.BadParameter, match="write 10MB or 10Mbit"):
        Rate().convert("10Mb", None, None)
    clear = {"10MB/s": 10**7, "80Mbit": 10**7, "10M": 10**7, "1kB": 1000, "5000": 5000, "none": 0}
    assert {text: Rate().convert(text, None, None) for text in clear} == clear


def test_several_patterns_in_the_variable_for_one_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    atoll = Atoll(tmp_path, monkeypatch)
    monkeypatch.setattr(sync, "callback", lambda **_: 0)
    monkeypatch.setenv("ATOLL_EXCLUDE", "*.tmp *.log")
    refused = atoll("sync", ".", "box")
    assert refused.code == 2 and "--exclude '*.tmp' --exclude '*.log'" in refused.err
    assert atoll("sync", ".", "box", "--exclude", "My *").code == 0
    for one in ("My Photos", "*.tmp"):
        monkeypatch.setenv("ATOLL_EXCLUDE", one)
        assert atoll("sync", ".", "box").code == 0


def test_a_peer_refuses_months_and_warns_of_passwords(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    atoll, started = Atoll(tmp_path, monkeypatch), started_peers(monkeypatch)
    peer = ("peer", "--data", "new", "--found")
    for option in OPTIONS.values():
        if option.metavar == "TIME":
            assert f"{option.flag} '6M' could mean months" in atoll(*peer, option.flag, "6M").err
    (tmp_path / "atoll.toml").write_text('[peer]\nevict-after = "6M"')
    assert atoll(*peer, "--config", "atoll.toml").code == 2
    with monkeypatch.context() as variables:
        variables.setenv("ATOLL_EVICT_AFTER", "6M")
        assert atoll(*peer).code == 2
    assert not started
    assert "warning" not in atoll(*peer, "--json-limit", "6M", "--session-life", "6m").err
    (tmp_path / "two").write_text("first\nsecond\n")
    said = atoll(*peer, "--first-user", "ann", "--first-user-password-file", "two").err
    assert "--first-user-password-file has a line break" in said and "second" not in said
    assert started[-1].first_user_password == "first\nsecond"


@pytest.mark.parametrize(
    ("option", "doubtful", "cause", "plain"),
    [
        ("--session-life", "30", "means seconds", "30s"),
        ("--capacity", "500", "means bytes", "500000000000"),
        ("--access-log", "Off", "names a file", "office.log"),
        ("--zone", "%H", "not expanded", "rack-1"),
        ("--name", "${HOSTNAME}", "not expanded", "nas"),
    ],
)
def test_a_peer_refuses_or_names_a_value_that_is_probably_not_meant(
    option, doubtful, cause, plain, tmp_path, monkeypatch
):
    atoll = Atoll(tmp_path, monkeypatch)
    started_peers(monkeypatch)
    ran = atoll("peer", "--data", "new", "--found", option, doubtful)
    assert cause in ran.err and ran.code == (0 if doubtful.isdigit() else 2)
    assert "warning" not in atoll("peer", "--data", "new", "--found", option, plain, "--drain", "30").err


def test_a_secret_that_is_a_line_of_an_environment_file_gets_a_warning() -> None:
    for line in ("SECRET=abc", "export AWS_SECRET_ACCESS_KEY=abc", "PASSWORD = abc"):
        (warning,) = secret_warnings(line, "the secret")
        assert "give the value alone" in warning and "abc" not in warning
    assert not any(secret_warnings(secret, "the secret") for secret in ("AKEY==", "a=b", "correct horse"))


def test_a_peer_that_starts_without_its_master_keys_logs_the_cause(tmp_path, caplog) -> None:
    masterkeys.masters_of(PeerConfig(data=tmp_path, encryption_key_file=tmp_path / "gone"))
    assert "without master keys: --encryption-key-file" in caplog.text


def test_a_mail_password_of_several_lines_is_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (file := tmp_path / "password").write_text("first\nhunter2\n")
    mail.carrier_of(PeerConfig(data=tmp_path, smtp="smtps://ann@localhost", smtp_password_file=file), None)
    assert "has a line break" in caplog.text and "hunter2" not in caplog.text


@pytest.mark.parametrize(("typed", "sent"), ORIGINS.items())
def test_an_origin_that_never_matches_gets_a_form_that_does(typed: str, sent: str) -> None:
    assert as_browsers_send(typed) == as_browsers_send(sent) == sent
    header = sent.replace(":*", ":3000").replace("//*", "//www").replace("*", "https://www")
    fits = [CorsRule(origins=[origin], methods=["GET"]).fits(header, "GET") for origin in (typed, sent)]
    assert fits == [False, True]


def test_origins_that_can_match_stay() -> None:
    assert list(map(as_browsers_send, RIGHT)) == RIGHT


def test_only_a_newline_ends_a_comment_in_a_master_key_file() -> None:
    assert masters_in(f"# one\u2028comment\n{'ab' * 32}\n".encode(), "master.key") == [b"\xab" * 32]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "cp1252", "utf-16"])
def test_the_server_export_and_setup_read_a_master_key_file_alike(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encoding: str
) -> None:
    monkeypatch.setattr(system, "ETC", tmp_path)
    (file := tmp_path / "master.key").write_text(f"{'ab' * 32}\r\n# Zoë's\r\n", encoding)
    machine: Any = SimpleNamespace(options={"encryption-key-file": str(file)}, variables={})

    def export() -> None:
        with pytest.raises(AtollError) as raised:  # the key is read before the directory
            Export([tmp_path / "no disk"], file)
        if "no disk" not in str(raised.value):
            raise raised.value

    config = PeerConfig(data=tmp_path / "data", encryption_key_file=file)
    for read in (lambda: masterkeys.read(config), export, lambda: host._read_secret(machine, host.MASTER)):
        if encoding == "utf-16":
            with pytest.raises(Invalid, match="save it as UTF-8"):
                read()
        else:
            read()
