"""A cluster never begins to write a backup that has newer data, or reads an outdated one, without saying so."""

import re
import shutil
from datetime import UTC, datetime

import pytest

from tests.support.deploy.stand_in import LocalHosts
from tests.support.deploy.stories import found, names, store, take_kit
from tools.clikit.exits import DEGRADED, PARTLY
from tools.restoring.command import RestoreCommand
from tools.setup.messages import MOVE_FILES_ASIDE

pytestmark = pytest.mark.slow
END = ("--from", "-", "--no-drill", "--yes")


@pytest.fixture
def site(tmp_path):
    (tmp_path / "usb").mkdir()
    yield (site := LocalHosts(tmp_path))
    site.close()


def burnt_after_a_copy(site):
    """Returns the kit, the backup's folder, and a copy of it that lacks the file "later"."""
    server, kit, folder = found(site)
    copy = shutil.copytree(folder, site.home / "copy/atoll", ignore=shutil.ignore_patterns(".incoming"))
    store(server, "later")
    server.power_off()
    return kit, folder, copy


def test_a_restore_from_a_stale_copy_names_the_newer_place(site):
    kit, folder, copy = burnt_after_a_copy(site)
    newer, heir = f"the backup at {folder} has later changes", site.machine("heir")
    code, said = heir.attempt("setup", heir.disk, *END[:-1], "--backup", copy, stdin=kit)
    assert code == 6 and newer in said, said

    folder.parent.rename(site.home / "drawer")
    said = heir.setup(*END[:-1], "--backup", copy, "--dry-run", stdin=kit)
    assert f"the backup at {folder} cannot be read" in said
    (site.home / "drawer").rename(folder.parent)

    fresh = shutil.copytree(folder, site.home / "copy/fresh")
    assert f"at {folder}" not in heir.setup(*END[:-1], "--backup", fresh, "--dry-run", stdin=kit)

    code, said = heir.attempt("setup", heir.disk, *END, "--backup", copy, stdin=kit)
    assert code == PARTLY and newer in said.rpartition("ok: ")[2], said


def test_the_restore_command_compares_a_folder_with_the_backups_of_its_kit(site):
    kit, folder, copy = burnt_after_a_copy(site)
    (heir := site.machine("heir")).setup()
    restore = ("backup", "restore", "--identity", "-", "--yes", "--from")
    newer = f"the backup at {folder} has later changes"
    code, said = heir.attempt(*restore, copy, "--dry-run", stdin=kit)
    assert code == PARTLY and newer in said, said
    assert newer in heir.atoll(*restore, copy, "photos", stdin=kit)
    assert "later changes" not in heir.atoll(*restore, folder, "photos", stdin=kit)
    assert names(heir) == {"first", "later"}


def test_a_drill_from_a_stale_copy_does_not_end_with_its_own_kit(site):
    kit, folder, copy = burnt_after_a_copy(site)
    spare = site.machine("spare")
    code, said = spare.attempt(
        "setup", spare.disk, "--from", "-", "--drill", "-y", "--backup", copy, stdin=kit
    )
    assert code == PARTLY and "has later changes" in said, said
    drill_kit = take_kit(spare, "atoll-kit-drill")
    code, said = spare.attempt("setup", "--no-drill", "--yes")
    assert code and "also give its kit" in said, said
    code, said = spare.attempt("setup", *END, stdin=drill_kit)
    assert code and f"on empty disks, with --backup {folder}" in said, said

    folder.parent.rename(site.home / "drawer")
    assert f"{folder} cannot be read" in spare.atoll("setup", *END, "--dry-run", stdin=drill_kit)
    spare.reinstall()
    spare.setup("--from", "-", stdin=drill_kit)
    assert "or has a newer backup" in spare.atoll("setup", *END, "--dry-run", stdin=drill_kit)


