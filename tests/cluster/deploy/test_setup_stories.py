"""`atoll setup` from start to end, with real peers and a stand-in for systemd. tests/cluster/containers has the real one."""

import re
import shlex
import shutil
import stat
import textwrap

import pytest

from tests.support.deploy.stand_in import LocalHosts
from tests.support.deploy.stories import found, names, store, take_kit
from tests.support.network.certificates import new_authority, put_pair
from tests.support.waiting import wait_until
from tools.clikit.exits import PARTLY
from tools.clikit.recovery_kit import KEYS, parse
from tools.setup import steps


@pytest.fixture
def site(tmp_path):
    (tmp_path / "usb").mkdir()
    yield (site := LocalHosts(tmp_path))
    site.close()


def test_a_server_is_reinstalled_drilled_burnt_and_joined(site):
    server, kit, _ = found(site)
    private = parse(kit, "kit").backup_keys[0].encode()
    everything = [path for path in site.home.rglob("*") if path.is_file()]
    assert not [path for path in everything if path.exists() and private in path.read_bytes()], "SETUP-4"
    assert {stat.S_IMODE((server.etc / name).stat().st_mode) for name in ("key", "master")} == {0o600}

    server.reinstall()
    assert "master key is missing" in server.attempt("setup", server.disk, "--yes").said
    cluster = parse(kit, "kit").cluster
    typed = kit.replace(cluster, cluster[:-1] + "01"[cluster[-1] == "0"])
    assert f"its cluster must be {cluster}" in server.setup("--from", "-", stdin=typed)
    assert names(server) == {"first"}
    server.atoll("backup", "status", "--wait")  # a drill ends with 7 if the backup changes meanwhile

    spare = site.machine("spare")
    (mine := spare.home / "my-kit").write_text(kit)
    said = spare.setup("--from", mine, "--drill")
    assert (
        f"Keep {mine}" in said and "delete" not in said.partition("Web UI")[2] and names(spare) == {"first"}
    )
    drill_kit, status = take_kit(spare, "atoll-kit-drill"), spare.atoll("status")
    assert "kit of a drill" in drill_kit and "This is a drill" in status and "repair resume" not in status

    assert "still runs" in spare.attempt("setup", "--from", mine, "--no-drill", "--yes").said
    store(server, "after the drill")
    server.power_off()
    before = spare.files()
    refusal = spare.attempt("setup", "--from", "-", "--no-drill", "--yes", stdin=drill_kit)
    assert refusal.code and "newer files" in refusal.said and spare.files() == before
    spare.power_off()

    heir = site.machine("heir")
    mailed = "".join(f"> {line}\n" for line in textwrap.wrap(kit, 72))
    assert "replaces the kit that you gave" in heir.setup("--from", "-", "--no-drill", stdin=mailed)
    store(heir, "after the fire")
    renewed = take_kit(heir)
    assert all(parse(renewed, "kit").secrets[name] not in kit for name in KEYS)
    assert "after the fire" in heir.atoll("backup", "ls", "photos/", "--from", "-", stdin=renewed)

    second = site.machine("nas-2")
    invitation = heir.atoll("setup", "--invite")
    assert "root-key" not in invitation and "AGE-SECRET" not in invitation
    assert "both are needed" in second.setup("--from", "-", stdin=invitation)
    assert names(second) == {"first", "after the drill", "after the fire"}
    assert not list(second.home.glob("atoll-kit*"))


@pytest.mark.slow
def test_the_advice_on_an_outdated_drill_leads_to_the_newest_files(site):
    server, kit, folder = found(site)
    spare = site.machine("spare")
    spare.setup("--from", "-", "--drill", stdin=kit)
    drill_kit = take_kit(spare, "atoll-kit-drill")
    spare.reinstall()
    assert "This is a drill" in spare.setup("--from", "-", stdin=drill_kit)
    end = ("setup", "--from", "-", "--no-drill", "--yes")
    store(server, "later")
    server.power_off()

    advice = re.search(r"sudo atoll (backup restore .*?);", spare.attempt(*end, stdin=drill_kit).said)[1]
    spare.atoll(*shlex.split(advice.replace("KIT", "-")), stdin=drill_kit)
    folder.parent.rename(site.home / "moved")
    assert "If the backup has moved" in spare.attempt(*end, stdin=drill_kit).said
    assert "ok: the backup main" in spare.atoll(*end, "--backup", site.home / "moved/atoll", stdin=drill_kit)
    assert names(spare) == {"first", "later"} and "drill" not in spare.atoll("status").replace(
        str(site.home), ""
    )
    assert not parse(renewed := take_kit(spare), "kit").drill
    assert "later" in spare.atoll("backup", "ls", "photos/", "--from", "-", stdin=renewed)


@pytest.mark.slow
def test_a_drill_does_not_end_while_another_disk_has_later_changes(site):
    server, kit, folder = found(site)
    (other := site.home / "usb2").mkdir()
    server.setup("--from", "-", "--backup", other / "atoll", stdin=kit)
    kit = take_kit(server, "atoll-kit-2")
    server.atoll("backup", "status", "--wait")
    other.rename(site.home / "drawer")
    store(server, "later")
    server.power_off()
    (site.home / "drawer").rename(other)
    spare = site.machine("spare")
    drill = ("setup", spare.disk, "--from", "-", "--drill", "--yes", "--backup", other / "atoll")
    assert spare.attempt(*drill, stdin=kit).code == 7
    code, said = spare.attempt("setup", "--from", "-", "--no-drill", "--yes", stdin=kit)
    assert code and f"on empty disks, with --backup {folder}" in said, said
    spare.power_off()
    (heir := site.machine("heir")).setup("--from", "-", "--no-drill", "--backup", folder, stdin=kit)
    assert names(heir) == {"first", "later"}


