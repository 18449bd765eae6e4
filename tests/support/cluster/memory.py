"""The resident memory of real peers."""

import re
from pathlib import Path

from tests.support.cluster.world import ClusterWorld

BUSY_MIB = 300
"""What a peer may need under load."""


def memory_mib(world: ClusterWorld, peer: int, field: str = "VmRSS") -> float:
    """A figure of the peer's memory in MiB, by default what is resident now."""
    status = Path(f"/proc/{world.pid(peer)}/status").read_text()
    found = re.search(rf"^{field}:\s+(\d+) kB$", status, re.MULTILINE)
    assert found is not None
    return int(found[1]) / 1024


def forget_peaks(world: ClusterWorld) -> None:
    """Reset the peak of each peer's memory."""
    for peer in range(world.layout.peers):
        Path(f"/proc/{world.pid(peer)}/clear_refs").write_text("5")
