"""The health rules that need only the peers' reports about themselves. `faults` has their wording.

`verdict.rules` calls this module, and turns a warning into a reason if clients suffer, as when they refuse all certificates.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from atoll.base.addresses import is_address, is_loopback
from atoll.base.uncoded import DATABASE_FULL
from peer.base.authorities import expires_soon
from peer.base.reports.node_status import full_database_disk
from peer.base.reports.records import Certificate
from peer.base.reports.report import Backlog, Report
from peer.health.status.faults.disks import DatabaseDamaged, DiskFull, DiskReadOnly, DiskSlow, DiskUnreliable
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.peers import (
    CannotRestart,
    LoopBlocked,
    NotApplied,
    Recovering,
    SoftwareFailing,
)
from peer.health.status.faults.security import (
    CertificateExpired,
    CertificateExpires,
    CertificateLacksAddress,
    CertificateUnusable,
    ClusterKeyNotReplaced,
    UnusableKey,
    key_problem,
)
from peer.health.status.faults.services import EventsDropped, TargetRefusing
from peer.health.status.local import damage_log

Reported = tuple[str, Report, Collection[str]]
"""A living peer's name, its report ({} if it did not answer just now), and its flags in gossip."""

REFUSES_LONG_S = 300.0
"""A webhook may refuse notifications for this long without a warning, as it may be restarting."""


class _Peer(NamedTuple):
    name: str
    report: Report
    flags: Collection[str]
    """These can show a fault a second before the report does."""


def reasons_of(reports: Iterable[Reported]) -> list[Fault]:
    return _apply(PEER_REASONS, reports)


def warnings_of(reports: Iterable[Reported]) -> list[Fault]:
    reports = list(reports)
    warnings = _apply(PEER_WARNINGS, reports)
    old_cluster_key_opens_secrets = any(report.get("old_seals") for _, report, _ in reports)
    if old_cluster_key_opens_secrets:
        warnings.append(ClusterKeyNotReplaced())
    return [
        *warnings,
        *_apply([_cannot_restart, _not_applied], reports),
        *_refusing_targets(reports),
        *_dropped_events(reports),
    ]


def _apply(rules: Sequence[Callable[[_Peer], Fault | None]], reports: Iterable[Reported]) -> list[Fault]:
    return [reason for reported in reports for rule in rules if (reason := rule(_Peer(*reported)))]


# --- rules about one peer


def _recovering(peer: _Peer) -> Fault | None:
    return Recovering(peer.name) if peer.report.get("healing", {}).get("recovering") else None


def _database_damaged(peer: _Peer) -> Fault | None:
    cause = peer.report.get("damage")
    return DatabaseDamaged(peer.name, cause) if cause else None


def _disk_full(peer: _Peer) -> Fault | None:
    if full_database_disk(peer.report):  # `capacity.database_disks` reports that disk
        return None
    cause = peer.report.get("full", "")
    return DiskFull(peer.name, cause) if cause or "full" in peer.flags else None


def _disk_read_only(peer: _Peer) -> Fault | None:
    cause = read_only(peer.report)
    return DiskReadOnly(peer.name, cause) if cause or "read-only" in peer.flags else None


def _disk_slow(peer: _Peer) -> Fault | None:
    slow = peer.report.get("condition", {}).get("slow")
    return DiskSlow(peer.name, slow) if slow or "slow" in peer.flags else None


def _disk_unreliable(peer: _Peer) -> Fault | None:
    now_s = peer.report.get("wall_us", 0) // 1_000_000
    if damage_log.recurs(peer.report.get("damage_found_s", ()), now_s):
        return DiskUnreliable(peer.name, damage_log.RECURRING_COUNT, damage_log.WINDOW_DAYS)
    return None


def _loop_blocked(peer: _Peer) -> Fault | None:
    pause = peer.report.get("condition", {}).get("blocked")
    return LoopBlocked(peer.name, pause) if pause else None


def _software_failing(peer: _Peer) -> Fault | None:
    faults = peer.report.get("failing")
    return SoftwareFailing(peer.name, faults[0], len(faults) - 1) if faults else None


def _certificate(peer: _Peer) -> Fault | None:
    if not (certificate := peer.report.get("tls")):
        return None
    name, last_day, left_s = peer.name, certificate["not_after"][:10], certificate["expires_in_s"]
    refused = is_refused(certificate)
    if problem := certificate["problem"]:
        return CertificateUnusable(name, refused, problem, last_day, has_expired=left_s <= 0)
    if left_s <= 0:
        return CertificateExpired(name, refused, last_day)
    if address := certificate.get("lacks"):  # the machine has a new address, which it does not name
        return CertificateLacksAddress(name, refused, address)
    if expires_soon(left_s, certificate["lifetime_s"]):
        return CertificateExpires(name, refused, last_day, left_days=round(left_s / 86_400, 1))
    return None


