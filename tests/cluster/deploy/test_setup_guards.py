"""The guards of SETUP-1 to SETUP-5 that act before the service starts, with real files."""

from __future__ import annotations

import os
import stat
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from peer.errors import AtollError
from tests.support.deploy.stand_in import Site
from tools.cli.setup import checks, host, system
from tools.cli.setup import kit as kits
from tools.cli.setup.kit import CLUSTER, MASTER


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """Its service does not start."""
    machine = (site := Site(tmp_path)).machine("nas-1")
    machine.calls = []

    def start():
        machine.calls.append("start")
        raise AtollError("the power has failed")

    monkeypatch.setattr(machine, "_start", start)
    monkeypatch.setattr(checks.examine, "machine", tuple)
    (tmp_path / "usb").mkdir()
    yield machine
    site.close()


def attempt(machine, *words, **more):
    return machine.attempt("setup", machine.disk, *words, **more)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("--dry-run --backup {}/usb/atoll", "(hidden)"),
        ("", "--yes"),
        ("--yes --backup {}/nas-1/system/etc", "other files"),
        ("--yes --backup {}/unmounted/atoll", "mount the backup's disk"),
        ("--yes --kit {}/nas-1/disk/kit", "beside the data"),
        ("--yes --kit {}/usb/kit --backup {}/usb", "beside the data"),
        ("--yes --kit {}/nas-1/system/etc/atoll.toml", "no kit is overwritten"),
        ("--yes --kit {}/nowhere/kit", "cannot be written"),
        ("--yes --operator a/b", "cannot be a name"),
        ("--yes --advertise 192.0.2.7", "does not have the address 192.0.2.7"),
        ("--yes --advertise 192.0.2.7:7402", "without port"),
        ("--yes --advertise 192.0.2.7/24", "without port or prefix"),
        ("--yes --advertise https://192.0.2.7", "URL for people is --name"),
        ("--yes --advertise 127.0.0.1", "cannot connect"),
        ("--yes --advertise 0.0.0.0", "cannot connect"),
        ("--yes --zone a/b", "--zone takes a name"),
    ],
)
def test_a_run_that_does_not_go_on_changes_nothing(machine, tmp_path, words, said):
    before = machine.files(), sorted(tmp_path.rglob("*"))
    done = attempt(machine, *words.replace("{}", str(tmp_path)).split())
    assert said in done.said and "AGE-SECRET" not in done.said and bool(done.code) != ("--dry-run" in words)
    assert (machine.files(), sorted(tmp_path.rglob("*"))) == before


def test_no_cluster_is_asked_without_a_key(machine):
    assert host.ring_of([f"{machine.address}:{machine.port}"], []) is None


def test_an_alert_that_does_not_arrive_changes_nothing(machine):
    before, dead = machine.files(), f"http://127.0.0.1:{machine.port + 50}/"
    assert "has not reached" in attempt(machine, "--alert", dead, "--yes").said and machine.files() == before


def test_a_backup_on_a_data_disk_is_refused(machine, tmp_path, monkeypatch):
    toml = machine.etc / "atoll.toml"
    toml.write_text(toml.read_text().replace("trial = true\n", ""))
    monkeypatch.setattr(checks.Checked, "_check_mount", lambda *_, **__: None)
    assert "would be lost with it" in attempt(machine, "--backup", tmp_path / "usb", "--yes").said


def test_only_the_owner_can_read_the_kit_and_only_the_kit_has_the_private_key(machine, tmp_path):
    assert "power has failed" in attempt(machine, "--backup", tmp_path / "usb/atoll", "--yes").said
    path = machine.home / "atoll-kit"
    kit, files = kits.read(str(path)), machine.files()
    assert [file for file in files if kit.backup_keys[0].encode() in files[file]] == [path]
    for secret in (kit.secrets[CLUSTER], kit.secrets[MASTER]):
        holders = [file for file in files if secret.encode() in files[file]]
        assert [stat.S_IMODE(file.stat().st_mode) for file in holders] == [0o600, 0o600]


def test_a_disk_that_ignores_modes_gets_no_kit(machine, monkeypatch):
    monkeypatch.setattr(checks, "os", SimpleNamespace(fstat=lambda _: SimpleNamespace(st_mode=0o777)))
    assert "others can read" in attempt(machine, "--yes").said


def test_no_key_is_used_unless_its_kit_was_read_back(machine, monkeypatch):
    monkeypatch.setattr(kits, "read", lambda _: kits.Kit(kits.KIT))
    assert "does not hold what was written" in attempt(machine, "--yes").said
    assert not (machine.etc / "key").exists() and not machine.calls


def test_a_repeated_run_needs_its_kit_and_no_other(machine):
    (other := machine.home / "atoll-kit").write_text("mine")
    attempt(machine, "--yes")
    text, before = (path := machine.home / "atoll-kit-2").read_text(), machine.files()
    attempt(machine, "--yes")
    assert machine.files() == before and other.read_text() == "mine"
    path.unlink()
    assert "needs its kit" in attempt(machine, "--yes").said
    foreign = kits.Kit(kits.KIT, secrets={CLUSTER: "ab" * 32}).text()
    assert "keys of another cluster" in attempt(machine, "--from", "-", "--yes", stdin=foreign).said
    assert "power has failed" in attempt(machine, "--from", "-", "--yes", stdin=text).said
    attempt(machine, "--from", "-", "--yes", "--backup", machine.home.parents[2] / "usb", stdin=text)
    assert not path.exists() and (machine.home / "atoll-kit-3").exists()


def test_the_intent_is_stored_before_the_first_change(machine, monkeypatch):
    written, replace = [], Path.replace
    monkeypatch.setattr(Path, "replace", lambda part, path: (written.append(path.name), replace(part, path)))
    attempt(machine, "--yes")
    assert written[:2] == ["setup.json", "atoll-kit"]
    assert '"restart":true' in (machine.etc / "setup.json").read_text()


@pytest.mark.parametrize("option", ["encryption-key-command", "encryption-key-file"])
def test_what_a_disk_remembers_is_read_with_the_rights_of_its_owner(tmp_path, monkeypatch, option):
    runs, disk = [], SimpleNamespace(stat=lambda: SimpleNamespace(st_uid=os.geteuid() + 1))
    done = subprocess.CompletedProcess((), 0, b"ab" * 32, b"")
    monkeypatch.setattr(subprocess, "run", lambda words, **more: runs.append(more.get("user")) or done)
    (tmp_path / "key").write_text("cd" * 32)
    machine = host.Host("nas", {}, disk=disk, options={option: str(tmp_path / "key")})
    assert host._secret(machine, MASTER) == "ab" * 32 and runs == [os.geteuid() + 1]


def test_the_service_does_not_get_the_files_of_root(tmp_path, monkeypatch):
    """It could have renamed one of them to the mark."""
    (tmp_path / "peer.json").touch()
    owners, real = {tmp_path: 1234, tmp_path / "peer.json": 0}, Path.stat

    def status(path, **more):
        found = real(path, **more)
        return SimpleNamespace(st_mode=found.st_mode, st_uid=owners.get(path, found.st_uid))

    runs = []
    with monkeypatch.context() as patch:
        patch.setattr(Path, "stat", status)
        patch.setattr(system, "user_id", lambda: 1234)
        patch.setattr(system, "run", lambda *words, **_: runs.append(words))
        with pytest.raises(AtollError, match="belongs to root"):
            system.own(tmp_path, "peer.json", [tmp_path])
    assert not runs