def test_confirm_compares_a_store_only_with_its_credentials_and_says_so(site):
    other, server = site.machine("store"), site.machine("nas-1")
    other.setup()
    other.atoll("mb", "copy")
    keys, ca = other.disk / "root.json", other.disk / "ca.pem"
    place = f"https://{other.address}:{other.port}/copy"
    server.setup("--backup", place, "--backup-credentials-file", keys, "--backup-ca-file", ca)
    confirm = ("backup", "add", "main", "--confirm", "--yes")
    assert "without --to-credentials-file" in server.atoll(*confirm)
    assert "cannot tell" not in server.atoll(*confirm, "--to-credentials-file", keys, "--to-ca-file", ca)


def test_a_takeover_with_at_first_names_the_later_files_and_its_advice_gets_them(site):
    server, kit, _ = found(site)
    with server.client() as client:
        then = client.backups()[0].copied_up_to.isoformat()
    store(server, "later")
    server.power_off()
    heir = site.machine("heir")
    code, said = heir.attempt("setup", heir.disk, *END[:-1], "--at", then, stdin=kit)
    assert code == 6 and "of 1 file, such as photos/later" in said, said
    said = heir.attempt("setup", heir.disk, *END, "--at", then, stdin=kit).said
    heir.atoll("backup", "status", "--wait")
    assert names(heir) == {"first"}
    advised = re.findall(r"restore BUCKET --at (\S+) --from", said)[-1]
    heir.atoll("backup", "restore", "photos", "--at", advised, "--from", "-", "--yes", stdin=kit)
    assert names(heir) == {"first", "later"}


def test_a_repeated_setup_still_reports_that_the_backup_was_damaged(site):
    server, kit, folder = found(site)
    server.power_off()
    (content,) = (folder / "photos").rglob("*_content_*")
    content.write_bytes(b"rot")
    heir = site.machine("heir")
    assert heir.attempt("setup", heir.disk, *END, stdin=kit).code == PARTLY
    for words in (END, ("--from", "-", "--yes")):
        code, said = heir.attempt("setup", heir.disk, *words, stdin=kit)
        assert code == PARTLY and "was incomplete" in said and "has no backup" in said, said

    code, said = heir.attempt("backup", "check", "--from", "-", "--all", stdin=kit)
    assert code == DEGRADED and "photos/first" in said, said
    assert "10 if" in " ".join(heir.atoll("backup", "check", "--help").split()).partition("With --from in")[2]
    added = heir.setup("--from", "-", "--backup", site.home / "usb/new", stdin=take_kit(heir))
    assert "was incomplete" not in added


def test_target_at_warns_of_later_changes_and_promises_no_takeover(site):
    (other := site.machine("store")).setup()
    other.atoll("mb", "copy")
    other.atoll("bucket", "versioning", "copy", "--enable")
    keys = ("--backup-credentials-file", other.disk / "root.json", "--backup-ca-file", other.disk / "ca.pem")
    (server := site.machine("nas-1")).setup("--backup", f"https://{other.address}:{other.port}/copy", *keys)
    kit = take_kit(server)
    server.atoll("mb", "photos")
    store(server, "first")
    then = ("--target-at", datetime.now(UTC).isoformat())
    store(server, "later")
    server.power_off()

    spare, revived = site.machine("spare"), "revoke it again"
    plan = spare.atoll("setup", spare.disk, *END, *then, "--dry-run", stdin=kit)
    assert revived in plan and "has no backup" in plan and "takes over" not in plan, plan
    spare.setup("--from", "-", "--drill", *then, stdin=kit)
    for scope in ((), ("photos",)):
        assert revived in spare.atoll("backup", "restore", *scope, "--from", "-", *then, "-n", stdin=kit)
    last_words = spare.atoll("setup", *END, stdin=kit).rpartition("ok: ")[2]
    assert revived in last_words and "not compared" in last_words and "has no backup" in last_words


def with_a_second_backup_of_photos(site):
    """`main` copies only photos, and `main-2` everything. Returns the server, the kit and both folders."""
    server, kit, usb = found(site)
    (site.home / "nas").mkdir()
    server.setup("--from", "-", "--backup", nas := site.home / "nas/atoll", stdin=kit)
    server.atoll("backup", "add", "main", "photos", "--yes")
    server.atoll("mb", "docs")
    server.atoll("backup", "status", "--wait")
    return server, take_kit(server, "atoll-kit-2"), usb, nas


