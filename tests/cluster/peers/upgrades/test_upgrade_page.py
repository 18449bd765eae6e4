"""The commands of an upgrade by hand and of the changelog's checks, taken from the pages, on real clusters."""

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import sysconfig
from contextlib import ExitStack
from pathlib import Path

import pytest

from atoll import __version__
from atoll.client import Client
from atoll.errors import Denied, NotFound
from tests import ROOT
from tests.support.backup.drills import PASSWORD, Target, site, succeed
from tests.support.cluster.kill_loads import Reader
from tests.support.cluster.ledgers import NUMBER, Ledger, check_ledgers
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.tools import MIB, Writer, content
from tests.support.cluster.world import FEW, PATIENCE_S, ClusterWorld
from tests.support.documents import fences, prose
from tests.support.released import frozen
from tests.support.released.earlier import LEVEL, RELEASE, earlier_code
from tests.support.waiting import wait_until
from tools.clikit.exits import DEGRADED, NOT_FOUND
from tools.dev.layout import peer_environment

pytestmark = pytest.mark.slow

STEADY = [900, 30_000, 300_000, 5 * MIB + 7]
STEP_S = 600
CURL_REFUSED = 22
PACKAGES = f"lib/python{sysconfig.get_python_version()}/site-packages"
VENV = f"""
python3.15() {{
    mkdir -p "$3/bin" "$(dirname "$3/{PACKAGES}")"
    ln -s '{ROOT}' "$3/{PACKAGES}"
    ln -s /bin/true "$3/bin/pip"
}}
"""
"""Stands in for `python3.15 -m venv` and pip, which needs a registry: the new environment has this checkout."""
SYSTEMCTL = 'systemctl() { printf "\\nsystemctl %s\\n" "$*"; read -r; }\n'
"""Hands the call to `Host`, and waits for it."""


class Host:
    """A machine as docs/operate.md installs it, with root's shell and a stand-in for systemd."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.url = machine.url.replace("http:", "https:")
        self.ca = machine.disks[0] / "ca.pem"
        self._unit = machine.place / "atoll.service"
        self._unit.write_text(self._localise((ROOT / "deploy/systemd/atoll.service").read_text()))
        earlier_code(machine.place / "opt/atoll" / PACKAGES, LEVEL - 1)
        self._systemctl("daemon-reload")
        machine.start()

    def _localise(self, text: str) -> str:
        places = {
            "https://nas-2:7401": self.url,
            "nas-2": self.machine.name,
            "/opt/": f"{self.machine.place}/opt/",
            "/mnt/": f"{self.machine.place}/",
            "/etc/systemd/system/": f"{self.machine.place}/",
        }
        return re.sub("|".join(places), lambda match: places[match[0]], text)

    def _systemctl(self, command: str) -> None:
        if command == "daemon-reload":
            (prefix,) = re.findall(r"^ExecStart=(.+)/bin/atoll serve$", self._unit.read_text(), re.MULTILINE)
            assert Path(prefix, PACKAGES, "peer").is_dir()
            self.machine.environment["PYTHONPATH"] = f"{prefix}/{PACKAGES}"
        else:
            assert command == "restart atoll"
            assert self.machine.stop() == 0
            self.machine.start()
            self.wait_ready()

    def wait_ready(self) -> None:
        wait_until(lambda: self.curl(f"{self.url}/ready") is not None, f"{self.machine.name} is ready")

    def curl(self, *arguments: str) -> bytes | None:
        """The body of the answer; None after an error."""
        done = subprocess.run(
            ["curl", "-fs", "--cacert", self.ca, *arguments], capture_output=True, timeout=STEP_S
        )
        return None if done.returncode else done.stdout

    def shell(self, script: str) -> int:
        environment = peer_environment() | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "ATOLL_CONFIG_HOME": str(self.machine.place),
            "ATOLL_PROFILE": "nas",
        }
        command = ["timeout", str(STEP_S), "bash", "-ec", VENV + SYSTEMCTL + script]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment, cwd=ROOT
        ) as shell:
            for line in shell.stdout or ():
                print(self.machine.name, line, end="")
                if line.startswith("systemctl "):
                    self._systemctl(line.removeprefix("systemctl ").strip())
                    print(file=shell.stdin, flush=True)
        return shell.returncode

    def follow(self, step: str) -> None:
        """Run a step of the page, and try again if curl says that the machine must not stop yet."""

        def is_done() -> bool:
            code = self.shell(self._localise(step))
            assert code in (0, CURL_REFUSED), step
            return code == 0

        wait_until(is_done, step, STEP_S)

    def version(self) -> str:
        answer = self.curl("-u", f"{ACCESS}:{SECRET}", f"{self.url}/v1/cluster")
        return str(json.loads(answer or "")["peer"]["version"])


def fill(ann: Client) -> dict[str, bytes]:
    """Make Ann's drive, of which Bob may edit a folder. Return the versions of her diary."""
    ann.create_bucket("box", shards=2)
    ann.set_versioning("box", enabled=True)
    for number, size in enumerate(STEADY):
        ann.put("box", f"steady/{number}", content(number, size))
    ann.put("box", NUMBER, b"0")
    ann.put("box", "trip/plan", b"plan")
    ann.share_with("box", prefix="trip/", user="bob", edit=True)
    return {str(ann.put("box", "diary", body).version): body for body in (b"first", content(9, MIB), b"last")}


