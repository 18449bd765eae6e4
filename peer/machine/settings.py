"""The options of one machine: `atoll serve` (tools/cli/machine/serve_command.py) makes them, `supervisor` runs them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from peer.errors import invalid_argument
from ring.wishes import understood


def parse_code(text: str | None) -> str:
    """`MachineConfig.code` for the value of `--code`. Raises Invalid."""
    try:
        return "" if text is None else understood(text)
    except ValueError as error:
        raise invalid_argument(f"--code: {error}") from None


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineConfig:
    """The disks of a machine, and what its peers have in common."""

    paths: tuple[Path, ...]
    """Absolute, but otherwise as they were given."""
    given: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """The fields of PeerConfig that were given for this start, without `data`, `found` and `join`."""
    join: tuple[tuple[str, int], ...] = ()
    """The machines of the cluster, each with its first peer port. They may include this one."""
    rows: Path | None = None
    """A directory on a fast disk, for the databases of new peers."""
    trial: bool = False
    """Allow two copies on one disk."""
    code: str = ""
    """The erasure code of a cluster that it founds: `auto`, `off` or as in `4+2`; "" if none is named."""
    state: Path | None = None
    """A directory of the machine that lies on none of its disks."""
    forces_zone: bool = False
    """The given zone holds also for disks that the ring has in another one. They are strays, and Atoll moves them."""
