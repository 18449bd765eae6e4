"""The guards of SETUP-1 to SETUP-5 that act before the service starts, with real files."""

import os
import stat
import subprocess
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import click
import pytest

from atoll.errors import AtollError
from peer.runtime.machine import mounts
from tests.support.deploy.stand_in import LocalHosts
from tools.clikit import recovery_kit as kits
from tools.clikit import session
from tools.clikit.recovery_kit import CLUSTER, MASTER
from tools.setup import checks, command, firewall, host, steps, system


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """Its service does not start."""
    machine = (site := LocalHosts(tmp_path)).machine("nas-1")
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
    assert host.fetch_ring([f"{machine.address}:{machine.port}"], []) is None


def test_an_alert_that_does_not_arrive_changes_nothing(machine):
    before, dead = machine.files(), f"http://127.0.0.1:{machine.port + 50}/"
    assert "has not reached" in attempt(machine, "--alert", dead, "--yes").said and machine.files() == before


def test_a_backup_on_a_data_disk_is_refused(machine, tmp_path, monkeypatch):
    toml = machine.etc / "atoll.toml"
    toml.write_text(toml.read_text().replace("trial = true\n", ""))
    monkeypatch.setattr(checks.Preflight, "_check_mount", lambda *_, **__: None)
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
    machine = host.Host("nas", {}, member_dir=disk, options={option: str(tmp_path / "key")})
    assert host._read_secret(machine, MASTER) == "ab" * 32 and runs == [os.geteuid() + 1]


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
            system.chown_to_service(tmp_path, "peer.json", [tmp_path])
    assert not runs


def converse(machine, monkeypatch, *replies, words=()):
    for module in (command, session):
        monkeypatch.setattr(module, "can_ask", lambda: True)
    monkeypatch.setattr(click.termui, "hidden_prompt_func", input)
    return attempt(machine, *words, stdin="".join(f"{reply}\n" for reply in replies))


def test_a_wrong_answer_is_asked_for_again_at_once(machine, monkeypatch, tmp_path):
    names = ("my nas", "", "nas.test", "no-such.pem", "", "none")
    backups = ("usb", tmp_path / "unmounted/atoll", tmp_path / "usb/atoll")
    said = converse(machine, monkeypatch, *names, "n", *backups, "ann", "none", "a/b", "ann", "y").said
    assert said.count("Once more") == 6 and said.count("Encrypt all") == 1 and "power has failed" in said
    kit = kits.read(str(machine.home / "atoll-kit"))
    assert "//nas.test:" in kit.options["public-url"] and MASTER not in kit.secrets
    assert kit.backups["main"].place == str(backups[-1])


def test_answers_outlive_a_failed_trial_and_a_refused_plan(machine, monkeypatch, tmp_path):
    (tmp_path / "usb/letter").touch()
    first = ("", "n", tmp_path / "usb", "", "ann", "y", "")
    second = ("", "", tmp_path / "usb/atoll", "", "", "n", "y")
    said = converse(machine, monkeypatch, *first, *second, "", "", "", "", "", "y").said
    assert "other files" in said and "power has failed" in said and said.count("operator      ann") == 3
    kit = kits.read(str(machine.home / "atoll-kit"))
    assert MASTER not in kit.secrets and kit.backups["main"].place == str(tmp_path / "usb/atoll")


def test_a_flag_is_completed_by_a_question_and_a_wrong_disk_comes_before_any(machine, monkeypatch):
    words = ("--alert", "ann@home.test", "--backup", "https://s3.home.test/copy", "--dry-run")
    done = converse(
        machine, monkeypatch, "", "", "key", "secret", "smtp://ann@home.test", "pw", "", words=words
    )
    assert not done.code and "Once more" not in done.said, done.said
    for name in ("lost+found", "notes"):
        (machine.disk / name).mkdir()
    said = converse(machine, monkeypatch).said
    assert "do not belong to a peer (notes)" in said and "Name under" not in said


