"""Goal: a client notices a silent peer within about a second, and repeats that peer's requests elsewhere."""

import asyncio
import threading
from random import Random
from typing import Any

import pytest

from atoll.client import AsyncClient, Client, UnknownOutcome
from atoll.client.protocol.attempts import AttemptError, Attempts, Fate
from atoll.client.protocol.peers import PeerBook
from atoll.client.protocol.pulse import AGAIN_S, PROBE, PROBE_S, SILENT_AGAIN, SILENT_S, Pulse, Waiting
from atoll.client.protocol.wire import Repeat, Request
from tests.support.api.fake_api import FakeCluster, fake_cluster, with_box
from tests.support.client.adapter import BlockingAsyncClient
from tests.support.client.tools import BIG, Clock, open_client
from tests.support.waiting import wait_until

URLS = [f"http://h{i}:7401" for i in range(3)]


class Watched:
    """A `Pulse` on virtual time, and the requests that it gave up."""

    def __init__(self, urls: list[str] = URLS) -> None:
        self.clock = Clock()
        self.book = PeerBook(urls, pinned=False, clock=self.clock, rng=Random(1))
        self.pulse = Pulse(self.book, self.clock)
        self.given_up: list[Waiting] = []

    def begin(self, url: str, *, may: bool = True) -> Waiting:
        """Begin to wait for an answer of this peer. `may` says whether the request may be given up."""
        waiting = self.pulse.begin(url, lambda: may)
        waiting.give_up = lambda: self.given_up.append(waiting)
        return waiting

    def after(self, seconds: float) -> list[str]:
        """Let so many seconds pass, and look which peers are silent."""
        self.clock.now += seconds
        return self.pulse.check()

    def miss(self, url: str) -> list[str]:
        """Let a probe time out; return what `check` wants to probe next."""
        self.clock.now += PROBE_S
        self.pulse.probed(url, alive=False)
        return self.pulse.check()


def test_requests_to_a_silent_peer_are_given_up_within_a_second() -> None:
    """Goal: if a peer is silent and a probe gets no answer, all its requests are given up within a second, and later ones go
    to other peers."""
    watched = Watched()
    first, second = watched.begin(URLS[0]), watched.begin(URLS[0])
    assert watched.after(SILENT_S / 2) == []
    assert watched.after(SILENT_S / 2) == [URLS[0]]
    assert watched.after(0.0) == [], "one probe at a time"
    fresh = watched.begin(URLS[0])
    elsewhere = watched.begin(URLS[1])
    watched.miss(URLS[0])
    assert set(watched.given_up) == {first, second, fresh} and elsewhere not in watched.given_up
    assert watched.clock.now <= 1.0 + 1e-9
    assert URLS[0] not in watched.book.promising()
    assert {watched.book.pick() for _ in range(20)} == set(URLS[1:])
    late = watched.begin(URLS[0])
    watched.after(SILENT_S * 1.1)
    assert late in watched.given_up, "a peer known to be silent gets no second probe before it is left"


def test_a_forked_process_forgets_which_peers_were_silent() -> None:
    """Goal: a forked process, which does not continue its parent's probes, uses a peer again that was silent."""
    watched = Watched()
    watched.miss(URLS[0])
    assert URLS[0] not in watched.book.promising()
    watched.book._begin_anew()
    watched.pulse._begin_anew()
    assert {watched.book.pick() for _ in URLS} == set(URLS)


def test_a_peer_that_sends_bytes_or_answers_its_probe_keeps_its_requests() -> None:
    """Goal: a peer that sends anything is not probed. One that answers its probe keeps its requests."""
    watched = Watched()
    slow, other = watched.begin(URLS[0]), watched.begin(URLS[0])
    for _ in range(20):
        assert watched.after(SILENT_S / 2) == []
        other.moved()
    other.end()
    assert watched.after(SILENT_S) == [URLS[0]]
    watched.pulse.probed(URLS[0], alive=True)
    assert watched.after(AGAIN_S / 2) == [] and watched.given_up == []
    assert watched.after(AGAIN_S / 2) == [URLS[0]], "it is looked at again while the request still waits"
    slow.end()
    watched.pulse.probed(URLS[0], alive=True)
    assert watched.after(100.0) == [] and watched.pulse.idle


def test_a_request_paused_by_the_program_causes_no_probe() -> None:
    """Goal: a download that the program does not read, or an upload without data to send, does not make its peer count as
    silent."""
    watched = Watched()
    waiting = watched.begin(URLS[0])
    waiting.rest()
    assert watched.after(100.0) == []
    waiting.expect()
    assert watched.after(SILENT_S) == [URLS[0]]


