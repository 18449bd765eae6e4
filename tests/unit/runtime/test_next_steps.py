"""Goal: the commands that `atoll peer --found` prints lead to the new peer."""

import shlex
from pathlib import Path

from peer.runtime.identity_files import next_steps
from peer.runtime.settings import PeerConfig


def test_the_founder_names_its_seed_and_the_next_commands() -> None:
    text = next_steps(PeerConfig(data=Path("/srv/my disk"), found=True, host="::1", tls="auto"), "abcdef01")
    profile, join = (shlex.split(line) for line in text.splitlines() if line.startswith("  atoll "))
    assert "seed        [::1]:7402" in text
    assert profile[-4:] == [
        "--endpoint",
        "https://[::1]:7401",
        "--credentials-file",
        "/srv/my disk/root.json",
    ]
    assert join[2:8] == ["--join", "[::1]:7402", "--data", "/srv/my disk-2", "--port", "7410"]
    assert join[-2:] == ["--tls", "auto"]
