"""The commands on the first screen of the README work as they are written, on a real terminal."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.documents import fences
from tests.support.ports import free_base
from tests.support.terminal.tmux_screen import Terminal, needs_tmux
from tests.support.waiting import DEADLINE_S, wait_until
from tools.dev.layout import peer_environment

README = ROOT / "README.md"


@needs_tmux
@pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl: make test-deps installs it")
def test_the_first_screen_of_the_readme(tmp_path: Path) -> None:
    """Goal: curl reads and stores through any peer, a peer joins through a seed, `atoll top` shows
    it, and it leaves again. Only the ports differ from the README, and the ring has fewer partitions."""
    make_run, tour = fences(README, "sh")[:2]
    (removal,) = re.findall(r"`(atoll node remove \w+)`", README.read_text())
    assert make_run.startswith("make run") and "$(BIN)/atoll dev\n" in (ROOT / "Makefile").read_text()
    base = free_base(10)
    tour = re.sub(r"\b74(\d\d)\b", lambda port: str(base + int(port[1])), tour)
    (atoll := tmp_path / ".venv/bin/atoll").parent.mkdir(parents=True)
    atoll.write_text(f'#!/bin/sh\nPYTHONPATH="{ROOT}" exec "{sys.executable}" -m tools.cli "$@"\n')
    atoll.chmod(0o755)
    (tmp_path / "README.md").write_text("sent by curl\n")
    script = ["set -e", f"cd {tmp_path}", "trap 'kill $(jobs -p) 2>&- || :' EXIT", tour, removal, "wait $!"]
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
        with Terminal(tmp_path, ["bash", "-c", "\n".join(script)], environment, rows=50) as terminal:
            terminal.wait_for("atoll top", "HEALTHY", "4 of 4", "extra")
            terminal.press("q")
            terminal.wait_for("Type extra to remove it")
            assert terminal.shows(*Path("/etc/hosts").read_text().split()[-1:], '"key": "readme", "size": 13')
            terminal.press("extra", "Enter")
            wait_until(lambda: terminal.exit_code is not None)
            assert terminal.exit_code == 0
    finally:
        dev.terminate()
        dev.wait(DEADLINE_S)