@pytest.fixture
def mount(machine, monkeypatch, tmp_path):
    """Makes a folder seem to be on a disk of its own, on a machine that is no trial."""
    toml, points = machine.etc / "atoll.toml", {machine.disk: Path("/mnt/disk1")}
    toml.write_text(toml.read_text().replace("trial = true\n", ""))

    def location_of(path):
        point = next(point for folder, point in points.items() if path.is_relative_to(folder))
        return mounts.location_of(path)._replace(mount=point, listed_mount=mounts._listed_mount(point))

    for module in (checks, mounts):
        monkeypatch.setattr(module, "FSTAB", tmp_path / "fstab")
    monkeypatch.setattr(checks, "location_of", location_of)
    monkeypatch.setattr(checks, "shares_disk", lambda *_: False)
    return lambda folder, point: points.update({folder: Path(point)})


class OtherServiceUser:
    """The module `system`, but the service's user owns none of the test's files."""

    def __getattr__(self, name):
        return (lambda: os.getuid() + 1) if name == "user_id" else getattr(system, name)


@pytest.mark.parametrize("name", ["photos/", "notes.markdown"])
def test_rows_with_other_files_are_not_given_to_the_service(machine, monkeypatch, tmp_path, name):
    ssd, before = tmp_path / "ssd", machine.files()
    for folder in ("lost+found", "nas-1.0123abcd"):
        (ssd / folder).mkdir(parents=True)
    (ssd / "mirrored").touch()
    monkeypatch.setattr(checks, "system", OtherServiceUser())
    assert attempt(machine, "--rows", ssd, "--dry-run").code == 0
    (Path.mkdir if name.endswith("/") else Path.touch)(ssd / name)
    assert "holds other files" in attempt(machine, "--rows", ssd, "--yes").said
    assert machine.files() == before and not machine.calls


def test_rows_on_a_bare_mount_point_are_refused_even_in_a_trial(machine, monkeypatch, tmp_path):
    before, on_root = machine.files(), mounts.location_of(tmp_path)._replace(mount=Path("/"))
    monkeypatch.setattr(checks, "location_of", lambda _: on_root)
    monkeypatch.setattr(checks, "_MOUNT_POINTS", (f"{tmp_path}/mnt/",))
    (ssd := tmp_path / "mnt/ssd").mkdir(parents=True)
    assert attempt(machine, "--rows", tmp_path / "usb", "--dry-run").code == 0
    assert f"{ssd} is on the system's disk;" in attempt(machine, "--rows", ssd, "--yes").said
    assert machine.files() == before and not machine.calls


@pytest.mark.parametrize("is_configured", [False, True])
def test_rows_on_the_disk_of_a_backup_get_a_warning(machine, tmp_path, is_configured):
    (ssd := tmp_path / "ssd").mkdir()
    if is_configured:
        toml = machine.etc / "atoll.toml"
        toml.write_text(f'rows = "{ssd}"\n{toml.read_text()}')
    words, warning = ("--dry-run", *(() if is_configured else ("--rows", ssd))), "shares a disk with"
    assert warning not in attempt(machine, *words).said
    assert warning in attempt(machine, *words, "--backup", tmp_path / "usb/atoll").said


def test_a_new_place_directly_below_the_root_is_refused_and_a_used_one_is_not(machine, mount, tmp_path):
    before, backup = machine.files(), ("--backup", tmp_path / "usb/atoll", "--yes")
    mount(tmp_path / "usb", "/backup")
    assert "mount it at /mnt/backup, and give" in attempt(machine, *backup).said
    mount(machine.disk, "/data")
    assert "mount it at /mnt/data, and give" in attempt(machine, "--yes").said and machine.files() == before

    mount(machine.disk, "/var")
    mount(tmp_path / "usb", "/mnt/usb")
    assert "directly below" not in attempt(machine, *backup).said and machine.calls == ["start"]
    mount(machine.disk, "/data")
    mount(tmp_path / "usb", "/backup")
    (machine.disk / "peer.json").write_text('{"id": "0123456789abcdef"}')
    (machine.disk / "cluster.key").write_text((machine.etc / "key").read_text())
    said = attempt(machine, *backup).said
    assert "warning: the disk at /data" in said and "warning: the disk at /backup" in said, said
    assert machine.calls == ["start"] * 2


@pytest.mark.parametrize("point", [r"/mnt/my\040disk", r"/mnt/my\040disk/"])
@pytest.mark.parametrize("flags", ["defaults", "defaults,nofail"])
def test_nofail_is_found_however_fstab_spells_the_mount_point(machine, mount, tmp_path, point, flags):
    mount(machine.disk, "/mnt/my disk")
    (tmp_path / "fstab").write_text(f"UUID=1 {point} ext4 {flags} 0 2\n")
    done = attempt(machine, "--dry-run")
    assert not done.code and "will be missing" not in done.said
    assert ("the options defaults,nofail" in done.said) == (flags == "defaults")


