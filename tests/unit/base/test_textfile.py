"""Goal: files that people write are read as editors and other systems save them, or refused with the remedy."""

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
from peer.objects.encryption.masters import masters_in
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
        ('a = 1\nb = "ü"\n'.encode("latin-1"), "FILE, line 2: this"),
        ("a = 1\r\n\r\nb = “x”".encode("cp1252"), "FILE, line 3: this"),
        *(("a = 1".encode(encoding), "FILE") for encoding in ("utf-16", "utf-16-le", "utf-16-be", "utf-32")),
    ],
)
def test_text_that_is_not_utf8_is_refused(content: bytes, said: str) -> None:
    with pytest.raises(Invalid, match=f"^{said} is not UTF-8 text; save it as UTF-8$"):
        text_of(content, "FILE")


def test_every_reader_refuses_utf16_and_names_the_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: each kind of file in another encoding is refused with a message that says how to save it."""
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
        assert refused.code == 2 and "save it as UTF-8" in refused.err and str(odd) in refused.err, words
    with pytest.raises(StartupError, match="save it as UTF-8"):
        read_cluster_keys(odd)
    with pytest.raises(StartupError, match="save it as UTF-8"):
        Certificates(Files(odd, odd))
    (tmp_path / "config.toml").write_bytes(odd.read_bytes())
    assert (
        "save it as UTF-8" in atoll("profile", "list").err
        and "save it as UTF-8" in atoll("profile", "use", "x").err
    )


def test_comments_beside_keys_and_certificates_may_be_in_any_code_page(tmp_path: Path) -> None:
    comment, authority = "# für alle\r\n".encode("cp1252"), Authority(bytes(32), "cluster")
    pair = authority.issue(["localhost"], 1_800_000_000.0)
    for name, content in {"ca": authority.pem, "cert": pair.chain, "key": pair.key}.items():
        (tmp_path / name).write_bytes(comment + content)
    assert len(trust(str(tmp_path / "ca")).get_ca_certs()) == 1
    Certificates(Files(tmp_path / "cert", tmp_path / "key"))
    assert masters_in(comment + KEY.encode(), "it") == [bytes.fromhex(KEY)]


def test_a_missing_file_raises_file_not_found(tmp_path: Path) -> None:
    """Goal: a missing file raises FileNotFoundError, not an error about its encoding."""
    with pytest.raises(FileNotFoundError):
        read_text(tmp_path / "none")
