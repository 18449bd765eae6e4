"""Goal: the ports, directories, commands and pid files of a dev cluster are right, and conflicts are found before a
start."""

import fcntl
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cli.dev_world import (
    layout_in,
)
from tools.dev.cluster import exit_words
from tools.dev.layout import (
    DevError,
    Layout,
    check_ports,
    free_port,
    is_running,
    live_pid,
    load,
    open_log,
    peer_command,
    peer_environment,
    settle,
    take_lock,
)


def test_each_peer_gets_a_numbered_name_a_directory_and_three_ports(tmp_path: Path) -> None:
    """Goal: peer i uses the ports port+10*(i-1) and the next two, and the directory DATA/peer-i."""
    places = Layout(tmp_path, 3, 7400, 3).places
    assert [(p.name, p.port, p.api_port, p.peer_port) for p in places] == [
        ("peer-1", 7400, 7401, 7402),
        ("peer-2", 7410, 7411, 7412),
        ("peer-3", 7420, 7421, 7422),
    ]
    assert places[1].directory == tmp_path / "peer-2" and places[1].api_url == "http://127.0.0.1:7411"


def test_the_first_peer_founds_others_join_and_a_restart_needs_only_data(tmp_path: Path) -> None:
    """Goal: the first peer founds the cluster, and the others join it with its key. A peer with a used directory gets only
    --data."""
    layout = Layout(tmp_path, 2, 7400, 3)
    first, second = layout.places
    assert peer_command(first, layout)[1:] == [
        *("-m", "tools.cli", "peer", "--data", str(first.directory), "--host", "127.0.0.1"),
        *("--port", "7400", "--name", "peer-1", "--found", "--replicas", "3"),
    ]
    assert peer_command(second, layout)[-4:] == [
        *("--join", "127.0.0.1:7402", "--cluster-key-file", str(first.directory / "cluster.key")),
    ]
    for place in layout.places:
        place.directory.mkdir()
        (place.directory / "peer.json").write_text("{}")
    assert peer_command(second, layout)[-2:] == ["--data", str(second.directory)]
    third = layout.grown()
    assert peer_command(third.places[2], third)[-6:-2] == [
        *("--join", "127.0.0.1:7402", "--join", "127.0.0.1:7412"),
    ]


def test_a_restart_keeps_the_first_options_and_allows_only_more_peers(tmp_path: Path) -> None:
    """Goal: a restart uses the options of the first start. Options that contradict them are refused, except for more
    peers."""
    assert load(tmp_path) is None
    founded = settle(tmp_path, 5, 7500, None)
    assert founded == Layout(tmp_path, 5, 7500, 3)
    founded.save()
    assert settle(tmp_path, None, None, None) == founded
    assert settle(tmp_path, 6, 7500, 3).peers == 6
    for asked in ((None, 7400, None), (None, None, 2), (3, None, None)):
        with pytest.raises(DevError, match="another --data"):
            settle(tmp_path, *asked)
    (tmp_path / "dev.json").write_text("{")
    with pytest.raises(DevError, match="cannot read"):
        load(tmp_path)


def test_port_in_use_is_named(tmp_path: Path) -> None:
    """Goal: a port in use, TCP or UDP, is named with its purpose before any peer starts."""
    layout = layout_in(tmp_path, 1)
    check_ports(layout.places)
    for kind, port, words in (
        (socket.SOCK_STREAM, layout.places[0].api_port, "API of peer-1"),
        (socket.SOCK_DGRAM, layout.places[0].peer_port, "gossip, UDP of peer-1"),
    ):
        with socket.socket(socket.AF_INET, kind) as holder:
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", port))
            if kind == socket.SOCK_STREAM:
                holder.listen()
            with pytest.raises(DevError, match=words):
                check_ports(layout.places)
    with pytest.raises(DevError, match="choose a lower --port"):
        check_ports(Layout(tmp_path, 2, 65530, 3).places)


def test_two_processes_get_different_free_ports() -> None:
    """Goal: two processes get different free ports. A process that asks again gets the same ones."""
    ours = free_port(3)
    code = "from tools.dev.layout import free_port; print(free_port(3))"
    theirs = int(
        subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    )
    assert theirs != ours and free_port(3) == ours


def test_a_second_dev_on_a_directory_is_refused_until_the_first_ends(tmp_path: Path) -> None:
    """Goal: a second `atoll dev` on a directory is refused with the pid of the first, until that one ends."""
    assert not is_running(tmp_path)
    lock = take_lock(tmp_path)
    assert is_running(tmp_path)
    with pytest.raises(DevError, match=rf"running in .* already \(pid {os.getpid()}\)"):
        take_lock(tmp_path)
    os.close(lock)
    assert not is_running(tmp_path)


def test_a_pid_counts_as_a_peers_only_if_its_process_locks_the_directory(tmp_path: Path) -> None:
    """Goal: a pid counts as that of a running peer only if the process holds the lock on the peer's directory."""
    place = Layout(tmp_path, 1, 7400, 3).places[0]
    assert live_pid(place) is None
    place.directory.mkdir()
    path = place.directory / "peer.pid"
    for content in ("", "x", "-1", "4194305"):
        path.write_text(content)
        assert live_pid(place) is None
    path.write_text(f"{os.getpid()}\n")
    assert live_pid(place) is None
    directory = os.open(place.directory, os.O_RDONLY)
    assert live_pid(place) is None
    fcntl.flock(directory, fcntl.LOCK_EX)
    assert live_pid(place) == os.getpid()
    path.write_text(f"{os.getppid()}\n")
    assert live_pid(place) is None
    os.close(directory)


def test_variables_meant_for_dev_are_not_passed_to_its_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: ATOLL_PORT, which is for `dev`, is not passed on, as all peers would use one port. Variables for peers are
    passed on."""
    monkeypatch.setenv("ATOLL_PORT", "7500")
    monkeypatch.setenv("ATOLL_ROOT_ACCESS_KEY", "root")
    environment = peer_environment()
    assert "ATOLL_PORT" not in environment and environment["ATOLL_ROOT_ACCESS_KEY"] == "root"


def test_a_tools_module_in_the_working_directory_does_not_shadow_atolls(tmp_path: Path) -> None:
    """Goal: with the environment of a peer, `atoll` starts also in a directory that has its own tools.py."""
    (tmp_path / "tools.py").write_text("raise SystemExit('not ours')")
    command = [sys.executable, "-m", "tools.cli", "version"]
    ran = subprocess.run(
        command, env=peer_environment(), cwd=tmp_path, capture_output=True, text=True, timeout=60
    )
    assert ran.returncode == 0, ran.stderr


def test_a_large_log_is_rotated_at_the_next_start(tmp_path: Path) -> None:
    """Goal: a large log is renamed at the next start, so that a peer begins a new one."""
    place = Layout(tmp_path, 1, 7400, 3).places[0]
    place.log.write_bytes(b"x" * (2 << 20))
    with open_log(place) as log:
        log.write(b"secret key")
    assert place.log.read_bytes() == b"secret key" and place.log.stat().st_mode & 0o777 == 0o600
    assert (tmp_path / "peer-1.log.1").stat().st_size == 2 << 20


def test_exit_codes_and_signals_are_described_in_words() -> None:
    """Goal: an exit code is described in words."""
    assert exit_words(2) == "exited with 2"
    assert exit_words(-9) == "killed by SIGKILL"
    assert exit_words(-77) == "killed by signal 77"


def test_logs_of_dev_peers_are_text() -> None:
    """Goal: the peers of a dev cluster log text and not JSON, although they write to files."""
    assert peer_environment()["ATOLL_LOG_FORMAT"] == "text"
