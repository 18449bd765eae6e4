"""The workload of some peers, from the event `requests`, as short texts. Pure.

A text sums the peers that have reported its figure, and is empty if none has (VIEW-1).
"""

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Literal

from atoll.base.display import size_text
from peer.base.words import rate_text
from tui.clean import clean
from tui.model import Peer, age_words

if TYPE_CHECKING:
    from peer.base.reports.records import NodeRates

Rates = Sequence["NodeRates"]
Figure = Literal[
    "all", "errors", "bytes_in", "bytes_out", "hints", "cpu_percent", "rss_bytes", "disk_read", "disk_written", "syncs"
]  # fmt: skip


def rates_of(peer: Peer, rates: Rates) -> Rates:
    """The rates of a peer, or of all peers of a machine."""
    ids = {member.id for member in peer.members or (peer,)}
    return [node for node in rates if node["id"] in ids]


def total(rates: Rates, *figures: Figure) -> float | None:
    values: list[float] = [
        value for node in rates for figure in figures if (value := node.get(figure)) is not None
    ]
    return sum(values) if values else None


def requests_text(rates: Rates) -> str:
    return "" if (served := total(rates, "all")) is None else rate_text(served)


def latency_text(rates: Rates) -> str:
    """That of the slowest peer."""
    medians_ms = [median_ms for node in rates if (median_ms := node.get("latency_ms")) is not None]
    if (slowest_ms := max(medians_ms, default=None)) is None:
        return ""
    return f"{rate_text(slowest_ms)} ms" if slowest_ms < 1000 else age_words(slowest_ms / 1000)


def operations_text(rates: Rates) -> str:
    """Requests a second by operation, the most frequent first."""
    sums: Counter[str] = Counter()
    for node in rates:
        sums.update(node["per_second"])
    return ", ".join(f"{clean(kind)} {rate_text(rate)}" for kind, rate in sums.most_common() if rate)


def cpu_text(rates: Rates) -> str:
    return "" if (percent := total(rates, "cpu_percent")) is None else f"{percent:.0f} %"


def memory_text(rates: Rates) -> str:
    return size_text(total(rates, "rss_bytes"), "")


def disk_text(rates: Rates) -> str:
    return size_text(total(rates, "disk_read", "disk_written"), "")
