"""`make install` and `atoll setup` under a real systemd. The commands of the first two tests are taken from the manual."""

import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from atoll import __version__
from tests import ROOT
from tests.support.console.browser import browsers, page_of, until
from tests.support.deploy import servers
from tests.support.deploy.containers import checkout, s3
from tests.support.deploy.servers import BARE, HOOK, NETWORK, Server, disks
from tests.support.documents import fences
from tests.support.network.certificates import new_authority, put_pair
from tests.support.released.earlier import COMMIT
from tests.support.waiting import wait_until
from tools.clikit.recovery_kit import KEYS, parse

pytestmark = [pytest.mark.outside, pytest.mark.timeout(3600)]

PASSWORD = "seven herons wade"
FILE = "/usr/bin/bash"
STORE = f"atoll mb photos; atoll put {FILE} photos/kept"
COMPARE = f"atoll cat photos/kept --patience 60 | cmp - {FILE}"
EVERYTHING = "find /etc /mnt /home /root /usr/local /var/lib -printf '%p %u %m\\n' | sort | md5sum"
FLAGS = f"--backup /mnt/usb/atoll --alert {HOOK} --yes"
KILLER = """
import os, sys
from tools.cli.root import main
from tools.setup import steps, system, verify

def fatal(step):
    def call(*arguments, **more):
        result = step(*arguments, **more)
        name = repr([step.__name__, *(word for word in arguments if isinstance(word, str | os.PathLike))])
        with open("/run/done", "a+") as done:
            done.seek(0)
            if name not in done.read() and not any(word in name for word in ("'show'", "systemd-escape")):
                print(name, file=done, flush=True)
                os.kill(os.getpid(), 9)
        return result
    return call

steps_of = {system: "write_file run chown_to_service", steps: "add_backup make_operator", verify: "_wait_for_backup"}
for module, names in steps_of.items():
    for name in names.split():
        setattr(module, name, fatal(getattr(module, name)))
main()
"""
"""`atoll`, killed after each step that it does for the first time."""


@pytest.fixture(scope="module")
def whole_site(tmp_path_factory):
    with servers.site(tmp_path_factory.mktemp("site")) as site:
        yield site


@pytest.fixture
def site(whole_site):
    yield whole_site
    whole_site.engine.clear()
    whole_site.messages.clear()


def assert_secret(server, kit_text, said=""):
    kit = parse(kit_text, "the kit")
    secrets = [key.rpartition(":")[2] for name in KEYS for key in kit.keys(name)] + [HOOK, *kit.backup_keys]
    shown = said + server.sh("journalctl --no-pager; ps axww; systemctl show atoll")
    assert not [secret for secret in secrets if secret in shown]
    search = "grep -rlsFf - /etc /mnt /home /root /var /tmp /usr/local || true"
    assert not server.sh(f"setpriv --reuid=65534 --regid=65534 --clear-groups {search}", "\n".join(secrets))
    assert not server.sh(search, "\n".join(kit.backup_keys))


