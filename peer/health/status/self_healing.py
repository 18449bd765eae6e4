"""Sums up and words the four ways in which the cluster heals itself, for `atoll top` and the web UI. No I/O.

Totals come from each member's last report, however old, so they stay while a member is away. A member's share begins at
0 when it restarts. What waits or happens now comes only from living members.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from peer.base.reports.node_status import CAUTION, FINE, LIVING
from peer.base.reports.records import Mechanism, Node
from peer.base.reports.report import HealingReport, Report, TallyReport, WorkerReport
from peer.base.times import SECOND_US
from peer.base.words import counted, seconds_text

RECENT_S: Final = 5.0
"""A mechanism counts as active for this long after a repair."""
MAX_NAMES: Final = 17
"""Names that take more characters are replaced by their number, so that a text fits its column."""


class _Peer(NamedTuple):
    name: str
    is_living: bool
    healing: HealingReport


class _Total(NamedTuple):
    """The sum of one tally over all peers."""

    done: int
    ago_s: float

    @property
    def is_recent(self) -> bool:
        return bool(self.done) and self.ago_s < RECENT_S

    def text(self, singular: str, plural: str) -> str:
        """As in "5 stale copies, the last 3 s ago"."""
        if not self.done:
            return "none so far"
        if self.ago_s < 10:
            whole_s = max(1, round(self.ago_s))  # no fractions, and never "0 s ago"
            ago = f"{whole_s} s"
        else:
            ago = seconds_text(self.ago_s)
        if self.done == 1:
            return f"1 {singular}, {ago} ago"
        return f"{self.done:,} {plural}, the last {ago} ago"


def mechanisms(nodes: Sequence[Node], reports: Mapping[str, Report], now_us: int) -> list[Mechanism]:
    """Hinted handoff, read repair, anti-entropy and moving data. `reports` has the members' last reports by id."""
    peers = [
        _Peer(node["name"], _is_living(node), reports[node["id"]]["healing"])
        for node in nodes
        if "healing" in reports.get(node["id"], {})
    ]
    return [
        _hinted_handoff(peers, nodes, hints_by_target(nodes, reports)),
        _read_repair(peers, now_us),
        _anti_entropy(peers, now_us),
        _moving_data(peers, _moving_partitions(nodes, reports), now_us),
    ]


def hints_by_target(nodes: Sequence[Node], reports: Mapping[str, Report]) -> Counter[str]:
    """The number of hints that the living members keep, by the id of the member that missed the writes."""
    hints: Counter[str] = Counter()
    for report in _of_living(nodes, reports):
        hints += Counter(report.get("healing", {}).get("hints", {}))
    return hints


def hints_fetched(healing: HealingReport) -> int:
    handoff = _worker(healing, "hints")
    return handoff["done"] if handoff else 0


def _hints_handed_off(healing: HealingReport) -> int:
    """The keepers' count is the one to show, because a target has usually just restarted, and lost its own."""
    handoff = _worker(healing, "hints")
    counts = handoff.get("detail", {}) if handoff else {}
    return max(0, counts.get("delivered", 0) - counts.get("redirected", 0))


def _hinted_handoff(peers: Sequence[_Peer], nodes: Sequence[Node], hints: Counter[str]) -> Mechanism:
    waiting = hints.total()
    done = sum(_hints_handed_off(peer.healing) for peer in peers)
    targets = [node for node in nodes if node["id"] in hints]
    paused_names = {peer.name for peer in _paused(peers, "hints")}
    is_paused = any(node["name"] in paused_names for node in targets)
    now = "nothing waits"
    if waiting:
        whom = _who([node["name"] for node in targets]) if targets else "a former member"
        now = f"{counted(waiting, 'hint waits', 'hints wait')} for {whom}{' (paused)' if is_paused else ''}"
    return {
        "name": "hinted_handoff",
        "title": "hinted handoff",
        "purpose": "Peers note the writes that another one misses, so that it can catch up.",
        "waiting": waiting,
        "done": done,
        "now": now,
        "total": f"{counted(done, 'hint')} delivered" if done else "none so far",
        "active": waiting > 0,
        "look": CAUTION if is_paused or not all(map(_is_living, targets)) else FINE,
    }


