"""Goal: `atoll dev` starts, watches, adopts and stops peers, and leaves none running. Stand-ins take the place of peers."""

import asyncio
import os
import pty
import select
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from atoll.client.profile import Profile, load_profile
from tests.support.cli.dev_world import cluster_of, command_of, is_gone, layout_in, start_by_hand
from tests.support.effort import only
from tests.support.waiting import DEADLINE_S, until, wait_until
from tools.clikit.profiles import write_profile
from tools.dev.cluster import DevCluster, Peer, Readiness
from tools.dev.command import dev
from tools.dev.layout import (
    DevError,
    Layout,
    Place,
    free_port,
    is_frozen,
    live_pid,
    take_lock,
)
from tools.dev.profile import dev_profile, root_keys, running_elsewhere
from tools.dev.view import panel_lines

# --- processes


def test_an_added_peer_that_is_too_slow_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: if an added peer does not start in time, the layout is unchanged and its process does not stay behind."""
    monkeypatch.setattr("tools.dev.cluster.LAUNCH_S", 0.0)
    layout = Layout(tmp_path, 1, free_port(2), 3)
    pids: list[int] = []
    cluster = DevCluster(layout, lambda peer: pids.append(peer.pid or 0), lambda *_: ["/bin/sleep", "600"])

    async def story() -> None:
        with pytest.raises(DevError, match="peer-2 did not start"):
            await cluster.add()
        assert is_gone(pids[0]) and cluster.layout == layout and len(cluster.peers) == 1

    asyncio.run(story())


def test_a_killed_peer_that_is_started_by_hand_is_adopted_and_stopped(tmp_path: Path) -> None:
    """Goal: all peers become ready. A killed one stays dead until it is started by hand; then it is adopted, and stopped
    with the others."""
    layout = layout_in(tmp_path)
    changes: list[str] = []

    async def story() -> list[int]:
        cluster = cluster_of(layout, changes)
        watch = None
        try:
            await cluster.start(DEADLINE_S)
            assert [peer.state for peer in cluster.peers] == ["ready"] * 3
            pids = [peer.pid or 0 for peer in cluster.peers]
            watch = asyncio.create_task(cluster.watch())
            os.kill(pids[1], signal.SIGKILL)
            await until(lambda: "peer-2 dead" in changes)
            assert cluster.peers[1].detail == "killed by SIGKILL"
            assert any("dev start peer-2" in words for _, words in panel_lines(layout, cluster.peers))
            stranger = start_by_hand(layout, layout.places[1])
            await until(lambda: changes[-1] == "peer-2 ready")
            assert cluster.peers[1].pid == stranger.pid
        finally:
            if watch is not None:
                watch.cancel()
            await cluster.stop()
        assert stranger.wait(DEADLINE_S) == 0
        return pids

    pids = asyncio.run(story())
    assert all(is_gone(pid) for pid in pids)
    assert changes[-3:] == ["peer-1 stopped", "peer-2 stopped", "peer-3 stopped"]


def test_readiness_is_reported_once_while_starting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: during the start a peer is reported as ready once, although each join makes it unready for a moment. Later every
    change is reported."""
    changes: list[str] = []
    cluster = cluster_of(layout_in(tmp_path, 1), changes)
    answers = iter([True, False, True, False, True])

    async def ready(peer: Peer) -> Readiness:
        return Readiness(next(answers), "joining")

    async def story() -> None:
        for _ in range(3):
            await cluster._update(cluster.peers[0])
        assert changes == ["peer-1 ready"]
        cluster._started = True
        for _ in range(2):
            await cluster._update(cluster.peers[0])

    monkeypatch.setattr(cluster, "_ready", ready)
    monkeypatch.setattr(cluster, "_is_alive", lambda peer: True)
    cluster.peers[0].pid = 1
    asyncio.run(story())
    assert changes == ["peer-1 ready", "peer-1 unready", "peer-1 ready"]


