"""The faults of which an operator is told, and the message about them, in the words of `atoll status`. Pure.

A fault is a code, or a code and its subject: "degraded", "down nas-1-disk2". Peers store and exchange these names.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from peer.alerts.early import DISK_WARNINGS, SHORT_DAYS, SLACK, early_faults
from peer.base.remedies import remedy
from peer.base.words import counted, names, with_verb
from peer.reports.records import Cluster
from peer.status.members import Snapshot
from peer.status.standing import FILLING, NEARLY_FULL, used_part
from peer.status.verdict.answers import OF_DISKS, leading
from peer.status.verdict.causes import disks, places

WORDS: Final = {
    "objects_damaged": "at least {} of the objects cannot be read",
    "unavailable": "the cluster is unavailable",
    "down": "{} is down",
    "disk": "a disk of {} is out of use",
    "cut_off": "a peer reaches too few others to answer",
    "encryption_key": "the master key is missing",
    "cannot_restart": "Atoll could not start again on {}",
    "link_down": "a network link is broken",
    "disk_read_only": "a disk is read-only",
    "requests_failing": "requests keep failing",
    "disk_full": "a disk is full",
    "nearly_full": "a disk is nearly full",
    "filling": "a disk is filling up",
    "restore_stopped": "a restore has stopped",
    "backup_failing": "the backup {} is failing",
    "backup_damaged": "the backup {} is damaged",
    "backup_held": "the backup {} is held",
    "backup_late": "the backup {} is late",
    "degraded": "the cluster is degraded",
    "tls_certificate": "the TLS certificate of {} needs attention",
    "disk_unreliable": "damage keeps appearing on {}",
    "disk_slow": "{} is slow",
    "room_short": "the room lasts less than a month",
    "backup_filling": "the backup {} is running out of room",
    "backup_certificate": "a certificate of the backup {} expires soon",
}
"""By code, the worst first."""
OF_REASONS: Final = frozenset(
    {
        "disk_read_only",
        "requests_failing",
        "disk_full",
        "link_down",
        "cut_off",
        "restore_stopped",
        "encryption_key",
    }
)
"""These are news also in a cluster that is degraded already."""
OF_REPAIRS: Final = frozenset(
    {
        "catching_up",
        "changes_missed",
        "hints_dropped",
        "ring_changing",
        "chunks_moving",
        "fragments_moving",
        "leaving",
    }
)
"""Reasons that end by themselves, unless the work stalls."""
SPACE: Final = {"filling": FILLING, "nearly_full": NEARLY_FULL}
MORE_ROOM: Final = "Add a disk, or delete data; `atoll du` shows where the space went."


class Message(NamedTuple):
    title: str
    lines: Sequence[str]
    """The most important first, because a long message is cut."""
    begun: Sequence[str] = ()
    over: Sequence[str] = ()


def faults_in(
    cluster: Cluster, snapshot: Snapshot, told: Collection[str], *, advances: bool = False
) -> set[str]:
    """The present faults. One of `told` stays while the peers that would know are out of reach. A repair that `advances`
    is no new fault, but does not end one either."""
    down = {node["name"] for node in cluster["nodes"] if node["standing"]["down"]}
    found = {f"down {name}" for name in down} | _of_verdict(cluster, told, advances)
    conditions = (*cluster["reasons"], *cluster["warnings"])
    found |= {f"disk {one['machine']}" for one in conditions if one["code"] in OF_DISKS}
    silent = snapshot.machines.keys() - {one.zone for one in snapshot.answering}
    found |= {f"disk {machine}" for machine in silent}.intersection(told)
    found |= early_faults(cluster, snapshot, told)
    if cluster["verdict"] == "unavailable":  # backups and requests fail for the same cause
        return found | {fault for fault in told if fault.partition(" ")[0] not in ("down", "disk")}
    found |= OF_REASONS.intersection(one["code"] for one in cluster["reasons"])
    found |= {f"{one['code']} {backup.name}" for backup in snapshot.backups for one in backup.troubles()}
    # Status does not call a backup late while it stands still, but it has not caught up.
    stopped = (backup for backup in snapshot.backups if backup.state in ("failing", "held"))
    found |= {f"backup_late {backup.name}" for backup in stopped}.intersection(told)
    if lost := cluster["losses"]["objects"]:  # ten times as many are news again
        found |= {f"objects_damaged {10**digits}" for digits in range(len(str(lost)))}
    parts = _used_parts(cluster, snapshot)
    for code, limit in SPACE.items():
        if "disk_full" in found or any(part >= limit - SLACK * (code in told) for part in parts.values()):
            found.add(code)
    if down:
        found |= {*OF_REASONS, *SPACE}.intersection(told)
    return found


def _of_verdict(cluster: Cluster, told: Collection[str], advances: bool) -> set[str]:
    only_repairs = OF_REPAIRS.issuperset(one["code"] for one in cluster["reasons"])
    if cluster["verdict"] == "healthy" or (only_repairs and advances and "degraded" not in told):
        return set()
    return {"degraded", cluster["verdict"]}


def _used_parts(cluster: Cluster, snapshot: Snapshot) -> dict[str, float]:
    """By peer, how full status shows it. That counts only chunks, so a file system that databases or other programs
    have nearly filled counts by its own figure."""
    parts = {}
    for node in cluster["nodes"]:
        if (part := used_part(node)) is not None:
            info = snapshot.info(node["id"])
            taken = 1 - info["storage"]["free_bytes"] / size if (size := info.get("disk_bytes")) else 0
            parts[node["name"]] = max(part, taken) if taken >= NEARLY_FULL - SLACK else part
    return parts


def _about_room(cluster: Cluster, full: Mapping[str, float], is_short: bool) -> tuple[str, str]:
    """What is wrong with the room, and what to do; "" if nothing. Status has no warning for this."""
    for_room = cluster["room"].get("remedy") if "room" in cluster else None
    if full:
        fullest = [name for name, part in full.items() if part >= NEARLY_FULL]
        which = with_verb(disks(cluster, fullest or full))
        todo = for_room or remedy("disk_full", disks(cluster, full))
        return f"{which} {'nearly full' if fullest else 'filling up'}", todo
    days = cluster["room"].get("full_in_days") if "room" in cluster else None
    if days and (is_short or days < SHORT_DAYS):
        return f"the disks will be full in about {counted(days, 'day')}", for_room or MORE_ROOM
    return "", ""


def message_of(
    cluster: Cluster, snapshot: Snapshot, begun: Sequence[str], over: Sequence[str], still: Sequence[str] = ()
) -> Message:
    """What has changed, or in a reminder what is `still` wrong; then what status says. Like a viewer's status, it names
    no bucket or key."""
    summary = cluster["summary"]
    full = {name: part for name, part in _used_parts(cluster, snapshot).items() if part >= FILLING}
    shortage, for_room = _about_room(cluster, full, "room_short" in still)
    title, advice = summary["title"], list(summary["advice"])
    if shortage and cluster["verdict"] != "unavailable":  # deleting needs a majority
        advice.append(for_room)
    if shortage and cluster["verdict"] == "healthy" and not any(one.is_serious for one in leading(cluster)):
        title = f"Working, but {shortage}"
    members = {f"down {node['name']}" for node in cluster["nodes"]}
    removed = [
        fault.removeprefix("down ") for fault in over if fault.startswith("down ") and fault not in members
    ]
    lines = [
        *(
            f"{word}: {'; '.join(_phrases(cluster, some))}."
            for word, some in (("New", begun), ("Resolved", over), ("Still", still))
            if some
        ),
        *([f"{with_verb(removed)} no longer in the ring."] if removed else []),
        summary["told"],
        *(f"To do: {line}" for line in dict.fromkeys(advice)),
        "",
        *("{question} {answer}: {because}.".format_map(one) for one in summary["answers"]),
        "",
        f"{cluster['verdict']}: {summary['tolerance']}, seen by {cluster['peer']['name']} at {cluster['time'][:19]}Z",
        *(f"- {one['message']} ({one['code']})" for one in (*cluster["reasons"], *cluster["warnings"])),
        *(f"- {name} is {100 * part:.0f} % full" for name, part in full.items()),
    ]
    return Message(f"Reminder: {title}" if still else title, lines, begun, over)


def _phrases(cluster: Cluster, faults: Collection[str]) -> Iterator[str]:
    """One for each code. A code of a later version is shown as it is."""
    subjects: dict[str, list[str]] = {}
    for code, _, subject in (fault.partition(" ") for fault in faults):
        subjects.setdefault(code, []).append(subject)
    for code in (code for code in WORDS | subjects if code in subjects):
        words, some = WORDS.get(code, f"{code} {{}}"), subjects[code]
        if code == "objects_damaged":
            some = some[-1:]
        elif code == "down":
            some = places(cluster, some)
        elif code in DISK_WARNINGS:
            some = disks(cluster, some)
        yield (words.replace("{} is", "{} are") if len(some) > 1 else words).format(names(some)).strip()
