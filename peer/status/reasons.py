"""What is wrong with living peers: one sentence for each fault.

**Reasons** make a cluster degraded, because copies may be missing: a peer that does not vote yet, a damaged database, a
disk that is full or read-only. **Warnings** are faults that the other peers make up for, at the cost of time: a slow
disk, an event loop that was blocked, a certificate about to expire (clients then use other peers). A fault of the
software is a warning, too. If it makes copies go missing or requests fail, a reason of its own reports that.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from ipaddress import ip_address, ip_network

from peer.base.addresses import is_address, is_loopback
from peer.base.authorities import expires_soon
from peer.base.remedies import EXPIRED, REINSTALL
from peer.base.times import iso_time
from peer.base.words import counted
from peer.reports.records import Certificate, Reason
from peer.reports.report import Backlog, Fault, Report
from peer.status.local import damage_log

Reported = tuple[str, Report, Iterable[str]]
"""A peer's name, what it reports about itself ({} if it did not answer just now), and its flags in gossip."""

LEAST_TOLD_S = 1.0
REFUSES_LONG_S = 300.0
"""There is a warning after a target has refused notifications for this long. Before that it may be restarting."""


def reasons_of(reports: Iterable[Reported]) -> list[Reason]:
    """Reasons for peers that are recovering, or have a damaged database, or a full or read-only disk."""
    found = []
    for name, info, flags in reports:
        if info.get("healing", {}).get("recovering"):
            message = (
                f"{name} answers no requests until it has merged the data of all other surviving peers;"
                " start those that are down, or declare them lost, too (`atoll recover epoch`)"
            )
            found.append(_sentence("recovering", name, message))
        if why := info.get("damage"):
            message = (
                f"{name}: its database is damaged ({why}); it serves what can still be read, and rejoins under a new id as"
                " soon as the other peers can do without it"
            )
            found.append(_sentence("database_damaged", name, message))
        if why := info.get("full") or _gossip("full", flags):
            message = f"{name} is short of space: {why}; free space there"
            found.append(_sentence("disk_full", name, message))
        if why := read_only(info, flags):
            message = (
                f"{name}: disk read-only ({why}); it serves reads, and takes writes again when the disk does"
            )
            found.append(_sentence("disk_read_only", name, message))
    return found


