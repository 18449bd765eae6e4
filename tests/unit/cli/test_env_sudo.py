"""Under sudo, `atoll env` names a CA file that the user can read."""

import os
import stat

import pytest

from tests.support.network.certificates import key_pem, new_authority
from tools.cli import env_command


@pytest.fixture
def secret_file(tmp_path, monkeypatch):
    monkeypatch.setattr(env_command, "PUBLIC", tmp_path / "share/atoll")
    monkeypatch.setattr(os, "geteuid", int)
    monkeypatch.setenv("SUDO_UID", "1000")
    (file := tmp_path / "ca.pem").touch(0o600)
    return file


def test_only_the_certificates_are_copied_and_a_new_one_keeps_the_name(secret_file):
    umask, copies = os.umask(0o077), set()
    try:
        for authority in (new_authority(), new_authority()):
            secret_file.write_bytes(authority.pem + key_pem(authority.key) + authority.pem)
            copies.add(copy := env_command.for_caller(secret_file))
            assert copy.read_bytes() == 2 * authority.pem
    finally:
        os.umask(umask)
    assert copies == {*copy.parent.iterdir()} and len(copies) == 1
    modes = [stat.S_IMODE(path.stat().st_mode) for path in (secret_file, copy, *copy.parents[:2])]
    assert modes == [0o600, 0o644, 0o755, 0o755]


def test_nothing_is_copied_for_root_itself_or_of_a_public_file(secret_file, monkeypatch):
    assert str(env_command.for_caller(type(secret_file)("/etc/passwd"))) == "/etc/passwd"
    monkeypatch.delenv("SUDO_UID")
    assert env_command.for_caller(secret_file) == secret_file and not env_command.PUBLIC.exists()


def test_a_copy_that_fails_is_a_warning(secret_file, capsys):
    secret_file.write_bytes(new_authority().pem)
    env_command.PUBLIC.parent.touch()
    assert env_command.for_caller(secret_file) == secret_file
    assert "only root may read" in capsys.readouterr().err