def test_requests_are_not_given_up_while_no_other_peer_answers() -> None:
    """Goal: requests are not given up if there is one peer alone, or if all peers are silent."""
    alone = Watched(URLS[:1])
    alone.begin(URLS[0])
    alone.after(SILENT_S)
    alone.miss(URLS[0])
    assert alone.given_up == []
    watched = Watched()
    for url in URLS:
        watched.begin(url)
    assert watched.after(SILENT_S) == URLS
    watched.clock.now += PROBE_S
    for url in URLS:
        watched.pulse.probed(url, alive=False)
    watched.pulse.check()
    assert watched.given_up == [] and watched.book.promising() == set(URLS)
    watched.pulse.probed(URLS[2], alive=True)
    watched.pulse.check()
    assert [one.url for one in watched.given_up] == URLS[:2]


def test_what_cannot_be_repeated_is_not_given_up() -> None:
    """Goal: a conditional request, or one that has already lost two answers, is not given up."""
    watched = Watched()
    kept = watched.begin(URLS[0], may=False)
    watched.after(SILENT_S)
    watched.miss(URLS[0])
    assert kept not in watched.given_up
    for repeat, allowed in ((Repeat.NEVER, 0), (Repeat.SAME_RESULT, 2), (Repeat.FREELY, 2)):
        request = Request("PUT", "/x", "put b/x", repeat)
        attempts = Attempts(watched.book, request, clock=watched.clock, rng=Random(2))
        for number in range(3):
            attempts.pick()
            assert attempts.may_give_up is (number < allowed)
            if repeat is Repeat.NEVER:
                break
            attempts.failed(AttemptError(Fate.LOST, TimeoutError()))


def test_a_silent_peer_is_probed_with_backoff_and_used_again_once_it_answers() -> None:
    """Goal: while there are requests, a silent peer is probed at growing intervals. It is used again as soon as it
    answers."""
    watched = Watched()
    waiting = watched.begin(URLS[0])
    watched.after(SILENT_S)
    watched.miss(URLS[0])
    waiting.end()
    assert watched.pulse.idle, "nobody looks while nothing is asked"
    watched.begin(URLS[1]).rest()
    pause_s = SILENT_AGAIN.first_s
    while pause_s < SILENT_AGAIN.most_s:
        assert watched.after(pause_s * 0.9) == []
        assert watched.after(pause_s * 0.2) == [URLS[0]]
        watched.miss(URLS[0])
        pause_s *= 2
    assert watched.after(SILENT_AGAIN.most_s * 1.1) == [URLS[0]]
    watched.pulse.probed(URLS[0], alive=True)
    assert watched.book.promising() == set(URLS)
    assert URLS[0] in {watched.book.pick() for _ in range(3)}


def test_a_late_answer_makes_a_silent_peer_usable_without_a_probe() -> None:
    """Goal: if a silent peer answers a request that was not given up, it is used again without a probe."""
    watched = Watched()
    kept = watched.begin(URLS[0], may=False)
    watched.after(SILENT_S)
    watched.miss(URLS[0])
    assert URLS[0] not in watched.book.promising()
    kept.rest()
    assert URLS[0] in watched.book.promising()


# --- both clients, on sockets


cluster = pytest.fixture(with_box)


def in_time(act: Any) -> Any:
    """Return the result of `act`. Fail after 20 s, less than a request waits for a single peer."""
    done: list[Any] = []
    thread = threading.Thread(target=lambda: done.append(act()), daemon=True)
    thread.start()
    thread.join(20.0)
    assert done, "it waits for a silent peer"
    return done[0]


def test_puts_and_gets_fail_over_from_frozen_peers(kind: Any, cluster: FakeCluster) -> None:
    """Goal: if two of three peers freeze, running and new requests succeed at the third."""
    with open_client(kind, cluster, patience_s=20.0) as client:
        client.put("box", "k", BIG)
        for peer in cluster.peers[1:]:
            peer.freeze()
        for number in range(6):
            assert in_time(lambda number=number: client.put("box", f"k{number}", BIG)).size == len(BIG)
            assert in_time(lambda: client.get("box", "k").read()) == BIG
        for peer in cluster.peers[1:]:
            peer.thaw()
        for _ in range(6):
            assert client.stat("box", "k").size == len(BIG)


