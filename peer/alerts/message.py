"""The text of an alert. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from peer.alerts.early_warnings import DISK_WARNINGS, SHORT_DAYS
from peer.alerts.faults import used_parts
from peer.base.remedies import remedy
from peer.base.words import counted, names, with_verb
from peer.reports.records import Cluster
from peer.status.members import Snapshot
from peer.status.node_status import FILLING, NEARLY_FULL
from peer.status.verdict.answers import leading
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
MORE_ROOM: Final = "Add a disk, or delete data; `atoll du` shows where the space went."


class Message(NamedTuple):
    title: str
    lines: Sequence[str]
    """The most important first, because a long message is cut."""
    begun: Sequence[str] = ()
    over: Sequence[str] = ()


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


def compose_message(
    cluster: Cluster, snapshot: Snapshot, begun: Sequence[str], over: Sequence[str], still: Sequence[str] = ()
) -> Message:
    """What has changed, or in a reminder what is `still` wrong; then what status says. Like a viewer's status, it names
    no bucket or key."""
    summary = cluster["summary"]
    full = {name: part for name, part in used_parts(cluster, snapshot).items() if part >= FILLING}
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
