"""Goal: all options for certificates accept the same files, and refuse the others in the same words."""

import shutil
import ssl
import subprocess
from base64 import b64decode
from pathlib import Path
from unittest.mock import Mock

import pytest

from atoll.base.pem import certificates_in, private_key_in
from atoll.client.trust import trust
from atoll.errors import AtollError, Invalid
from peer.network.tls.certificates import Files, Unusable
from tests.support.cli.runner import Atoll
from tests.support.network.certificates import key_pem, new_authority
from tools.apply.providers import KEYS, parse_provider
from tools.apply.tables import Table
from tools.cli.admin.providers import _changes
from tools.clikit.session import store_credentials
from tools.setup import host, system
from tools.setup.command import _answers_from_flags

AUTHORITY = new_authority()
PEM, KEY = AUTHORITY.pem, key_pem(AUTHORITY.key)
DER = ssl.PEM_cert_to_DER_cert(PEM.decode())
AT = "--endpoint https://127.0.0.1:1"


def key_beside(file: Path) -> Path:
    (key := file.with_name("key")).write_bytes("# für\n".encode("latin-1") + KEY)
    return key


def of_setup(file: Path) -> str:
    answers = _answers_from_flags(str(file), str(key_beside(file)), None, None, None, None)
    return answers.secrets["tls-cert"] + "\n"


READERS = {
    "--ca-file": lambda file: "".join(map(ssl.DER_cert_to_PEM_cert, trust(str(file)).get_ca_certs(True))),
    "backups": lambda file: store_credentials(None, str(file))["ca"],
    "provider set": lambda file: _changes({}, None, str(file))["ca"],
    "apply": lambda file: parse_provider(
        Table("providers", "id", {"issuer": "i", "ca-file": file.name}, KEYS, file.parent)
    )["ca"],
    "serve": lambda file: Files(file, key_beside(file)).load().chain.decode(),
    "setup": of_setup,
    "setup, for the kit": lambda file: (
        host._read_secret(Mock(options={"tls-cert": str(file)}), "tls-cert") + "\n"
    ),
}
ACCEPTED = {
    "Latin-1 comment": "# für alle\n".encode("latin-1") + PEM,
    "Notepad": PEM.decode().replace("\n", "\r\n").encode("utf-8-sig"),
    "with its key": KEY + PEM,
    "two files of Notepad joined": KEY.decode().encode("utf-8-sig") + PEM.decode().encode("utf-8-sig"),
    "joined without a line break": KEY.strip() + PEM.strip(),
    "another one commented out": b"#" + new_authority().pem + PEM,
}
REFUSED = {
    DER: "must be in PEM format",
    b"\x30\x82\x02\x00" + DER[4:]: "must be in PEM format",  # its length has a zero byte, as UTF-16 has
    KEY: "no certificate in it",
    PEM.decode().encode("utf-16"): "save it as UTF-8",
    PEM.decode().encode("utf-16-le"): "save it as UTF-8",
}


@pytest.mark.parametrize("reader", READERS)
def test_each_reader_takes_only_the_certificates_and_says_that_it_needs_pem(
    reader: str, tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr(system, "ETC", tmp_path)
    file = tmp_path / "file"
    for how, content in ACCEPTED.items():
        file.write_bytes(content)
        assert READERS[reader](file) == PEM.decode(), how
    for content, said in REFUSED.items():
        file.write_bytes(content)
        with pytest.raises((AtollError, Unusable), match=f"{file}.*{said}"):
            READERS[reader](file)


@pytest.mark.parametrize(
    "command",
    [
        f"ls {AT} --ca-file file",
        f"import {AT} --from https://127.0.0.1:1 --from-ca-file file",
        "backup ls --from https://127.0.0.1:1/b --from-ca-file file",
        f"backup add far {AT} --to https://127.0.0.1:1/b --plain --to-ca-file file",
        f"provider set id {AT} --provider-ca-file file",
    ],
)
def test_a_command_refuses_der_before_it_connects(command: str, tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "file").write_bytes(DER)
    refused = Atoll(tmp_path, monkeypatch)(*command.split())
    assert refused.code == 2 and "must be in PEM format" in refused.err, refused.err


def openssl(words: str, folder: Path) -> None:
    if not shutil.which("openssl"):
        pytest.skip("openssl is missing")
    subprocess.run(words.split(), cwd=folder, check=True, capture_output=True, timeout=60)


@pytest.mark.parametrize(
    ("read", "pem"), [(certificates_in, PEM), (private_key_in, KEY)], ids=["cert", "key"]
)
def test_the_advice_converts_der(read, pem: bytes, tmp_path: Path) -> None:
    (tmp_path / "FILE").write_bytes(der := b64decode(b"".join(pem.splitlines()[1:-1])))
    with pytest.raises(Invalid) as refused:
        read(der, "FILE")
    openssl(str(refused.value).split("`")[1], tmp_path)
    assert read((tmp_path / "NEW.pem").read_bytes(), "NEW.pem") == pem.decode()


def test_a_ca_file_may_have_the_trusted_form_of_openssl(tmp_path: Path) -> None:
    (tmp_path / "ca").write_bytes(PEM)
    openssl("openssl x509 -in ca -addtrust serverAuth -out trusted", tmp_path)
    assert trust(str(tmp_path / "trusted")).get_ca_certs(True) == [DER]


def test_a_damaged_certificate_is_named(tmp_path: Path) -> None:
    (tmp_path / "ca").write_bytes(PEM[:100] + PEM[180:])
    with pytest.raises(Invalid, match="damaged"):
        trust(str(tmp_path / "ca"))