def check_drive(ann: Client, bob: Client, diary: dict[str, bytes], folder: str) -> None:
    for number, size in enumerate(STEADY):
        assert ann.get("box", f"steady/{number}").read() == content(number, size)
    assert {version: ann.get("box", "diary", version=version).read() for version in diary} == diary
    assert bob.get("box", f"{folder}/plan").read() == b"plan"
    bob.put("box", f"{folder}/his", b"his")
    with pytest.raises((Denied, NotFound)):
        bob.stat("box", "diary")


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is missing")
def test_the_steps_upgrade_a_cluster_under_load(tmp_path: Path) -> None:
    """Goal: three machines with TLS fail no request and lose no acknowledged write, also if one
    goes back. Versions, shares, links and the backup outlive the upgrade, and the new features work."""
    install, catch_up, restart = fences(ROOT / "docs/internals/setup.md", "sh")
    target = Target.folder(tmp_path / "target")
    options = [*FEW, "--tls", "auto"]
    with MachineWorld(tmp_path, 3, options=options, start=False) as world, ExitStack() as stack:
        hosts = [Host(machine) for machine in world.machines]
        first, urls = hosts[0], [host.url for host in hosts]
        for host in hosts:
            host.wait_ready()
            host.follow(
                "atoll profile add nas --endpoint https://nas-2:7401 --credentials-file /mnt/disk1/root.json"
            )

        tls = ssl.create_default_context(cafile=first.ca)

        def connect(urls: list[str], access: str, secret: str) -> Client:
            client = Client(urls, access_key=access, secret_key=secret, tls=tls, patience_s=PATIENCE_S)
            return stack.enter_context(client)

        root, keys = connect(urls, ACCESS, SECRET), []
        for name in ("ann", "bob"):
            root.create_user(name, password=PASSWORD)
            key = root.create_access_key(user=name)
            keys.append((key.access_key, str(key.secret_key)))
        ann, bob = (connect(urls, *key) for key in keys)
        diary = fill(ann)
        link = "/s/" + ann.share("box", prefix="trip/").url.partition("/s/")[2].rstrip("/")
        inbox = ann.share("box", prefix="trip/", receive=1000).url.rstrip("/")
        assert first.shell(" ".join(("atoll", *target.add))) == 0

        reader, writer = Reader(ann, "box", STEADY, 1), Writer(ann, "box", "w/", size=300_000, most=100_000)
        ledger = Ledger(ann, "box", 0)
        with reader, writer, ledger:

            def step(host: Host, commands: str, version: str) -> None:
                host.follow(commands)
                assert host.version().partition("+")[0] == version
                for load in (reader, writer, ledger):
                    load.wait_for(3)
                check_drive(ann, bob, diary, "trip")
                assert host.curl(f"{host.url}{link}/plan") == b"plan"

            for host in hosts:
                host.follow(install)
            step(first, catch_up, RELEASE)
            step(first, restart, __version__)
            step(first, re.sub(r"/opt/atoll-[\d.]+", "/opt/atoll", restart), RELEASE)
            for host in hosts:
                step(host, restart, __version__)
            step(first, "until atoll health; do sleep 5; done", __version__)
        assert reader.failure is None, f"a read failed: {reader.failure!r}"
        assert writer.check(ann)
        check_ledgers(ann, "box", [ledger])

        as_ann = "--access-key {} --secret-key-file - <<< {}".format(*keys[0])
        assert first.shell(f"atoll mv -r --rename box/trip box/tour {as_ann}") == 0
        assert ann.moves(), "the cluster moved it, which needs the new format"
        check_drive(ann, bob, diary, "tour")
        assert first.curl("-XPUT", "-d", "guest", f"{inbox}/sent") is not None
        dav, login = f"{first.url}/dav/box/tour", ("-u", ":".join(keys[0]))
        assert first.curl(*login, f"{dav}/sent") == b"guest"
        assert first.curl(*login, "-XPUT", "-d", "dav", f"{dav}/new") is not None
        assert b"tour/new" in (first.curl(*login, "-XPROPFIND", "-H", "Depth: 1", dav) or b"")

        first.follow(catch_up)
        for machine in world.machines:
            machine.kill()
        with site(tmp_path / "restored") as restored:
            succeed(restored, *target.restore)
            ann, bob = (connect([restored.api_url(0)], *key) for key in keys)
            check_drive(ann, bob, diary, "tour")
            assert writer.check(ann)
            check_ledgers(ann, "box", [ledger])
            assert restored.call("GET", f"{link}/new", authorised=False).body == b"dav"


