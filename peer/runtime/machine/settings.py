"""The options of one machine. `atoll serve` (tools/serve/command.py) builds them for the supervisor."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from atoll.errors import invalid_argument
from ring.wishes import parse_code_choice


def parse_code(text: str | None) -> str:
    try:
        return "" if text is None else parse_code_choice(text)
    except ValueError as error:
        raise invalid_argument(f"--code: {error}") from None


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineConfig:
    """The disks of a machine, and the options that its peers have in common."""

    paths: tuple[Path, ...]
    """One data directory for each disk. They are absolute, but otherwise as they were given."""
    given: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """The fields of PeerConfig that the operator gave for this start, without `data`, `found` and `join`."""
    join: tuple[tuple[str, int], ...] = ()
    """The machines of the cluster, each with its first peer port. They may include this one."""
    rows: Path | None = None
    """A directory on a fast disk, for the databases. Existing ones move there only if the operator agrees."""
    trial: bool = False
    """Allow two copies of an object on one disk."""
    code: str = ""
    """The erasure code for a new cluster: `auto`, `off`, or one such as `4+2`; "" if none is given."""
    state: Path | None = None
    """A directory outside the data disks, where the machine keeps a copy of its list of disks."""
    forces_zone: bool = False
    """Use the given zone even if the ring has the disks in another one. Atoll then moves them to the given zone."""
