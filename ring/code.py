"""An erasure code: k data fragments and m parity fragments, of which any k restore a chunk."""

import re
from dataclasses import dataclass

LEAST_BYTES = 256 * 1024
"""Chunks up to this length are replicated: their fragments would cost more in rows and seeks than they save."""

MAX_DATA, MAX_PARITY = 8, 4

_TEXT = re.compile(r"\s*([0-9]{1,4})\s*\+\s*([0-9]{1,4})\s*\Z")


@dataclass(frozen=True, slots=True, order=True)
class Code:
    """Checks only the limits that hold for every ring; see also `changes.refuse_code`."""

    k: int
    m: int

    def __post_init__(self) -> None:
        if type(self.k) is not int or not 2 <= self.k <= MAX_DATA:
            raise ValueError(f"an erasure code has from 2 to {MAX_DATA} data fragments, not {self.k!r}")
        if type(self.m) is not int or not 1 <= self.m <= MAX_PARITY:
            raise ValueError(f"an erasure code has from 1 to {MAX_PARITY} parity fragments, not {self.m!r}")
        if self.m > self.k:
            raise ValueError(
                f"an erasure code has no more parity than data fragments; {self} saves little over copies"
            )

    def __str__(self) -> str:
        return f"{self.k}+{self.m}"

    @property
    def width(self) -> int:
        return self.k + self.m

    @staticmethod
    def parse(text: str) -> Code:
        match = _TEXT.match(text)
        if match is None:
            raise ValueError(
                f"an erasure code is written as data+parity fragments, such as 4+2, not {text[:40]!r}"
            )
        return Code(int(match[1]), int(match[2]))


def tolerated_losses(replicas: int) -> int:
    """f: how many peers may be lost without losing what a majority of the owners has acknowledged."""
    return (replicas - 1) // 2
