"""The README's commands for the local cluster work from top to bottom as they are written, on a real terminal."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.documents import FENCE
from tests.support.ports import free_base
from tests.support.terminal.tmux_screen import Terminal, needs_tmux
from tests.support.waiting import DEADLINE_S, wait_until
from tools.dev.layout import peer_environment

README = (ROOT / "README.md").read_text()
LOCAL_CLUSTER = FENCE.findall(README[: README.index("\n## On real machines\n")])
HELLO = "Hello, Atoll"
STATUS = "atoll status\n"
UNTIL_DEAD = "until atoll status | grep 'one peer down' > /dev/null; do sleep 1; done\n"
"""The README lets the reader wait before it shows the status."""
START = "atoll dev start peer-2\n"
UNTIL_READY = "until curl -sf http://127.0.0.1:7411/ready > /dev/null; do sleep 0.2; done\n"
RESUME = "atoll repair resume\n"
UNTIL_REPAIRED = """\
until curl -sfu "$KEY" http://127.0.0.1:7411/metrics | grep -q '^atoll_read_repairs_total [1-9]'; do
    sleep 0.5
    curl -sfu "$KEY" http://127.0.0.1:7411/v1/buckets/demo/objects/hello.txt > /dev/null
done
"""
"""The README lets the reader ask again, because a peer may refuse repairs just after its start (BOUND-2)."""


def install(directory: Path) -> Path:
    """Make `directory` look like a clone after `make run`, with the AWS CLI. Returns the command `atoll`."""
    (programs := directory / ".venv/bin").mkdir(parents=True)
    for name, module in (("atoll", "tools.cli"), ("aws", "awscli")):
        script = f'#!/bin/sh\nPYTHONPATH="{ROOT}" exec "{sys.executable}" -m {module} "$@"\n'
        (programs / name).write_text(script)
        (programs / name).chmod(0o755)
    (directory / "README.md").write_text(README)
    (directory / "LICENSE").write_text("sent by curl\n")
    return programs / "atoll"


@needs_tmux
@pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl: make test-deps installs it")
def test_the_commands_for_the_local_cluster(tmp_path: Path) -> None:
    """Goal: any peer reads and stores, also while one is dead; a peer joins through a seed and leaves; and aws lists
    it all. Only the ports differ from the README, and the ring has fewer partitions."""
    make_run, *blocks = (body for language, body in LOCAL_CLUSTER if language == "sh")
    (status,) = (body for language, body in LOCAL_CLUSTER if language == "text")
    assert make_run == "make run\n" and "$(BIN)/atoll dev\n" in (ROOT / "Makefile").read_text()
    base = free_base(10)
    tour = "".join(UNTIL_DEAD + block if block == STATUS else block for block in blocks)
    tour = tour.replace(START, START + UNTIL_READY).replace(RESUME, UNTIL_REPAIRED + RESUME)
    tour = re.sub(r"\b74(\d\d)\b", lambda port: str(base + int(port[1])), tour)
    atoll = install(tmp_path)
    script = ["set -e", f"cd {tmp_path}", "trap 'kill $(jobs -p) 2>&- || :' EXIT", tour, "wait $!"]
    environment = peer_environment() | {"ATOLL_CONFIG_HOME": str(tmp_path)}
    log = tmp_path / "dev.log"
    with log.open("wb") as output:
        dev = subprocess.Popen(
            [atoll, "dev", "--port", str(base)],
            cwd=tmp_path,
            env=environment | {"ATOLL_PARTITION_POWER": "8"},
            stdout=output,
            stderr=output,
        )
    try:
        wait_until(lambda: dev.poll() is not None or "Ctrl-C stops them" in log.read_text())
        assert dev.poll() is None, log.read_text()
        with Terminal(tmp_path, ["bash", "-c", "\n".join(script)], environment, rows=150) as terminal:
            terminal.wait_for("atoll top", "HEALTHY", "4 of 4", "spare", "1 stale copy")
            terminal.press("3")
            terminal.wait_for("Each band is one copy")
            terminal.press("q")
            terminal.wait_for("Type spare to remove it")
            terminal.press("spare", "Enter")
            wait_until(lambda: terminal.exit_code is not None)
            assert terminal.exit_code == 0
            screen = terminal.screen()
            assert screen.count(HELLO) == 3 and '"key": "LICENSE", "size": 13' in screen
            assert status in screen and "Hello again" in screen
            listed = re.findall(r"^[\d-]{10} [\d:]{8} +\d+ (\S+)$", screen, re.MULTILINE)
            assert listed == ["LICENSE", "README.md", "from-aws.md", "hello.txt"]
    finally:
        dev.terminate()
        dev.wait(DEADLINE_S)


def test_code_lines_fit_90_columns() -> None:
    lines = [line for _, body in FENCE.findall(README) for line in body.splitlines()]
    assert [line for line in lines if len(line) > 90] == []