def aws(world: ClusterWorld, *words: str) -> subprocess.CompletedProcess[str]:
    access, secret = world.credentials
    environment = {
        "AWS_ACCESS_KEY_ID": access,
        "AWS_SECRET_ACCESS_KEY": secret,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    command = [sys.executable, "-m", "awscli", "--endpoint-url", world.place(0).s3_url, *words]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=STEP_S)


def advised_commands() -> list[str]:
    """The commands of Atoll and aws in the changelog's checks, except the one that needs btrfs."""
    sections = re.split(r"^#+ ", prose(ROOT / "CHANGELOG.md"), flags=re.MULTILINE)
    checks = "".join(section for section in sections if section.startswith(("How to check\n", "Checks\n")))
    commands = dict.fromkeys(re.findall(r"`((?:atoll|aws) [^`]+)`", checks))
    del commands["atoll repair start compaction"]
    return list(commands)


def test_the_checks_show_what_the_faults_did(tmp_path: Path) -> None:
    """Goal: every command among the checks runs, and those for faults that 0.17.0 has suffered show them."""
    shutil.unpack_archive(frozen.UPGRADED, tmp_path)
    originals = (home := tmp_path / "faults") / "originals"
    names = {"FOLDER": str(originals), "BUCKET": "box", "KEY": "intact", "NAME": "offsite", "TENANT": "bob"}
    exit_codes = {"doctor": DEGRADED, "public-access-block": NOT_FOUND}
    with frozen.lone_peer(home) as world:
        names["ID"] = (home / "held").read_text()
        succeed(world, *(target := Target.folder(tmp_path / "target")).add)
        succeed(world, "ring", "upgrade", "--yes")
        succeed(world, "backup", "status", "--wait")
        said, source = {}, f"{target.address} --identity {target.home / 'identity.txt'}"
        for check in advised_commands():
            program, *words = (names.get(word, word) for word in check.replace("KIT", source).split())
            done = world.atoll(*words) if program == "atoll" else aws(world, *words)
            assert done.returncode == exit_codes.get(words[-1], 0), (check, done.stderr)
            said[" ".join(words[:2])] = done.stdout + done.stderr
    assert re.findall(r"^store .* (\w+)$", said["sync --checksum"], re.MULTILINE) == ["deleted", "resumed"]
    assert re.search(r"4 B .* current +resumed\n.* 8 B .* resumed", said["versions -r"])
    assert "everything" in said["bucket lifecycle"]
    assert "'Effect' is given twice" in said["bucket policy"]
    assert "AllUsers" in said["s3api get-object-acl"]
    assert "box/emptied/" in said["share list"]
    assert '"open"' in said["s3api get-object-tagging"]
    assert '"ON"' in said["s3api get-object-legal-hold"]
