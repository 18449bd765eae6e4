"""Goal: wherever an operator names a certificate authority, one made by plain `openssl req -x509` is taken."""

import shutil
import ssl
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.client.trust import trust
from peer.identity.oidc.remote import Remote
from peer.services.backup.target.s3_requests import BucketClient
from peer.services.backup.target.store import Address, Credentials

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is missing")
PLACES: dict[str, Callable[[Path], Any]] = {
    "--to-ca-file": lambda ca: (
        BucketClient(
            Address.parse("https://localhost/b"), Credentials("a", "s", ca=ca.read_text()), None, None
        )._trust
    ),
    "--provider-ca-file": lambda ca: (
        Remote(None, SimpleNamespace(issuer="", local=False, ca=ca.read_text()))._trust
    ),
    "--ca-file": lambda ca: trust(str(ca)),
}


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    home = tmp_path_factory.mktemp("authorities")
    for name, issuer in (("root", ""), ("other", ""), ("middle", "root"), ("localhost", "middle")):
        words = f"-subj /CN={name} -keyout {name}.key -out {name}.pem"
        words += f" -CA {issuer}.pem -CAkey {issuer}.key" * bool(issuer)
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes {words}"
        subprocess.run(command.split(), cwd=home, check=True, capture_output=True, timeout=60)
    (home / "chain.pem").write_text((home / "localhost.pem").read_text() + (home / "middle.pem").read_text())
    return home


@pytest.fixture(autouse=True)
def defaults_of_python_3_13(monkeypatch: pytest.MonkeyPatch) -> None:
    create = ssl.create_default_context

    def strict(**options: Any) -> ssl.SSLContext:
        context = create(**options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", strict)


def shake_hands(home: Path, context: ssl.SSLContext, host: str = "localhost") -> None:
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(home / "chain.pem", home / "localhost.key")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(down, up, server_hostname=host)
    for end in (client, serving.wrap_bio(up, down, server_side=True)):
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    client.do_handshake()


@pytest.mark.parametrize("option", PLACES)
def test_a_named_authority_is_taken_and_no_other(option: str, home: Path) -> None:
    for name in ("root", "middle"):
        shake_hands(home, PLACES[option](home / f"{name}.pem"))
    for name, host in (("other", "localhost"), ("root", "elsewhere")):
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands(home, PLACES[option](home / f"{name}.pem"), host)