def test_a_full_disk_does_not_hold_up_a_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the start does not wait for peers that are unready only because their disk is full, and reports them."""
    changes: list[str] = []
    cluster = cluster_of(layout_in(tmp_path, 2), changes)
    answers = {"peer-1": Readiness(False, "the disk is full", only_full=True), "peer-2": Readiness(True)}

    async def ready(peer: Peer) -> Readiness:
        return answers[peer.place.name]

    monkeypatch.setattr(cluster, "_ready", ready)
    monkeypatch.setattr(cluster, "_is_alive", lambda peer: True)
    for peer in cluster.peers:
        peer.pid = 1
    asyncio.run(asyncio.wait_for(cluster._all_ready(), 10))
    assert changes == ["peer-1 unready", "peer-2 ready"]


def test_a_peer_that_cannot_start_is_reported_with_its_last_log_line(tmp_path: Path) -> None:
    """Goal: a peer that cannot join is shown as dead with its last log line. If the founding peer cannot start, the whole
    start fails."""

    async def story(**modes: str) -> DevCluster:
        cluster = cluster_of(layout_in(tmp_path / "-".join(modes)), [], **modes)
        try:
            await cluster.start(DEADLINE_S)
            assert cluster.peers[2].state == "dead"
            assert cluster.peers[2].detail == "exited with 1: atoll: no space left for a peer"
            return cluster
        finally:
            await cluster.stop()

    asyncio.run(story(peer_3="broken"))
    with pytest.raises(DevError, match="peer-1 could not start: exited with 1: atoll: no space"):
        asyncio.run(story(peer_1="broken"))


def test_a_restart_goes_on_without_a_broken_peer(tmp_path: Path) -> None:
    """Goal: a founded cluster starts although one peer cannot, even if that is the first one."""
    layout = layout_in(tmp_path)
    for place in layout.places:
        place.directory.mkdir()
        (place.directory / "peer.json").write_text("{}")

    async def story() -> list[str]:
        cluster = cluster_of(layout, [], peer_1="broken")
        try:
            await cluster.start(DEADLINE_S)
            return [peer.state for peer in cluster.peers]
        finally:
            await cluster.stop()

    assert asyncio.run(story()) == ["dead", "ready", "ready"]


def test_a_peer_that_is_not_ready_in_time_is_named_with_the_reason(tmp_path: Path) -> None:
    """Goal: if a peer is not ready in time, the error names it and the reason."""

    layout = layout_in(tmp_path, 2)
    late = command_of({"peer-2": "late"})(layout.places[1], layout)

    async def story() -> None:
        cluster = cluster_of(layout, [])
        try:
            await cluster.start(3)
        finally:
            await cluster.stop()

    with start_by_hand(layout, layout.places[0]), subprocess.Popen(late, start_new_session=True):
        wait_until(lambda: all(live_pid(place) is not None for place in layout.places))
        with pytest.raises(DevError, match="not ready after 3 s: peer-2: joining the ring"):
            asyncio.run(story())


def test_a_peer_that_ignores_sigterm_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a peer that ignores SIGTERM is killed after the deadline."""
    monkeypatch.setattr("tools.dev.cluster.STOP_S", 0.3)
    pids: list[int] = []

    async def story() -> str:
        cluster = cluster_of(layout_in(tmp_path, 1), [], peer_1="stubborn")
        try:
            await cluster.start(DEADLINE_S)
            pids.append(cluster.peers[0].pid or 0)
        finally:
            await cluster.stop()
        return cluster.peers[0].detail

    assert "did not stop in time" in asyncio.run(story())
    assert is_gone(pids[0])


