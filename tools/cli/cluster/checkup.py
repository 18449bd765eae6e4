"""The checks of `atoll doctor` that ask the cluster."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, cast

from atoll.base.uncoded import RESUME_REPAIR
from atoll.client.methods.people import KeyInfo
from atoll.client.model import ClusterInfo, NodeInfo, parse_time
from atoll.client.sync import Client
from atoll.client.trust import FOR_OTHER_NAMES
from atoll.errors import AtollError, Denied, Unavailable
from peer.base.remedies import BY_ITSELF, resume_repair
from peer.base.reports.cluster_status import MAY_BE_LOST
from peer.base.reports.node_status import FINE, MAX_SKEW_S, URGENT, free_bytes, used_part
from peer.base.words import names
from peer.health.status.faults.codes import usual_remedy
from peer.runtime.examine import OK, PROBLEM, WARNING, Finding, certificate_names
from tools.cli.cluster import text
from tools.clikit.exits import remedy, sentence
from tools.clikit.output import count_text, size_text

if TYPE_CHECKING:
    from peer.base.reports.records import Certificate, Cluster, Node, Views

CHECKS = {"clock_skew": "clocks", "tls_certificate": "certificates", "disk_full": "space"}
"""Health codes that are shown under another check than `health`."""
VERDICTS = {"healthy": OK, "degraded": WARNING}
MAX_PARALLEL_REQUESTS = 16
SOON = timedelta(days=14)
"""How long before an access key expires a warning is shown."""
MAX_NAMED = 10
MAY_HAVE_NO_COPY = (
    "Some data may have no good copy. `atoll repair damaged` lists those files once Atoll has found them."
)


def of_cluster(
    client: Client, connect_to: Callable[[str], Client], connect_as: Callable[[str], Client]
) -> Iterator[Finding]:
    """Run all checks. If the cluster's state cannot be read, there is only one finding.

    `connect_to` makes a client for a single URL that does not retry. `connect_as` does the same, with credentials.
    """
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
    cluster = cast("Cluster", info.raw)
    yield from health(cluster)
    yield from _peer_reachability(client)
    certificates = _fetch_certificates(client, info.nodes)
    if not cluster.get("outside_vpn"):
        yield from _api_reachability(info, connect_to, certificates)
    compared = clocks(cluster, datetime.now(UTC))
    if compared.state != OK or all(warning["code"] != "clock_skew" for warning in cluster["warnings"]):
        yield compared
    yield versions(cluster["nodes"])
    yield from space(cluster["nodes"], cluster["room"].get("remedy", "") if "room" in cluster else "")
    yield from coding(cluster)
    yield from _certificates(info.nodes, certificates, connect_to)
    yield from _access_keys(client)
    yield from _providers(client, info.nodes, connect_as)


def _verdict(client: Client, problem: Denied) -> Finding:
    """Report only the verdict, which a peer gives even without valid keys."""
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


def health(cluster: Cluster) -> Iterator[Finding]:
    state = VERDICTS.get(cluster["verdict"], PROBLEM)
    level = f"; the ring is at epoch {text.ring(cluster)}"
    after = text.upgrade(cluster) if state == OK else "the reasons follow"
    yield Finding("health", state, text.verdict(cluster) + level, after)
    remedies = {entry["code"]: entry["remedy"] for entry in cluster["summary"]["remedies"]}
    resume = _resume_commands(cluster)
    otherwise = resume_repair(*resume) if resume else BY_ITSELF
    for fault in (*cluster["reasons"], *cluster["warnings"]):
        code = fault["code"]
        todo = fault.get("remedy") or remedies.get(code) or usual_remedy(code)
        todo = todo or (MAY_HAVE_NO_COPY if fault.get("case") == MAY_BE_LOST else otherwise)
        yield Finding(CHECKS.get(code, "health"), state if state != OK else WARNING, text.coded(fault), todo)
    yield from (Finding("note", OK, note["message"]) for note in cluster.get("notes", ()))


def _resume_commands(cluster: Cluster) -> list[str]:
    """`Summary.resume`, which peers of 0.36 send only as a part of `advice`."""
    summary = cluster["summary"]
    if "resume" in summary:
        return summary["resume"]
    return [match[1] for line in summary["advice"] if (match := RESUME_REPAIR.fullmatch(line))]


def _peer_reachability(client: Client) -> Iterator[Finding]:
    """Check that the peers agree on who is alive."""
    try:
        opinion = cast("Views", client.views())["opinion"]
    except AtollError as problem:
        yield Finding("reach", WARNING, sentence(problem), "ask another peer with --endpoint")
        return
    if opinion["agree"]:
        yield Finding("reach", OK, opinion["sentences"][0])
        return
    for line in opinion["sentences"]:
        advice = "allow TCP and UDP to the peer ports, both ways; page 4 of `atoll top` shows which peers reach each other"
        yield Finding("reach", WARNING, line, advice)


def _api_reachability(
    info: ClusterInfo, connect_to: Callable[[str], Client], certificates: Mapping[str, Certificate]
) -> Iterator[Finding]:
    # The peers of one `atoll serve` share their address.
    living = list(
        {node.api_url: node for node in info.nodes if node.state == "alive" and node.api_url}.values()
    )

    def answers(node: NodeInfo) -> bool:
        try:
            with connect_to(node.api_url) as client:
                client.ready()
        except Unavailable as problem:
            return FOR_OTHER_NAMES in str(problem) and node.id in certificates  # `_certificates` judges that
        except AtollError:
            return True  # even an error is an answer, for example from a proxy
        return True

    silent = [node for node, reachable in _ask_each(living, answers) if not reachable]
    for node in silent:
        message = f"this machine cannot reach {_machine(node)} at {node.api_url}"
        yield Finding(
            "API",
            WARNING,
            message,
            "allow it in the firewall, or start that peer with another --advertise",
        )
    if not silent:
        yield Finding("API", OK, "this machine reaches the API of every living peer")


def _machine(node: NodeInfo) -> str:
    return str(node.raw["zone"]) if "disk" in node.raw else node.name


def _ask_each(nodes: Sequence[NodeInfo], ask: Callable[[NodeInfo], Any]) -> list[tuple[NodeInfo, Any]]:
    with ThreadPoolExecutor(MAX_PARALLEL_REQUESTS) as pool:
        return list(zip(nodes, pool.map(ask, nodes), strict=True))


def clocks(cluster: Cluster, now: datetime) -> Finding:
    """Compare this machine's clock with that of the peer that answered. `health` warns about skew between peers."""
    ahead_s = (now - parse_time(cluster.get("time"))).total_seconds()
    skews = [abs(node.get("clock_skew_s") or 0.0) for node in cluster["nodes"]]
    if abs(ahead_s) > MAX_SKEW_S:
        direction = "ahead of" if ahead_s > 0 else "behind"
        message = f"this machine's clock is {abs(ahead_s):,.0f} s {direction} the cluster's: signed requests may be refused"
        return Finding("clocks", WARNING, message, "set the clock by NTP")
    return Finding(
        "clocks", OK, f"the peers' clocks differ by {max(skews, default=0.0):.1f} s at most, as far as known"
    )


