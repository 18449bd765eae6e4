"""Goal: a client that follows events moves to the next peer when one falls silent, and says which peer they come from."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.client.events.following import (
    CONNECTED,
    UNREACHABLE,
    Event,
    Following,
    Parser,
    Silent,
    events_request,
)
from atoll.errors import Corrupt, Denied, Invalid

A, B, C = (f"http://h{i}:7401" for i in range(3))
ALIVE = [{"id": url, "api_url": url, "state": "alive"} for url in (A, B)]
CLUSTER = Event("cluster", {"nodes": ALIVE})


class FakeStreams:
    """The events that each peer sends before it fails, and its error. Peers that are not named refuse connections."""

    def __init__(self, **told: list[Event | Exception]) -> None:
        self.told = {{"a": A, "b": B, "c": C}[name]: list(events) for name, events in told.items()}
        self.asked: list[str] = []
        self.pauses = 0

    async def stream(self, url: str) -> AsyncIterator[Event]:
        self.asked.append(url)
        events = self.told.get(url) or [Silent("connection refused")]
        while events:
            event = events.pop(0)
            if isinstance(event, Exception):
                raise event
            yield event

    async def pause(self, seconds: float) -> None:
        self.pauses += 1

    def heard(self, count: int, *urls: str, pinned: bool = False) -> list[Event]:
        """Return the first `count` events of a client that starts with these addresses."""

        async def listen() -> list[Event]:
            found: list[Event] = []
            following = Following(urls, self.stream, pinned=pinned, pause=self.pause)
            async with aclosing(following.events()) as events:  # type: ignore[type-var]
                async for event in events:
                    found.append(event)
                    if len(found) == count:
                        break
            return found

        return asyncio.run(listen())


def connected(url: str, before: str | None = None, why: str | None = None) -> Event:
    return Event(CONNECTED, {"url": url, "before": before, "why": why})


def test_a_follower_fails_over_to_a_learned_peer_and_reports_why() -> None:
    """Goal: a client that knows one address goes on at a peer that it learned of, and reports the move and its reason."""
    later = Event("requests", {"all": 1})
    world = FakeStreams(a=[CLUSTER, Silent("it sent nothing for 1.6 s")], b=[later])
    assert world.heard(4, A) == [connected(A), CLUSTER, connected(B, A, "it sent nothing for 1.6 s"), later]


def test_a_pinned_follower_retries_only_its_own_peer() -> None:
    """Goal: a pinned client asks only its own peer. While that does not answer, it reports this and tries again after a
    pause."""
    world = FakeStreams(a=[CLUSTER, Silent("broke")])
    heard = world.heard(4, A, pinned=True)
    assert heard[2:] == [Event(UNREACHABLE, {"failures": [[A, "connection refused"]]})] * 2
    assert world.asked == [A, A, A] and world.pauses == 1


def test_a_follower_tries_live_peers_before_dead_ones() -> None:
    """Goal: when its peer is lost, a client asks the peers known to be alive before those known to be dead."""
    nodes = [{"id": "b", "api_url": B, "state": "dead"}, {"id": "c", "api_url": C, "state": "alive"}]
    world = FakeStreams(a=[Event("cluster", {"nodes": nodes}), Silent("broke")], c=[Event("requests", {})])
    world.heard(4, A)
    assert world.asked == [A, C]


def test_a_follower_takes_a_machine_for_alive_while_one_of_its_peers_is() -> None:
    states = [(B, "dead"), (C, "alive"), (C, "dead")]
    nodes = [{"id": str(at), "api_url": url, "state": state} for at, (url, state) in enumerate(states)]
    world = FakeStreams(a=[Event("cluster", {"nodes": nodes}), Silent("broke")], c=[Event("requests", {})])
    world.heard(4, A)
    assert world.asked == [A, C]


def test_denied_is_raised_only_if_no_peer_accepts_the_credentials() -> None:
    """Goal: if every peer refuses the credentials, Denied is raised. A refusal by one peer alone is not final."""
    with pytest.raises(Denied):
        FakeStreams(a=[Denied("no")]).heard(9, A, B)
    world = FakeStreams(a=[Denied("no")], b=[CLUSTER])
    assert world.heard(2, A, B) == [connected(B), CLUSTER]


def test_an_https_follower_never_moves_to_a_plain_http_address() -> None:
    """Goal: a client that uses https never follows a plain http address that a peer names."""
    world = FakeStreams()
    world.told["https://h0:7401"] = [CLUSTER, Silent("broke")]
    heard = world.heard(3, "https://h0:7401")
    assert heard[-1].kind == UNREACHABLE and not {A, B} & set(world.asked)


def test_endpoints_are_kept_if_an_event_names_no_usable_address() -> None:
    """Goal: a client with many https endpoints keeps them if the peers name only plain http addresses."""
    urls = [f"https://h{number}:7401" for number in range(9)]
    world = FakeStreams()
    world.told[urls[0]], world.told[urls[1]] = [CLUSTER, Silent("broke")], [CLUSTER]
    assert world.heard(3, *urls)[-1] == connected(urls[1], urls[0], "broke")


def test_a_follower_pauses_if_all_streams_break_at_once() -> None:
    """Goal: if all peers break off their streams at once, the client pauses before it asks them again."""
    broken = [CLUSTER, Silent("broke")] * 20
    world = FakeStreams(a=list(broken), b=list(broken))
    world.heard(20, A, B)
    assert len(world.asked) == 10 and world.pauses >= 7


@given(st.data())
def test_the_parser_finds_the_same_events_however_the_stream_is_split(data: st.DataObject) -> None:
    """Goal: the parser finds the same events however the stream is cut into pieces, and skips comments."""
    told: list[tuple[str, Any]] = [
        ("cluster", {"a": [1, "ü"]}),
        ("log", {"message": "x: y"}),
        ("requests", {}),
    ]
    whole = b"retry: 2000\n\n:\n\n" + b"".join(
        f"event: {kind}\ndata: {json.dumps(what)}\n\n:\n\n".encode() for kind, what in told
    )
    cuts = sorted(data.draw(st.lists(st.integers(0, len(whole)), max_size=8)))
    parser = Parser()
    found = [
        event
        for start, end in zip([0, *cuts], [*cuts, len(whole)], strict=True)
        for event in parser.feed(whole[start:end])
    ]
    assert found == [Event(kind, what) for kind, what in told]


def test_malformed_streams_and_invalid_event_types_are_refused() -> None:
    """Goal: an answer that is not a stream of events raises Corrupt, and is not buffered without end. Invalid event types
    are refused before a request is sent."""
    with pytest.raises(Corrupt):
        list(Parser().feed(b"event: cluster\ndata: <html>\n\n"))
    parser = Parser()
    with pytest.raises(Corrupt):
        for _ in range(40):
            list(parser.feed(b"x" * (1 << 20)))
    with pytest.raises(Invalid):
        events_request(["a&b"])
