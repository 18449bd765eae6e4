"""The checks of `atoll doctor` that ask the cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

from peer.client.model import ClusterInfo, NodeInfo, parse_time
from peer.client.people import KeyInfo
from peer.client.sync import Client
from peer.errors import AtollError, Denied, Unavailable
from peer.runtime.examine import OK, PROBLEM, WARNING, Finding
from tools.cli import cluster_text
from tools.cli.exits import remedy, sentence
from tools.cli.output import size_text
from tui.beliefs import beliefs_of, differing, summary
from tui.remedies import BY_ITSELF
from tui.summary import summary_of

CHECKS = {"clock_skew": "clocks", "tls_certificate": "certificates", "disk_full": "space"}
"""Health codes that are shown under another check than `health`."""
VERDICTS = {"healthy": OK, "degraded": WARNING}
SKEW_S = 5.0
FULL_PART = 0.85
"""The part of a peer's capacity from which on a warning is shown. The rest is needed when a peer dies and its data is
copied to the others."""
ASKED_AT_ONCE = 16
SOON = timedelta(days=14)
"""How long before an access key expires a warning is shown."""
MOST_NAMED = 10

Json = Mapping[str, Any]


def of_cluster(client: Client, connect_to: Callable[[str], Client]) -> Iterator[Finding]:
    """Run all checks. `connect_to` makes a client that uses only the given URL and does not retry. If the cluster's
    state cannot be read, there is only one finding: the error, or the verdict alone if access is denied."""
    try:
        info = client.cluster()
    except Denied as problem:
        yield _verdict(client, problem)
        return
    except AtollError as problem:
        yield Finding(
            "cluster", PROBLEM, sentence(problem), remedy(problem) or "start its peers, or give --endpoint"
        )
        return
    yield from health(info.raw)
    yield from _reach(client)
    yield from _from_here(info, connect_to)
    yield clocks(info.raw, datetime.now(UTC))
    yield versions(info.nodes)
    yield from space(info.nodes)
    yield from _certificates(client, info.nodes)
    yield from _access_keys(client)


def _verdict(client: Client, problem: Denied) -> Finding:
    """The verdict alone, which a peer gives without valid keys. If that request fails, too, a finding that reports
    `problem`."""
    try:
        verdict = client.health()
    except AtollError:
        return Finding("cluster", PROBLEM, sentence(problem), remedy(problem) or "")
    state = VERDICTS.get(verdict, PROBLEM)
    return Finding(
        "health",
        state,
        f"{verdict}; to see more, give the keys of this cluster",
        remedy(problem) or "",
    )


def health(cluster: Json) -> Iterator[Finding]:
    """Yield a finding for the cluster's verdict, then one for each reason and warning, with its remedy."""
    state = VERDICTS.get(str(cluster.get("verdict")), PROBLEM)
    level = f"; the ring is at epoch {cluster_text.ring(cluster)}"
    after = cluster_text.upgrade(cluster) if state == OK else "the reasons follow"
    yield Finding("health", state, cluster_text.verdict(cluster) + level, after)
    remedies = summary_of(cluster).remedies
    for one in (*cluster_text.reasons(cluster), *cluster_text.warnings(cluster)):
        code = str(one.get("code"))
        found = remedies.get(code, BY_ITSELF)
        yield Finding(
            CHECKS.get(code, "health"), state if state != OK else WARNING, cluster_text.coded(one), found
        )


def _reach(client: Client) -> Iterator[Finding]:
    """One OK finding if the reported views of which peers are alive agree, even if some peers report none. Warnings if
    the views differ or none can be fetched."""
    try:
        beliefs = beliefs_of(client.views())
    except AtollError as problem:
        yield Finding("reach", WARNING, sentence(problem), "ask another peer with --endpoint")
        return
    found = summary(beliefs, differing(beliefs))
    if found.agree:
        yield Finding("reach", OK, found.sentences[0])
        return
    for line in found.sentences:
        way = "allow TCP and UDP to the peer ports, both ways; page 4 of `atoll top` shows which peers reach each other"
        yield Finding("reach", WARNING, line, way)


def _from_here(info: ClusterInfo, connect_to: Callable[[str], Client]) -> Iterator[Finding]:
    """A warning for each living peer whose API this machine cannot reach, otherwise one OK finding."""
    living = [node for node in info.nodes if node.state == "alive" and node.api_url]

    def answers(node: NodeInfo) -> bool:
        """Whether the peer's API answers this machine. An AtollError other than Unavailable counts as an answer."""
        try:
            with connect_to(node.api_url) as one:
                one.ready()
        except Unavailable:
            return False
        except AtollError:
            return True  # even an error is an answer, for example from a proxy
        return True

    silent = [node for node, there in _each(living, answers) if not there]
    for node in silent:
        message = f"this machine cannot reach {node.name} at {node.api_url}"
        yield Finding(
            "API",
            WARNING,
            message,
            "allow it in the firewall, or start that peer with another --advertise",
        )
    if not silent:
        yield Finding("API", OK, "this machine reaches the API of every living peer")


