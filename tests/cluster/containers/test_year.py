"""A server's first year under a real systemd. Its owner reads the alerts, and runs what they and the manual say."""

import json
import re
import ssl
from pathlib import Path

import pytest

from atoll import __version__
from atoll.client.sync import Client
from tests import ROOT
from tests.support.deploy import servers
from tests.support.deploy.containers import checkout
from tests.support.deploy.servers import BARE, HOOK, DebianHosts, Server, disks
from tests.support.documents import fences
from tests.support.faults.loop_disks import cut_off
from tests.support.faults.wrong_clock import WrongClock
from tests.support.network.certificates import new_authority, put_pair
from tests.support.released.earlier import COMMIT, RELEASE
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.outside, pytest.mark.timeout(3600)]

FILE = "/clone/docs/control-room.png"
STEP_DAYS = 6
"""A single machine doubts a jump of more than a week."""
TOLD_S = 900.0
S3_PROGRAM = f"""
import boto3
assert boto3.client("s3").get_object(Bucket="photos", Key="kept")["Body"].read() == open("{FILE}", "rb").read()
"""
NEW_RELEASE = """
rm -r /opt/python3.14 /usr/local/bin/python3.14
ln -s /opt/python3.15/bin/python3.15 /usr/local/bin/
"""
"""What an upgrade of the distribution does to Python."""


@pytest.fixture
def site(tmp_path):
    with servers.site(tmp_path, installs=False) as site:
        yield site


class Year:
    """One machine, whose clock the test sets. Ann is its owner."""

    def __init__(self, site: DebianHosts) -> None:
        self.site, self.day, self.authority = site, 0, new_authority(days=1000)
        (clock := site.home / "clock").mkdir()
        self.clock = WrongClock(clock)
        self.tls = site.home / "tls"
        self.tls.mkdir()
        old = checkout(COMMIT, site.home / "old")
        mounted = disks("d", 3) | {"usb": "usb", "spare1": "spare1", "spare2": "spare2"}
        folders = {"/clock": clock, "/old": old, "/tls": self.tls}
        self.server = Server(site, 1, mounted, BARE, folders)
        self.stored, self.content = {"kept"}, (ROOT / FILE.removeprefix("/clone/")).read_bytes()
        self.root("sed -i /spare/d /etc/fstab; echo /clock/wrong_clock.so > /etc/ld.so.preload")

    def ann(self, script: str) -> str:
        return self.server.sh(script, user="ann")

    def root(self, script: str) -> str:
        return self.server.sh(script)

    def reads(self) -> None:
        self.ann(f"sudo atoll cat photos/kept --patience 60 | cmp - {FILE}")

    def goes_to(self, day: int) -> None:
        """At each step, a program on another machine stores a file and reads one."""
        trust = ssl.create_default_context(cadata=self.authority.pem.decode())
        trust.check_hostname = False
        root = json.loads(self.root("atoll key root --show /mnt/disk2 -o json"))
        keys = {name: root[name] for name in ("access_key", "secret_key")}
        with Client(
            f"https://{self.server.address}:7401", **keys, pin=True, tls=trust, patience_s=120
        ) as client:
            while self.day < day:
                self.day = min(self.day + STEP_DAYS, day)
                self.clock.set(days=self.day)
                self.stored.add(name := f"day-{self.day}")
                client.put("photos", name, name.encode())
                assert client.get("photos", "kept").read() == self.content
                await_new_reports(client)

    def gets_certificate(self, days: int) -> None:
        certificate, key = self.authority.issue("nas-1", days=self.day + days, since_days=60)
        put_pair(self.tls, (certificate + self.authority.pem, key))

    def is_told(self, fault: str) -> str:
        """Wait for the alert about a fault, and return its text."""

        def texts() -> list[str]:
            messages = self.site.messages
            return [
                one["message"] for one in messages if any(name.startswith(fault) for name in one["begun"])
            ]

        wait_until(texts, f"an alert about {fault}", TOLD_S)
        print(texts()[-1])
        return texts()[-1]

    def swaps(self, folder: str, spare: str) -> None:
        self.root(f"until umount /mnt/{folder}; do sleep 1; done")
        self.root(f"mount --bind /mnt/{spare} /mnt/{folder}; umount /mnt/{spare}")

    def is_well(self, *but: str) -> None:
        """`but`: the warnings that may remain."""

        def holds() -> bool:
            said = self.server.attempt("atoll status").stdout
            codes = re.findall(r"^  .* \((\w+)\)$", said, re.MULTILINE)
            return "\nhealthy: " in said and {*codes} <= {*but}

        wait_until(holds, "all is well", TOLD_S)
        self.reads()


def await_new_reports(client: Client) -> None:
    """A peer that reports has read its clock."""

    def uptimes() -> set[tuple[str, float]]:
        nodes = [node for node in client.cluster().raw["nodes"] if node["state"] == "alive"]
        return {(node["name"], node["process"]["uptime_s"]) for node in nodes if node.get("process")}

    before = uptimes()
    wait_until(lambda: before.isdisjoint(uptimes()), "all peers report")


def commands(advice: str, start: str) -> list[str]:
    return list(dict.fromkeys(re.findall(f"`({start}[^`]*)`", advice)))


