"""GET /v1/events: the first events of a stream, the events that changes cause, and the bounds on clients and memory."""

import asyncio
import json
import signal
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import Unavailable
from peer.gateway.api.operators.cluster import log
from peer.health.status.timeline import events as events_module
from peer.health.status.timeline.events import (
    CLIENTS_MOST,
    HEARTBEAT_S,
    QUEUED_MOST,
    STATES,
    TYPES,
    Events,
    Subscription,
)
from peer.health.status.timeline.rates import requests_in
from tests.support.api.listening import WAIT_S, FakeState, Stream, check, listening
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.status.rings import pending_in

# --- on real peers


def test_a_new_stream_sends_every_state(cluster: ClusterWorld) -> None:
    """Goal: a new stream of any peer has the headers of an event stream, and sends every state without waiting for a
    change."""
    for peer in range(3):
        with listening(cluster, peer) as stream:
            assert stream.response.status == 200
            assert stream.response.headers["Content-Type"] == "text/event-stream"
            assert stream.response.headers["x-request-id"]
            missing = set(STATES)
            for kind, _ in stream:
                missing.discard(kind)
                if not missing:
                    break
            assert not missing, "the stream ended before it had sent these states"


def test_a_stream_sends_only_the_requested_types(cluster: ClusterWorld) -> None:
    """Goal: `types` selects the events of a stream. Unknown types and parameters are refused, as are clients without a
    key."""
    with listening(cluster, query="?types=requests") as stream:
        told = iter(stream)
        assert [next(told)[0] for _ in range(3)] == ["hello", "requests", "requests"]
    assert cluster.call("GET", "/v1/events?types=gossip").code == "InvalidArgument"
    assert cluster.call("GET", "/v1/events?since=1").code == "InvalidArgument"
    assert cluster.call("GET", "/v1/events", authorised=False).status == 401
    assert cluster.call("POST", "/v1/events").status == 405