def test_a_reader_of_the_page_goes_from_empty_disks_to_a_fire_and_back(site):
    install, show, check, delete, _, join, revive, restore, _ = fences(ROOT / "docs/setup.md", "sh")
    keep = show + check + delete
    first = Server(site, 1, disks("a", 4) | {"usb": "usb"}, BARE)
    replies = {
        "Name": "",
        "Encrypt": "",
        "Backup": "/mnt/usb/atoll",
        "Alerts": HOOK,
        "user name": "",
        "Go on": "y",
    }
    said = first.converse(f"cd /clone; {install}", replies)
    assert said.count("ok: ") == 3 and "code 2+2" in said and len(site.messages) == 2
    assert "still on this server" in first.attempt("atoll doctor").stdout
    kit = first.sh("cat atoll-kit", user="ann")
    assert "nothing wrong" in first.converse(keep, {"Paste it": f"{kit}\x04"})
    assert "still on this server" not in first.attempt("atoll doctor").stdout
    assert_secret(first, kit, said.partition("user name")[2])

    link = re.search(r"Sign in as ann: (\S+)", said)[1]
    with browsers("--ignore-certificate-errors") as browser, page_of(browser, link) as page:
        page.get_by_label("Password", exact=True).fill(PASSWORD)
        page.keyboard.press("Enter")
        page.get_by_text("Control room", exact=True).click()
        until(page, "All is well")
    first.sh(STORE)

    others = [Server(site, number, disks(f"m{number}", 2)) for number in (2, 3)]
    for server, words in zip(others, ("both are needed", "any one machine may fail"), strict=True):
        server.sh("cat > invitation", first.sh("atoll setup --invite"), "ann")
        assert words in server.converse(f"ssh() {{ cat invitation; rm invitation; }}; {join}", {"Go on": "y"})
        assert len({one.sh("cd /etc/atoll; cat key master alert") for one in (first, server)}) == 1
    for server in (first, *others):
        server.reboot()
    first.await_health()

    first.destroy()
    others[0].sh(COMPARE)
    first = Server(site, 1, first.disks)
    first.sh("useradd --system takes-the-old-id")
    assert "master key is missing" in first.attempt("atoll setup /mnt/disk* --yes").stdout
    first.converse(revive.replace("KIT", "-"), {"Paste it": f"{kit}\x04", "Go on": "y"})
    first.sh(
        f"{COMPARE}; atoll put /etc/passwd photos/late; atoll backup status --wait; atoll target test @alert"
    )
    assert not first.sh("find /mnt -user takes-the-old-id")
    assert_secret(first, kit)

    heir = Server(site, 9, disks("new", 4) | {"usb": "usb"})
    restore = restore.strip().replace("KIT", "-") + " --yes"
    assert "atoll setup --invite" in heir.attempt(restore, kit, "ann").stdout
    for server in (first, *others):
        server.destroy()
    assert heir.sh(restore, kit, "ann").count("ok: ") == 3
    heir.sh(f"{COMPARE}; atoll put /etc/group photos/after; atoll backup status --wait")
    assert "atoll-setup" not in heir.sh("atoll ls") and "takes-the-old-id" in heir.sh("atoll cat photos/late")
    renewed = heir.sh("cat atoll-kit; rm atoll-kit", user="ann")
    assert all(parse(renewed, "").secrets[name] not in kit for name in KEYS)
    heir.sh("atoll backup get photos/after copy --from -; cmp copy /etc/group", renewed)
    heir.sh(f"ATOLL_PASSWORD='{PASSWORD}' atoll login ann")


INSTALL_BY_HAND = """
python3.15 -m venv /opt/atoll
/opt/atoll/bin/pip install -r requirements.txt && /opt/atoll/bin/pip install .
useradd --system atoll
install --directory --owner=atoll --group=atoll --mode=0700 /srv/atoll
install -D deploy/systemd/atoll.toml /etc/atoll/atoll.toml
cp deploy/systemd/atoll.service /etc/systemd/system/
"""
OPTIONS_BY_HAND = """[serve]
data = ["/mnt/disk1", "/mnt/disk2"]
join = ["nas-1", "nas-2", "nas-3"]
cluster-key-file = "/etc/atoll/key"
tls = "auto"
code = "auto"
# ours
encryption-key-file = "/etc/atoll/master"
"""