def test_peers_die_with_a_killed_dev(tmp_path: Path) -> None:
    """Goal: if `atoll dev` gets SIGKILL, all its peers end."""
    layout = layout_in(tmp_path, 2)
    command = [sys.executable, "-m", "tests.support.cli.dev_world", str(tmp_path), str(layout.port), "2"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as runner:
        assert runner.stdout is not None and runner.stdout.readline() == b"ready\n"
        pids = [live_pid(place) or 0 for place in layout.places]
        assert all(pids)
        runner.kill()
    wait_until(lambda: all(is_gone(pid) for pid in pids))


def test_a_peer_started_a_moment_ago_is_stopped_too(tmp_path: Path) -> None:
    """Goal: a peer started by hand just before the end is stopped as well."""
    layout = layout_in(tmp_path, 2)
    place = layout.places[1]

    async def story() -> subprocess.Popen[bytes]:
        cluster = cluster_of(layout, [], peer_2="broken")
        try:
            await cluster.start(DEADLINE_S)
            back = start_by_hand(layout, place)
            await until(lambda: live_pid(place) == back.pid)
        finally:
            await cluster.stop()
        return back

    assert asyncio.run(story()).wait(DEADLINE_S) == 0


def test_running_peers_are_adopted_at_start(tmp_path: Path) -> None:
    """Goal: a peer that already runs on its directory is adopted and not started again."""
    layout = layout_in(tmp_path, 1)
    place = layout.places[0]

    async def story() -> None:
        left = start_by_hand(layout, place)
        await until(lambda: live_pid(place) == left.pid)
        cluster = cluster_of(layout, [])
        try:
            await cluster.start(DEADLINE_S)
            assert cluster.peers[0].pid == left.pid and cluster.peers[0].process is None
        finally:
            await cluster.stop()
        assert left.wait(DEADLINE_S) == 0

    asyncio.run(story())


def test_an_unrelated_process_named_by_a_stale_pid_file_gets_no_signal(tmp_path: Path) -> None:
    """Goal: if an old pid file names a process that is not a peer, as after a power cut, that process gets no signal."""
    layout = layout_in(tmp_path, 1)
    layout.save()
    place = layout.places[0]
    place.directory.mkdir()
    cli = CliRunner()

    async def story(stranger: int) -> None:
        cluster = cluster_of(layout, [])
        try:
            await cluster.start(DEADLINE_S)
            assert cluster.peers[0].pid != stranger
        finally:
            await cluster.stop()

    with subprocess.Popen(["sleep", "600"], start_new_session=True) as stranger:
        try:
            (place.directory / "peer.pid").write_text(f"{stranger.pid}\n")
            for words in ("kill", "freeze"):
                refused = cli.invoke(dev, [words, "1", "--data", str(tmp_path)])
                assert refused.exit_code == 1 and "peer-1 is not running" in refused.output
            asyncio.run(story(stranger.pid))
            assert stranger.poll() is None and not is_frozen(stranger.pid)
        finally:
            stranger.kill()


# --- the command


DEV_OVER_STAND_INS = (
    "import sys, tools.dev.cluster, tests.support.cli.dev_world as w;"
    "d = tools.dev.cluster.DevCluster.__init__;"
    "d.__defaults__ = (d.__defaults__[0], w.command_of({}));"
    "from tools.dev.command import dev; dev.main(sys.argv[1:], prog_name='atoll dev')"
)


def dev_environment(data: Path) -> dict[str, str]:
    """The environment of the command, with its profiles beside `data` and not in the user's own file."""
    return os.environ | {"ATOLL_CONFIG_HOME": str(data.parent / "config"), "PYTHONUNBUFFERED": "1"}


@contextmanager
def running_dev(data: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    """Run `atoll dev --plain` with stand-ins for peers, in a separate process."""
    environment = dev_environment(data)
    command = [sys.executable, "-c", DEV_OVER_STAND_INS, "--plain", "--data", str(data), *options]
    process = subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment
    )
    try:
        yield process
    finally:
        if process.poll() is None:
            process.kill()
        assert process.stdout is not None
        process.stdout.close()
        process.wait()


def line_with(process: subprocess.Popen[str], words: str) -> str:
    """Read lines until one contains `words`; return it. Fail if the output ends first."""
    assert process.stdout is not None
    seen = []
    for line in process.stdout:
        seen.append(line)
        if words in line:
            return line
    raise AssertionError(f"no line with {words!r} in {''.join(seen)!r}")


@pytest.mark.parametrize("how", only([signal.SIGTERM], [signal.SIGINT]))
def test_plain_dev_prints_addresses_and_changes_and_cleans_up_on_a_signal(
    tmp_path: Path, how: signal.Signals
) -> None:
    """Goal: `atoll dev --plain` prints addresses and credentials, and a line for each change. A second `dev` on its
    directory or ports is refused. At the end its peers stop, the former default profile is restored, and the exit code is
    0."""
    data = tmp_path / "data"
    port = free_port(2)
    with running_dev(data, "--peers", "2", "--port", str(port)) as process:
        assert "2 of 2 peers" in line_with(process, "Ctrl-C stops them")
        assert "sign in as admin, password " in line_with(process, "browser")
        assert f"http://127.0.0.1:{port + 11}" in line_with(process, "API")
        assert str(data / "peer-1" / "root.json") in line_with(process, "credentials")
        assert "alias atoll=" in line_with(process, "paste this")
        assert "atoll put" in line_with(process, "atoll mb demo")
        profile = (tmp_path / "config" / "config.toml").read_text()
        assert 'default = "dev"' in profile and '"SK"' in profile
        cli = CliRunner()
        taken = cli.invoke(dev, ["--plain", "--data", str(data)])
        assert taken.exit_code == 1 and "is running in" in taken.output
        elsewhere = cli.invoke(dev, ["--plain", "--data", str(tmp_path / "other"), "--port", str(port)])
        assert elsewhere.exit_code == 1 and "is in use" in elsewhere.output
        assert not (tmp_path / "other").exists()
        misplaced = cli.invoke(dev, ["--port", "9000", "kill", "2", "--data", str(data)])
        assert misplaced.exit_code == 2 and "--port cannot be used with a subcommand" in misplaced.output
        killed = cli.invoke(dev, ["kill", "2", "--data", str(data)])
        assert killed.exit_code == 0 and "peer-2 killed" in killed.output
        assert "killed by SIGKILL" in line_with(process, "peer-2 dead")
        again = cli.invoke(dev, ["kill", "peer-2", "--data", str(data)])
        assert again.exit_code == 1 and "is not running" in again.output
        pid = live_pid(Place("peer-1", data / "peer-1", port))
        process.send_signal(how)
        assert process.wait(DEADLINE_S) == 0
        assert pid is not None and is_gone(pid)
    assert 'default = "dev"' not in (tmp_path / "config" / "config.toml").read_text()


@pytest.mark.slow
def test_dev_ends_on_a_hangup_although_its_terminal_takes_no_output(tmp_path: Path) -> None:
    data = tmp_path / "data"
    ours, theirs = pty.openpty()
    command = [sys.executable, "-c", DEV_OVER_STAND_INS, "--data", str(data), "--port", str(free_port(3))]
    environment = dev_environment(data) | {"TERM": "xterm-256color"}
    process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=environment)
    try:
        seen = b""
        while b"Overview" not in seen:
            assert select.select([ours], [], [], DEADLINE_S)[0]
            seen += os.read(ours, 65536)
        termios.tcflow(theirs, termios.TCOOFF)
        process.send_signal(signal.SIGHUP)
        assert process.wait(DEADLINE_S) == -signal.SIGALRM
    finally:
        process.kill()
        os.close(ours)
        os.close(theirs)


