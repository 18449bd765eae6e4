"""Background repairs of a peer, and the copies that it still lacks."""

from peer.base.jobs.workers import Status
from peer.base.reports.report import HealingReport
from peer.gateway.metrics import coding
from peer.gateway.metrics.families import Families, counter, counters, gauge, gauges
from peer.replication.chunks.coordinator import Chunks
from peer.replication.healing.service import Healing
from peer.replication.hints import Hints
from peer.replication.replica import Replica

HINTS = ("kept", "delivered", "dropped")


def families(replica: Replica, chunks: Chunks, healing: Healing) -> Families:
    """Metrics of background workers, hints, missing copies, and operations on registers and chunks."""
    yield from of_workers(healing.workers.statuses())
    yield from _hints(chunks.hints)
    told = healing.info()
    yield counter(
        "atoll_read_repairs",
        "Stale rows of metadata, and missing or damaged chunks, that were repaired because of a read.",
        told["read_repairs"]["count"],
    )
    yield from _lacking(told)
    yield from coding.of_peer(told)
    for part, counts in (
        ("register", replica.registers.counts),
        ("scan", replica.scans.counts),
        ("chunk", chunks.counts),
        ("copy", chunks.store.counts),
        ("fragment", chunks.store.fragments.counts),
    ):
        counted = {name: count for name, count in counts.items() if not name.endswith("_bytes")}
        yield counters(f"atoll_{part}_events", _EVENTS[part], ["event"], counted)
    yield counter(
        "atoll_copy_removed_bytes",
        "Bytes of chunks that this peer deleted.",
        chunks.store.counts["removed_bytes"],
    )


_EVENTS = {
    "register": "What this peer did as the coordinator of reads and changes of metadata.",
    "scan": "What this peer did as the coordinator of listings.",
    "chunk": "What this peer did as the coordinator of reads and writes of chunks.",
    "copy": "What happened to the copies of chunks that this peer holds.",
    "fragment": "What happened to the fragments that this peer holds.",
}


def of_workers(statuses: list[Status]) -> Families:
    """The families about this peer's background workers."""
    for family, name, text, field in (
        (gauges, "queue_items", "Items that wait for a worker, as far as they are known.", "queue"),
        (
            gauges,
            "oldest_item_age_seconds",
            "Age of the oldest item that waits; 0 when none does.",
            "oldest_s",
        ),
        (counters, "items", "Items a worker has finished.", "done"),
        (counters, "moved_bytes", "Bytes a worker has moved.", "bytes"),
    ):
        numbers = {one.name: getattr(one, field) or 0 for one in statuses}
        yield family(f"atoll_worker_{name}", text, ["worker"], numbers)
    for state, text in (
        ("failing", "1 while a worker's last step has failed; it is tried again by itself."),
        ("paused", "1 while an operator has paused a worker."),
    ):
        numbers = {one.name: float(one.state == state) for one in statuses}
        yield gauges(f"atoll_worker_{state}", text, ["worker"], numbers)


def _hints(hints: Hints) -> Families:
    """Metrics of the hints that this peer keeps for owners that missed a change."""
    owing = hints.owing()
    yield gauge(
        "atoll_hints_waiting",
        "Hints: changes that missed an owner and are kept here for it.",
        sum(owing.values()),
    )
    yield gauge("atoll_hints_targets", "Members for which hints are kept here.", len(owing))
    yield counters(
        "atoll_hints", "Hints kept, delivered, and dropped for lack of room.", ["event"],
        {name: hints.counts.get(name, 0) for name in HINTS},
    )  # fmt: skip


def _lacking(told: HealingReport) -> Families:
    """The families about what this peer has still to repair, and the objects it holds."""
    yield gauge(
        "atoll_repair_behind",
        "1 while this peer may lack what was written when it was away.",
        float(told["behind"]),
    )
    yield gauge(
        "atoll_repair_recovering",
        "1 while this peer merges what the survivors of a lost majority hold, and votes on nothing.",
        float(told["recovering"]),
    )
    yield gauge(
        "atoll_repair_merging_partitions",
        "Partitions whose registers this peer still has to merge, as their new owner.",
        told["merging"],
    )
    yield gauge(
        "atoll_repair_fetching_partitions",
        "Partitions whose chunks this peer still has to fetch.",
        told["fetching"],
    )
    yield gauge(
        "atoll_repair_missing_chunks", "Chunks that no owner could give when last asked.", told["missing"]
    )
    yield gauge(
        "atoll_repair_damaged_chunks",
        "Chunks of which this peer has only a damaged copy or fragment, or none.",
        told["damaged"],
    )
    yield gauge("atoll_repair_damaged_rows", "Damaged rows of metadata on this peer.", told["damaged_rows"])
    yield gauge(
        "atoll_objects_held",
        "Objects whose metadata this peer holds, of the partitions counted so far.",
        told["objects"],
    )
    yield gauge(
        "atoll_repair_compared_age_seconds",
        "How old the last comparison with all other owners is; NaN before the first.",
        told["compared_s"] if told["compared_s"] is not None else float("nan"),
    )
