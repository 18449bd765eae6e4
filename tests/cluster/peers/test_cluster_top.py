"""Goal: `atoll top` in a real terminal shows the right state while real peers are killed and drained."""

import os
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path

from tests.support.cluster.ring_changes import filled, paused
from tests.support.cluster.world import ClusterWorld
from tests.support.terminal.tmux_screen import Terminal, needs_tmux
from tests.support.waiting import wait_until

OBJECTS = 40


def top(world: ClusterWorld, directory: Path, **size: int) -> Terminal:
    """Run `atoll top` in a terminal, with a profile that has only the first peer's address."""
    config = directory / "home" / ".config" / "atoll"
    config.mkdir(parents=True, exist_ok=True)
    access, secret = world.credentials
    (config / "config.toml").write_text(
        f'default = "t"\n[profiles.t]\nendpoints = ["{world.api_url(0)}"]\n'
        f'access_key = "{access}"\nsecret_key = "{secret}"\n'
    )
    (config / "config.toml").chmod(0o600)
    environment = dict(os.environ) | {
        "HOME": str(directory / "home"),
        "LC_ALL": "C.UTF-8",
        "TERM": "xterm-256color",
    }
    environment.pop("XDG_CONFIG_HOME", None)
    return Terminal(directory, [sys.executable, "-m", "tools.cli", "top"], environment, **size)


def viewed(screen: str) -> str:
    """The name of the peer whose view is shown."""
    found = re.search(r"view of (\S+)", screen)
    return found.group(1) if found else ""


@needs_tmux
def test_top_shows_deaths_and_drains_and_moves_to_a_live_peer(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Goal: the view moves to another peer when its own dies. It shows the death, the return and a drain as they happen,
    says when no peer answers, and recovers. At its end it restores the terminal."""
    with filled(tmp_path, 4, OBJECTS, first=4) as world, top(world, tmp_path) as terminal:
        screen = terminal.wait_for("HEALTHY", "tolerates 1 failure", "4 of 4")
        assert viewed(screen) == "peer-1", screen

        world.kill(0)
        began_s = time.monotonic()
        terminal.wait_for("moved to ", "no longer answers")
        wait_until(lambda: viewed(terminal.screen()) in ("peer-2", "peer-3", "peer-4"), "another peer's view")
        record_property("moved after (s)", round(time.monotonic() - began_s, 2))
        terminal.wait_for("DEGRADED", "✗ dead", "peer_down")

        world.restart(0)
        terminal.wait_for("HEALTHY", "4 of 4")

        terminal.press("2")
        with paused(world, "transition", "peer-1", "peer-2", "peer-3"):
            assert world.atoll("node", "drain", "peer-4", "--yes").returncode == 0
            terminal.wait_for("MOVING", "draining")
        terminal.wait_for("HEALTHY", "drained")

        world.kill_all()
        terminal.wait_for("NO PEER ANSWERS", "still trying", "what is below is old")
        world.start_again()
        terminal.wait_for("HEALTHY")

        terminal.resize(80, 24)
        terminal.press("1")
        assert all(len(line) <= 80 for line in terminal.wait_for("HEALTHY", "1 Overview").splitlines())
        terminal.press("q")
        wait_until(lambda: terminal.exit_code == 0, "top has ended")
        assert not terminal.screen().strip(), "the terminal is as it was"