@pytest.mark.slow
def test_a_drill_to_a_time_revives_no_key_and_its_end_names_what_it_lacks(site):
    server, kit, _ = found(site)
    with server.client() as client:
        client.create_user("ann")
        key = client.create_access_key(user="ann").access_key
        client.set_group("staff", ["readwrite"])
        store(server, "second")
        then = client.backups()[0].copied_up_to.isoformat()
        client.revoke_access_key(key)
        client.set_group("staff", ["readonly"])
    store(server, "later")
    server.power_off()
    spare = site.machine("spare")
    _, said = spare.attempt("setup", spare.disk, "--from", "-", "--drill", "--at", then, "--yes", stdin=kit)
    assert "is left out" in said and key in said and "group staff" in said, said
    code, said = spare.attempt("setup", "--from", "-", "--no-drill", stdin=kit)
    assert code == 6 and key not in said and "such as photos/later" in said, said


@pytest.mark.slow
def test_an_outdated_drill_can_be_kept_with_a_new_backup(site):
    server, kit, _ = found(site)
    spare = site.machine("spare")
    spare.setup("--from", "-", "--drill", stdin=kit)
    store(server, "later")
    server.power_off()
    code, said = spare.attempt(
        "setup", "--from", "-", "--no-drill", "--backup", site.home / "usb/new", "-y", stdin=kit
    )
    assert code == PARTLY and "is not taken over" in said and "The new kit replaces" not in said
    assert "later" in spare.atoll("backup", "ls", "photos/", "--from", "-", stdin=kit)


@pytest.mark.slow
def test_one_command_restarts_a_backup_on_an_empty_disk(site, monkeypatch):
    server, kit, folder = found(site)
    usb, other = folder.parent, site.home / "usb2"
    other.mkdir()
    server.setup("--from", "-", "--backup", other / "atoll", stdin=kit)
    kit = take_kit(server, "atoll-kit-2")
    server.atoll("backup", "add", "main", "photos", "--keep", "90d", "--yes")
    command = ("setup", "--from", "-", "--backup", folder, "--yes")

    def refused(words):
        with server.client() as client:
            before = server.files(), [backup.raw["created"] for backup in client.backups()]
            code, said = server.attempt(*command, stdin=kit)
            assert code and words in said, said
            return before == (server.files(), [backup.raw["created"] for backup in client.backups()])

    usb.rename(site.home / "drawer")
    assert refused("no backup disk is mounted")
    other.rename(usb)
    assert refused("holds another backup")
    usb.rename(site.home / "office")

    usb.mkdir()
    assert "needs the private key" in server.attempt("setup", "--backup", folder, "--yes").said
    with monkeypatch.context() as patch:
        patch.setattr(steps, "add_backup", lambda *_, **__: open(usb / "no/file"))  # noqa: SIM115
        assert "not finished" in server.attempt(*command, stdin=kit).said
    assert "ok: the backup main was read" in server.attempt(*command, stdin=kit).said
    with server.client() as client:
        wait_until(lambda: client.backups()[0].state == "complete")
        assert [client.backups()[0].raw[name] for name in ("buckets", "keep_s")] == [["photos"], 90 * 86_400]
    assert "first" in server.atoll("backup", "ls", "photos/", "--from", "-", stdin=kit)
    assert not list(server.home.glob("atoll-kit*"))

    shutil.rmtree(usb)
    (site.home / "drawer").rename(usb)
    assert refused("is the right disk mounted")


@pytest.mark.slow
def test_one_command_restarts_a_backup_in_an_emptied_bucket(site):
    other, server = site.machine("store"), site.machine("nas-1")
    other.setup()
    other.atoll("mb", "copy")
    place = f"https://{other.address}:{other.port}/copy"
    access = (
        "--backup-credentials-file",
        other.disk / "root.json",
        "--backup-ca-file",
        other.disk / "ca.pem",
    )
    server.setup("--backup", place, *access)
    server.atoll("mb", "photos")
    store(server, "first")
    kit = textwrap.fill(take_kit(server), 72)
    other.atoll("rm", "-r", "copy/", "--yes")
    assert "ok: the backup main was read" in server.setup("--from", "-", "--backup", place, stdin=kit)
    assert "first" in server.atoll("backup", "ls", "photos/", "--from", "-", stdin=kit)


@pytest.mark.slow
def test_a_given_certificate_is_renewed_by_the_lines_that_setup_prints(site):
    server, authority = site.machine("nas-1"), new_authority()

    def issue(**days: int):
        certificate, key = authority.issue(server.address, **days)
        return put_pair(site.home, (certificate + authority.pem, key))

    chain, key = issue(days=10, since_days=80)
    said = server.setup("--tls-cert", chain, "--tls-key", key)

    def warns() -> bool:
        with server.client() as client:
            return any(one["code"] == "tls_certificate" for one in client.cluster().raw["warnings"])

    assert "browser warns" not in said and warns()
    issue()
    for placeholder, new in (("NEW-CERTIFICATE", chain), ("NEW-KEY", key)):
        (copy,) = re.findall(rf"install .* {placeholder} (\S+)", said)
        shutil.copyfile(new, copy)
    wait_until(lambda: not warns(), "it is renewed")
