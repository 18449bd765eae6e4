"""Refuses what the ring's format level does not allow yet."""

from __future__ import annotations

from typing import Protocol

from peer.errors import AtollError


class Leveled(Protocol):
    @property
    def format_level(self) -> int: ...


def need(epoch: Leveled, level: int) -> None:
    if epoch.format_level < level:
        raise AtollError(
            f"this needs format level {level}, and the ring has {epoch.format_level}: upgrade all peers first, then run"
            " `atoll ring upgrade`",
            code="NotImplemented",
            status=501,
        )
