"""Notes the machines whose memory cannot cache the databases on their hard disks."""

from collections.abc import Sequence

from atoll.base.display import size_text
from peer.base.memory import MB, Budget
from peer.base.reports.records import Reason
from peer.base.reports.report import CacheReport
from peer.health.status.members import Snapshot
from peer.storage.rowcache import MEMORY_PART

NOTABLE_BYTES = 100 * MB
"""If smaller databases do not fit, the machine lacks memory for its peers, and `Budget.warnings` says so."""


def memory_notes(snapshot: Snapshot) -> list[Reason]:
    # Several machines can share a zone.
    machines: dict[tuple[str, str], dict[str, CacheReport]] = {}
    for peer in snapshot.answering:
        info = snapshot.info(peer.id)
        if "cache" in info:
            machine = info["machine"]["supervisor"] if "machine" in info else peer.host
            machines.setdefault((peer.zone, machine), {})[peer.id] = info["cache"]
    notes: list[Reason] = []
    for (zone, _), reports in sorted(machines.items()):
        if text := _shortage(list(reports.values()), is_service=zone in snapshot.setup_machines):
            name = ", ".join(snapshot.display_names(reports))
            notes.append({"code": "databases_outgrow_memory", "message": f"The databases of {name} {text}"})
    return notes


def _shortage(peers: Sequence[CacheReport], *, is_service: bool) -> str:
    sizes = [peer["database_bytes"] for peer in peers]
    budget = Budget(min(peer["memory_bytes"] for peer in peers), len(peers))
    needed = budget.least_bytes + max(sum(sizes), MEMORY_PART * max(sizes))
    if sum(sizes) < NOTABLE_BYTES or needed <= budget.memory_bytes:
        return ""
    advised_gib = -(-needed * 11 // (10 << 30))  # a tenth more, because the kernel keeps some; rounded up
    how = (
        "run `sudo atoll setup --rows DIR` there"
        if is_service
        else "restart `atoll serve` with `--rows DIR --yes`"
    )
    return (
        f"take {size_text(sum(sizes))}, too much to cache beside Atoll in {size_text(budget.memory_bytes)} of memory."
        f" On hard disks, that slows requests and repairs. Restart Atoll with {advised_gib} GiB of memory, or move them"
        f" to an SSD: {how}. With fewer than three machines, DIR must be on a mirror; declare that first with"
        " `touch DIR/mirrored`."
    )
