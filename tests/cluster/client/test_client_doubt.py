"""Goal: a client never reports "nothing changed" for a write that one of its attempts may have applied."""

import io
from collections.abc import Iterator
from typing import Any

import pytest

from atoll.client import (
    Client,
    Deleted,
    Denied,
    Full,
    Invalid,
    NotFound,
    Unavailable,
    UnknownOutcome,
)
from atoll.client.methods.cluster import ClusterOperations
from atoll.client.methods.deletions import Deletions
from atoll.client.methods.people import AccountOperations
from atoll.client.protocol import calls
from atoll.client.protocol.attempts import AttemptError, Fate
from atoll.client.protocol.calls import Call
from atoll.client.protocol.core import Core
from atoll.client.protocol.once import once
from atoll.client.protocol.wire import Repeat
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster, with_box

cluster = pytest.fixture(with_box)


@pytest.fixture
def client(kind: Any, cluster: FakeCluster) -> Iterator[Client]:
    with kind(
        cluster.urls[0], access_key=ACCESS_KEY, secret_key=SECRET_KEY, pin=True, patience_s=60
    ) as opened:
        yield opened


@pytest.mark.parametrize("fault", ["lose-answer", "unknown"])
def test_a_refused_retry_leaves_the_outcome_unknown(client: Client, cluster: FakeCluster, fault: str) -> None:
    """Goal: the refusal of a retry is the cause of an UnknownOutcome, because the first attempt has stored the object."""
    cluster.peers[0].plan(fault, "early-403")
    with pytest.raises(UnknownOutcome, match=r"^put box/k: an earlier attempt .*\(refused before") as raised:
        client.put("box", "k", b"x")
    assert isinstance(raised.value.__cause__, Denied) and "k" in cluster.buckets["box"]


def test_a_move_whose_retry_finds_no_source_has_an_unknown_outcome(
    client: Client, cluster: FakeCluster
) -> None:
    """Goal: a move whose retry finds no source does not raise NotFound, because the first attempt has moved it."""
    client.put("box", "from", b"x")
    cluster.peers[0].plan("lose-answer")
    with pytest.raises(UnknownOutcome):
        client.move("box", "from", "box", "to")
    assert list(cluster.buckets["box"]) == ["to"]


def test_a_refusal_is_raised_unchanged_if_no_earlier_attempt_may_have_written(
    client: Client, cluster: FakeCluster
) -> None:
    """Goal: a refusal is raised as it is after a 503, which changed nothing, and after the lost answer to a read."""
    cluster.peers[0].plan("503", "early-403")
    with pytest.raises(Denied):
        client.put("box", "k", b"x")
    cluster.peers[0].plan("drop")
    with pytest.raises(NotFound):
        client.stat("box", "k")


def test_a_file_that_shrinks_before_the_retry_leaves_the_outcome_unknown(
    client: Client, cluster: FakeCluster
) -> None:
    """Goal: if the body cannot be read for the retry, the error does not claim that nothing was stored."""
    file = io.BytesIO(b"abc")

    def shrink(moved: int) -> None:
        if moved < 0:
            file.truncate(1)

    cluster.peers[0].plan("lose-answer")
    with pytest.raises(UnknownOutcome) as raised:
        client.put("box", "k", file, progress=shrink)
    assert isinstance(raised.value.__cause__, Invalid) and "nothing was stored" not in str(raised.value)
    assert cluster.buckets["box"]["k"].data == b"abc"


def test_a_key_refused_in_a_retry_of_delete_many_has_an_unknown_outcome(
    client: Client, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: if the retry of a deletion of many objects is refused for one, the outcome for that one is unknown."""
    monkeypatch.setattr(
        Deletions, "_result", lambda _, entry: Deleted("box", entry["key"], error=Full("no room"))
    )
    assert [type(one.error) for one in client.delete_many("box", ["k"])] == [Full]
    cluster.peers[0].plan("lose-answer")
    assert [type(one.error) for one in client.delete_many("box", ["k"])] == [UnknownOutcome]


def test_only_a_success_resolves_the_unknown_outcome_of_a_key_in_delete_many() -> None:
    """Goal: after UnknownOutcome for one object, only a success makes its outcome known. Others are not affected."""
    page = Deletions("box", ["a", "b", "c"])
    doubt, busy, full = UnknownOutcome("maybe"), Unavailable("busy"), Full("no room")
    for errors in ((doubt, doubt, busy), (busy, busy, busy), (full, None, full)):
        page.take([Deleted("box", key, error=error) for key, error in zip("abc", errors, strict=True)])
    assert [type(one.error) for one in page.results] == [UnknownOutcome, type(None), Full]


def test_the_plan_of_a_ring_change_is_retried_like_a_read() -> None:
    """Goal: the plan of a change of the ring changes nothing, so it is repeated like a read."""
    assert ClusterOperations.set_replicas.make(None, 3, plan=True).request.repeat is Repeat.FREELY
    assert ClusterOperations.set_replicas.make(None, 3).request.repeat is Repeat.ONCE


def test_an_abort_of_a_ring_change_is_not_retried_after_a_lost_answer() -> None:
    """Goal: a retry cannot cancel the next change, such as the join that began after the first attempt's abort."""
    assert ClusterOperations.abort_change.make(None).request.repeat is Repeat.ONCE


def test_a_sign_out_whose_retry_is_denied_succeeds_unless_it_is_for_all_sessions() -> None:
    """Goal: if the retry of a sign-out is denied, this session has ended. Whether the user's others have is unknown."""

    def retry_is_denied(*, everywhere: bool) -> None:
        core, call = (
            Core("127.0.0.1", None, None, pin=True),
            AccountOperations.sign_out.make(None, everywhere=everywhere),
        )
        attempts = core.attempts(call.request)
        attempts.pick()
        attempts.failed(AttemptError(Fate.LOST, ConnectionResetError()))
        try:
            core.judge(call, 401, {}, b"", attempts)
        except Denied as refusal:
            attempts.raise_if_in_doubt(refusal)
            raise

    retry_is_denied(everywhere=False)
    with pytest.raises(UnknownOutcome):
        retry_is_denied(everywhere=True)


@pytest.mark.parametrize("answered", range(3))
def test_a_write_that_is_sent_only_once_goes_to_a_peer_that_has_just_answered(answered: int) -> None:
    """Goal: ONCE-1 does not make such a write wait for a peer that hangs."""
    urls = [f"http://peer-{number}:1" for number in range(3)]
    core = Core(urls, None, None, pin=False)
    steps = once(calls.remove("/v1/users/ann", "delete user ann"), core.book)
    probe = next(steps)
    assert isinstance(probe, Call) and core.attempts(probe.request).may_give_up
    core.book.done(urls[answered], worked=True)
    write = steps.send(None)
    assert isinstance(write, Call) and core.attempts(write.request).pick() == urls[answered]
