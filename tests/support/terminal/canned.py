"""Canned answers of the API, and a way to run the terminal UI without a network and with a clock that stands still."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import strategies as st
from textual._context import visible_screen_stack
from textual.pilot import Pilot

from atoll.client import Event
from peer.health.status.self_healing import mechanisms
from tests.support.status.sent import as_sent
from tests.support.terminal.headless import SKIPPED_S, run_quickly
from tests.support.waiting import DEADLINE_S
from tui.app import TopApp
from tui.state import State

PEERS = ("http://127.0.0.1:7401", "http://127.0.0.1:7411", "http://127.0.0.1:7421")

TERMINALS = [
    ((80, 24), True),
    ((45, 14), False),
    *(
        pytest.param(size, unicode, marks=pytest.mark.slow)
        for size, unicode in (((80, 24), False), ((45, 14), True), ((200, 60), True), ((200, 60), False))
    ),
]
"""Usual sizes, with and without Unicode."""


def node(number: int, state: str = "alive", **changes: Any) -> dict[str, Any]:
    """One entry of `nodes`; peer-1 is the one that answers."""
    entry = {
        "id": f"{number:016x}",
        "name": f"peer-{number}",
        "self": number == 1,
        "host": "127.0.0.1",
        "s3_url": f"http://127.0.0.1:{7390 + 10 * number}",
        "api_url": f"http://127.0.0.1:{7391 + 10 * number}",
        "peer_address": f"127.0.0.1:{7392 + 10 * number}",
        "zone": f"rack-{number}",
        "state": state,
        "ring": "active",
        "incarnation": number,
        "boot": 1,
        "last_heard_s": 0.4,
        "version": "0.1.0",
        "epoch": [1, 3],
        "flags": [],
        "capacity_bytes": 500 * 10**9,
        "used_bytes": number * 10**9,
        "partitions": 4096,
        "share": 1 / 3,
        "owned_fair": 1 / 3,
    }
    return entry | changes


def cluster(**changes: Any) -> dict[str, Any]:
    """`GET /v1/cluster` of three healthy peers."""
    answer = {
        "cluster_id": "c" * 32,
        "time": "2026-11-21T01:02:03.456789Z",
        "peer": {"id": f"{1:016x}", "name": "peer-1", "version": "0.1.0", "uptime_s": 10.0},
        "verdict": "healthy",
        "reasons": [],
        "tolerates": 1,
        "epoch": {"generation": 1, "number": 3, "kind": "final"},
        "replicas": 3,
        "partition_power": 12,
        "chunk_bytes": 4 << 20,
        "partitions": {"total": 4096, "full": 4096, "degraded": 0, "unavailable": 0},
        "nodes": [node(1), node(2), node(3)],
    }
    sent: dict[str, Any] = as_sent(answer | changes)
    if "redundancy" not in changes:  # title and answers would rest on a figure that the test has not given
        sent["summary"] |= {"title": "", "told": "", "answers": []}
    return sent


def degraded(**changes: Any) -> dict[str, Any]:
    """The answer of `cluster` with peer-2 dead."""
    answer = {
        "verdict": "degraded",
        "reasons": [{"code": "PeerDead", "message": "peer-2 is dead: 4,096 partitions lack a copy"}],
        "tolerates": 0,
        "partitions": {"total": 4096, "full": 0, "degraded": 4096, "unavailable": 0},
        "nodes": [node(1), node(2, "dead", used_bytes=None, last_heard_s=75.0), node(3)],
    }
    return cluster(**answer | changes)


def ring(members: int = 3) -> dict[str, Any]:
    return {
        "epoch": {"generation": 1, "number": 3, "kind": "final"},
        "partition_power": 4,
        "replicas": 3,
        "members": [{"id": f"{number:016x}", "name": f"peer-{number}"} for number in range(1, members + 1)],
        "owners": [[(part + i) % members for i in range(3)] for part in range(16)],
    }


class Quiet:
    """A source without events of its own: tests call `app.hear`."""

    def __init__(self, client: Any = None) -> None:
        self._client = client

    async def events(self) -> AsyncIterator[Event]:
        await asyncio.Event().wait()
        yield Event("", {})

    def client(self) -> Any:
        return self._client

    async def close(self) -> None:
        return None


class Clock:
    """Stands still until it is moved."""

    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now

    def wall(self) -> datetime:
        return datetime(2026, 11, 21, 12, 0, tzinfo=UTC) + timedelta(seconds=self.now - 100.0)


def healthy_events(answer: Mapping[str, Any] | None = None) -> list[Event]:
    """The first events that a healthy peer sends."""
    return [
        Event("connected", {"url": PEERS[0], "before": None, "why": None}),
        Event("cluster", answer or cluster()),
        Event("ring", ring()),
    ]


def requests(nodes: list[dict[str, Any]], **figures: Any) -> Event:
    """The event `requests`. Each value of `figures` has one item for each node."""
    each = [
        {"id": node["id"]} | dict(zip(figures, values, strict=True))
        for node, *values in zip(nodes, *figures.values(), strict=True)
    ]
    return Event("requests", {"all": 79, "errors": 0, "bytes_in": 0, "bytes_out": 0, "nodes": each})


def healing_events() -> list[Event]:
    """peer-2 is dead, 110 hints wait for it, and reads have made 5 repairs."""
    nodes = degraded()["nodes"]
    report = {"hints": {nodes[1]["id"]: 110}, "read_repairs": {"count": 5, "last_us": 0}}
    report |= {field: {"count": 0, "last_us": 0} for field in ("fetched", "taken_over")}
    event = requests(nodes, all=[41, None, 38], latency_ms=[2.1, None, 1500], hints=[0, 110, 0])
    event.data["self_healing"] = mechanisms(nodes, {nodes[0]["id"]: {"healing": report}}, 30_000_000)
    return [*healthy_events(degraded()), event]


Story = Callable[[TopApp, Pilot[None]], Awaitable[None]]


def play(
    events: Iterable[Event],
    story: Story,
    *,
    size: tuple[int, int] = (80, 24),
    client: Any = None,
    **options: Any,
) -> TopApp:
    """Run the app headless: give it these events, then run the story. Time stands still; it draws only when a test asks."""
    clock = options.setdefault("clock", Clock())
    app = TopApp(Quiet(client), redraw_s=0, state=State(wall=clock.wall), **options)

    async def run() -> None:
        async with app.run_test(size=size) as pilot:
            await pilot.pause()
            await tell(app, pilot, *events)
            await story(app, pilot)
            if app.is_running:
                screen(app)

    run_quickly(run())
    return app


async def tell(app: TopApp, pilot: Pilot[None], *events: Event) -> None:
    """Give the app these events, and draw."""
    for event in events:
        app.apply_event(event)
    app.redraw()
    await pilot.pause()
    app.redraw()  # a line that has grown has its rows only now
    await pilot.pause()
    screen(app)  # renders every widget


async def until(pilot: Pilot[None], holds: Callable[[], bool], deadline_s: float = DEADLINE_S) -> None:
    """Wait until this holds, while the app's workers run. Raises AssertionError with the screen if it does not."""
    try:
        async with asyncio.timeout(deadline_s):
            while not holds():
                await pilot.pause(1.2 * SKIPPED_S)
    except TimeoutError:
        app = pilot.app
        raise AssertionError(screen(app) if isinstance(app, TopApp) else "it did not happen") from None
    await pilot.pause()


async def finished(app: TopApp) -> None:
    """Wait until the actions that the user started have ended."""
    async with asyncio.timeout(DEADLINE_S):
        for worker in [one for one in app.workers if one.name != "events"]:
            await worker.wait()


def screen(app: TopApp) -> str:
    """The characters on the screen."""
    width, height = app.size
    if not (width and height):
        return ""
    visible_screen_stack.set(app._background_screens)  # what shows around a dialog
    strips = app.screen._compositor.render_strips()
    return "\n".join("".join(segment.text for segment in line) for line in strips)


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(10**12), 10**12)
    | st.floats(allow_nan=False)
    | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=10,
)