def versions(nodes: Sequence[Node]) -> Finding:
    by_version: dict[str, list[str]] = {}
    for node in nodes:
        if version := node["version"]:
            by_version.setdefault(version, []).append(node["name"])
    if len(by_version) > 1:
        listing = "; ".join(f"{version} on {names(peers)}" for version, peers in sorted(by_version.items()))
        return Finding(
            "versions",
            WARNING,
            f"the peers run different versions: {listing}",
            "upgrade those with older versions, as docs/upgrade.md says",
        )
    return Finding("versions", OK, f"all peers run version {next(iter(by_version), '?')}")


def space(nodes: Sequence[Node], todo: str = "") -> Iterator[Finding]:
    """Warn about each peer that is short of space. Yields nothing if no peer reports its usage."""
    known = [node for node in nodes if node["standing"]["space"] is not None]
    full = [node for node in known if node["standing"]["space"] != FINE]
    for node in full:
        name = f"{node['disk']['path']} on {node['zone']}" if "disk" in node else node["name"]
        message = f"{name} uses {size_text(node['used_bytes'])}, and has {size_text(free_bytes(node))} free"
        yield Finding("space", WARNING, message, todo or "add a disk or a peer, or delete what is not needed")
    if known and not full:
        max_percent = max(100 * (used_part(node) or 0) for node in known)
        noun = "data disk" if any("database_disk" in node for node in known) else "peer"
        yield Finding("space", OK, f"no {noun} is more than {max_percent:.0f} % full")


