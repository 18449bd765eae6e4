"""`atoll serve` as a process: its peers, signals, exit codes, log, and what it tells systemd."""

import http.client
import json
import os
import resource
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from tests.support.cli.dev_world import is_gone
from tests.support.cluster.machine_world import SECRET, Machine, MachineWorld
from tests.support.cluster.world import ClusterWorld
from tests.support.deploy.sd_notify import Listener
from tests.support.effort import only
from tests.support.waiting import wait_until

OBJECT = "/v1/buckets/kept/objects/a"


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MachineWorld]:
    """One machine with three disks, which a config file lists, and an object."""
    with MachineWorld(tmp_path_factory.mktemp("serve"), disks=3, start=False) as made:
        machine = made.machines[0]
        list_disks(machine)
        machine.listed = True
        machine.environment["ATOLL_CONFIG"] = str(machine.place / "atoll.toml")
        machine.options += ["--log-format", "json"]
        machine.start("--buckets", "kept")
        made.wait_healthy()
        assert machine.call("PUT", OBJECT, b"kept").status == 200
        yield made


def list_disks(machine: Machine) -> None:
    (machine.place / "atoll.toml").write_text(f"[serve]\ndata = {json.dumps([*map(str, machine.disks)])}\n")


def files_in(machine: Machine) -> list[Path]:
    return [path for disk in machine.disks for path in disk.rglob("*")]


def test_the_log_names_each_peer_and_no_secret(world: MachineWorld) -> None:
    machine = world.machines[0]
    lines = [json.loads(line) for line in machine.log.splitlines()]
    names = {node["name"] for node in machine.json_of("/v1/cluster/nodes")["nodes"]}
    assert {line["peer"] for line in lines if "identity confirmed" in line["message"]} == names
    assert SECRET not in machine.log


def test_a_killed_peer_is_started_again_and_the_others_go_on(world: MachineWorld) -> None:
    machine = world.machines[0]
    before = [machine.peer_pid(disk) for disk in range(3)]
    machine.signal_peer(1, signal.SIGKILL)
    wait_until(lambda: machine.peer_pid(1) != before[1], "it is started again")
    world.wait_healthy()
    assert [machine.peer_pid(0), machine.peer_pid(2)] == [before[0], before[2]]
    assert f"{machine.disks[1]}: its process ended with signal 9" in machine.log


def test_a_killed_supervisor_leaves_no_peer_and_loses_nothing(world: MachineWorld) -> None:
    machine = world.machines[0]
    pids = [machine.peer_pid(disk) for disk in range(3)]
    epoch = machine.json_of("/v1/cluster")["epoch"]
    machine.kill()
    assert all(map(is_gone, pids))
    machine.start()
    world.wait_healthy()
    assert (machine.call("GET", OBJECT).body, machine.json_of("/v1/cluster")["epoch"]) == (b"kept", epoch)


@pytest.mark.slow
def test_a_peer_that_comes_back_under_a_new_id_keeps_its_path(world: MachineWorld) -> None:
    machine = world.machines[0]
    disk = machine.disks[2]

    def member_there() -> str:
        return next(
            (
                one["id"]
                for one in machine.json_of("/v1/cluster/nodes")["nodes"]
                if str(disk) in json.dumps(one)
            ),
            "",
        )

    wait_until(member_there, "status knows the path")
    former = member_there()
    machine.signal_peer(2, signal.SIGSTOP)
    shutil.rmtree(disk / "rows")
    machine.signal_peer(2, signal.SIGKILL)
    wait_until(lambda: json.loads((disk / "peer.json").read_text())["id"] != former, "it has come back")
    world.wait_healthy()
    wait_until(
        lambda: member_there() == json.loads((disk / "peer.json").read_text())["id"],
        "the path is the new id's",
    )


def test_sighup_with_a_mistake_in_the_file_changes_nothing(world: MachineWorld) -> None:
    machine = world.machines[0]
    pids = [machine.peer_pid(disk) for disk in range(3)]
    (machine.place / "atoll.toml").write_text("[serve]\ndata = [\n")
    machine.signal(signal.SIGHUP)
    wait_until(lambda: "is not valid TOML" in machine.log, "the mistake is logged")
    list_disks(machine)
    world.wait_healthy()
    assert pids == [machine.peer_pid(disk) for disk in range(3)]


def test_disks_that_are_added_to_the_file_join_at_sighup_in_one_change(world: MachineWorld) -> None:
    machine = world.machines[0]
    pids = [machine.peer_pid(disk) for disk in range(3)]
    before = machine.json_of("/v1/cluster")["epoch"]["number"]
    machine.disks += [machine.new_disk(4), machine.new_disk(5)]
    list_disks(machine)
    machine.signal(signal.SIGHUP)
    world.wait_healthy()
    later = [one for one in machine.json_of("/v1/cluster/epochs")["epochs"] if one["number"] > before]
    assert {len(one["members"]) for one in later} - {3} == {5}
    assert (machine.call("GET", OBJECT).body, pids) == (
        b"kept",
        [machine.peer_pid(disk) for disk in range(3)],
    )


