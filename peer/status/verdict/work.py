"""Judges the background workers: how each is doing, and each kind of them over all peers. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from peer.base.words import names
from peer.status.node_status import ACT, FINE, MIND

if TYPE_CHECKING:
    from peer.reports.records import Failure, Look, Work, Worker, WorkerFigures, Workers, WorkStanding

LOOKS: Final[Mapping[str, Look]] = {
    "failing": ACT,
    "paused": MIND,
    "unknown": MIND,
    "busy": FINE,
    "waiting": MIND,
    "idle": FINE,
}
"""The words for a worker. Of several workers, the word that stands first here counts."""
SHARED_QUEUE: Final = frozenset({"eviction"})
"""Workers whose queues hold the same items on every peer, so that they are not added up."""


def judged(answer: Workers) -> Workers:
    """The answer with each worker's `standing`, and with `kinds`. Those that it has already are kept."""
    if "kinds" in answer and all("standing" in one for one in answer["workers"]):
        return answer
    workers: list[Worker] = [{"standing": standing_of([one]), **one} for one in answer["workers"]]
    kinds: dict[str, list[Worker]] = {}
    for one in workers:
        kinds.setdefault(one["worker"], []).append(one)
    return {
        "kinds": [kind_of(ones, answer["failed"]) for ones in kinds.values()],
        **answer,
        "workers": workers,
    }


def kind_of(workers: Sequence[Worker], failed: Sequence[Failure] = ()) -> Work:
    """Workers of one kind, taken together. `failed`: the peers that did not answer."""
    name, standing = workers[0]["worker"], standing_of(workers)
    queues = [one["queue"] for one in workers if "queue" in one]
    return {
        "worker": name,
        **standing,
        "queue": (max if name in SHARED_QUEUE else sum)(queues) if len(queues) == len(workers) else None,
        "part": min((part for one in workers if (part := one.get("part")) is not None), default=None),
        "left_s": left_s(workers),
        "held_by": _held_by(standing["word"], workers, failed),
    }


def standing_of(workers: Iterable[Worker]) -> WorkStanding:
    words = set(map(_word, workers))
    word = next((word for word in LOOKS if word in words), "unknown")
    return {"word": word, "look": LOOKS[word]}


def left_s(workers: Iterable[WorkerFigures]) -> float | None:
    """Seconds until all these workers are done. None if none has work, or if one with work makes no progress."""
    times = [one.get("left_s") for one in workers if one.get("queue") or one.get("part") or one.get("left_s")]
    return None if None in times else max((time or 0.0 for time in times), default=None)


def _word(worker: Worker) -> str:
    """A worker that rests between two steps calls itself idle, although its pass or its queue is not finished."""
    if (state := worker.get("state")) != "idle":
        return state if state in LOOKS else "unknown"
    advances = worker.get("part") is not None or worker.get("left_s")
    return "busy" if advances else "waiting" if worker.get("queue") else "idle"


def _held_by(word: str, workers: Sequence[Worker], failed: Sequence[Failure]) -> str:
    such = [one for one in workers if _word(one) == word]
    if word == "failing":
        return f"{such[0]['node']['name']}: {such[0]['last_error']}. It tries again by itself."
    if word == "paused":
        everywhere = len(such) == len(workers) > 1 and not failed
        return f"Paused on {'all peers' if everywhere else names([one['node']['name'] for one in such])}."
    if word == "waiting" and failed:
        return f"Waits for {names([one['node'] for one in failed])}."
    brakes = dict.fromkeys(brake for one in workers if (brake := one.get("slowed_by")))
    return f"Slowed by {', and by '.join(brakes)}." if brakes else ""
