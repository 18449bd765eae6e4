"""Peers work as process 1 and within the limits of the systemd unit, without a container engine or a running systemd."""

import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.console.photos import photo
from tests.support.deploy.sd_notify import Listener
from tests.support.deploy.unit_sandbox import USER
from tests.support.ports import free_base
from tests.support.waiting import wait_until
from tools.dev.layout import peer_environment

UNIT = ROOT / "deploy" / "systemd" / "atoll.service"
NO_SYSTEMD = "systemd-analyze is missing; it comes with: make test-deps"


def test_a_peer_that_is_process_1_exits_with_0_on_sigterm(tmp_path: Path) -> None:
    """Goal: a peer that is process 1 of a container ends with 0 at SIGTERM. The kernel gives process 1 only signals that it
    handles."""
    port = free_base(1)
    name = ["unshare", "--pid", "--fork", "--kill-child"]
    if subprocess.run([*name, "true"], capture_output=True).returncode:
        pytest.skip("no process namespaces here: that needs root")
    command = [sys.executable, "-m", "tools.cli", "peer", "--data", str(tmp_path / "data"), "--found"]
    with subprocess.Popen(
        [*name, *command, "--port", str(port), "--replicas", "1"],
        env=peer_environment(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    ) as outside:  # fmt: skip
        try:
            ready = ["health", "--ready", "--endpoint", f"http://127.0.0.1:{port + 1}"]
            ask = [sys.executable, "-m", "tools.cli", *ready]
            wait_until(
                lambda: subprocess.run(ask, env=peer_environment(), capture_output=True).returncode == 0,
                "ready",
            )
            (first,) = Path(f"/proc/{outside.pid}/task/{outside.pid}/children").read_text().split()
            status = Path(f"/proc/{first}/status").read_text()
            assert re.search(r"^NSpid:.*\t1$", status, re.MULTILINE), "it is process 1 there"
            subprocess.run(["kill", f"-{signal.SIGTERM.value}", first], check=True)
            assert outside.wait(60) == 0
        finally:
            outside.kill()


def test_systemd_analyze_accepts_the_unit_and_rates_its_exposure_low(tmp_path: Path) -> None:
    """Goal: `systemd-analyze` finds no mistake in the unit, and rates its exposure at most 20."""
    if shutil.which("systemd-analyze") is None:
        pytest.skip(NO_SYSTEMD)
    unit = tmp_path / UNIT.name
    unit.write_text(UNIT.read_text().replace("/opt/atoll/bin/atoll", sys.executable))
    verified = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(unit)], capture_output=True, text=True, timeout=60
    )
    assert verified.returncode == 0 and not [
        line for line in verified.stderr.splitlines() if unit.name in line
    ]
    judged = subprocess.run(
        ["systemd-analyze", "security", "--offline=true", "--threshold=20", str(unit)],
        capture_output=True, text=True, timeout=60,
    )  # fmt: skip
    assert judged.returncode == 0, judged.stdout.splitlines()[-1]


def confined(root: Path) -> list[str]:
    """The words before a command that run it as the unit would, with its writable places below `root`."""
    if shutil.which("systemd-analyze") is None:
        pytest.skip(NO_SYSTEMD)
    if os.geteuid() != 0 or subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
        pytest.skip("no mount namespaces here: that needs root")
    (state := root / "var" / "lib" / "atoll").mkdir(parents=True, exist_ok=True)
    os.chown(state, USER, USER)
    return [sys.executable, str(ROOT / "tests/support/deploy/unit_sandbox.py"), str(UNIT), str(root)]


def test_the_unit_lets_a_password_thread_lower_its_priority_but_not_raise_it(tmp_path: Path) -> None:
    script = """
import os
from peer.identity.accounts.signin.passwords import NICE, _lower_priority
before = os.getpriority(os.PRIO_PROCESS, 0)
_lower_priority()
assert os.getpriority(os.PRIO_PROCESS, 0) == max(before, NICE)
try:
    os.setpriority(os.PRIO_PROCESS, 0, -1)
except PermissionError:
    print("refused")
"""
    command = [*confined(tmp_path), sys.executable, "-c", script]
    assert subprocess.check_output(command, env=peer_environment(), text=True, timeout=120) == "refused\n"


class ConfinedWorld(ClusterWorld):
    """Peers that run with the unit's restrictions, each with its data where the unit expects them."""

    def __init__(self, directory: Path, peers: int) -> None:
        self.data = "/srv/atoll"
        super().__init__(
            directory, peers, replicas=peers, tls="auto", options=["--chunk-size", "1MiB"],
            under=lambda index: confined(self.root(index)),
        )  # fmt: skip

    def root(self, index: int) -> Path:
        directory = self.place(index).directory
        link = directory.with_name(f"root-{index}") / "srv" / "atoll"
        if not link.is_symlink():
            link.parent.mkdir(parents=True)
            link.symlink_to(directory)
        return link.parents[1]

    def command(self, index: int) -> list[str]:
        """Name the other peers by host name, so that a peer has to resolve it."""
        directory, founder = self.place(index).directory, self.place(0).directory
        if index and not (directory / "cluster.key").exists():
            shutil.copy(founder / "cluster.key", directory)
        for path in (directory, *directory.iterdir()):
            os.chown(path, USER, USER)
        words = [word.replace("127.0.0.1:", "localhost:") for word in super().command(index)]
        return [word.replace(str(directory), self.data).replace(str(founder), self.data) for word in words]


