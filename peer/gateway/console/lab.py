"""Failures on purpose, for clusters that `atoll dev` runs: sends an operator's commands to the socket of `atoll dev`.

Only the user who runs `atoll dev` can use the socket. Other clusters have none. Each command has a connection of its own;
command and answer are one line of JSON each.
"""

import asyncio
import json
from collections.abc import Mapping
from typing import Any, Final

from atoll.errors import Conflict, NotFound, Unavailable

VERBS: Final = ("kill", "freeze", "cut", "fill", "corrupt", "start", "add", "reset")
ANSWER_S: Final = 60.0
"""How long `atoll dev` may take to answer. A new peer needs time to start."""


class Lab:
    """A client of the `atoll dev` that runs this peer. `path`: its socket; "" if there is none."""

    def __init__(self, path: str) -> None:
        self._path = path

    @property
    def exists(self) -> bool:
        """Whether `atoll dev` has started this peer."""
        return bool(self._path)

    async def ask(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Send a command to `atoll dev`, and return its answer. Raises NotFound if it did not start this peer, Conflict
        with its reason if it refuses, and Unavailable if it does not answer within ANSWER_S; the command may still take
        effect then."""
        if not self._path:
            raise NotFound(
                "this peer was not started by `atoll dev`; only clusters of `atoll dev` can have failures on purpose",
                code="NotADevCluster",
            )
        try:
            async with asyncio.timeout(ANSWER_S):
                reader, writer = await asyncio.open_unix_connection(self._path)
                try:
                    writer.write(json.dumps(request).encode() + b"\n")
                    told = json.loads(await reader.readline())
                finally:
                    writer.close()
        except (OSError, ValueError, TimeoutError) as error:
            raise Unavailable("the `atoll dev` that runs this cluster does not answer") from error
        if "error" in told:
            raise Conflict(str(told["error"]), code="NotPossible", status=409)
        return dict(told)