def _each(nodes: Sequence[NodeInfo], ask: Callable[[NodeInfo], Any]) -> list[tuple[NodeInfo, Any]]:
    """Ask something about each node, several at a time. Returns the nodes with their answers."""
    with ThreadPoolExecutor(ASKED_AT_ONCE) as pool:
        return list(zip(nodes, pool.map(ask, nodes), strict=True))


def clocks(cluster: Json, now: datetime) -> Finding:
    """Warn if `now`, this machine's time, differs by more than SKEW_S from that of the peer that answered. Otherwise
    the finding is OK and gives the largest skew between peers; `health` has the warnings about that skew."""
    ahead_s = (now - parse_time(cluster.get("time"))).total_seconds()
    skews = [
        abs(node["clock_skew_s"])
        for node in cluster.get("nodes") or ()
        if node.get("clock_skew_s") is not None
    ]
    if abs(ahead_s) > SKEW_S:
        way = "ahead of" if ahead_s > 0 else "behind"
        message = f"this machine's clock is {abs(ahead_s):,.0f} s {way} the cluster's: signed requests may be refused"
        return Finding("clocks", WARNING, message, "set the clock by NTP")
    return Finding(
        "clocks", OK, f"the peers' clocks differ by {max(skews, default=0.0):.1f} s at most, as far as known"
    )


def versions(nodes: Sequence[NodeInfo]) -> Finding:
    """A warning if the peers report different versions, otherwise an OK finding."""
    found = {str(node.raw["version"]): node.name for node in nodes if node.raw.get("version")}
    if len(found) > 1:
        some = ", ".join(f"{version} on {name}" for version, name in sorted(found.items()))
        return Finding(
            "versions",
            WARNING,
            f"the peers run different versions: {some}",
            "upgrade those with older versions, one by one",
        )
    return Finding("versions", OK, f"all peers run version {next(iter(found), '?')}")


def space(nodes: Sequence[NodeInfo]) -> Iterator[Finding]:
    """A warning for each peer that uses at least FULL_PART of its capacity, otherwise one OK finding. Nothing if no
    peer reports its usage."""
    known = [
        node for node in nodes if node.raw.get("used_bytes") is not None and node.raw.get("capacity_bytes")
    ]
    full = [node for node in known if node.raw["used_bytes"] >= FULL_PART * node.raw["capacity_bytes"]]
    for node in full:
        used, capacity = node.raw["used_bytes"], node.raw["capacity_bytes"]
        message = f"{node.name} uses {size_text(used)} of {size_text(capacity)}"
        yield Finding("space", WARNING, message, "add a peer, or delete what is not needed")
    if known and not full:
        most = max(100 * node.raw["used_bytes"] / node.raw["capacity_bytes"] for node in known)
        yield Finding("space", OK, f"no peer uses more than {most:.0f} % of its capacity")


def _access_keys(client: Client) -> Iterator[Finding]:
    """The findings of `expiring` for all users' keys, or for the user's own if that request fails. Nothing if both
    fail."""
    try:
        keys = client.access_keys(everybody=True)
    except AtollError:
        try:
            keys = client.access_keys()
        except AtollError:  # peers of earlier versions have no access keys
            return
    yield from expiring(keys, datetime.now(UTC))


def expiring(keys: Sequence[KeyInfo], now: datetime) -> Iterator[Finding]:
    """Warn about access keys that expire within `SOON`, but not about expired ones. At most MOST_NAMED are named. If
    there are keys and none expires soon, yield one OK finding."""
    soon = [key for key in keys if key.expires is not None and now <= key.expires < now + SOON]
    for key in soon[:MOST_NAMED]:
        label = f" ({key.label})" if key.label else ""
        message = f"the access key {key.access_key}{label} of {key.user} expires on {key.expires:%Y-%m-%d}"
        yield Finding("access keys", WARNING, message, "create a new one in time: `atoll key create`")
    if len(soon) > MOST_NAMED:
        message = f"{len(soon) - MOST_NAMED:,} more access keys expire soon"
        yield Finding("access keys", WARNING, message, "`atoll key list` shows them all")
    if keys and not soon:
        yield Finding("access keys", OK, "none expires soon")


def _certificates(client: Client, nodes: Sequence[NodeInfo]) -> Iterator[Finding]:
    """An OK finding with the earliest expiry of the peers' certificates; nothing if no peer reports one. If the expiry
    is near, it is among the warnings of `health`."""

    def ask(node: NodeInfo) -> Any:
        """Fetch the peer's `tls` record; None if it has none or the request fails."""
        try:
            return client.node(node.id).raw.get("tls")
        except AtollError:
            return None

    ends = [(str(tls["not_after"])[:10], node.name) for node, tls in _each(nodes, ask) if tls]
    if ends:
        day, name = min(ends)
        yield Finding("certificates", OK, f"the first certificate to expire is that of {name}, on {day}")