def test_a_stream_shows_the_rate_of_puts_at_another_peer(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a stream through one peer shows the rate of puts at another peer."""
    with listening(cluster, 0, "?types=requests") as stream:
        names = {cluster.place(peer).name for peer in range(3)}
        told = iter(stream)
        assert next(told)[0] == "hello"
        assert {node["name"] for node in next(told)[1]["nodes"]} <= names
        for number in range(200):
            for _ in range(5):
                path = f"/v1/buckets/{bucket}/objects/{number}"
                assert cluster.call("PUT", path, content(number, 100), peer=1).status == 200
            _, data = next(told)
            rates = {node["name"]: node["per_second"] for node in data["nodes"]}
            if rates.get(cluster.place(1).name, {}).get("PUT", 0) > 0:
                assert data["all"] > 0
                return
        raise AssertionError("no put was counted")


def test_a_stream_reports_the_death_and_return_of_a_peer(tmp_path: Path) -> None:
    """Goal: a peer's death and return are events, and change the verdict. A stopping peer ends its streams at once, so they
    do not delay the stop. If a client's rights can no longer be looked up, its stream ends without an error."""
    with ClusterWorld(tmp_path) as world, listening(world) as stream:
        stream.until(lambda kind, data: kind == "cluster" and data["verdict"] == "healthy")
        world.kill(2)
        stream.until(
            lambda kind, data: kind == "membership" and (data["name"], data["state"]) == ("peer-3", "suspect")
        )
        told = stream.until(lambda kind, data: kind == "cluster" and data["verdict"] == "degraded")
        assert told["reasons"] and not told["redundancy"]["whole"]
        assert [node["whole"] for node in told["nodes"]] == [True, True, False]
        _, entry = stream.all_of(
            lambda kind, data: kind == "views" and believed(data) == [{"dead"}, {"dead"}, None],
            lambda kind, data: kind == "log" and data["code"] == "peer_dead",
        )
        told = stream.until(lambda kind, data: kind == "requests")
        assert [node["all"] is None for node in told["nodes"]] == [False, False, True]
        assert told["nodes"][2]["last_heard_s"] > 0
        assert entry["kind"] == "membership" and "peer-3" in entry["message"]
        answer = world.json_of("/v1/cluster/log")
        assert entry in answer["events"]
        assert answer["failed"] == [{"node": "peer-3", "message": "it is out of reach"}]
        times = [one["time"] for one in answer["events"]]
        assert times == sorted(times)
        world.start(2)
        stream.all_of(
            lambda kind, data: kind == "membership" and (data["name"], data["state"]) == ("peer-3", "alive"),
            lambda kind, data: kind == "log" and data["code"] == "peer_alive",
            lambda kind, data: (
                kind == "log" and (data["code"], data["node"]["name"]) == ("started", "peer-3")
            ),
        )
        world.call("POST", "/v1/users", b'{"name": "op", "role": "operator"}')
        key = world.call("POST", "/v1/keys", b'{"user": "op"}').json
        world.signal(0, signal.SIGTERM)
        for _ in stream:
            pass
        assert world.stop(0) == 0
        other = Stream(world, 1, by=f"{key['access_key']}:{key['secret_key']}")
        next(iter(other))
        world.kill(2)  # without a majority an operator's rights cannot be looked up
        other.response.read()  # raises if the stream is cut off in the middle
        other.close()


def believed(views: Any) -> list[set[str] | None]:
    """For each peer, the set of states that it sees in members that are not alive; None if it did not say."""
    told = [one["believes"] for one in views["views"]]
    return [None if states is None else set(states.values()) for states in told]


def test_the_ring_event_lists_pending_partitions_until_their_data_have_moved(tmp_path: Path) -> None:
    """Goal: the event `ring` lists pending partitions while registers are merged and chunks are fetched, and none
    afterwards."""
    with ClusterWorld(tmp_path, 4) as world, listening(world, query="?types=ring") as stream:
        stream.until(lambda kind, data: kind == "ring" and not {"pending", "before"} & data.keys())
        assert (
            world.call("PUT", "/v1/buckets/some").status == 201
        )  # without rows the change would skip the joint epoch
        for worker in ("transition", "anti-entropy"):
            assert world.call("POST", f"/v1/cluster/workers/{worker}/pause").status == 200
        assert world.call("POST", "/v1/cluster/nodes/peer-4/drain", peer=1, timeout_s=WAIT_S).status == 200
        told = stream.until(lambda kind, data: kind == "ring" and data["epoch"]["kind"] == "joint")
        drained = [member["name"] for member in told["members"]].index("peer-4")
        held = {p for p, owners in enumerate(told["before"]) if drained in owners}
        assert held and not any(drained in owners for owners in told["owners"])
        assert pending_in(told) == held
        assert world.call("POST", "/v1/cluster/workers/transition/resume").status == 200
        told = stream.until(lambda kind, data: kind == "ring" and data["epoch"]["kind"] == "final")
        assert "before" not in told and pending_in(told) == held, "chunks have not begun to move"
        assert world.call("POST", "/v1/cluster/workers/anti-entropy/resume").status == 200
        stream.until(lambda kind, data: kind == "ring" and "pending" not in data)


def test_a_stream_reports_commands_that_other_peers_received(tmp_path: Path) -> None:
    """Goal: a change of the ring and a paused worker are events also at peers that did not get the command, as is a command
    that was refused."""
    with ClusterWorld(tmp_path, 4) as world, listening(world) as stream:
        stream.until(lambda kind, data: kind == "repair")
        assert world.call("POST", "/v1/cluster/workers/scrub/pause", peer=1).status == 200
        stream.until(
            lambda kind, data: (
                kind == "repair"
                and {one["state"] for one in data["workers"] if one["worker"] == "scrub"} == {"paused"}
            )
        )
        assert world.call("POST", "/v1/cluster/nodes/peer-4/drain", peer=1, timeout_s=WAIT_S).status == 200
        ring, told = stream.all_of(
            lambda kind, data: kind == "epoch", lambda kind, data: kind == "log" and data["code"] == "drain"
        )
        assert len(ring["members"]) == 4
        assert told["node"]["name"] == "peer-2" and told["message"] == "root began to drain peer-4"
        refused = world.call("POST", "/v1/cluster/nodes/peer-1/drain", peer=2, timeout_s=WAIT_S)
        told = stream.until(lambda kind, data: kind == "log" and data["code"] == "drain_refused")
        assert refused.message in told["message"] and told["node"]["name"] == "peer-3"


# --- bounds, without sockets


def told_in(data: bytes | None) -> list[tuple[str, Any]]:
    """The events in the bytes of a stream, as (kind, data)."""
    assert data is not None
    parts = [part.split("\n") for part in data.decode().split("\n\n") if part.startswith("event")]
    return [(kind.removeprefix("event: "), json.loads(what.removeprefix("data: "))) for kind, what in parts]


def with_events(body: Callable[[FakeState, Events], Any], *, looks: bool = False) -> None:
    """Run `body(cluster, events)`. With `looks` the events look at the cluster regularly, as long as they have clients; else
    only when `check` is called."""

    async def main() -> None:
        fake = FakeState()
        events = Events(fake, fake, fake.log, fake.history)
        if not looks:
            events._watch = asyncio.Event().wait  # type: ignore[method-assign, assignment]
        await body(fake, events)

    asyncio.run(main())


def test_a_client_that_does_not_read_loses_its_oldest_events_and_gets_their_count() -> None:
    """Goal: for a client that does not read, a peer keeps at most QUEUED_MOST events and the newest of each state. The
    client then hears how many events it lost."""

    async def body(fake: FakeState, events: Events) -> None:
        one = events.subscribe(TYPES)
        for number in range(QUEUED_MOST + 10):
            events._send_happening("epoch", number)
            events._send_happening("requests", number)
        told = told_in(await one.next())
        assert told[0] == ("lost", {"events": 10})
        assert [what for kind, what in told if kind == "epoch"] == list(range(10, QUEUED_MOST + 10))
        assert [what for kind, what in told if kind == "requests"] == [QUEUED_MOST + 9]
        events._send_happening("epoch", 1)
        assert told_in(await one.next()) == [("epoch", 1)]
        events.leave(one)

    with_events(body)


def test_clients_beyond_the_limit_are_refused_and_polling_stops_without_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: a client beyond CLIENTS_MOST is refused. A later client gets the known state at once. Without clients, peers are
    not asked for their state."""
    monkeypatch.setattr(events_module, "EVERY_S", 0.001)

    async def body(fake: FakeState, events: Events) -> None:
        some = [events.subscribe(TYPES) for _ in range(CLIENTS_MOST)]
        with pytest.raises(Unavailable):
            events.subscribe(TYPES)
        await some[0].next()
        events.leave(some.pop())
        late = events.subscribe(["cluster"])
        assert told_in(await late.next())[0][0] == "cluster"
        for one in (*some, late):
            events.leave(one)
        await asyncio.sleep(0.01)
        looks = fake.looks
        await asyncio.sleep(0.01)
        assert fake.looks == looks
        events._send_happening("epoch", 1)

    with_events(body, looks=True)


def test_a_stopping_peer_ends_its_streams_and_refuses_new_ones() -> None:
    """Goal: a stopping peer ends its streams and refuses new ones, as a new stream would delay its end."""

    async def body(fake: FakeState, events: Events) -> None:
        one = events.subscribe(TYPES)
        events.close()
        with pytest.raises(Unavailable, match="is stopping"):
            events.subscribe(TYPES)
        while await one.next() is not None:
            pass
        events.leave(one)

    with_events(body)


def test_a_state_is_sent_again_only_after_a_significant_change() -> None:
    """Goal: a state is sent again when its verdict, ring, pending partitions or beliefs change, but not for its time, used
    bytes or ages alone. `requests` comes last after each look and says that the states sent before it are current."""

    async def body(fake: FakeState, events: Events) -> None:
        one = events.subscribe(STATES)

        async def told() -> list[str]:
            await events.check()
            return [kind for kind, _ in told_in(await one.next())]

        assert await told() == ["cluster", "repair", "ring", "views", "requests"]
        assert await told() == ["requests"]
        fake.verdict = "degraded"
        assert await told() == ["cluster", "requests"]
        fake.pending = "AQ=="
        assert await told() == ["ring", "requests"]
        fake.believes = {"b": "suspect"}
        assert await told() == ["views", "requests"]
        fake.space = "mind"
        assert await told() == ["cluster", "requests"]
        fake.last_heard_s = 9.0
        assert await told() == ["requests"]
        fake.history.coming = {"time": fake.time()}
        assert await told() == ["history", "requests"]
        events.close()
        assert await one.next() is None
        events.leave(one)

    with_events(body)


def test_a_new_client_first_gets_the_latest_log_entries() -> None:
    """Goal: a client gets each new entry of the journals once, and a new client first gets the latest entries."""

    async def body(fake: FakeState, events: Events) -> None:
        one = events.subscribe(["log"])
        fake.log.coming = [{"id": "1", "code": ""}, {"id": "2", "code": ""}]
        await events.check()
        both = [("log", {"id": "1", "code": ""}), ("log", {"id": "2", "code": ""})]
        assert told_in(await one.next()) == both
        late = events.subscribe(["log"])
        assert told_in(await late.next()) == both
        fake.log.coming = [{"id": "3", "code": ""}]
        await events.check()
        assert told_in(await one.next()) == told_in(await late.next()) == [("log", {"id": "3", "code": ""})]
        for each in (one, late):
            events.leave(each)

    with_events(body)


def test_only_operators_see_mails_in_the_log() -> None:
    """Goal: only operators see mails in the log, as a mail may contain a code that signs an operator in."""

    async def body(fake: FakeState, events: Events) -> None:
        entries = [{"code": "mail"}, {"code": "peer_dead"}]

        async def listed(limit: int) -> dict[str, Any]:
            return {"events": list(entries), "failed": []}

        async def read(operator: bool) -> list[Any]:
            call: Any = SimpleNamespace(
                principal=SimpleNamespace(operator=operator),
                context=SimpleNamespace(cluster_journal=SimpleNamespace(listed=listed)),
            )
            return [one["code"] for one in (await log(call))["events"]]

        async def told(one: Subscription) -> list[str]:
            return [entry["code"] for kind, entry in told_in(await one.next()) if kind == "log"]

        assert await read(True) == ["mail", "peer_dead"] and await read(False) == ["peer_dead"]
        followers = [events.subscribe(["log"], mails=mails) for mails in (True, False)]
        fake.log.coming = entries
        await events.check()
        followers += [events.subscribe(["log"], mails=mails) for mails in (True, False)]
        assert [await told(one) for one in followers] == 2 * [["mail", "peer_dead"], ["peer_dead"]]
        for one in followers:
            events.leave(one)

    with_events(body)


def test_updates_of_a_large_state_are_rate_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a large state that changes constantly is sent less often than it changes, and its latest version is sent in the
    end."""
    monkeypatch.setattr(events_module, "BYTES_S", 0.001)

    async def body(fake: FakeState, events: Events) -> None:
        one = events.subscribe(["ring"])
        await events.check()
        assert told_in(await one.next())[0][1] == {"epoch": {"number": 1}}
        fake.pending = "AQ=="
        await events.check()
        assert not one._ready.is_set()
        monkeypatch.setattr(events_module, "BYTES_S", 1e9)
        await events.check()
        assert told_in(await one.next())[0][1]["pending"] == "AQ=="
        events.leave(one)

    with_events(body)


def test_an_idle_stream_gets_a_heartbeat_within_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a stream without events gets a heartbeat at least once a second, as clients give up a peer after 1.6 s of
    silence."""
    assert HEARTBEAT_S < 1.0
    monkeypatch.setattr(events_module, "HEARTBEAT_S", 0.001)

    async def body(fake: FakeState, events: Events) -> None:
        one = events.subscribe(["epoch"])
        assert await one.next() == b":\n\n"
        events.leave(one)

    with_events(body)


def test_hello_names_the_sending_peer_and_the_event_types() -> None:
    """Goal: the event `hello` names the peer that sends the stream, and the types of events."""

    async def body(fake: FakeState, events: Events) -> None:
        ((kind, data),) = told_in(events.hello())
        check(kind, data)
        assert (kind, data["peer"]["name"], data["types"]) == ("hello", "p1", list(TYPES))

    with_events(body)


def test_rates_follow_each_peers_uptime_and_are_none_for_a_silent_peer() -> None:
    """Goal: rates are measured by each peer's own clock, begin at 0 after its restart, and count requests alone. They are
    None where a peer does not answer or does not count."""

    async def body(fake: FakeState, events: Events) -> None:
        one = events.subscribe(["requests"])

        async def rates() -> Any:
            await events.check()
            told = told_in(await one.next())[-1][1]
            check("requests", told)
            (node,) = told["nodes"]
            sums = [told[key] for key in ("all", "errors", "bytes_in", "bytes_out")]
            return node["per_second"], [node[key] for key in ("all", "errors", "bytes_in", "bytes_out")], sums

        assert await rates() == ({}, [0, 0, 0, 0], [0, 0, 0, 0])
        fake.uptime_s, fake.requests = 104.0, {"GET": 1100, "PUT": 10, "status 404": 99, "status 503": 3}
        fake.traffic = {"bytes_in": 9000, "bytes_out": 40}
        told = [27.5, 0.5, 1000.0, 10.0]
        assert await rates() == ({"GET": 25.0, "PUT": 2.5}, told, told)
        fake.uptime_s, fake.requests, fake.traffic = 2.0, {"GET": 6}, None
        assert await rates() == ({"GET": 3.0}, [3.0, 0.0, None, None], [3.0, 0.0, 0.0, 0.0])
        fake.answers = False
        assert await rates() == ({}, [None] * 4, [0.0] * 4)
        fake.answers, fake.requests = True, {"GET": 1000}
        assert await rates() == ({}, [0.0, 0.0, None, None], [0.0] * 4), (
            "what it was asked before is long ago"
        )
        events.leave(one)

    with_events(body)
    assert requests_in({"GET": 1, "status 200": 2, "events": 3, "clients_gone": 4}) == {"GET": 1}


def test_the_backlog_counts_repairs_and_not_garbage() -> None:
    """Goal: the backlog counts what waits to restore copies, and not what waits to be deleted."""

    async def body(fake: FakeState, events: Events) -> None:
        one = events.subscribe(["requests"])
        await events.check()
        assert told_in(await one.next())[0][1]["backlog"] == 3
        events.leave(one)

    with_events(body)