def test_three_machines_that_were_made_by_hand_are_adopted_and_upgraded(site):
    """Goal: they were installed as the manual said before `atoll setup` existed, and run the last release."""
    old = checkout(COMMIT, site.home / "old")
    machines = [Server(site, n, disks(f"old{n}", 2) | {"usb": f"stick{n}"}) for n in (1, 2, 3)]
    first, second, third = machines
    for server in machines:
        site.engine.podman("cp", old, f"{server.name}:/old")
        server.sh("cat >> /etc/hosts", "".join(f"{one.address} {one.name}\n" for one in machines))
        server.sh(f"rm /usr/local/bin/atoll; cd /old; {INSTALL_BY_HAND.strip()}")
        server.sh(
            f"cd /etc/atoll; cat > atoll.toml; umask 077; echo {'ab' * 32} > key; echo {'cd' * 32} > master",
            OPTIONS_BY_HAND,
        )
        server.sh("chown atoll: /etc/atoll/{key,master} /mnt/disk*; systemctl enable --now --no-block atoll")
    identity = subprocess.run(["age-keygen"], capture_output=True, text=True, check=True).stdout
    first.sh(
        "cat > backup.key; systemctl start atoll; PATH=/opt/atoll/bin:$PATH; install -d -o atoll /mnt/usb/atoll;"
        " atoll profile add nas --endpoint https://nas-1:7401 --credentials-file /mnt/disk1/root.json;"
        f" until atoll health; do sleep 3; done; {STORE};"
        " atoll backup add usb --to /mnt/usb/atoll --encrypt-to $(grep -o 'age1.*' backup.key)",
        identity,
    )
    upgrade, finish, _ = fences(ROOT / "docs/upgrade.md", "sh")
    upgrade = f"cd /clone; {upgrade.strip()} --yes"

    third.sh("systemctl stop atoll")
    before = second.sh("systemctl show -p MainPID atoll")
    second.sh(
        f"({upgrade}) >said 2>&1 & until grep -q 'waiting until the other' said; do kill -0 $!; sleep 1; done"
    )
    assert second.sh("pkill -f '/atoll [s]etup'; systemctl show -p MainPID atoll") == before
    third.sh("systemctl start atoll")

    assert "no recovery kit is written" in second.sh(upgrade)
    assert "backup usb was read with the kit" in first.sh(f"{upgrade} --identity /root/backup.key")
    third.sh(upgrade)
    first.sh(f"{finish}\n{COMPARE}")
    assert f"all peers run version {__version__}" in first.attempt("atoll doctor").stdout
    assert {server.sh("cat /etc/atoll/atoll.toml") for server in machines} == {OPTIONS_BY_HAND}

    kit = first.sh("cat atoll-kit")
    assert parse(kit, "").secrets["master-key"] == "cd" * 32
    assert "atoll setup --from" in first.sh("atoll key root --replace --yes")
    assert "renew it" in first.sh("atoll setup --yes")
    assert "restart" not in first.sh("atoll setup --yes --from atoll-kit")
    renewed = parse(first.sh("cat atoll-kit-2"), "")
    assert renewed.earlier_keys == [f"root-key={parse(kit, '').secrets['root-key']}"]
    assert renewed.backup_keys == identity.split()[-1:] and first.sh("cat atoll-kit") == kit


def test_a_wrong_answer_changes_nothing(site):
    server = Server(site, 1, disks("w", 2) | {"usb": "used"})
    server.sh("mkdir /mnt/bare; touch /mnt/usb/letter taken")
    before = server.sh(EVERYTHING)
    for words, cause in {
        "/mnt/bare": "on the system's disk",
        "/mnt/usb": "letter",
        "--backup /mnt/usb": "other files",
        "--backup /mnt/bare/atoll": "on the system's disk",
        "--backup /mnt/disk1/copy": "would be lost with it",
        f"--backup http://{NETWORK}.1:8001/copy": "credentials",
        f"--backup /mnt/usb/atoll --alert http://{NETWORK}.1:8001/": "has not reached",
        "--alert ann@home.test": "--smtp",
        "--operator a/b": "cannot be a name",
        "--name 'my nas'": "--name",
        "--tls-cert /etc/passwd --tls-key /etc/passwd": "no certificate",
        "--kit taken": "no kit is overwritten",
        "--kit /mnt/disk1/kit": "beside the data",
        "--from -": "is empty",
        "--at yesterday": "need a kit",
    }.items():
        done = server.attempt(f"atoll setup /mnt/disk* {words} --yes")
        assert done.returncode and cause in done.stdout and "Traceback" not in done.stdout, words
    assert "--yes" in server.attempt("atoll setup /mnt/disk*").stdout
    assert not re.search("[0-9a-f]{40}|secret-topic", server.sh(f"atoll setup /mnt/disk* {FLAGS} --dry-run"))
    assert server.sh(EVERYTHING) == before and not site.messages