def _master_key(peer: _Peer) -> Fault | None:
    problem = lacks_master(peer.report)
    return UnusableKey(peer.name, problem) if problem else None


def _cannot_restart(peer: _Peer) -> Fault | None:
    if not (cause := peer.report.get("start_problem")):
        return None
    machine = peer.report.get("machine")
    return CannotRestart(peer.name, cause, machine["name"] if machine and machine.get("service") else None)


def _not_applied(peer: _Peer) -> Fault | None:
    machine = peer.report.get("machine")
    problem = machine and machine.get("unapplied")
    return NotApplied(peer.name, problem) if problem else None


PEER_REASONS: Final = (_recovering, _database_damaged, _disk_full, _disk_read_only)
PEER_WARNINGS: Final = (
    _disk_slow,
    _disk_unreliable,
    _loop_blocked,
    _software_failing,
    _certificate,
    _master_key,
)

# --- rules about webhooks. Each peer sends a part of every target's events, so their figures are added up.


def _backlogs(reports: Iterable[Reported]) -> Iterator[tuple[_Peer, str, Backlog]]:
    for peer in map(_Peer._make, reports):
        for target, backlog in (peer.report.get("notifications") or {}).items():
            yield peer, target, backlog


def _refusing_targets(reports: Iterable[Reported]) -> Iterator[Fault]:
    refused: dict[str, list[tuple[str, Backlog]]] = {}
    for peer, target, backlog in _backlogs(reports):
        since_us = backlog["refuses_since_us"]
        if since_us and peer.report["wall_us"] - since_us > REFUSES_LONG_S * 1e6:
            refused.setdefault(target, []).append((peer.name, backlog))
    for target, backlogs in sorted(refused.items()):
        name, longest = min(backlogs, key=lambda pair: pair[1]["refuses_since_us"])
        waiting = sum(backlog["waiting"] for _, backlog in backlogs)
        oldest_us = min((backlog["oldest_us"] for _, backlog in backlogs if backlog["oldest_us"]), default=0)
        yield TargetRefusing(
            target, longest["refuses_since_us"], longest["problem"], waiting, oldest_us, node=name
        )


def _dropped_events(reports: Iterable[Reported]) -> list[Fault]:
    dropped: Counter[str] = Counter()
    for _, target, backlog in _backlogs(reports):
        dropped[target] += backlog.get("dropped", 0)
    return [EventsDropped(target, count) for target, count in sorted(dropped.items()) if count]


# --- facts from reports, which other modules need too


def hanging(reports: Iterable[Reported]) -> list[str]:
    """The names of the peers whose disk does not answer at all."""
    slow = {name: report.get("condition", {}).get("slow") for name, report, _ in reports}
    return [name for name, disk in slow.items() if disk and disk.get("silent_s")]


def database_refusal(report: Report) -> str:
    """`Report.database_refusal`, which peers of 0.36 send only as a part of `full`."""
    if "database_refusal" in report:
        return report["database_refusal"]
    match = DATABASE_FULL.fullmatch(report.get("full", ""))
    return match[1] if match else ""


def read_only(report: Report) -> str:
    """Why the peer's disk is read-only; "" if it is not. A full disk does not count."""
    return report.get("condition", {}).get("read_only") or ""


def lacks_master(report: Report) -> str:
    """A text on which master key the peer lacks, or cannot read; "" if it has those that encrypted buckets need."""
    if not (keys := report.get("encryption")):
        return ""
    unreadable = None if keys.get("masters") else keys.get("problem")
    return key_problem(unreadable, keys.get("lacking")) if unreadable or keys.get("lacking") else ""


def is_refused(certificate: Certificate | None) -> bool:
    """Whether clients refuse a certificate: it has expired, or names neither its machine's current address nor a host."""
    if not certificate:
        return False
    has_host_name = any(not is_address(name) and not is_loopback(name) for name in certificate["names"])
    lacks_current_address = "lacks" in certificate
    return certificate["expires_in_s"] <= 0 or (lacks_current_address and not has_host_name)


def is_left_behind(names: Sequence[str], original: str, current: str) -> bool:
    """Whether a TLS certificate with these `names` was issued for an earlier address of its machine.

    `original` is the address with which the machine joined, and `current` the one that it has now. A named address counts
    as an earlier one if it is the original, or is in the current subnet. Any other may be that of a NAT router, and still
    be right.
    """
    if current in (original, *names) or not is_address(current):
        return False
    subnet = ip_network((current, 64 if ":" in current else 24), strict=False)
    addresses = (name for name in names if is_address(name) and not is_loopback(name))
    return any(address == original or ip_address(address) in subnet for address in addresses)