def test_a_path_that_was_taken_out_of_the_file_is_dropped_once_its_peer_has_left(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=4, start=False) as world:
        machine = world.machines[0]
        list_disks(machine)
        machine.listed = True
        machine.environment["ATOLL_CONFIG"] = str(machine.place / "atoll.toml")
        machine.start()
        world.wait_healthy()
        path = str(machine.disks.pop())
        list_disks(machine)
        machine.signal(signal.SIGHUP)
        wait_until(lambda: f"{path} is served until" in machine.log, "the file is read")
        assert path in json.dumps(machine.json_of("/v1/cluster"))
        assert world.atoll("node", "remove", "m1-disk4", "--confirm", "m1-disk4").returncode == 0
        world.wait_healthy()
        wait_until(lambda: path not in json.dumps(machine.json_of("/v1/cluster") or path), "it is dropped")


def break_disk(machine: Machine, disk: int) -> None:
    """Let the peer's next commit fail, and write until it has ended."""
    pid = machine.peer_pid(disk)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (1, 1))

    def has_ended() -> bool:
        with suppress(OSError, http.client.HTTPException):
            machine.call("PUT", f"/v1/buckets/kept/objects/{time.monotonic_ns()}", b"x")
        return is_gone(pid)

    wait_until(has_ended, "the peer has met the error")


def test_after_an_io_error_a_disk_waits_for_the_operator(world: MachineWorld) -> None:
    """Goal (DISK-4): the others go on, and `status` names the path and the command."""
    machine = world.machines[0]
    pid = machine.peer_pid(0)
    break_disk(machine, 0)
    command = f"touch {machine.disks[0]}/use-this-disk"
    wait_until(lambda: command in " ".join(world.atoll("status").stdout.split()), "status prints the command")
    with world.client() as client:
        assert (client.get("kept", "a").read(), machine.peer_pid(0)) == (b"kept", pid)
    (machine.disks[0] / "use-this-disk").touch()
    wait_until(lambda: machine.peer_pid(0) != pid, "it is started again")
    world.wait_healthy()


def test_the_exit_code_is_70_when_the_only_disk_has_failed(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, environment={"ATOLL_BUCKETS": "kept"}) as world:
        machine = world.machines[0]
        break_disk(machine, 0)
        assert machine.exit_code() == 70
        assert machine.start().exit_code() == 70


@pytest.mark.slow
def test_a_peer_whose_loop_stands_still_is_killed_and_started_again(tmp_path: Path) -> None:
    with MachineWorld(tmp_path) as world:
        machine = world.machines[0]
        pid = machine.peer_pid(0)
        machine.signal_peer(0, signal.SIGSTOP)
        wait_until(lambda: machine.peer_pid(0) != pid, "it is started again", deadline_s=300)
        world.wait_healthy()


def test_systemd_hears_ready_only_when_every_peer_votes_and_the_buckets_exist(tmp_path: Path) -> None:
    """Goal (MACHINE-3); and SIGTERM stops all peers, with exit code 0."""
    with closing(Listener(tmp_path / "notify")) as systemd:
        told = {"NOTIFY_SOCKET": str(systemd.path), "ATOLL_BUCKETS": "one,two"}
        with MachineWorld(tmp_path, disks=2, environment=told, start=False) as world:
            machine = world.machines[0].start("--log-format", "text")
            wait_until(lambda: systemd.values("READY"), "ready")
            assert machine.log.count("identity confirmed") == 2
            listed = machine.json_of("/v1/buckets")["buckets"]
            assert [bucket["name"] for bucket in listed] == ["one", "two"]
            pids = [machine.peer_pid(disk) for disk in range(2)]
            assert machine.stop() == 0 and all(map(is_gone, pids))
            assert (systemd.values("READY"), systemd.values("STOPPING")) == (["1"], ["1"])
            assert f"serving 2 of 2 disks at 127.0.0.1:{machine.port + 1}" in systemd.values("STATUS")
            assert machine.log.count(": stopping: requests in flight") == 2