def test_dev_shows_the_live_view_on_a_terminal_and_ends_cleanly_on_ctrl_c(tmp_path: Path) -> None:
    """Goal: on a terminal `atoll dev` shows the live view with the lines to paste. Ctrl-C stops the peers and exits
    with 0."""
    data = tmp_path / "data"
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, 80))
    environment = dev_environment(data) | {"TERM": "xterm-256color", "LC_ALL": "C.UTF-8"}
    for name in ("LINES", "COLUMNS"):  # workers of pytest have them, and they outrank the terminal's size
        environment.pop(name, None)
    command = [sys.executable, "-c", DEV_OVER_STAND_INS, "--data", str(data), "--peers", "2"]
    command += ["--port", str(free_port(2))]
    process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=environment)
    os.close(theirs)
    seen = bytearray()

    def read_until(words: bytes) -> None:
        until_s = time.monotonic() + DEADLINE_S  # the view redraws its clock for ever
        while words not in seen:
            left_s = until_s - time.monotonic()
            assert left_s > 0 and select.select([ours], [], [], left_s)[0], bytes(seen[-2000:])
            seen.extend(os.read(ours, 65536))

    try:
        read_until(b"paste this")
        read_until(b"credentials")
        # 24 lines show only the newest event, which a later one may replace before it is drawn.
        termios.tcsetwinsize(ours, (60, 80))
        process.send_signal(signal.SIGWINCH)
        read_until(b"peer-2 ready")
        os.write(ours, b"\x03")
        read_until(b"stopping every peer")
        read_until(b"data")
        assert process.wait(DEADLINE_S) == 0
        while select.select([ours], [], [], 0)[0]:
            try:
                seen.extend(os.read(ours, 65536))
            except OSError:
                break  # the other end of the terminal is closed
        after = bytes(seen).partition(b"stopping every peer")[2]
        assert b"Unclosed" not in after and b"Traceback" not in after
        assert not any(live_pid(place) for place in Layout(data, 2, 1, 3).places)
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()
        os.close(ours)


