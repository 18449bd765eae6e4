"""Messages between peers, gossip's datagrams, and the delay of the event loop."""

from peer.gateway.metrics.families import Families, counter, counters, gauge, gauges, histogram
from peer.health.status.local.looplag import LoopLag
from peer.network.membership.service import Membership
from peer.network.rpc.peers import Peers
from peer.network.rpc.stats import Stats

DATAGRAM_DROPS = ("receive_errors", "strangers", "malformed", "send_drops", "unresolved")


def families(peers: Peers, membership: Membership | None, lag: LoopLag) -> Families:
    """Metrics of the peer port and the event loop; with `membership`, also of gossip datagrams."""
    yield from of_peer_port(peers.stats)
    yield gauge("atoll_rpc_calls_in_flight", "Calls to other peers without an answer now.", peers.in_flight())
    if membership is not None:
        yield from _datagrams(membership.stats())
    yield from of_loop(lag)


def of_peer_port(stats: Stats) -> Families:
    """The families about the peer port. Connections are of three kinds: `calls` for messages between peers, `bulk` for
    chunks, `gossip` for lists of members."""
    kind = ["kind"]
    for name, text, numbers in (
        ("calls", "Calls to other peers.", (stats.calls, stats.bulk_calls, stats.exchanges)),
        ("requests", "Calls from other peers.", (stats.requests, stats.bulk_served, stats.exchanges_served)),
    ):
        yield counters(
            f"atoll_rpc_{name}", text, kind, dict(zip(("calls", "bulk", "gossip"), numbers, strict=True))
        )
    yield counters(
        "atoll_rpc_received_bytes", "Encrypted bytes received from peers.", kind,
        {"calls": stats.bytes_in, "bulk": stats.bulk_bytes_in + stats.bulk_served_in},
    )  # fmt: skip
    yield counters(
        "atoll_rpc_sent_bytes", "Encrypted bytes sent to peers.", kind,
        {"calls": stats.bytes_out, "bulk": stats.bulk_bytes_out + stats.bulk_served_out},
    )  # fmt: skip
    yield counters(
        "atoll_rpc_failed_calls",
        "Calls to other peers that failed: `timed_out`, `overloaded` (too many waiting) or `lost` (the connection). For"
        " `bulk`, `failed` includes `timed_out`.",
        ["kind", "reason"],
        [
            (("calls", "timed_out"), stats.calls_timed_out),
            (("calls", "overloaded"), stats.calls_overloaded),
            (("calls", "lost"), stats.calls_lost),
            (("bulk", "timed_out"), stats.bulk_timed_out),
            (("bulk", "failed"), stats.bulk_failed),
        ],
    )
    yield counters(
        "atoll_rpc_dials", "Attempts to connect to peers; `gossip` makes one for each exchange.", kind,
        {"calls": stats.dials, "bulk": stats.bulk_dials, "gossip": stats.exchanges},
    )  # fmt: skip
    yield counters(
        "atoll_rpc_failed_dials", "Connections to peers that could not be made.", kind,
        {"calls": stats.dial_failures, "bulk": stats.bulk_dial_failures},
    )  # fmt: skip
    yield counter("atoll_rpc_accepted", "Connections of peers accepted.", stats.accepted)
    yield gauges(
        "atoll_rpc_connections", "Open connections with peers; for `bulk` only inbound ones.", kind,
        {"calls": stats.links, "bulk": stats.bulk_connections},
    )  # fmt: skip
    refused = {
        "wrong_key": stats.wrong_key,
        "too_late": stats.strangers_timed_out,
        "too_many": stats.strangers_dropped,
    }
    yield counters(
        "atoll_rpc_refused", "Connections to the peer port that were refused or ended, by reason.", ["reason"],
        {**refused, "malformed": stats.malformed, **stats.refused},
    )  # fmt: skip


def _datagrams(told: dict[str, int]) -> Families:
    """The families about gossip over UDP. `told`: `Membership.stats()`."""
    for unit in ("packets", "bytes"):
        yield counters(
            f"atoll_gossip_datagram_{unit}", f"Gossip over UDP, {unit}.", ["direction"],
            {way: told.get(f"{unit}_{way}", 0) for way in ("in", "out")},
        )  # fmt: skip
    yield counters(
        "atoll_gossip_datagram_drops", "Datagrams of gossip that were dropped, by reason.", ["reason"],
        {reason: told.get(reason, 0) for reason in DATAGRAM_DROPS},
    )  # fmt: skip


def of_loop(lag: LoopLag) -> Families:
    """The families about delays of the event loop, which delay all answers of a peer."""
    yield histogram(
        "atoll_event_loop_lag_seconds", "Delay of a timer that is due twice a second.", [],
        [((), lag.late)],
    )  # fmt: skip
    yield counters(
        "atoll_event_loop_standstills",
        "Times the event loop stood still for a second: blocked, or the process was stopped.",
        ["cause"],
        {"blocked": lag.count - lag.stops, "stopped": lag.stops},
    )
    yield gauge(
        "atoll_event_loop_longest_standstill_seconds",
        "The longest standstill since the start.",
        lag.longest_s,
    )