def test_a_write_carries_one_id_wherever_it_is_sent(kind: Any, cluster: FakeCluster) -> None:
    """Goal: all attempts of one write carry the same operation id, and each write has its own."""
    with open_client(kind, cluster, patience_s=20.0) as client:
        for peer in cluster.peers:
            peer.plan("lose-answer")
        client.put("box", "k", b"1")
        client.delete("box", "k")
        client.put("box", "k", b"2")
    ids = cluster.operations
    assert len(ids) == 6 and len(set(ids[:4])) == 1 and len(set(ids)) == 3


def test_a_download_resumes_elsewhere_if_its_peer_freezes_mid_body(kind: Any, cluster: FakeCluster) -> None:
    """Goal: if a peer freezes during a download, the rest comes from another peer."""
    with open_client(kind, cluster, patience_s=20.0) as client:
        client.put("box", "k", BIG)
        for peer in cluster.peers[:2]:
            peer.plan("freeze-body")
        for _ in range(4):
            assert in_time(lambda: client.get("box", "k").read()) == BIG


def test_a_conditional_put_to_a_frozen_peer_is_not_sent_twice(kind: Any, cluster: FakeCluster) -> None:
    """Goal: a conditional put to a frozen peer is sent once, and raises UnknownOutcome when that peer dies."""
    with open_client(kind, cluster, patience_s=20.0) as client:
        client.stat("box", client.put("box", "k", b"1").key)
        for peer in cluster.peers:
            peer.plan("freeze")

        def put() -> None:
            with pytest.raises(UnknownOutcome):
                client.put("box", "once", b"2", if_none_match="*")

        thread = threading.Thread(target=put, daemon=True)
        thread.start()
        wait_until(lambda: any(not peer.thawed.is_set() for peer in cluster.peers), "the put has come", 20.0)
        frozen = [peer for peer in cluster.peers if not peer.thawed.is_set()]
        frozen[0].kill()
        thread.join(20.0)
        assert not thread.is_alive()
        assert sum(method == "PUT" and "once" in path for method, path in cluster.seen) == 1


def test_a_probe_is_sent_although_all_connections_are_busy(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the asynchronous client can send a probe although requests occupy all its connections."""
    monkeypatch.setattr("atoll.client.aio.CONNECTIONS", 1)
    with open_client(BlockingAsyncClient, cluster, patience_s=60.0) as client:
        client.put("box", "k", b"1")
        for peer in cluster.peers:
            peer.plan("freeze")
        thread = threading.Thread(
            target=lambda: client.put("box", "once", b"2", if_none_match="*"), daemon=True
        )
        thread.start()
        wait_until(lambda: ("GET", "/health") in cluster.seen, "a probe has come", 20.0)
        for peer in cluster.peers:
            peer.faults.clear()
            peer.thaw()
        thread.join(60.0)
        assert not thread.is_alive()


def test_a_peer_that_left_the_cluster_is_probed_no_more() -> None:
    """Goal (PULSE-3): a silent peer that has left the cluster is forgotten and no longer probed."""
    watched = Watched()
    waiting = watched.begin(URLS[0])
    watched.after(SILENT_S)
    watched.miss(URLS[0])
    waiting.end()
    watched.begin(URLS[1]).rest()
    gone = watched.book._peers
    del gone[URLS[0]]
    assert watched.after(SILENT_AGAIN.most_s) == [] and watched.after(SILENT_AGAIN.most_s) == []
    assert list(watched.pulse._peers) == [URLS[1]]


def test_a_failed_attempt_is_no_longer_watched_for_silence() -> None:
    """Goal: when an attempt fails, the pulse stops watching it, so that it cannot break off something that no longer
    exists."""

    async def scenario() -> None:
        with fake_cluster() as cluster:
            async with AsyncClient([peer.url for peer in cluster.peers], patience_s=5.0) as client:
                core = client._core
                waiting = core.waiting(URLS[0], core.attempts(PROBE, ()))
                with pytest.raises(AttemptError):
                    await client.send("http://127.0.0.1:1", PROBE, waiting)
                assert core.pulse.idle

    asyncio.run(scenario())


def test_the_watcher_thread_ends_when_the_client_is_idle(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the thread that looks for silent peers ends when there are no requests, also after a later request."""
    monkeypatch.setattr("atoll.client.network.watching.IDLE_S", 0.05)
    client = open_client(Client, cluster)
    for _ in range(2):
        client.put("box", "k", BIG)
        watcher = client._watcher
        wait_until(lambda watcher=watcher: watcher._thread is None, "the thread has ended", 20.0)
    client.close()