def test_the_profile_is_written_before_the_first_peer_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the profile with the cluster's address and key is written before the first peer starts."""
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path / "config"))
    for name in ("ATOLL_ROOT_ACCESS_KEY", "ATOLL_ROOT_SECRET_KEY_FILE"):
        monkeypatch.delenv(name, raising=False)
    seen: list[Profile] = []

    async def start(cluster: DevCluster, deadline_s: float) -> None:
        seen.append(load_profile())
        assert cluster._founder["ATOLL_ROOT_SECRET_KEY"] == seen[0].secret_key
        raise DevError("enough")

    monkeypatch.setattr(DevCluster, "start", start)
    port = free_port(1)
    ran = CliRunner().invoke(
        dev, ["--plain", "--data", str(tmp_path / "d"), "--peers", "1", "--port", str(port)]
    )
    assert ran.exit_code == 1 and "enough" in ran.output
    assert seen[0].name == "dev" and seen[0].endpoints == (f"http://127.0.0.1:{port + 1}",)
    assert 'default = "dev"' not in (tmp_path / "config" / "config.toml").read_text()


def test_a_missing_root_key_is_only_reported_as_a_profile_not_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a missing root.json raises no error; a message says that no profile was written."""
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path / "config"))
    layout = layout_in(tmp_path, 1)
    layout.places[0].directory.mkdir()
    (layout.places[0].directory / "peer.json").write_text("{}")
    said: list[str] = []
    assert root_keys(layout) is None
    with dev_profile(layout, None, said.append) as confirm:
        confirm()
    assert len(said) == 1 and "the profile dev was not written: no credentials" in said[0]


def test_the_profile_names_the_latest_cluster_that_is_still_running(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the profile is that of the cluster started last. When that one ends, it is that of the other running cluster."""
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path / "config"))
    write_profile("prod", ["http://127.0.0.1:1"], "a", "b", make_default=True)
    said: list[str] = []

    def endpoints() -> tuple[str, ...]:
        return load_profile().endpoints

    layouts = [Layout(tmp_path / name, 1, port, 1) for name, port in (("first", 7400), ("second", 7500))]
    first, second = (dev_profile(layout, ("key", "secret"), said.append) for layout in layouts)
    locks = []
    for layout in layouts:
        locks.append(take_lock(layout.data))
        layout.save()
        layout.places[0].directory.mkdir()
        (layout.places[0].directory / "root.json").write_text('{"access_key": "key", "secret_key": "secret"}')
    with first:
        with second:
            assert endpoints() == ("http://127.0.0.1:7501",)
        os.close(locks.pop())
        assert endpoints() == ("http://127.0.0.1:7401",) and running_elsewhere() == layouts[0].data
    assert endpoints() == ("http://127.0.0.1:1",)
    taken, reach = said
    assert f"no longer the one in {layouts[0].data}" in taken
    assert f"--endpoint http://127.0.0.1:7401 --credentials-file {layouts[0].data}/peer-1/root.json" in reach
    os.close(locks.pop())


