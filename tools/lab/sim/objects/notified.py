"""Notifications in a run of whole peers: the real sender, and a target that records its events and refuses some at first.

Judged: each acknowledged put has its event (EVENT-1), and these events first arrive in the order in which the key changed
(NOTIFY-2). A put that changed nothing has no event, unless that is marked as unconfirmed (EVENT-3).
"""

import asyncio
import json
import random
from collections.abc import Iterable

from peer.objects.notifications import Rule
from peer.services.notifications.targets import Target, Targets
from tools.lab.sim.judges import linear
from tools.lab.sim.judges.linear import Op

RULE = Rule("all", "hooks", ("s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:LifecycleExpiration:*"))
REFUSED = 0.05
"""The share of events that the target refuses."""


class Receiver:
    """The only target of a run. It is not stored in the cluster, as its secret would be random."""

    def __init__(self, rng: random.Random) -> None:
        """Make the target that RULE names. `rng` draws its delays and refusals."""
        self._rng = rng
        self._target = Target(RULE.target, "http://hooks.example/", b"", False, None, 0)
        self._places: dict[str, str] = {}
        """Value of an object -> the sequencer of its event, in the order in which they first arrived."""
        self._confirmed: set[str] = set()

    def stand_in(self, targets: Targets) -> None:
        """Have a peer find this target under every name, and deliver to it."""
        targets.known, targets.send = self.known, self.send  # type: ignore[method-assign]

    async def known(self, name: str) -> Target:
        """The only target, whatever `name` is."""
        return self._target

    async def send(self, target: Target, id: str, body: bytes) -> str:
        """Accept an event after a short delay and return "". The share REFUSED is refused at random instead, with an
        error text as the result. Only the first accepted event for each object value is recorded."""
        await asyncio.sleep(0.05 * self._rng.random())
        if self._rng.random() < REFUSED:
            return "it answered 500"
        record = json.loads(body)["Records"][0]
        about = record["s3"]["object"]
        if "x-atoll-unconfirmed" not in record["responseElements"]:
            self._confirmed.add(about.get("contentType", ""))
        self._places.setdefault(about.get("contentType", ""), about["sequencer"])
        return ""

    def judge(self, history: Iterable[Op]) -> list[str]:
        """A message for each acknowledged put whose event is missing or arrived out of order, and for each refused put
        with a confirmed event. Deletes are not checked."""
        puts = [op for op in history if op.kind.startswith("put")]
        keys = {op.value: op.key for op in puts if op.outcome == linear.OK}
        wrong = [
            f"EVENT-1 broken at {key}: no event for {value}"
            for value, key in keys.items()
            if value not in self._places
        ]
        possible = {op.value for op in puts if op.outcome in (linear.OK, linear.UNKNOWN)}
        wrong += [
            f"EVENT-3 broken at {op.key}: an event for {op.value}, which was refused"
            for op in puts
            if op.value in self._confirmed and op.value not in possible
        ]
        last: dict[str, str] = {}
        for value, place in self._places.items():
            if (key := keys.get(value)) is None:
                continue
            if place < last.get(key, ""):
                wrong.append(f"NOTIFY-2 broken at {key}: the event of {value} came too late")
            last[key] = place
        return wrong
