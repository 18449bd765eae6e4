"""Image, compose files and systemd unit, checked without a container engine or a running systemd: their commands and options
exist, and a machine works within the limits of the unit. tests/cluster/containers runs the image."""

from __future__ import annotations

import fnmatch
import importlib.util
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tomllib
from contextlib import closing
from pathlib import Path
from typing import Any

import click
import pytest
import yaml

from peer.runtime.settings import DEFAULT_PORT, PeerConfig, parse_time
from tests import ROOT
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.console.photos import photo
from tests.support.deploy.sd_notify import Listener
from tests.support.deploy.unit_sandbox import USER
from tests.support.documents import every_option, parse
from tests.support.ports import free_base
from tests.support.waiting import wait_until
from tools.cli.root import cli
from tools.clikit.exits import USAGE
from tools.dev.layout import peer_environment

UNIT = ROOT / "deploy" / "systemd" / "atoll.service"
PEERS = ("peer-1", "peer-2", "peer-3")
DRAIN_S = PeerConfig(data=Path("anywhere")).drain_s
NO_SYSTEMD = "systemd-analyze is missing; it comes with: make test-deps"


@pytest.fixture(autouse=True)
def _no_options_from_outside(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in peer_environment() if name.startswith("ATOLL_")]:
        monkeypatch.delenv(name, raising=False)


def compose(name: str = "compose.yaml") -> dict[str, Any]:
    told = yaml.safe_load((ROOT / name).read_text())
    assert isinstance(told, dict)
    return told


def printed_config(environment: dict[str, str], data: Path) -> dict[str, Any]:
    """The configuration that a peer prints for this environment, by option."""
    told = {name: str(value) for name, value in environment.items()}
    ran = subprocess.run(
        [sys.executable, "-m", "tools.cli", "peer", "--data", str(data), "--print-config", "-o", "jsonl"],
        env=peer_environment() | told, capture_output=True, text=True, timeout=60,
    )  # fmt: skip
    assert ran.returncode == 0, ran.stderr
    rows = [json.loads(line) for line in ran.stdout.splitlines()]
    return {row["option"]: row["value"] for row in rows}


def is_option(variable: str) -> bool:
    option = "--" + variable.removeprefix("ATOLL_").lower().replace("_", "-")
    secrets = ("ATOLL_ROOT_SECRET_KEY", "ATOLL_ENCRYPTION_KEY")  # never arguments
    return option in every_option() or variable in secrets


# --- compose


def test_every_compose_variable_is_an_option_of_a_command() -> None:
    """Goal: every ATOLL_ variable in the compose files is an option of some command, so that a misspelt one is noticed."""
    for name in ("compose.yaml", "compose.dev.yaml"):
        for service in compose(name)["services"].values():
            for variable in service.get("environment", {}):
                assert is_option(variable), f"{name}: {variable}"


@pytest.mark.parametrize("name", PEERS)
def test_compose_services_all_serve_under_their_names_with_tls(name: str, tmp_path: Path) -> None:
    """Goal: each service runs the same line with the same list, under its own name and with TLS, on the volumes of the
    released file. compose.dev.yaml adds the log level."""
    service = compose()["services"][name]
    assert service["command"] == ["serve"] and service["hostname"] == name
    assert service["volumes"] == [f"{name}:/var/lib/atoll", "secrets:/secrets"]
    assert service["restart"] == "on-failure", "who was removed from the ring ends with 0, and stays out"
    variables = {variable: value for variable, value in service["environment"].items() if value is not None}
    assert service["environment"]["ATOLL_ENCRYPTION_KEY"] is None, "only the user makes a master key"
    assert variables.pop("ATOLL_JOIN").split(",") == list(PEERS)
    told = printed_config(variables, tmp_path)
    assert (told["found"], told["name"], told["advertise"]) == (False, name, name)
    assert (told["host"], told["tls"], told["insecure"]) == ("0.0.0.0", "auto", False)
    debugged = compose("compose.dev.yaml")["services"][name]["environment"]
    assert printed_config(variables | debugged, tmp_path)["log_level"] == "debug"


def test_one_service_of_compose_builds_the_image_and_none_pulls_it() -> None:
    told = compose()
    assert (told["name"], set(told["volumes"]), tuple(told["services"])) == (
        "atoll",
        {"secrets", *PEERS},
        PEERS,
    )
    assert [one.get("build") for one in told["services"].values()] == [".", None, None]
    assert {(one["image"], one["pull_policy"]) for one in told["services"].values()} == {("atoll", "never")}


def test_containers_have_health_checks_no_extra_rights_and_loopback_ports() -> None:
    """Goal: health checks are valid commands, containers get enough time to stop, have no extra rights, and publish ports on
    loopback only."""
    ports = []
    for name, service in compose()["services"].items():
        assert service["read_only"] and service["cap_drop"] == ["ALL"]
        assert service["security_opt"] == ["no-new-privileges:true"]
        if name in PEERS:
            check = service["healthcheck"]["test"]
            assert check[:2] == ["CMD", "atoll"] and "--ready" in check
            parse(check[2:])
            assert parse_time(service["stop_grace_period"]) > DRAIN_S + 10
            ports += service["ports"]
    assert len(set(ports)) == 6 and all(port.startswith("127.0.0.1:") for port in ports)
    assert {int(port.split(":")[2]) for port in ports} == {DEFAULT_PORT, DEFAULT_PORT + 1}


# --- image