def coding(cluster: Cluster) -> Iterator[Finding]:
    """Describe the erasure code, its space and the failures it survives. `health` reports its faults."""
    if "coding" in cluster:
        state = {FINE: OK, URGENT: PROBLEM}.get(cluster["coding"]["look"], WARNING)
        message = f"{text.space(cluster, before='')}. {text.coding(cluster)}"
        after = text.offer(cluster) if state == OK else "see the findings of `health`"
        yield Finding("code", state, message, after)


def _access_keys(client: Client) -> Iterator[Finding]:
    try:
        keys = client.access_keys(everybody=True)
    except AtollError:
        try:
            keys = client.access_keys()
        except AtollError:
            return
    yield from expiring(keys, datetime.now(UTC))


def expiring(keys: Sequence[KeyInfo], now: datetime) -> Iterator[Finding]:
    soon = [key for key in keys if key.expires is not None and now <= key.expires < now + SOON]
    for key in soon[:MAX_NAMED]:
        label = f" ({key.label})" if key.label else ""
        message = f"the access key {key.access_key}{label} of {key.user} expires on {key.expires:%Y-%m-%d}"
        yield Finding("access keys", WARNING, message, "create a new one in time: `atoll key create`")
    if len(soon) > MAX_NAMED:
        message = f"{len(soon) - MAX_NAMED:,} more access keys expire soon"
        yield Finding("access keys", WARNING, message, "`atoll key list` shows them all")
    if keys and not soon:
        yield Finding("access keys", OK, "none expires soon")


def _providers(
    client: Client, nodes: Sequence[NodeInfo], connect_as: Callable[[str], Client]
) -> Iterator[Finding]:
    """Check each provider from every living peer that this machine reaches. Only operators get findings."""
    try:
        providers = [entry["name"] for entry in client.providers()]
    except AtollError:
        return

    def ask(node: NodeInfo) -> Any:
        with suppress(AtollError), connect_as(node.api_url) as peer_client:
            return peer_client.providers(check=True)
        return None

    living = {node.api_url: node for node in nodes if providers and node.state == "alive" and node.api_url}
    by_peer = {node.name: rows for node, rows in _ask_each(list(living.values()), ask) if rows is not None}
    if providers and not by_peer:  # as behind a proxy
        try:
            by_peer = {"the peer that was asked": client.providers(check=True)}
        except AtollError as problem:
            yield Finding("providers", WARNING, sentence(problem), "ask another peer with --endpoint")
            return
    for name in providers:
        peers: dict[str, list[str]] = {}
        for peer, answer in by_peer.items():
            for issue in (issue for entry in answer if entry["name"] == name for issue in entry["problems"]):
                peers.setdefault(issue, []).append(peer)
        for issue, affected in peers.items():
            what, _, advice = issue.partition("; ")
            where = f", from {', '.join(affected[:MAX_NAMED])}" if len(affected) < len(by_peer) else ""
            advice = (
                advice
                or "see that it runs, and that the peers reach it; `atoll provider list` shows its address"
            )
            yield Finding("providers", PROBLEM, f"{name}{where}: {what}", advice)
        if not peers:
            yield Finding(
                "providers", OK, f"{name} answers {count_text(len(by_peer), 'peer')}, and fits its settings"
            )


def _fetch_certificates(client: Client, nodes: Sequence[NodeInfo]) -> dict[str, Certificate]:
    def ask(node: NodeInfo) -> Any:
        try:
            return client.node(node.id).raw.get("tls")
        except AtollError:
            return None

    return {node.id: tls for node, tls in _ask_each(nodes, ask) if tls}


def _certificates(
    nodes: Sequence[NodeInfo], certificates: Mapping[str, Certificate], connect_to: Callable[[str], Client]
) -> Iterator[Finding]:
    """Warn about addresses that clients will refuse, or else report the earliest expiry. `health` warns if it is near."""

    def compare(node: NodeInfo) -> Finding | None:
        ids = {other.id for other in nodes if other.api_url == node.api_url}

        def answers_at(url: str) -> bool:
            with suppress(AtollError), connect_to(url) as client:
                return client.members(brief=True)[0].id in ids
            return False

        return certificate_names(_machine(node), node.api_url, certificates[node.id], answers_at)

    secured = [node for node in nodes if node.id in certificates]
    machines = {node.api_url: node for node in secured if node.state == "alive"}
    warnings = [warning for _, warning in _ask_each(list(machines.values()), compare) if warning]
    yield from warnings
    if secured and not warnings:
        day, name = min((certificates[node.id]["not_after"][:10], node.name) for node in secured)
        yield Finding("certificates", OK, f"the first certificate to expire is that of {name}, on {day}")
