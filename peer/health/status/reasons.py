"""The health rules that need only the peers' reports about themselves. `health_texts` has their wording.

`verdict.rules` calls this module, and turns a warning into a reason if clients suffer, as when they refuse all certificates.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from atoll.base.addresses import is_address, is_loopback
from peer.base.authorities import expires_soon
from peer.base.reports.node_status import full_database_disk
from peer.base.reports.records import Certificate, Reason
from peer.base.reports.report import Backlog, Report
from peer.health.status.faults import texts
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


def reasons_of(reports: Iterable[Reported]) -> list[Reason]:
    return _apply(PEER_REASONS, reports)


def warnings_of(reports: Iterable[Reported]) -> list[Reason]:
    reports = list(reports)
    warnings = _apply(PEER_WARNINGS, reports)
    old_cluster_key_opens_secrets = any(report.get("old_seals") for _, report, _ in reports)
    if old_cluster_key_opens_secrets:
        warnings.append(texts.cluster_key_not_replaced())
    return [
        *warnings,
        *_apply([_cannot_restart, _not_applied], reports),
        *_refusing_targets(reports),
        *_dropped_events(reports),
    ]


def _apply(rules: Sequence[Callable[[_Peer], Reason | None]], reports: Iterable[Reported]) -> list[Reason]:
    return [reason for reported in reports for rule in rules if (reason := rule(_Peer(*reported)))]


# --- rules about one peer


def _recovering(peer: _Peer) -> Reason | None:
    return texts.recovering(peer.name) if peer.report.get("healing", {}).get("recovering") else None


def _database_damaged(peer: _Peer) -> Reason | None:
    cause = peer.report.get("damage")
    return texts.database_damaged(peer.name, cause) if cause else None


def _disk_full(peer: _Peer) -> Reason | None:
    if full_database_disk(peer.report):  # `capacity.database_disks` reports that disk
        return None
    cause = peer.report.get("full")
    return texts.disk_full(peer.name, cause) if cause or "full" in peer.flags else None


def _disk_read_only(peer: _Peer) -> Reason | None:
    cause = read_only(peer.report)
    return texts.disk_read_only(peer.name, cause) if cause or "read-only" in peer.flags else None


def _disk_slow(peer: _Peer) -> Reason | None:
    slow = peer.report.get("condition", {}).get("slow")
    return texts.disk_slow(peer.name, slow) if slow or "slow" in peer.flags else None


def _disk_unreliable(peer: _Peer) -> Reason | None:
    now_s = peer.report.get("wall_us", 0) // 1_000_000
    if damage_log.recurs(peer.report.get("damage_found_s", ()), now_s):
        return texts.disk_unreliable(peer.name, damage_log.RECURRING_COUNT, damage_log.WINDOW_DAYS)
    return None


def _loop_blocked(peer: _Peer) -> Reason | None:
    pause = peer.report.get("condition", {}).get("blocked")
    return texts.loop_blocked(peer.name, pause) if pause else None


def _software_failing(peer: _Peer) -> Reason | None:
    faults = peer.report.get("failing")
    return texts.software_failing(peer.name, faults[0], len(faults) - 1) if faults else None


def _certificate(peer: _Peer) -> Reason | None:
    if not (certificate := peer.report.get("tls")):
        return None
    last_day, left_s = certificate["not_after"][:10], certificate["expires_in_s"]
    if problem := certificate["problem"]:
        warning = texts.certificate_unusable(peer.name, problem, last_day, has_expired=left_s <= 0)
    elif left_s <= 0:
        warning = texts.certificate_expired(peer.name, last_day)
    elif address := certificate.get("lacks"):  # the machine has a new address, which it does not name
        warning = texts.certificate_lacks_address(peer.name, address)
    elif expires_soon(left_s, certificate["lifetime_s"]):
        warning = texts.certificate_expires(peer.name, last_day, left_s)
    else:
        return None
    return warning | {"refused": True} if is_refused(certificate) else warning


def _master_key(peer: _Peer) -> Reason | None:
    problem = lacks_master(peer.report)
    return texts.unusable_key(peer.name, problem) if problem else None


def _cannot_restart(peer: _Peer) -> Reason | None:
    if not (cause := peer.report.get("start_problem")):
        return None
    machine = peer.report.get("machine")
    return texts.cannot_restart(
        peer.name, cause, machine["name"] if machine and machine.get("service") else None
    )


def _not_applied(peer: _Peer) -> Reason | None:
    machine = peer.report.get("machine")
    problem = machine and machine.get("unapplied")
    return texts.not_applied(peer.name, problem) if problem else None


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


def _refusing_targets(reports: Iterable[Reported]) -> Iterator[Reason]:
    refused: dict[str, list[tuple[str, Backlog]]] = {}
    for peer, target, backlog in _backlogs(reports):
        since_us = backlog["refuses_since_us"]
        if since_us and peer.report["wall_us"] - since_us > REFUSES_LONG_S * 1e6:
            refused.setdefault(target, []).append((peer.name, backlog))
    for target, backlogs in sorted(refused.items()):
        name, longest = min(backlogs, key=lambda pair: pair[1]["refuses_since_us"])
        waiting = sum(backlog["waiting"] for _, backlog in backlogs)
        oldest_us = min((backlog["oldest_us"] for _, backlog in backlogs if backlog["oldest_us"]), default=0)
        warning = texts.target_refusing(
            target, longest["refuses_since_us"], longest["problem"], waiting, oldest_us
        )
        yield warning | {"node": name}


def _dropped_events(reports: Iterable[Reported]) -> list[Reason]:
    dropped: Counter[str] = Counter()
    for _, target, backlog in _backlogs(reports):
        dropped[target] += backlog.get("dropped", 0)
    return [texts.events_dropped(target, count) for target, count in sorted(dropped.items()) if count]


# --- facts from reports, which other modules need too


def hanging(reports: Iterable[Reported]) -> list[str]:
    """The names of the peers whose disk does not answer at all."""
    slow = {name: report.get("condition", {}).get("slow") for name, report, _ in reports}
    return [name for name, disk in slow.items() if disk and disk.get("silent_s")]


def read_only(report: Report) -> str:
    """Why the peer's disk is read-only; "" if it is not. A full disk does not count."""
    return report.get("condition", {}).get("read_only") or ""


def lacks_master(report: Report) -> str:
    """A text on which master key the peer lacks, or cannot read; "" if it has those that encrypted buckets need."""
    if not (keys := report.get("encryption")):
        return ""
    unreadable = None if keys.get("masters") else keys.get("problem")
    return texts.key_problem(unreadable, keys.get("lacking")) if unreadable or keys.get("lacking") else ""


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