def _read_repair(peers: Sequence[_Peer], now_us: int) -> Mechanism:
    total = _total([peer.healing["read_repairs"] for peer in peers], now_us)
    now = "reads are repairing stale copies" if total.is_recent else "no repair under way"
    return {
        "name": "read_repair",
        "title": "read repair",
        "purpose": "A read that finds a stale, missing or damaged copy has it replaced.",
        "waiting": 0,
        "done": total.done,
        "now": now,
        "total": total.text("stale copy", "stale copies"),
        "active": total.is_recent,
        "look": FINE,
    }


def _anti_entropy(peers: Sequence[_Peer], now_us: int) -> Mechanism:
    total = _total([peer.healing["fetched"] for peer in peers], now_us)
    living = [peer for peer in peers if peer.is_living]
    # Its queue holds partitions to compare, nearly all of which are equal. So only failed fetches count as waiting.
    missing = sum(peer.healing.get("missing", 0) for peer in living)
    behind = [peer.name for peer in living if peer.healing.get("behind") and not peer.healing.get("new")]
    paused = _paused(peers, "anti-entropy")
    if paused:
        now = f"paused on {_who([peer.name for peer in paused])}"
    elif missing:
        now = f"{counted(missing, 'chunk')} could not be fetched"
    elif total.is_recent:
        now = "fetching missing copies"
    elif behind:
        now = f"checking the copies of {_who(behind)}"
    else:
        now = "nothing to fetch"
    return {
        "name": "anti_entropy",
        "title": "anti-entropy",
        "purpose": "Every minute, peers compare what they hold, and fetch what they lack.",
        "waiting": missing,
        "done": total.done,
        "now": now,
        "total": total.text("copy fetched", "copies fetched"),
        "active": bool(missing or behind or total.is_recent),
        "look": CAUTION if paused or missing else FINE,
    }


def _moving_data(peers: Sequence[_Peer], partitions: int, now_us: int) -> Mechanism:
    total = _total([peer.healing["taken_over"] for peer in peers], now_us)
    codings = [peer.healing["coding"] for peer in peers if peer.is_living and "coding" in peer.healing]
    fragments = sum(coding["misplaced"] for coding in codings)
    is_paused = partitions > 0 and bool(_paused(peers, "transition") or _paused(peers, "anti-entropy"))
    if partitions:
        now = f"{counted(partitions, 'partition')} to move{' (paused)' if is_paused else ''}"
    else:
        now = f"{counted(fragments, 'fragment')} to move" if fragments else "nothing moves"
    return {
        "name": "moving_data",
        "title": "moving data",
        "purpose": "When a peer joins or is removed, partitions move to their new owners.",
        "waiting": partitions,
        "done": total.done,
        "now": now,
        "total": total.text("partition moved", "partitions moved"),
        "active": bool(partitions or fragments),
        "look": CAUTION if is_paused else FINE,
    }


def _moving_partitions(nodes: Sequence[Node], reports: Mapping[str, Report]) -> int:
    """A partition that moves to several members counts once."""
    bits = 0
    for report in _of_living(nodes, reports):
        bits |= int.from_bytes(report.get("pending", b""), "little")
    return bits.bit_count()


def _total(tallies: Sequence[TallyReport], now_us: int) -> _Total:
    last_us = max((tally["last_us"] for tally in tallies), default=0)
    return _Total(sum(tally["count"] for tally in tallies), (now_us - last_us) / SECOND_US)


def _paused(peers: Sequence[_Peer], worker: str) -> list[_Peer]:
    statuses = [(peer, _worker(peer.healing, worker)) for peer in peers if peer.is_living]
    return [peer for peer, status in statuses if status and status["state"] == "paused"]


def _worker(healing: HealingReport, name: str) -> WorkerReport | None:
    return next((worker for worker in healing.get("workers", ()) if worker["name"] == name), None)


def _of_living(nodes: Sequence[Node], reports: Mapping[str, Report]) -> list[Report]:
    return [reports.get(node["id"], {}) for node in nodes if _is_living(node)]


def _is_living(node: Node) -> bool:
    return node["state"] in LIVING


def _who(names: Sequence[str]) -> str:
    """The names of one or two peers if they are short, else their number."""
    text = " and ".join(names)
    return text if len(text) <= MAX_NAMES and len(names) <= 2 else counted(len(names), "peer")
