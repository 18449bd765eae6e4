"""Peers that are ill but not dead: a slow disk, a read-only disk, a blocked event loop. Each reports its condition, the
others go on without waiting for it, and it recovers by itself.

The conditions are real: the kernel throttles the writes, makes the files immutable, or delays the loop's system call.
"""

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.effort import only
from tests.support.faults.ailing_world import (
    ANSWERED_S,
    HEALTHY_S,
    ILL,
    Load,
    healthy,
    node,
    sentences,
    world_on_a_small_disk,
)
from tests.support.storage.tools import refuse_or_skip
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import NotAllowed, SlowDisk, make_read_only, make_writable


def test_a_slow_disk_is_reported_while_requests_succeed(tmp_path: Path) -> None:
    """Goal: a peer that can write only once a second reports a slow disk, while requests through every peer succeed. Then it
    fetches the changes that it missed, and the flag is cleared."""
    with world_on_a_small_disk(tmp_path) as (world, disk):
        load = Load(world)
        load.round()
        try:
            slow = SlowDisk(world.pid(ILL), disk)
        except NotAllowed as why:
            pytest.skip(f"no slow disk here: {why}")
        try:
            load.until(lambda: "slow" in node(world, ILL)["flags"], "it says that its disk is slow")
            for _ in range(10):
                load.round()
            assert "peer-3: disk slow (" in sentences(world, "warnings")["disk_slow"]
            assert "peer-3: disk slow (" in world.atoll("status").stdout
            assert node(world, ILL)["state"] in ("alive", "suspect")
        finally:
            slow.end()
        wait_until(lambda: healthy(world), "everything is everywhere", HEALTHY_S)
        wait_until(lambda: not node(world, ILL)["flags"], "the flag has fallen", ANSWERED_S)
        wait_until(lambda: not sentences(world, "warnings"), "nothing is said any more")
        journal = world.json_of("/v1/cluster/log")["events"]
        codes = [one["code"] for one in journal if (one["kind"], one["node"]["name"]) == ("disk", "peer-3")]
        assert codes[0] == "disk_slow" and codes[-1] == "disk_slow_over"
        load.read_all()


def test_a_peer_reports_a_read_only_disk_and_recovers_without_a_restart(tmp_path: Path) -> None:
    """Goal: a peer whose disk refuses writes stays up, reports that, and still forwards requests. With two such peers writes
    are refused with the reason, and reads go on. Once the disks accept writes, all recovers without a restart."""
    with world_on_a_small_disk(tmp_path) as (world, disk):
        load = Load(world)
        load.round()
        pid, second = world.pid(ILL), world.place(1).directory
        refuse_or_skip(disk / "data")
        try:
            load.until(lambda: "read-only" in node(world, ILL)["flags"], "it says that its disk is read-only")
            for _ in range(5):
                load.round()
            told = world.json_of("/v1/cluster")
            assert (told["verdict"], told["tolerates"]) == ("degraded", 0)
            assert sentences(world, "reasons")["disk_read_only"].startswith("peer-3: disk read-only (")
            assert world.json_of("/ready", peer=ILL)["reasons"] == ["the disk is read-only"]
            make_read_only(second)
            refused = wait_for_refusal(world)
            assert (refused.status, refused.code) == (503, "DiskReadOnly"), refused.body
            assert "its disk is read-only" in refused.message
            load.read_all()
            wait_until(
                lambda: "read-only" in node(world, 1)["flags"], "the second one says so, too", ANSWERED_S
            )
            make_writable(second)
            wait_until(lambda: not node(world, 1)["flags"], "the second one writes again", ANSWERED_S)
            load.round()
        finally:
            make_writable(second)
            make_writable(disk / "data")
        wait_until(lambda: healthy(world), "everything is everywhere", HEALTHY_S)
        assert world.pid(ILL) == pid and world.running(ILL)
        wait_until(lambda: not node(world, ILL)["flags"], "the flags have fallen", ANSWERED_S)
        load.read_all()


