"""Notifications in a run of whole peers: the real sender, and a target that records its events and refuses some at first.

Judged: each acknowledged put has its event (EVENT-1), and these events first arrive in the order in which the key changed
(NOTIFY-2). An event too many is no fault, as the outcome of a change cannot always be known afterwards (EVENT-3).
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Iterable

from peer.notifications.targets import Target, Targets
from peer.objects.notifications import Rule
from tools.lab.sim.judges import linear
from tools.lab.sim.judges.linear import Op

RULE = Rule("all", "hooks", ("s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:LifecycleExpiration:*"))
REFUSED = 0.05
"""The share of events that the target refuses."""


class Receiver(Targets):
    """The only target of a run. It is not stored in the cluster, as its secret would be random."""

    def __init__(self, rng: random.Random) -> None:
        """Make the target that RULE names. `rng` draws its delays and refusals."""
        self._rng = rng
        self._target = Target(RULE.target, "http://hooks.example/", b"", False, None, 0)
        self._places: dict[str, str] = {}
        """Value of an object -> the sequencer of its event, in the order in which they first arrived."""

    async def known(self, name: str) -> Target:
        """The only target, whatever `name` is."""
        return self._target

    async def send(self, target: Target, id: str, body: bytes) -> str:
        """Accept an event after a short delay and return "". The share REFUSED is refused at random instead, with an
        error text as the result. Only the first accepted event for each object value is recorded."""
        await asyncio.sleep(0.05 * self._rng.random())
        if self._rng.random() < REFUSED:
            return "it answered 500"
        about = json.loads(body)["Records"][0]["s3"]["object"]
        self._places.setdefault(about.get("contentType", ""), about["sequencer"])
        return ""

    def judge(self, history: Iterable[Op]) -> list[str]:
        """A message for each acknowledged put whose event is missing or arrived out of order. Deletes are not
        checked."""
        keys = {op.value: op.key for op in history if op.kind.startswith("put") and op.outcome == linear.OK}
        wrong = [
            f"EVENT-1 broken at {key}: no event for {value}"
            for value, key in keys.items()
            if value not in self._places
        ]
        last: dict[str, str] = {}
        for value, place in self._places.items():
            if (key := keys.get(value)) is None:
                continue
            if place < last.get(key, ""):
                wrong.append(f"NOTIFY-2 broken at {key}: the event of {value} came too late")
            last[key] = place
        return wrong
