"""Composes the text of an alert: which faults have begun or ended, and then what `atoll status` shows. Does no I/O.

Like the status that a user with the role viewer sees, a message names no bucket or key.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from peer.base.reports.node_status import FILLING, NEARLY_FULL
from peer.base.reports.records import Cluster
from peer.base.words import counted, names, with_verb
from peer.health.alerts.early_warnings import DISK_WARNINGS, SHORT_DAYS
from peer.health.alerts.faults import used_fractions
from peer.health.status.capacity.database_disks import advice_for, database_disks
from peer.health.status.faults.codes import CODES, usual_remedy
from peer.health.status.members import Snapshot
from peer.health.status.summary.naming import disks, places

PHRASES: Final = {
    "objects_damaged": "at least {} of the objects cannot be read",
    "unavailable": "the cluster is unavailable",
    "down": "{} is down",
    "disk": "a disk of {} is out of use",
    "cut_off": "a peer reaches too few others to answer",
    "encryption_key": "the master key is missing",
    "cannot_restart": "Atoll could not start again on {}",
    "not_applied": "the file of --apply on {} needs a correction",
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
"""The phrase for each fault code, worst first. `{}` stands for the subjects."""
SPACE_REMEDY: Final = "Add a disk, or delete data; `atoll du` shows where the space went."


class Message(NamedTuple):
    title: str
    lines: Sequence[str]
    """The most important come first, because a long message is truncated."""
    begun: Sequence[str] = ()
    over: Sequence[str] = ()
    """The resolved faults. Webhooks get `begun` and `over` under these names."""


def compose_message(
    cluster: Cluster, snapshot: Snapshot, begun: Sequence[str], over: Sequence[str], still: Sequence[str] = ()
) -> Message:
    """Compose an alert from `cluster`, the status document, and `snapshot`, the peers' reports from which it was made.

    `begun` and `over` are the new and the resolved faults. A reminder has only `still`, the faults that persist.
    """
    summary = cluster["summary"]
    filling = {name: used for name, used in used_fractions(cluster, snapshot).items() if used >= FILLING}
    shortage, shortage_remedy = _describe_shortage(cluster, snapshot, filling, reminds="room_short" in still)
    title, advice = summary["title"], list(summary["advice"])
    if shortage and cluster["verdict"] != "unavailable":  # deleting needs a majority
        advice.append(shortage_remedy)
    if shortage and cluster["verdict"] == "healthy" and not _has_serious_cause(cluster):
        title = f"Working, but {shortage}"
    lines = [
        *_change_lines(cluster, begun, over, still),
        summary["told"],  # the cluster's state in a sentence or two
        *(f"To do: {line}" for line in dict.fromkeys(advice)),
        *_detail_lines(cluster, filling),
    ]
    return Message(f"Reminder: {title}" if still else title, lines, begun, over)


def _has_serious_cause(cluster: Cluster) -> bool:
    """Whether the title of a healthy cluster names a serious problem, which a shortage of space must not displace."""
    return any(CODES[warning["code"]].headline.is_serious for warning in cluster["warnings"])


def _change_lines(
    cluster: Cluster, begun: Sequence[str], over: Sequence[str], still: Sequence[str]
) -> Iterator[str]:
    for label, faults in (("New", begun), ("Resolved", over), ("Still", still)):
        if faults:
            yield f"{label}: {'; '.join(_describe_faults(cluster, faults))}."
    # A peer also stops being down if it is removed, which must not read as if it were back.
    members = {node["name"] for node in cluster["nodes"]}
    no_longer_down = [fault.removeprefix("down ") for fault in over if fault.startswith("down ")]
    if removed := [name for name in no_longer_down if name not in members]:
        yield f"{with_verb(removed)} no longer in the ring."


def _detail_lines(cluster: Cluster, filling: Mapping[str, float]) -> Iterator[str]:
    summary, peer, time = cluster["summary"], cluster["peer"]["name"], cluster["time"][:19]
    yield ""
    for answer in summary["answers"]:
        yield "{question} {answer}: {because}.".format_map(answer)
    yield ""
    yield f"{cluster['verdict']}: {summary['tolerance']}, seen by {peer} at {time}Z"
    for reason in (*cluster["reasons"], *cluster["warnings"]):
        yield f"- {reason['message']} ({reason['code']})"
    for name, used in filling.items():
        yield f"- {name} is {100 * used:.0f} % full"


def _describe_shortage(
    cluster: Cluster, snapshot: Snapshot, filling: Mapping[str, float], *, reminds: bool
) -> tuple[str, str]:
    """Return a phrase about the lack of space, and its remedy; both are "" if there is enough.

    The status document has the figures and perhaps a remedy, but no such phrase. `filling` has the used fraction of each
    disk that is filling up. `reminds` is true in a reminder of the fault "room_short".
    """
    status_remedy = cluster["room"].get("remedy") if "room" in cluster else None
    own_remedies = {disk.name: advice_for(snapshot, disk).remedy for disk in database_disks(snapshot)}
    if filling:
        nearly_full = [name for name, used in filling.items() if used >= NEARLY_FULL]
        disks_are = with_verb(disks(cluster, nearly_full or filling))
        data_disks = disks(cluster, [name for name in filling if name not in own_remedies])
        advice = (
            (status_remedy or usual_remedy("disk_full", data_disks))
            if data_disks
            else own_remedies[min(filling)]
        )
        return f"{disks_are} {'nearly full' if nearly_full else 'filling up'}", advice
    days = cluster["room"].get("full_in_days") if "room" in cluster else None
    # A reported "room_short" stays open until the forecast is well above SHORT_DAYS, and its reminder needs the figure.
    if days and (reminds or days < SHORT_DAYS):
        if disk := cluster["room"].get("limited_by"):
            return f"{disk} will be full in about {counted(days, 'day')}", own_remedies[disk]
        return f"the disks will be full in about {counted(days, 'day')}", status_remedy or SPACE_REMEDY
    return "", ""


def _describe_faults(cluster: Cluster, faults: Collection[str]) -> Iterator[str]:
    """Yield one phrase for each code, worst first. An unknown code, which a newer peer has reported, is shown as it is."""
    subjects_by_code: dict[str, list[str]] = {}
    for code, _, subject in (fault.partition(" ") for fault in faults):
        subjects_by_code.setdefault(code, []).append(subject)
    known_codes = [code for code in PHRASES if code in subjects_by_code]
    unknown_codes = [code for code in subjects_by_code if code not in PHRASES]
    for code in known_codes + unknown_codes:
        phrase, subjects = PHRASES.get(code, f"{code} {{}}"), subjects_by_code[code]
        if code == "objects_damaged":
            # There is a fault for each threshold that the count has reached: 1, 10, 100... The highest sorts last.
            subjects = subjects[-1:]
        elif code == "down":
            subjects = places(cluster, subjects)  # a machine, or "PATH on MACHINE", in place of a peer's name
        elif code in DISK_WARNINGS:
            subjects = disks(cluster, subjects)
        if len(subjects) > 1:
            phrase = phrase.replace("{} is", "{} are")
        yield phrase.format(names(subjects)).strip()