def metric_names(world: ClusterWorld | Machine) -> set[str]:
    page = world.call("GET", "/metrics").body.decode()
    return {re.split("[{ ]", line)[0] for line in page.splitlines() if not line.startswith("#")}


@pytest.mark.slow
def test_a_peer_works_as_the_unit_confines_it(tmp_path: Path, cluster: ClusterWorld) -> None:
    """Goal: with the unit's mounts, rights, limits and system calls, peers find each other, store and read objects, and
    export the same metrics as unconfined ones. So units that run `atoll peer` keep working."""
    with ConfinedWorld(tmp_path, 2) as world:
        status = Path(f"/proc/{world.pid(0)}/status").read_text()
        assert re.search(rf"^Uid:\t{USER}\t", status, re.MULTILINE), "it is confined"
        assert re.search(r"^Seccomp_filters:\t2$", status, re.MULTILINE)
        assert world.call("PUT", "/v1/buckets/confined", b'{"shards": 4}').status == 201
        for peer, size in ((0, 3 * MIB), (1, 900)):
            path, body = f"/v1/buckets/confined/objects/{size}", content(size, size)
            assert world.call("PUT", path, body, peer=peer).status == 200
            assert world.call("GET", path, peer=1 - peer).body == body
        free = metric_names(cluster)
        wait_until(lambda: metric_names(world) >= free, "a confined peer tells every metric")
        assert world.stop(1) == 0


def test_a_machine_works_as_the_unit_confines_it(tmp_path: Path, cluster: ClusterWorld) -> None:
    """Goal: with the unit's restrictions a machine finds itself by name, founds, tells systemd, stores objects, makes
    previews, and exports all metrics. It serves while a disk is missing, and takes that disk at a reload. By the note in
    the unit's state directory, it founds no second cluster on disks that look empty."""
    root = tmp_path / "root"
    disks = [root / "mnt" / f"disk{number}" for number in (1, 2)]
    disks[0].parent.mkdir(parents=True)

    def own(*paths: Path) -> None:
        for path in paths:
            path.mkdir()
            os.chown(path, USER, USER)

    def start() -> None:
        command = [*confined(root), sys.executable, "-m", "tools.cli", "serve", *machine.options]
        with (machine.place / "log").open("wb") as log:
            machine.process = subprocess.Popen(command, env=machine.environment, stdout=log, stderr=log)

    with (
        MachineWorld(tmp_path, disks=0, start=False) as world,
        closing(Listener(root / "mnt" / "n")) as systemd,
    ):
        machine = world.machines[0]
        machine.disks = disks
        systemd.path.chmod(0o666)
        (root / "mnt" / "key").write_text("5a" * 32)
        (root / "mnt" / "atoll.toml").write_text(
            '[serve]\ndata = ["/mnt/disk1", "/mnt/disk2"]\ncluster-key-file = "/mnt/key"\nchunk-size = "1MiB"\n'
        )
        machine.environment |= {"ATOLL_CONFIG": "/mnt/atoll.toml", "NOTIFY_SOCKET": "/mnt/n"}
        machine.options += ["--join", machine.address.replace("127.0.0.1", "localhost")]
        own(*disks)
        start()
        world.wait_healthy(2)
        wait_until(lambda: systemd.values("READY"), "systemd is told")
        status = Path(f"/proc/{machine.peer_pid(0)}/status").read_text()
        assert re.search(rf"^Uid:\t{USER}\t", status, re.MULTILINE), "it is confined"
        assert re.search(r"^Seccomp_filters:\t2$", status, re.MULTILINE)
        assert Path(f"/proc/{machine.peer_pid(0)}/root/proc/sys/kernel/random/boot_id").read_text()
        assert machine.call("PUT", "/v1/buckets/confined", b'{"shards": 4}').status == 201
        stored = {f"/v1/buckets/confined/objects/{size}": content(size, size) for size in (3 * MIB, 900)}
        assert {machine.call("PUT", path, body).status for path, body in stored.items()} == {200}
        assert machine.call("PUT", "/v1/buckets/confined/objects/a.jpg", photo(40, 30)).status == 200
        assert machine.call("GET", "/v1/buckets/confined/objects/a.jpg?preview=small").status == 200
        free = metric_names(cluster)
        wait_until(lambda: metric_names(machine) >= free, "a confined machine tells every metric")
        assert machine.stop() == 0

        away = [disk.rename(disk.with_suffix(".away")) for disk in disks]
        own(*disks)
        start()
        wait_until(lambda: not machine.running or "/mnt/disk2 is empty" in machine.log, "it refuses")
        machine.kill()
        assert not [path for disk in disks for path in disk.iterdir()]
        away[0].replace(disks[0])
        start()
        wait_until(lambda: machine.json_of("/health"), "the first disk answers alone")
        away[1].replace(disks[1])
        machine.signal(signal.SIGHUP)
        world.wait_healthy(2)
        assert all(machine.call("GET", path).body == body for path, body in stored.items())