def squashed(*_, **__):
    raise PermissionError(1, "Operation not permitted")


def test_a_share_that_squashes_root_is_refused_before_any_change(machine, monkeypatch, tmp_path):
    before = machine.files(), sorted(tmp_path.rglob("*"))
    with monkeypatch.context() as patch:
        patch.setattr(os, "getuid", lambda: os.geteuid() + 1)  # the service's
        patch.setattr(system, "refuse_hidden", lambda *_: None)
        patch.setattr(os, "chown", squashed)
        assert "no_root_squash" in attempt(machine, "--backup", tmp_path / "usb/atoll", "--yes").said
    monkeypatch.setattr(os, "fchown", squashed)
    assert "give another --kit" in attempt(machine, "--yes").said
    assert (machine.files(), sorted(tmp_path.rglob("*"))) == before


def test_a_backup_on_such_a_share_does_not_stop_an_upgrade(tmp_path, monkeypatch, capsys):
    (marker := tmp_path / steps.MARKER).parent.mkdir(exist_ok=True)
    marker.touch()
    monkeypatch.setattr(system, "user_id", lambda: os.geteuid() + 1)
    monkeypatch.setattr(system, "chown_to_service", squashed)
    kit, state = kits.Kit(kits.KIT), SimpleNamespace(folders=[str(tmp_path)])
    steps.chown_backup_folders(SimpleNamespace(kit=kit, state=state, work=SimpleNamespace(backup="")))
    assert "keeps its owner" in capsys.readouterr().err


def test_the_plan_names_the_firewalls_command_and_the_limit_of_a_mirror(machine, monkeypatch, tmp_path):
    monkeypatch.setattr(firewall, "is_loopback", lambda _: False)
    machine.firewall["ufw"] = "Status: active"
    (tmp_path / "second").mkdir()
    said = attempt(machine, tmp_path / "second", "--dry-run").said
    assert f"sudo ufw allow {machine.port + 1}/tcp" in said and "/udp" not in said
    assert "1 disk; if the machine starts without it" in said


@pytest.mark.parametrize(
    ("more", "words", "said"),
    [
        ('[encryption]\nkey-file = "/k"\n', (), "encryption-key-file in [serve]"),
        ("", ("/a,/b",), "like a list"),
    ],
)
def test_settings_that_the_service_would_refuse_change_nothing(machine, more, words, said):
    toml = machine.etc / "atoll.toml"
    toml.write_text(toml.read_text() + more)
    before = machine.files()
    assert said in attempt(machine, *words, "--yes").said and machine.files() == before


@pytest.mark.slow
def test_a_running_service_is_not_stopped_for_settings_that_it_would_refuse(tmp_path):
    with closing(LocalHosts(tmp_path)) as site:
        (machine := site.machine("nas-1")).setup()
        toml, environment = machine.etc / "atoll.toml", machine.etc / "environment"
        right = toml.read_text()
        for more, variables, said in (
            ('[encryption]\nkey-file = "/k"\n', "", "encryption-key-file in [serve]"),
            ("", "ATOLL_ENCRYPTION_KEYFILE=/k", "did you mean ATOLL_ENCRYPTION_KEY_FILE?"),
            ("", "\nexport ATOLL_ENCRYPTION_KEY=hush", "environment, line 2: systemd ignores"),
            ("replicas = 5\n", "", "`atoll ring set-replicas 5`"),
            (
                "",
                "ATOLL_ROOT_ACCESS_KEY=a\nATOLL_ROOT_SECRET_KEY=another-secret",
                "`atoll key root --replace`",
            ),
        ):
            toml.write_text(right + more)
            environment.write_text(variables)
            before = machine.files()
            done = attempt(machine, "--yes")
            assert done.code and said in done.said and machine.files() == before, done.said
        environment.unlink()
        machine.atoll("ring", "set-replicas", "1", "--yes")
        toml.write_text(right + "replicas = 1\n")
        assert attempt(machine, "--dry-run").code == 0
