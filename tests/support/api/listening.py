"""The stream of events, served from an invented cluster."""

import http.client
import json
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

from jsonschema import Draft202012Validator

from tests.support.api.openapi_check import STRICT
from tests.support.cluster.world import ClusterWorld

WAIT_S = 120.0
ID = "a" * 16


class Stream:
    """A client's stream of events from one peer."""

    def __init__(self, world: ClusterWorld, peer: int = 0, query: str = "", by: str = "") -> None:
        """`by`: ACCESS:SECRET of the listener, "" for the root key."""
        self._connection = http.client.HTTPConnection("127.0.0.1", world.place(peer).api_port, timeout=WAIT_S)
        headers = {"Authorization": f"Bearer {by}" if by else world.authorization}
        self._connection.request("GET", f"/v1/events{query}", headers=headers)
        self.response = self._connection.getresponse()

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        """Yield (type, data) of each event until the stream ends. Fail if an event does not match its schema, or after
        WAIT_S."""
        kind, until_s = "", time.monotonic() + WAIT_S
        for raw in self.response:
            assert time.monotonic() < until_s, "what was waited for did not happen"
            line = raw.decode().rstrip("\n")
            if line.startswith("event: "):
                kind = line.removeprefix("event: ")
            elif line.startswith("data: "):
                data = json.loads(line.removeprefix("data: "))
                check(kind, data)
                yield kind, data

    def until(self, holds: Callable[[str, Any], bool]) -> Any:
        """Return the data of the first event for which `holds(type, data)`."""
        return next(data for kind, data in self if holds(kind, data))

    def all_of(self, *conditions: Callable[[str, Any], bool]) -> list[Any]:
        """For each condition, return the data of the first event that fulfils it. The events may come in any order."""
        found: dict[int, Any] = {}
        for kind, data in self:
            for number, holds in enumerate(conditions):
                if number not in found and holds(kind, data):
                    found[number] = data
            if len(found) == len(conditions):
                break
        return [found[number] for number in range(len(conditions))]

    def close(self) -> None:
        self._connection.close()


def check(kind: str, data: Any) -> None:
    """Fail unless the data match the schema that openapi.json has for this event."""
    described = STRICT["paths"]["/v1/events"]["get"]["responses"]["200"]["content"]["text/event-stream"]
    schema = described["x-events"][kind] | {"components": STRICT["components"]}
    errors = list(Draft202012Validator(schema).iter_errors(data))
    assert not errors, [f"{kind} {list(error.absolute_path)}: {error.message}" for error in errors[:3]]


@contextmanager
def listening(world: ClusterWorld, peer: int = 0, query: str = "") -> Iterator[Stream]:
    stream = Stream(world, peer, query)
    try:
        yield stream
    finally:
        stream.close()


class FakeState:
    """The cluster's state, as far as `Events` reads it."""

    def __init__(self) -> None:
        self.looks = 0
        self.uptime_s = 100.0
        self.requests = {"GET": 1000, "status 404": 7, "status 503": 1}
        self.traffic: dict[str, int] | None = {"bytes_in": 5000, "bytes_out": 0}
        self.answers = True
        self.verdict = "healthy"
        self.pending: str | None = None
        self.believes: dict[str, str] | None = {}
        self.last_heard_s = 0.5
        self.space = "fine"
        self.log = FakeLog()
        self.history: Any = FakeHistory()
        self.polls = SimpleNamespace(check_and_refresh=self.refresh)

    async def refresh(self) -> None:
        self.looks += 1

    def snapshot(self) -> Any:
        info: dict[str, Any] = {
            "process": {"uptime_s": self.uptime_s, "cpu_s": 0.0, "rss_bytes": 0},
            "storage": dict.fromkeys(("read_bytes", "append_bytes", "syncs", "groups"), 0),
            "requests": dict(self.requests),
        }
        info |= {"traffic": self.traffic} if self.traffic is not None else {}
        workers = [{"name": "hints", "queue": 3}, {"name": "garbage", "queue": 100}]
        info["healing"] = {"workers": [worker | {"state": "idle", "done": 0} for worker in workers]}
        info["healing"] |= {
            key: {"count": 0, "last_us": 0} for key in ("read_repairs", "fetched", "taken_over")
        }
        answering = [SimpleNamespace(id=ID)] if self.answers else []
        return SimpleNamespace(answering=answering, info=lambda member: info, infos={ID: info})

    def peer(self) -> dict[str, str]:
        return {"id": ID, "name": "p1", "version": "1"}

    def wall_us(self) -> int:
        return 0

    def time(self) -> str:
        return "2026-11-21T01:02:03.456789Z"

    def overview_of(self, snapshot: Any) -> dict[str, Any]:
        node = {
            "id": ID, "name": "p1", "state": "alive", "whole": True, "ring": "active", "flags": [], "zone": "z",
            "used_bytes": self.looks, "last_heard_s": self.last_heard_s, "standing": {"space": self.space},
        }  # fmt: skip
        peer = {"uptime_s": self.looks}
        return {"verdict": self.verdict, "time": self.time(), "peer": peer, "nodes": [node]}

    def ring_of(self, snapshot: Any) -> dict[str, Any]:
        return {"epoch": {"number": 1}} | ({"pending": self.pending} if self.pending else {})

    def views_of(self, snapshot: Any) -> dict[str, Any]:
        return {
            "views": [{"id": ID, "answers": True, "believes": self.believes, "heard_s": {"b": self.looks}}]
        }

    def list_from_reports(self, infos: Any) -> dict[str, Any]:
        return {"workers": [], "failed": []}


class FakeHistory:
    """A cluster's last hour: the next look finds `coming`."""

    coming: dict[str, Any] | None = None

    def forget(self) -> None:
        pass

    async def news(self, infos: Any) -> dict[str, Any] | None:
        found, self.coming = self.coming, None
        return found


class FakeLog:
    """The journals of a cluster: the next look finds `coming`."""

    def __init__(self) -> None:
        self.recent: deque[dict[str, Any]] = deque(maxlen=200)
        self.coming: list[dict[str, Any]] = []

    def forget(self) -> None:
        self.recent.clear()

    async def news(self, infos: Any) -> list[dict[str, Any]]:
        found, self.coming = self.coming, []
        self.recent.extend(found)
        return found
