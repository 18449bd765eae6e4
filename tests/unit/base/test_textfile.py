"""Goal: files that people write are read as editors and other systems save them, or refused with encoding and line."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from atoll.base.textfile import read_text, text_of
from atoll.client.profile import load_profile
from atoll.client.trust import trust
from atoll.errors import Invalid, StartupError
from peer.network.tls.authority import Authority
from peer.network.tls.certificates import Certificates, Files
from peer.storage.datadir import read_cluster_keys
from tests.support.cli.runner import Atoll, started_peers

KEY = "0123456789abcdef" * 4
SAVED: dict[str, Callable[[str], bytes]] = {
    "plain": lambda text: text.encode(),
    "byte-order mark": lambda text: text.encode("utf-8-sig"),
    "Windows line ends": lambda text: text.replace("\n", "\r\n").encode(),
    "Notepad": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
}
"""Ways to save a text that change nothing."""


@pytest.mark.parametrize("how", SAVED)
def test_every_reader_accepts_byte_order_marks_and_windows_line_ends(
    how: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: options, credentials, secrets, keys, profiles and certificates can be read however an editor saved them."""
    (tmp_path / "home").mkdir()
    atoll = Atoll(tmp_path / "home", monkeypatch)

    def file(name: str, text: str) -> Path:
        (tmp_path / name).write_bytes(SAVED[how](text))
        return tmp_path / name

    peers = started_peers(monkeypatch)
    config = file("peer.toml", f'[peer]\ndata = "{tmp_path}/d"\nfound = true\nname = "Zürich"\n')
    assert atoll("--config", str(config), "peer").code == 0 and peers[0].name == "Zürich"
    credentials = file("root.json", json.dumps({"access_key": "AK", "secret_key": "SK"}, indent=1))
    monkeypatch.setattr("atoll.client.sync.Client.members", lambda *_, **__: [])
    at = ("profile", "add", "one", "--endpoint", "http://127.0.0.1:1")
    assert atoll(*at, "--credentials-file", str(credentials)).code == 0 and load_profile().secret_key == "SK"
    secret = file("secret", "S2\n")
    assert atoll(*at, "--access-key", "AK", "--secret-key-file", str(secret)).code == 0
    assert load_profile().secret_key == "S2"
    assert read_cluster_keys(file("cluster.key", KEY + "\n")) == [bytes.fromhex(KEY)]
    profiles = file("config.toml", '[profiles.x]\nendpoints = ["http://127.0.0.1:1"]\n')
    assert load_profile(path=profiles).name == "x"
    authority = Authority(bytes(32), "cluster")
    pair = authority.issue(["localhost"], 1_800_000_000.0)
    ca_file = file("ca.pem", "# für alle\n" + authority.pem.decode())
    assert len(trust(str(ca_file)).get_ca_certs()) == 1
    Certificates(Files(file("cert.pem", pair.chain.decode()), file("key.pem", pair.key.decode())))


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ('a = 1\nb = "ü"\n'.encode("latin-1"), "line 2: byte 0xFC is not UTF-8; .*Latin-1"),
        ("a = 1\r\n\r\nb = “x”".encode("cp1252"), "line 3: byte 0x93 is not UTF-8; .*Windows-1252"),
        ("a = 1".encode("utf-16"), "UTF-16, from line 1 on"),
        ("a = 1".encode("utf-16-le"), "UTF-16"),
        ("a = 1".encode("utf-16-be"), "UTF-16"),
        ("a = 1".encode("utf-32"), "UTF-32"),
    ],
)
def test_text_that_is_not_utf8_is_refused_with_its_probable_encoding(content: bytes, said: str) -> None:
    """Goal: text that is not UTF-8 is refused; the message names the probable encoding, the line and the remedy."""
    with pytest.raises(Invalid, match=f"^FILE.*{said}.*save it as UTF-8"):
        text_of(content, "FILE")


def test_every_reader_refuses_utf16_and_names_the_encoding(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: each kind of file in another encoding is refused with a message that names the encoding."""
    atoll = Atoll(tmp_path, monkeypatch)
    odd = tmp_path / "odd"
    odd.write_bytes("x".encode("utf-16"))
    at = ("profile", "add", "one", "--endpoint", "https://127.0.0.1:1")
    for words in (
        ("--config", str(odd), "version"),
        (*at, "--credentials-file", str(odd)),
        (*at, "--access-key", "AK", "--secret-key-file", str(odd)),
        (*at, "--ca-file", str(odd)),
    ):
        refused = atoll(*words)
        assert refused.code == 2 and "UTF-16" in refused.err and str(odd) in refused.err, words
    with pytest.raises(StartupError, match="UTF-16"):
        read_cluster_keys(odd)
    with pytest.raises(StartupError, match="UTF-16"):
        Certificates(Files(odd, odd))
    (tmp_path / "config.toml").write_bytes(odd.read_bytes())
    assert "UTF-16" in atoll("profile", "list").err and "UTF-16" in atoll("profile", "use", "x").err


def test_a_missing_file_raises_file_not_found(tmp_path: Path) -> None:
    """Goal: a missing file raises FileNotFoundError, not an error about its encoding."""
    with pytest.raises(FileNotFoundError):
        read_text(tmp_path / "none")