def warnings_of(reports: Iterable[Reported]) -> list[Reason]:
    """Warnings for peers with a slow or unreliable disk, a blocked event loop, failing software, a TLS certificate
    that needs attention or a missing master key, and for notification targets that have refused events for long."""
    reports = list(reports)
    found = []
    for name, info, flags in reports:
        condition = info.get("condition", {})
        if slow := condition.get("slow"):
            which = f"disk of {slow['disk']}" if slow.get("disk") else "disk"
            if silent_s := slow.get("silent_s"):
                how = f"has not answered for {silent_s:g} s; writes wait"
            else:
                how = f"slow ({slow['operation']} {slow['took_s']:g} s)"
            found.append(_sentence("disk_slow", name, f"{name}: {which} {how}"))
        elif why := _gossip("slow", flags):
            found.append(_sentence("disk_slow", name, f"{name}: disk slow ({why})"))
        if damage_log.recurs(info.get("damage_found_s", ()), info.get("wall_us", 0) // 1_000_000):
            how_often = f"at least {damage_log.RECURRING_COUNT} times in {damage_log.WINDOW_DAYS} days"
            found.append(_sentence("disk_unreliable", name, f"{name}: damage was found {how_often}"))
        if blocked := condition.get("blocked"):
            what = "stopped" if blocked["stopped"] else "event loop blocked"
            when = f", {blocked['ago_s']:.0f} s ago" if blocked["ago_s"] >= LEAST_TOLD_S else ""
            message = f"{name}: {what} for {blocked['lasted_s']:g} s{when}"
            found.append(_sentence("loop_blocked", name, message))
        if why := _failing(info.get("failing") or ()):
            found.append(_sentence("software_failing", name, f"{name}: {why}"))
        if why := _certificate(info.get("tls")):
            warning = _sentence("tls_certificate", name, f"{name}: {why}")
            found.append(warning | {"refused": True} if is_refused(info.get("tls")) else warning)
        if why := lacks_master(info):
            found.append(_sentence("encryption_key", name, f"{name}: {why}"))
    if any(info.get("old_seals") for _, info, _ in reports):
        message = "the replacement of the cluster key is not finished: the old key still opens stored secrets"
        found.append({"code": "cluster_key", "message": message})
    return found + _cannot_restart(reports) + _refusing(reports) + _dropping(reports)


def _cannot_restart(reports: Iterable[Reported]) -> list[Reason]:
    found = []
    for name, info, _ in reports:
        if why := info.get("start_problem"):
            warning = _sentence("cannot_restart", name, f"{name}: Atoll could not start again: {why}")
            if (machine := info.get("machine")) and machine.get("service"):
                warning["remedy"] = REINSTALL.format(machine=machine["name"])
            found.append(warning)
    return found


def hanging(reports: Iterable[Reported]) -> list[str]:
    """The peers whose disk does not answer at all. Their warning has the code of a disk that is only slow."""
    slow = {name: info.get("condition", {}).get("slow") for name, info, _ in reports}
    return [name for name, disk in slow.items() if disk and disk.get("silent_s")]


def _refusing(reports: Iterable[Reported]) -> list[Reason]:
    """One warning for each target that has refused some peer's notifications for more than REFUSES_LONG_S. Each peer
    sends a part of every target's events; the waiting events are summed over the peers that were refused so long."""
    parts: dict[str, list[tuple[str, Backlog]]] = {}
    for name, info, _ in reports:
        for target, part in (info.get("notifications") or {}).items():
            since_us = part["refuses_since_us"]
            if since_us and info["wall_us"] - since_us > REFUSES_LONG_S * 1e6:
                parts.setdefault(target, []).append((name, part))
    found = []
    for target, several in sorted(parts.items()):
        name, worst = min(several, key=lambda one: one[1]["refuses_since_us"])
        since, waiting = iso_time(worst["refuses_since_us"])[:19], sum(part["waiting"] for _, part in several)
        oldest = min((part["oldest_us"] for _, part in several if part["oldest_us"]), default=0)
        message = f"the target {target} has accepted no notification since {since}Z ({worst['problem']})"
        if waiting:
            message += f"; {counted(waiting, 'event')} to send, the oldest of {iso_time(oldest)[:19]}Z"
        todo = f"Repair the webhook, and test it with `atoll target test {target}`. Events wait for it for three days."
        found.append(_sentence("target_refusing", name, message) | {"remedy": todo})
    return found


def _dropping(reports: Iterable[Reported]) -> list[Reason]:
    """One warning for each target whose events were dropped lately. It may be merely slow, or work again."""
    dropped: Counter[str] = Counter()
    for _, info, _ in reports:
        for target, part in (info.get("notifications") or {}).items():
            dropped[target] += part.get("dropped", 0)
    return [
        {
            "code": "target_refusing",
            "message": f"the target {target} has missed {counted(count, 'event')} for good: it took them too slowly",
            "remedy": f"Have the program behind {target} list its buckets to catch up. This warning ends after a day.",
        }
        for target, count in sorted(dropped.items())
        if count
    ]


def lacks_master(info: Report) -> str:
    """Why a peer cannot serve encrypted buckets: it can read no master key, or lacks one that is needed. "" if its
    report `info` shows neither."""
    if not (told := info.get("encryption")):
        return ""
    if (problem := told.get("problem")) and not told.get("masters"):
        return f"its master keys cannot be read: {problem}"
    if lacking := told.get("lacking"):
        return f"it does not have the master key {lacking}, and answers 503 for encrypted buckets; see --encryption-key-file"
    return ""


def _failing(places: Sequence[Fault]) -> str:
    """The latest fault of a peer's software in the last minutes, in words; "" if there was none. `places` is `failing`
    in its report (`Failures.latest`)."""
    if not places:
        return ""
    last = places[0]
    times = "once" if last["count"] == 1 else f"{last['count']} times"
    more = f", and at {counted(len(places) - 1, 'other place')}" if len(places) > 1 else ""
    since = iso_time(last["since_us"])[:19]
    return f"its software fails: {last['error']} at {last['at']}, {times} since {since}Z{more}; its log has the traceback"


def _certificate(told: Certificate | None) -> str:
    """What is wrong with a peer's TLS certificate, or soon will be; "" if nothing is."""
    if not told:
        return ""
    day, left_s = told["not_after"][:10], told["expires_in_s"]
    until = f"{EXPIRED} on {day}" if left_s <= 0 else f"the old one expires on {day}"
    if why := told["problem"]:
        return f"its new TLS certificate cannot be used: {why}; {until}"
    if left_s <= 0:
        return f"{until}, and clients refuse it; replace the files of --tls-cert and --tls-key"
    if address := told.get("lacks"):
        return f"its TLS certificate is not for its new address {address}, so clients refuse it there"
    if expires_soon(left_s, told.get("lifetime_s", math.inf)):
        return f"its TLS certificate expires on {day}, in {left_s / 86_400:.1f} days; have it renewed"
    return ""


def is_refused(certificate: Certificate | None) -> bool:
    """Whether it has expired, or has no name that still leads to its machine."""
    if not certificate:
        return False
    has_name = any(not is_address(name) and not is_loopback(name) for name in certificate["names"])
    return certificate["expires_in_s"] <= 0 or ("lacks" in certificate and not has_name)


def is_left_behind(names: Sequence[str], first: str, present: str) -> bool:
    """Whether a certificate is for a former address: the machine's first, or a neighbour of the present one. Any other
    may be that of a NAT."""
    if present in (first, *names) or not is_address(present):
        return False
    near = ip_network((present, 64 if ":" in present else 24), strict=False)
    addresses = (name for name in names if is_address(name) and not is_loopback(name))
    return any(name == first or ip_address(name) in near for name in addresses)


def read_only(info: Report, flags: Iterable[str] = ()) -> str:
    """Why a peer's disk is read-only, by its report `info` or its gossip `flags`; "" if neither says so. A full disk
    does not count."""
    return info.get("condition", {}).get("read_only") or _gossip("read-only", flags)


def _gossip(flag: str, flags: Iterable[str]) -> str:
    """Return "no details yet" if `flag` is in `flags`, else "". It stands in for the cause of a fault while the
    peer's own report, which may be a second older, does not have it."""
    return "no details yet" if flag in flags else ""


def span(seconds: float) -> str:
    """A duration in words, such as "about 5 min". Below 2 s it is "a moment"."""
    if seconds < 2:
        return "a moment"
    for unit, size in (("h", 3600.0), ("min", 60.0)):
        if seconds >= 2 * size:
            return f"about {round(seconds / size)} {unit}"
    return f"about {round(seconds)} s"


def _sentence(code: str, node: str, message: str) -> Reason:
    return {"code": code, "node": node, "message": message}