def test_a_run_that_is_killed_at_any_step_is_finished_by_the_next(site):
    def insist(server, words, given=""):
        server.sh("cat > /run/killer.py", KILLER)
        runs = (
            server.attempt(f"/opt/atoll-*/bin/python /run/killer.py setup /mnt/disk1 {words}", given)
            for _ in range(60)
        )
        kills, last = next((kills, done) for kills, done in enumerate(runs) if done.returncode != 137)
        assert kills > 12 and last.returncode == 0
        assert server.sh("journalctl -u atoll | grep -c 'founded cluster' || true").strip() in "01"
        return server.sh("cat atoll-kit* 2>/dev/null || true")

    server = Server(site, 1, {"disk1": "k1", "usb": "kusb"})
    kit = insist(server, FLAGS)
    secrets = parse(kit, "the only kit").secrets
    assert server.sh("cat /etc/atoll/key /etc/atoll/master").split() == [secrets[name] for name in KEYS[:2]]
    assert secrets["root-key"].partition(":")[2] in server.sh("atoll key root --show /mnt/disk1")
    server.sh(STORE)
    for disk, words in (("k1", ""), ("k2", "--no-drill")):
        server.sh("atoll backup status --wait; atoll user show admin")
        server.destroy()
        server = Server(site, 1, {"disk1": disk, "usb": "kusb"})
        server.sh("useradd --system other" if disk == "k1" else "true")
        assert insist(server, f"--from - {words} --yes", kit).count("check = ") == bool(words)
        server.sh(f"{COMPARE}; atoll backup status --wait; atoll target test @alert")
    other = Server(site, 2, disks("kj", 1))
    assert not insist(other, "--from - --yes", server.sh("atoll setup --invite"))
    other.sh(COMPARE)
    assert "another cluster" in other.attempt("atoll setup --from - --yes", kit).stdout


def test_a_drill_from_a_store_sends_nothing_until_it_is_told_that_it_is_none(site, tmp_path):
    real, drill = (Server(site, number, disks(f"d{number}", 1)) for number in (1, 2))
    put_pair(tmp_path, new_authority().issue("nas-1"))
    site.engine.podman("cp", tmp_path, "nas-1:/root/tls")
    with ExitStack() as stack:
        moto = [sys.executable, "-m", "moto.server", "-H", f"{NETWORK}.1", "-p", "9000"]
        stack.callback(stack.enter_context(subprocess.Popen(moto, stderr=subprocess.DEVNULL)).kill)
        stack.enter_context(
            closing(s3(url := f"http://{NETWORK}.1:9000", "a", "b", attempts=10))
        ).create_bucket(Bucket="copy")
        said = real.sh(
            f"atoll setup /mnt/disk1 --backup {url}/copy --backup-credentials-file /dev/stdin --alert {HOOK}"
            " --name nas-1 --tls-cert tls/cert.pem --tls-key tls/key.pem --yes",
            '{"access_key": "a", "secret_key": "b"}',
        )
        assert "Sign in as admin: https://nas-1:7401/" in said
        real.sh(
            f"{STORE}; atoll target create hook {HOOK}; atoll bucket notify photos --to hook --events put"
        )
        at = real.sh("atoll backup status --wait >/dev/null 2>&1; sleep 1; date -uIs; sleep 1").strip()
        kit = real.sh("(atoll rm photos/kept; atoll backup status --wait) >/dev/null 2>&1; cat atoll-kit")
        site.messages.clear()

        assert "--drill" in drill.attempt("atoll setup /mnt/disk1 --from - --yes", kit).stdout
        drill.sh(f"atoll setup /mnt/disk1 --from - --drill --at {at} --yes; {COMPARE}", kit)
        drill.sh("systemctl restart atoll; atoll put /etc/passwd photos/practice")
        assert (
            drill.attempt("atoll backup status").returncode
            == drill.attempt("atoll target test @alert").returncode
            == 3
        )
        assert "This is a drill" in drill.sh("atoll status")
        promote = "atoll setup --from atoll-kit-drill --no-drill --yes"
        assert "still runs" in drill.attempt(promote).stdout
        real.sh("atoll mb more; atoll backup status --wait")
        assert not site.messages

        real.destroy()
        assert "newer files" in drill.attempt(promote).stdout
        assert drill.attempt(f"atoll backup restore --from atoll-kit-drill --at {at} --yes").returncode == 7
        assert drill.sh(promote).count("ok: ") == 3
        wait_until(lambda: "practice" in str(site.messages), "webhooks are sent")
        drill.sh("atoll backup get photos/practice - --from atoll-kit")