def test_a_machine_is_not_ready_while_its_file_cannot_be_applied(tmp_path: Path) -> None:
    """Goal (MACHINE-3): it answers meanwhile, and is ready once the file is mended."""
    file = tmp_path / "apply.toml"
    file.write_text('[users.app]\n[buckets.kept]\ntenant = "app"\n')
    with MachineWorld(tmp_path) as world:
        machine = world.machines[0]
        assert machine.call("PUT", "/v1/buckets/kept").status == 201  # of another tenant than the file's
        assert machine.stop() == 0
        machine.start("--apply", str(file))
        wait_until(lambda: "it is tried again" in machine.log, "the file is refused")
        assert machine.call("GET", "/ready").status == 503
        file.write_text("[buckets.other]\n")
        machine.signal(signal.SIGHUP)
        assert machine.wait_ready().call("GET", "/v1/buckets/other").status == 200


@pytest.mark.parametrize("ending", only(["Ctrl-C"], ["closed"]))
def test_in_a_terminal_it_stops_at_ctrl_c_and_when_that_is_closed(tmp_path: Path, ending: str) -> None:
    """Goal: both reach the peers too, and the second is a SIGHUP, which otherwise stops nothing."""
    with MachineWorld(tmp_path, start=False) as world:
        machine = world.machines[0]
        keyboard, terminal = os.openpty()
        command = [
            "setsid",
            "--ctty",
            sys.executable,
            "-m",
            "tools.cli",
            "serve",
            machine.disks[0],
            *machine.options,
        ]
        with open(keyboard, "wb", buffering=0) as keys, open(terminal, "rb") as own:
            machine.process = subprocess.Popen(
                command, stdin=own, stdout=own, stderr=own, env=machine.environment
            )
            (machine.place / "log").touch()
            machine.wait_ready()
            keys.write(b"\x03") if ending == "Ctrl-C" else keys.close()
            assert machine.exit_code() == 0 and not (machine.disks[0] / "peer.pid").exists()


@pytest.mark.parametrize("above", [0, 1, 2, 3])
def test_a_busy_port_is_named_and_nothing_is_written(tmp_path: Path, above: int) -> None:
    """Goal (MACHINE-2): for the S3 port, the API's, and that of each peer."""
    with MachineWorld(tmp_path, disks=2, start=False) as world:
        machine = world.machines[0]
        with socket.create_server(("127.0.0.1", machine.port + above)):
            assert machine.start().exit_code() == 1
        assert f"port {machine.port + above} " in machine.log and not files_in(machine)


@pytest.mark.parametrize(
    ("options", "code", "cause"),
    [
        (["--host", "0.0.0.0", "--advertise", "127.0.0.1"], 1, "without TLS"),
        (["--replicas", "0"], 2, "--replicas 0"),
        (["--encryption-key-file", "missing"], 1, "cannot be read"),
        (["--join", "nas 1:x"], 2, "give HOST or HOST:PEERPORT"),
        ([f"disk{number}" for number in range(63)], 2, "a machine can have 64"),
        (["--apply", "missing.toml"], 2, "missing.toml"),
        (["--access-log", "missing/log"], 1, "--access-log"),
    ],
)
def test_wrong_options_are_named_and_nothing_is_written(
    tmp_path: Path, options: list[str], code: int, cause: str
) -> None:
    """Goal (MACHINE-2)."""
    with MachineWorld(tmp_path, disks=2, start=False) as world:
        machine = world.machines[0]
        assert machine.start(*options).exit_code() == code
        assert cause in machine.log and "Traceback" not in machine.log and not files_in(machine)


def test_a_directory_of_atoll_peer_is_served_and_can_go_back(tmp_path: Path) -> None:
    """Goal: also with --buckets, for which a peer that joined has no root.json, and with a `[peer]` table as its options."""
    with (
        ClusterWorld(tmp_path / "peers", peers=2, replicas=2) as peers,
        MachineWorld(tmp_path, start=False) as world,
    ):
        assert peers.call("PUT", "/v1/buckets/kept").status == 201
        assert peers.call("PUT", OBJECT, b"kept").status == 200
        ring = peers.json_of("/v1/cluster/ring")["members"]
        assert peers.stop(1) == 0
        machine = world.machines[0]
        (tmp_path / "peer.toml").write_text(f'[peer]\ndata = "{peers.place(1).directory}"\n')
        machine.disks, machine.options = [], ["--config", str(tmp_path / "peer.toml"), "--buckets", "more"]
        machine.port = peers.place(1).api_port - 1
        access, secret = peers.credentials
        machine.environment = {
            **machine.environment,
            "ATOLL_ROOT_ACCESS_KEY": access,
            "ATOLL_ROOT_SECRET_KEY": secret,
        }
        machine.start().wait_ready()
        peers.forget_connections()
        assert peers.call("GET", OBJECT, peer=1).body == b"kept"
        assert peers.call("GET", "/v1/buckets/more").status == 200
        assert machine.stop() == 0
        peers.restart(1)
        assert [one["id"] for one in peers.json_of("/v1/cluster/ring")["members"]] == [
            one["id"] for one in ring
        ]
