"""A fake cluster that carries out the commands of the terminal UI."""

import asyncio
from collections.abc import Mapping
from typing import Any

from atoll.errors import AtollError

MOVES = {
    "change": "drain peer-2",
    "applied": False,
    "partitions": 4096,
    "copies": 8192,
    "bytes": 12 << 30,
    "nodes": [{"id": f"{1:016x}", "name": "peer-1", "copies": 8192, "bytes": 233 * 10**9}],
    "epoch": {"generation": 1, "number": 3, "kind": "final"},
}


class Obeying:
    """A client that records what it is asked. `refusals`: errors by action, or by "ACTION plan". `held`: changes wait for
    `go`."""

    def __init__(self, refusals: Mapping[str, AtollError] | None = None, *, held: bool = False) -> None:
        self.asked: list[tuple[Any, ...]] = []
        self.refusals = refusals or {}
        self.go = asyncio.Event()
        self.held = held
        self.broken: dict[str, str] = {}

    async def change_node(self, name: str, action: str, *, plan: bool = False) -> dict[str, Any]:
        self.asked.append((action, name, plan))
        if self.held and not plan:
            await self.go.wait()
        if error := self.refusals.get(f"{action} plan" if plan else action):
            raise error
        afterwards = "Afterwards 3 peers keep 3 copies of everything, of which 1 may fail."
        return MOVES | {
            "applied": not plan,
            "outlook": {"fills": {}, "overfull": "", "afterwards": afterwards},
        }

    async def command_workers(
        self, verb: str, worker: str = "all", *, node: str | None = None
    ) -> dict[str, Any]:
        self.asked.append((verb, worker, node))
        failed = [{"node": "peer-3", "message": "it did not answer"}] if node is None else []
        return {"workers": [], "failed": failed}

    async def faults(self) -> dict[str, Any]:
        return {
            "dev": bool(self.broken),
            "peers": [{"name": one, "state": now} for one, now in self.broken.items()],
        }

    async def break_peer(self, verb: str, peer: str | None = None) -> str:
        self.asked.append((verb, peer))
        return f"{peer} is frozen"