def test_an_outdated_kit_is_refused_and_the_renewed_one_then_helps(site):
    server = Server(site, 1, disks("o", 1))
    server.sh(f"atoll setup /mnt/disk1 --yes; {STORE}; sed -i '1i {'ab' * 32}' /etc/atoll/master")
    server.sh("atoll encryption rotate; sed -i 2d /etc/atoll/master")
    assert "lacks the present master-key" in server.sh("atoll setup --from atoll-kit --yes")
    old, renewed = server.sh("cat atoll-kit"), server.sh("cat atoll-kit-2")
    server.destroy()
    server = Server(site, 1, disks("o", 3))
    assert "newer master key" in server.attempt("atoll setup /mnt/disk1 --from - --yes", old).stdout
    assert "kit" not in server.sh(f"atoll setup /mnt/disk1 --from - --yes; {COMPARE}; ls", renewed)
    assert "with sudo" in server.attempt("atoll status", user="ann").stdout
    assert "3 copies" in server.sh("atoll setup /mnt/disk{2,3} --yes")
    assert "nas-1-disk3" in server.sh(f"{COMPARE}; atoll node list")


def test_the_third_machine_offers_the_code_with_which_one_may_fail(site):
    first = Server(site, 1, disks("wide", 5))
    first.sh("mkdir /etc/atoll; cat > /etc/atoll/atoll.toml", "[serve]\npartition-power = 8\nport = 9000\n")
    assert "code 3+2" in first.sh(f"atoll setup /mnt/disk* --no-encrypt --yes; {STORE}")
    for number in (2, 3):
        server = Server(site, number, disks(f"narrow{number}", 1))
        said = server.sh("atoll setup /mnt/disk1 --from - --yes", first.sh("atoll setup --invite"))
    assert "once the data is recoded" in said and ":9001" in said
    server.await_health()
    first.destroy()
    server.sh(COMPARE)


def test_a_kit_has_the_key_of_a_command_and_rows_on_an_ssd_change_their_owner(site):
    server = Server(site, 1, {"disk1": "slow", "ssd": "fast"})
    options = '[serve]\nrows = "/mnt/ssd/rows"\nencryption-key-command = "cat /srv/vault"\n'
    server.sh(f"echo {'ab' * 32} > /srv/vault; mkdir /etc/atoll; cat > /etc/atoll/atoll.toml", options)
    server.sh(f"atoll setup /mnt/disk1 --yes; {STORE}; test ! -e /etc/atoll/master; touch /mnt/disk1/letter")
    assert "abab" not in server.sh("atoll setup --invite")
    kit = server.sh("cat atoll-kit")
    server.destroy()
    server = Server(site, 1, server.disks)
    server.sh(f"useradd --system other; atoll setup /mnt/disk1 --from - --yes; {COMPARE}", kit)
    assert server.sh("find /mnt -type f ! -user atoll") == "/mnt/disk1/letter\n"


def test_a_user_with_sudo_follows_the_s3_page_and_then_works_without_sudo(site):
    first_lines = fences(ROOT / "docs/s3.md", "sh")[0]
    recipes = fences(ROOT / "docs/s3-clients.md", "sh")
    lines = {name: next(block for block in recipes if f"{name} $" in block) for name in ("rclone", "restic")}
    (own_profile,) = (block for block in fences(ROOT / "docs/use.md", "sh") if "sudo" in block)
    debians = {f"/usr/bin/{name}": Path(shutil.which(name, path="/usr/bin")) for name in lines}
    server = Server(site, 1, disks("s3", 1), folders=debians)

    def ann(*script):
        return server.sh("\n".join(script), user="ann")

    ann("sudo atoll setup /mnt/disk1 --yes", "mkdir docs", "echo first > docs/first")
    ann(first_lines, "export RESTIC_PASSWORD=secret", *lines.values())
    assert "with sudo" in ann(first_lines.splitlines()[0], "! atoll ls"), "the variables choose no cluster"

    ann(own_profile)
    server.sh("rm /etc/sudoers.d/ann")
    ann("atoll status", "atoll get demo/docs/first copy", "cmp copy docs/first", "test -O copy")
    ann(
        "atoll rm -r demo/docs --yes",
        "atoll rb demo --yes",
        first_lines.replace("sudo ", ""),
        lines["rclone"],
    )
    assert ann("atoll cat demo/docs/first") == "first\n"