def instructions() -> list[tuple[str, str]]:
    """The instructions of the Dockerfile, as (name, arguments)."""
    text = "\n".join(
        line for line in (ROOT / "Dockerfile").read_text().splitlines() if not line.startswith("#")
    )
    lines = text.replace("\\\n", " ").splitlines()
    return [(line.split()[0], " ".join(line.split()[1:])) for line in lines if line.strip()]


def values(name: str) -> list[str]:
    return [value for instruction, value in instructions() if instruction == name]


def test_the_dockerfile_copies_everything_that_the_project_installs() -> None:
    """Goal: the Dockerfile copies everything that the project installs, all of it exists, and .dockerignore excludes none of
    it."""
    sources = {
        word.rstrip("/") for value in values("COPY") if "--from" not in value for word in value.split()[:-1]
    }
    assert all((ROOT / source).exists() for source in sources)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    packages = {name.rstrip("*") for name in project["tool"]["setuptools"]["packages"]["find"]["include"]}
    about = {project["project"]["readme"], *project["project"]["license-files"]}
    assert sources == packages | {"pyproject.toml", "requirements.txt", "requirements-media.txt"} | about
    ignore = [line for line in (ROOT / ".dockerignore").read_text().splitlines() if line[:1] not in ("#", "")]
    assert ignore[0] == "*" and {line[1:] for line in ignore if line.startswith("!")} == sources
    for package in packages:  # data files too
        kept = [path.relative_to(ROOT) for path in (ROOT / package).rglob("*") if path.is_file()]
        dropped = [line for line in ignore[1:] if not line.startswith("!")]
        for path in kept:
            hidden = any(fnmatch.fnmatch(str(path), f"*{line.removeprefix('**')}*") for line in dropped)
            assert not hidden or "__pycache__" in path.parts, path


def test_the_image_serves_as_a_non_root_user() -> None:
    """Goal: the image's commands and variables are valid, its user is numeric and not root, and its base images have fixed
    versions. No variable overrides what a volume remembers."""
    assert (values("ENTRYPOINT"), values("CMD")) == (['["atoll"]'], ['["serve"]'])
    *python, module = json.loads(values("HEALTHCHECK")[0].partition("CMD ")[2])
    assert python == ["python", "-m"] and importlib.util.find_spec(module)
    variables = set(re.findall(r"(ATOLL_\w+)=", values("ENV")[0]))
    assert variables == {"ATOLL_IN_CONTAINER", "ATOLL_DATA", "ATOLL_ENDPOINT"}
    user, _, group = values("USER")[-1].partition(":")
    assert int(user) > 0 and int(group) > 0 and f"--uid {user} " in " ".join(values("RUN"))
    assert all(re.fullmatch(r"python:3\.\d+-slim-\w+( AS build)?", image) for image in values("FROM"))
    assert not values("ADD") and "--no-cache-dir" in " ".join(values("RUN"))
    ports = {int(port.split("/")[0]) for port in values("EXPOSE")[0].split()}
    assert ports == {DEFAULT_PORT, DEFAULT_PORT + 1, DEFAULT_PORT + 2}


def test_a_peer_that_is_process_1_exits_with_0_on_sigterm(tmp_path: Path) -> None:
    """Goal: a peer that is process 1 of a container ends with 0 at SIGTERM. The kernel gives process 1 only signals that it
    handles."""
    port = free_base(1)
    name = ["unshare", "--pid", "--fork", "--kill-child"]
    if shutil.which("unshare") is None or subprocess.run([*name, "true"], capture_output=True).returncode:
        pytest.skip("no process namespaces here: that needs root, and unshare of util-linux")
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


# --- systemd


def settings() -> dict[str, list[str]]:
    """The values of each setting of the unit, in order."""
    found: dict[str, list[str]] = {}
    for line in UNIT.read_text().splitlines():
        name, equals, value = line.partition("=")
        if equals and not line.startswith("#"):
            found.setdefault(name, []).append(value)
    return found


def test_the_unit_serves_the_disks_of_its_config_file() -> None:
    """Goal: the unit's command and the example of its file are valid. systemd waits until the machine reports that it is
    ready, signals only the supervisor, gives it time to stop, and does not restart it after errors that a restart cannot
    solve."""
    told = settings()
    assert told["ExecStart"] == ["/opt/atoll/bin/atoll serve"]
    example = UNIT.with_name("atoll.toml")
    assert told["Environment"] == [f"ATOLL_CONFIG=/etc/atoll/{example.name}"]
    options = tomllib.loads(re.sub(r"(?m)^# (?=[a-z-]+ = )", "", example.read_text()))["serve"]
    assert len(options) > 1 and all(is_option(name) for name in options)
    (data,) = options["data"]
    assert f"-{data}" in told["ReadWritePaths"][0].split() and told["RequiresMountsFor"] == [data]
    assert told["KillMode"] == ["mixed"] and told["ExecReload"] == ["/bin/kill -HUP $MAINPID"]
    assert told["Type"] == ["notify"] and int(told["WatchdogSec"][0]) >= 30
    assert int(told["TimeoutStopSec"][0]) > DRAIN_S + 10
    assert told["Restart"] == ["on-failure"], "who was removed from the ring ends with 0, and stays out"
    assert {USAGE, 70} == {int(code) for code in told["RestartPreventExitStatus"][0].split()}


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


def test_the_check_of_commands_refuses_an_unknown_option() -> None:
    """Goal: the check of commands in these tests refuses an unknown option."""
    with pytest.raises(click.UsageError):
        parse(["peer", "--frobnicate"])
    assert cli.get_command(click.Context(cli), "init") is not None and not is_option("ATOLL_FROBNICATE")