def test_the_running_cluster_is_found_from_any_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: without --data, subcommands use the cluster in ./atoll-data if it runs, and otherwise the running one."""
    data, here = tmp_path / "data", tmp_path / "here"
    here.mkdir()
    monkeypatch.setenv("ATOLL_CONFIG_HOME", str(tmp_path / "config"))
    cli = CliRunner()
    with running_dev(data, "--peers", "1", "--port", str(free_port(1))) as process:
        line_with(process, "Ctrl-C stops them")
        monkeypatch.chdir(here)
        Layout(here / "atoll-data", 2, 7400, 2).data.mkdir()
        Layout(here / "atoll-data", 2, 7400, 2).save()
        frozen = cli.invoke(dev, ["freeze", "1"])
        assert frozen.exit_code == 0 and f"--data {data}" in frozen.output
        wait_until(lambda: is_frozen(live_pid(Place("peer-1", data / "peer-1", 0)) or 0))
        assert cli.invoke(dev, ["start", "1"]).exit_code == 0
        lock = take_lock(here / "atoll-data")
        near = cli.invoke(dev, ["kill", "1"])
        assert near.exit_code == 1 and f"not running in {here / 'atoll-data'}" in near.output
        os.close(lock)
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_S) == 0
    over = cli.invoke(dev, ["kill", "1"])
    assert over.exit_code == 1 and f"not running in {here / 'atoll-data'}" in over.output


def test_dev_start_needs_a_running_dev(tmp_path: Path) -> None:
    """Goal: `dev start` is refused if no dev cluster is running, and for an unknown peer."""
    cli = CliRunner()
    nothing = cli.invoke(dev, ["start", "peer-2", "--data", str(tmp_path)])
    assert nothing.exit_code == 1 and "no dev cluster was founded" in nothing.output
    Layout(tmp_path, 3, 7400, 3).save()
    stopped = cli.invoke(dev, ["--data", str(tmp_path), "start", "peer-2"])
    assert stopped.exit_code == 1 and "no dev cluster is running" in stopped.output
    unknown = cli.invoke(dev, ["start", "peer-9", "--data", str(tmp_path)])
    assert unknown.exit_code == 1 and "there are peer-1, peer-2, peer-3" in unknown.output


def test_dev_start_prints_the_pid_or_why_the_peer_failed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `dev start` prints the pid of the started peer, or the last log line of one that failed."""
    monkeypatch.setattr("tools.dev.run.peer_command", command_of({"peer-2": "broken"}))
    layout = layout_in(tmp_path, 2)
    layout.save()
    lock = take_lock(tmp_path)
    cli = CliRunner()
    try:
        layout.places[0].directory.mkdir()
        started = cli.invoke(dev, ["start", "1", "--data", str(tmp_path)])
        assert started.exit_code == 0, started.output
        pid = live_pid(layout.places[0])
        assert pid is not None and f"pid {pid}" in started.output
        twice = cli.invoke(dev, ["start", "1", "--data", str(tmp_path)])
        assert twice.exit_code == 1 and "is running already" in twice.output
        broken = cli.invoke(dev, ["start", "2", "--data", str(tmp_path)])
        assert broken.exit_code == 1 and "no space left for a peer" in broken.output
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    finally:
        os.close(lock)