def follow_advice(machine, said, kit):
    bucket, words = re.findall(r"in 1 bucket: (\S+)\. .*?`atoll (backup restore .*?)`", said)[-1]
    machine.atoll(*words.replace("BUCKET", bucket).replace("KIT", "-").split(), "--yes", stdin=kit)


def test_a_drill_ends_with_7_if_a_backup_of_one_bucket_has_newer_files(site):
    server, kit, usb, nas = with_a_second_backup_of_photos(site)
    (spare := site.machine("spare")).setup("--from", "-", "--drill", stdin=kit)
    nas.parent.rename(site.home / "drawer")
    store(server, "later")
    server.power_off()
    (site.home / "drawer").rename(nas.parent)
    for _ in range(2):
        code, said = spare.attempt("setup", *END, stdin=kit)
        assert code == PARTLY and f"{usb} has later changes" in said and "of accounts" not in said, said
    follow_advice(spare, said, kit)
    assert names(spare) == {"first", "later"}


def test_a_key_that_only_a_backup_of_one_bucket_shows_as_revoked_is_announced(site):
    server, kit, usb, nas = with_a_second_backup_of_photos(site)
    with server.client() as client:
        client.create_user("ann")
        key = client.create_access_key(user="ann").access_key
        server.atoll("backup", "status", "--wait")
        nas.parent.rename(site.home / "drawer")
        client.revoke_access_key(key)
    server.atoll("backup", "status", "main", "--wait")
    server.power_off()
    (site.home / "drawer").rename(nas.parent)
    spare = site.machine("spare")
    code, said = spare.attempt("setup", spare.disk, "--from", "-", "--drill", "--yes", stdin=kit)
    assert code == PARTLY and f"{usb} has later changes of accounts" in said, said
    code, said = spare.attempt("setup", *END, stdin=kit)
    assert code == 6 and f"with --backup {usb}" in said, said

    heir = site.machine("heir")
    code, said = heir.attempt("setup", heir.disk, *END, "--backup", usb, stdin=kit)
    assert code == PARTLY and "changes of accounts" not in said, said
    follow_advice(heir, said, kit)
    assert "docs" in heir.atoll("ls")
    assert [key in one.atoll("key", "list", "--user", "ann") for one in (spare, heir)] == [True, False]


def test_a_drill_that_is_refused_for_good_names_a_way_that_works(site, monkeypatch):
    server, kit, _ = found(site)
    spare = site.machine("spare")
    drill = ("setup", spare.disk, "--from", "-", "--drill", "--yes")
    with monkeypatch.context() as patch:
        patch.setattr(RestoreCommand, "run", lambda *_, **__: open(site.home / "no/file"))  # noqa: SIM115
        assert "run the command again" in spare.attempt(*drill, stdin=kit).said
    spare.atoll("mb", "meanwhile")
    code, said = spare.attempt(*drill, stdin=kit)
    assert code and "command again" not in said and MOVE_FILES_ASIDE in said, said
    spare.reinstall()
    shutil.rmtree(spare.disk)
    spare.disk.mkdir()

    with monkeypatch.context() as patch:
        run = RestoreCommand.run
        patch.setattr(RestoreCommand, "run", lambda *a, **k: run(*a, **k) + open(site.home / "no/file"))  # noqa: SIM115
        spare.attempt(*drill, stdin=kit)
    assert names(spare) == {"first"}
    server.atoll("rm", "-r", "--versions", "photos", "--yes")
    server.atoll("rb", "photos", "--yes")
    server.atoll("backup", "status", "--wait")
    code, said = spare.attempt(*drill, stdin=kit)
    assert code and "command again" not in said and MOVE_FILES_ASIDE in said, said


def test_a_disk_and_a_backup_are_moved_behind_links_as_setup_advises(site):
    server, kit, folder = found(site)
    server.power_off()
    for path in (server.disk, folder.parent):
        path.symlink_to(path.rename(path.with_name("moved")))
    server.atoll("setup", "--yes")
    store(server, "later")
    assert names(server) == {"first", "later"}
    assert "later" in server.atoll("backup", "ls", "photos/", "--from", "-", stdin=kit)