def test_a_read_only_segment_disk_is_reported_and_small_puts_succeed(tmp_path: Path) -> None:
    """Goal: if only the disk of the chunks refuses writes, the peer reports that disk until it accepts writes again. Small
    objects are still stored on all their owners."""
    with world_on_a_small_disk(tmp_path, "segments") as (world, disk):
        load = Load(world)
        load.round()
        refuse_or_skip(disk / "data")
        try:
            load.until(lambda: "read-only" in node(world, ILL)["flags"], "it says that its disk is read-only")
            for number in range(20):
                load.put(f"small-{number}", b"in the rows", ILL)
                assert "read-only" in node(world, ILL)["flags"]
                assert "disk_read_only" in sentences(world, "reasons")
            said = "peer-3: disk read-only (segments/: "
            wait_until(
                lambda: sentences(world, "reasons").get("disk_read_only", "").startswith(said),
                "status names the disk",
            )
        finally:
            make_writable(disk / "data")
        wait_until(lambda: healthy(world), "everything is everywhere", HEALTHY_S)
        wait_until(lambda: not node(world, ILL)["flags"], "everybody has heard that its disk takes writes")
        load.read_all()


def wait_for_refusal(world: ClusterWorld) -> Any:
    """Repeat a put until it is refused. The first ones may end as OutcomeUnknown, as one owner accepted them."""
    answers = []

    def refused() -> bool:
        path = "/v1/buckets/ill/objects/in-doubt"
        answers.append(world.call("PUT", path, b"never", timeout_s=ANSWERED_S))
        return answers[-1].status != 200 and answers[-1].code != "OutcomeUnknown"

    wait_until(refused, "a put is refused", ANSWERED_S)
    return answers[-1]


@contextmanager
def blocked_loop(world: ClusterWorld, peer: int, seconds: float) -> Iterator[None]:
    """Delay the thread of a peer's event loop, and no other one, in its next wait for events."""
    calls = "epoll_wait,epoll_pwait"
    words = ["strace", "-q", "-o", os.devnull, "-p", str(world.pid(peer)), "-e", f"trace={calls}"]
    held = subprocess.Popen(
        [*words, "-e", f"inject={calls}:delay_exit={round(seconds * 1e6)}:when=1"], stderr=subprocess.PIPE
    )
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            held.send_signal(signal.SIGINT)
        held.communicate(timeout=60)


@contextmanager
def stopped_process(world: ClusterWorld, peer: int, seconds: float) -> Iterator[None]:
    """Stop a whole peer with SIGSTOP, until the block ends. `seconds` is not used; `blocked_loop` needs it."""
    world.signal(peer, signal.SIGSTOP)
    try:
        yield
    finally:
        world.signal(peer, signal.SIGCONT)


@pytest.mark.parametrize("how", only(["stopped"], ["blocked"]))
def test_a_stalled_peer_reports_the_stall_and_suspects_no_other_peer(tmp_path: Path, how: str) -> None:
    """Goal: while a peer's event loop or process stands still, requests through the others succeed. Afterwards the peer
    reports for how long it stood still, suspects no other peer, and fetches what it missed. The flag is cleared later."""
    if how == "blocked" and shutil.which("strace") is None:
        pytest.skip("strace is missing; it comes with: make test-deps")
    with ClusterWorld(tmp_path) as world:
        assert world.call("PUT", "/v1/buckets/ill", b'{"shards": 4}', timeout_s=ANSWERED_S).status == 201
        load = Load(world, 0, 1)
        load.round()
        with (blocked_loop if how == "blocked" else stopped_process)(world, ILL, 5.0):
            noticed = re.compile(r"peer-3 \S+ is (suspect|dead)")  # the state may pass within one round
            load.until(
                lambda: bool(noticed.search(world.place(0).log.read_text())), "the others have noticed"
            )
            for _ in range(20):
                load.round()
        wait_until(
            lambda: "blocked" in node(world, ILL)["flags"], "it says that its loop was blocked", ANSWERED_S
        )
        what = "event loop blocked" if how == "blocked" else "stopped"
        told = f"peer-3: {what} for "
        wait_until(
            lambda: told in sentences(world, "warnings").get("loop_blocked", ""), "and for how long", 60.0
        )
        wait_until(lambda: healthy(world), "everything is everywhere", HEALTHY_S)
        log = world.place(ILL).log.read_text()
        assert ("the event loop has been blocked for" in log) is (how == "blocked")
        assert " is suspect" not in log and " is dead" not in log
        wait_until(lambda: not node(world, ILL)["flags"], "it is forgotten", ANSWERED_S)
        load.read_all()
