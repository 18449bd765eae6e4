"""Sums up the background workers: the state of each, and of each kind of worker over all peers. No I/O.

Peers send these sums. The terminal UI makes its own only for one peer, or for the workers that match a filter.

In the API's records, `worker` is the name of the kind, and `part` the fraction of its current pass that a worker has done.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.words import names

if TYPE_CHECKING:
    from peer.base.reports.records import (
        Failure,
        Severity,
        Work,
        Worker,
        WorkerFigures,
        WorkStanding,
    )

SEVERITIES: Final[Mapping[str, Severity]] = {
    "failing": URGENT,
    "paused": CAUTION,
    "unknown": CAUTION,
    "busy": FINE,
    "waiting": CAUTION,
    "idle": FINE,
}
"""The severity of each state of a worker. A group of workers has the first state here that any of them has."""
SHARED_QUEUE: Final = frozenset({"eviction"})
"""Workers whose queues hold the same items on every peer, and so must not be added up."""


def kind_of(workers: Sequence[Worker], failed: Sequence[Failure] = ()) -> Work:
    """Sum up the workers of one kind. `failed` are the peers that did not answer."""
    name, state = workers[0]["worker"], standing_of(workers)
    queues = [worker["queue"] for worker in workers if "queue" in worker]
    # The queue of garbage waits for its grace time. It has no estimate, and must not hide that of another peer's walk.
    walking = [worker for worker in workers if name == "garbage" and worker.get("part") is not None]
    return {
        "worker": name,
        **state,
        "queue": (max if name in SHARED_QUEUE else sum)(queues) if len(queues) == len(workers) else None,
        "part": min((part for worker in workers if (part := worker.get("part")) is not None), default=None),
        "left_s": left_s(walking or workers),
        "held_by": _obstacle(state["word"], workers, failed),
    }


def standing_of(workers: Iterable[Worker]) -> WorkStanding:
    states = set(map(_state, workers))
    state = next((state for state in SEVERITIES if state in states), "unknown")
    return {"word": state, "look": SEVERITIES[state]}


def left_s(workers: Iterable[WorkerFigures]) -> float | None:
    """Seconds until all these workers are done. None if none has work, or if one that has work gives no estimate."""
    with_work = (
        worker for worker in workers if worker.get("queue") or worker.get("part") or worker.get("left_s")
    )
    estimates = [worker.get("left_s") for worker in with_work]
    known = [estimate for estimate in estimates if estimate is not None]
    return max(known, default=None) if len(known) == len(estimates) else None


def _state(worker: Worker) -> str:
    """The worker's state. A reported "idle" is corrected if work is left, since workers also report it between steps."""
    if (state := worker.get("state")) != "idle":
        return state if state in SEVERITIES else "unknown"
    if worker.get("part") is not None or worker.get("left_s"):
        return "busy"
    return "waiting" if worker.get("queue") else "idle"


def _obstacle(state: str, workers: Sequence[Worker], failed: Sequence[Failure]) -> str:
    """A sentence on what stops or slows the workers; "" if nothing does."""
    in_state = [worker for worker in workers if _state(worker) == state]
    if state == "failing":
        return f"{in_state[0]['node']['name']}: {in_state[0]['last_error']}. It tries again by itself."
    if state == "paused":
        everywhere = len(in_state) == len(workers) > 1 and not failed
        return f"Paused on {'all peers' if everywhere else names([worker['node']['name'] for worker in in_state])}."
    if state == "waiting" and failed:
        return f"Waits for {names([failure['node'] for failure in failed])}."
    limits = dict.fromkeys(limit for worker in workers if (limit := worker.get("slowed_by")))
    return f"Slowed by {', and by '.join(limits)}." if limits else ""