def upgrade_from_the_last_release(year: Year) -> None:
    """Debian's Python is too old, so the machine gets 3.14."""
    year.root("rm /usr/local/bin/python3.15")
    assert "Python 3.14 or newer" in year.server.attempt("sudo make -C /clone install", user="ann").stdout
    year.root("ln -s /opt/python3.14/bin/python3.14 /usr/local/bin/")
    year.ann("cd /old; sudo make install")
    few_partitions = "[serve]\npartition-power = 8\n"  # so that a new disk joins sooner
    year.server.sh("mkdir /etc/atoll; cat > /etc/atoll/atoll.toml", few_partitions)
    year.ann(f"sudo atoll setup /mnt/disk* --backup /mnt/usb/atoll --alert {HOOK} --yes")
    assert RELEASE in year.ann(f"sudo atoll mb photos; sudo atoll put {FILE} photos/kept; atoll version")
    upgrade, finish, _ = fences(ROOT / "docs/upgrade.md", "sh")
    year.ann(f"sudo atoll backup status --wait; cd /clone; {upgrade.strip()} --yes")
    year.ann(finish)
    assert f"version {__version__}" in year.server.attempt("atoll doctor").stdout
    year.reads()


def connect_an_s3_program(year: Year) -> None:
    lines = fences(ROOT / "docs/s3.md", "sh")[0].splitlines()[0]
    year.ann(f"umask 077; {lines}; $(dirname $(readlink $(command -v atoll)))/python -c '{S3_PROGRAM}'")
    assert not year.ann("grep -rls 'PRIVATE KEY\\|secret_key' /etc/atoll /root /usr/local/share /mnt || true")


def lose_two_disks_while_the_certificate_runs_out(year: Year) -> None:
    """All at once, because each alert waits a minute."""
    year.gets_certificate(days=30)
    said = year.ann("sudo atoll setup --name nas-1 --tls-cert /tls/cert.pem --tls-key /tls/key.pem --yes")
    renewal = "\n".join(re.findall("^  (install .*)", said, re.MULTILINE))
    connect_an_s3_program(year)
    for name in ("d1", "usb"):
        cut_off(year.site.seen_here(year.site.disk(name)))
    year.goes_to(20)

    alert = year.is_told("disk nas-1")
    assert "replace /mnt/disk1 on nas-1" in alert
    year.swaps("disk1", "spare1")
    year.ann(*commands(alert, "sudo install -d"))

    assert "/etc/atoll/atoll.toml" in year.is_told("tls_certificate")
    year.gets_certificate(days=398)
    year.root(renewal.replace("NEW-CERTIFICATE", "/tls/cert.pem").replace("NEW-KEY", "/tls/key.pem"))

    year.is_told("backup_failing main")
    year.swaps("usb", "spare2")
    status = year.server.attempt
    wait_until(
        lambda: commands(status("atoll status").stdout, "sudo atoll setup --from"), "advice on the empty disk"
    )
    (anew,) = commands(status("atoll status").stdout, "sudo atoll setup --from")
    assert "was read with the kit" in year.ann(f"{anew.replace('KIT', 'atoll-kit')} --yes")
    year.ann("if [ -e atoll-kit-2 ]; then mv atoll-kit-2 atoll-kit; fi")  # it replaces the first
    year.is_well()


def get_a_new_python(year: Year) -> None:
    """The rest of the year passes while the alert waits."""
    year.root(NEW_RELEASE)
    year.goes_to(400)
    advised = commands(year.is_told("cannot_restart nas-1"), "sudo ")
    assert year.server.attempt("systemctl restart atoll").returncode
    for said in (
        year.server.attempt("atoll status", user="ann").stdout,
        year.root("journalctl -u atoll -o cat -n 12"),
    ):
        assert re.findall("^  (sudo .*)", said, re.MULTILINE) == advised and "/clone" in said
    year.ann(f"cd /clone; {'; '.join(advised)} --yes")
    assert "Python 3.15" in year.ann("atoll version")


def uninstall(year: Year) -> None:
    # A copy of the program saves the time of installing it once more.
    year.root(
        "cp -a $(dirname $(readlink /usr/local/bin/atoll))/.. /var/tmp/program; mkdir /opt/atoll-1-deadbeef"
    )
    home = Path(year.root("readlink /usr/local/bin/atoll").strip()).parents[1]
    keys = year.root("cat /etc/atoll/*")
    assert "needs root" in year.server.attempt("make -C /clone uninstall", user="ann").stdout
    kept = year.ann("cd /clone; sudo make uninstall").partition("are kept")[2].split()
    places = {"/mnt/disk1", "/mnt/disk2", "/mnt/disk3", "/mnt/usb/atoll", "/etc/atoll", "/home/ann/atoll-kit"}
    assert places <= {*kept} and year.root("cat /etc/atoll/*") == keys
    left = year.root(
        "find /opt /usr/local/bin /usr/local/lib /etc/systemd -name '*atoll*'; pgrep -u atoll || true"
    )
    assert left == "/opt/atoll-1-deadbeef\n", "only what make install has not made"
    assert "Removed" not in year.ann("cd /clone; sudo make uninstall")

    year.root(f"mv /var/tmp/program {home}")
    year.ann("cd /clone; sudo make install && sudo atoll setup --yes")
    year.reads()


def test_a_server_lives_through_its_first_year(site):
    year = Year(site)
    upgrade_from_the_last_release(year)
    connect_an_s3_program(year)
    lose_two_disks_while_the_certificate_runs_out(year)
    get_a_new_python(year)
    year.is_well(
        "clock_skew"
    )  # peers store their time too seldom for this pace, so the restart looks like a leap
    year.ann("sudo atoll backup status --wait; sudo atoll backup check --from atoll-kit --all")
    assert year.ann("sudo atoll backup get photos/day-400 - --from atoll-kit 2>/dev/null") == "day-400"
    assert {name.rpartition("/")[2] for name in year.root("atoll ls photos -o name").split()} == year.stored
    uninstall(year)
