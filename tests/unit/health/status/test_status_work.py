"""The judgements of background workers, and of what a change of the ring leaves."""

from typing import Any

import pytest

from peer.health.status.placement.outlook import with_outlook
from peer.health.status.standing import with_standing
from peer.health.status.workers import with_states


def worker(peer: str, state: str = "idle", **figures: Any) -> Any:
    return {"worker": "hints", "node": {"id": peer, "name": peer}, "state": state, "queue": 0} | figures


def kind(*workers: Any, silent: str = "") -> Any:
    failed: Any = [{"node": peer, "message": "it did not answer"} for peer in silent]
    (found,) = with_states(list(workers), failed)["kinds"]
    return found


@pytest.mark.parametrize(
    ("other", "silent", "word", "look", "held_by"),
    [
        (worker("b"), "c", "idle", "fine", ""),
        (worker("b", part=0.0), "", "busy", "fine", ""),
        (worker("b", "busy", slowed_by="clients"), "c", "busy", "fine", "Slowed by clients."),
        (worker("b", queue=3), "", "waiting", "mind", ""),
        (worker("b", queue=3), "cd", "waiting", "mind", "Waits for c and d."),
        (worker("b", "paused"), "", "paused", "mind", "Paused on b."),
        (worker("b", "failing", last_error="no room"), "", "failing", "act", "b: no room. It tries again by itself."),
        (worker("b", "of a later version"), "", "unknown", "mind", ""),
    ],
)  # fmt: skip
def test_a_kind_of_work_is_as_bad_as_its_worst_worker_and_says_what_holds_it_back(
    other: Any, silent: str, word: str, look: str, held_by: str
) -> None:
    found = kind(worker("a"), other, silent=silent)
    assert (found["word"], found["look"], found["held_by"]) == (word, look, held_by)


def test_work_is_paused_on_all_peers_only_if_all_have_said_so() -> None:
    both = worker("a", "paused"), worker("b", "paused")
    assert kind(*both)["held_by"] == "Paused on all peers."
    assert kind(*both, silent="c")["held_by"] == "Paused on a and b."


def test_the_slowest_peer_gives_the_time_left_and_one_without_progress_makes_it_unknown() -> None:
    quick, slow = (
        worker("a", "busy", queue=1, left_s=2.0, part=0.9),
        worker("b", "busy", left_s=9.0, part=0.1),
    )
    found = kind(quick, slow, worker("c"))
    assert (found["left_s"], found["part"]) == (9.0, 0.1)
    assert kind(quick, slow, worker("c", queue=1))["left_s"] is None


def test_queues_are_added_up_unless_all_peers_count_the_same_items() -> None:
    assert kind(worker("a", queue=1), worker("b", queue=1))["queue"] == 2
    assert kind(*(worker(peer, queue=1, worker="eviction") for peer in "ab"))["queue"] == 1


@pytest.mark.parametrize(
    ("gain", "overfull"), [(50, ""), (51, "b has no room for that. Add a peer first, or free space.")]
)
def test_a_plan_names_the_peer_that_it_would_overfill(gain: int, overfull: str) -> None:
    facts: Any = [
        {"id": name, "name": name, "state": "alive", "used_bytes": used, "capacity_bytes": 100}
        for name, used in (("a", 10), ("b", 50), ("c", None), ("d", 99))
    ]
    change: Any = {"nodes": [{"id": name, "bytes": gain} for name in "abc"]}
    assert with_outlook(change, [with_standing(one) for one in facts], 3, leaving="d")["outlook"] == {
        "fills": {"a": (10 + gain) / 100, "b": (50 + gain) / 100},
        "overfull": overfull,
        "afterwards": "Afterwards 3 peers keep 3 copies of everything, of which 1 may fail.",
    }
