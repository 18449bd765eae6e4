"""/v1/backups: the copies that the cluster keeps elsewhere. For operators."""

from typing import Annotated, NotRequired, cast

from msgspec import Struct

from atoll.base.display import size_text
from atoll.errors import Unavailable
from peer.base.reports import records
from peer.base.reports.backups import BackupReport
from peer.base.reports.report import Report
from peer.base.shapes import about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.declare import Answer, Later, route
from peer.gateway.api.operators.admin import noted
from peer.gateway.api.operators.omissions import omission_notes
from peer.health.status.backups import BackupHealth, evaluate_backups
from peer.identity.access.actions import Action
from peer.services.backup.configurator import KEEP_FROM, NAME, TARGET_VERSIONS, WARNING, BackupToSet
from peer.services.backup.records import Backup

BackupName = Annotated[str, about("A backup's name.", pattern=f"^{NAME.pattern}$")]
AtTarget = Annotated[
    bool,
    about(
        "Read `copied_up_to` from the target itself, as a restore would; it may be null. Asking has the value at the"
        " target renewed within seconds."
    ),
]
REFUSED = (
    409,
    "Nothing changed. CannotChange: the address, machine and recipient of a backup are fixed. TargetNotEmpty: the"
    " target has other files. OtherWriter, OtherBackup, OtherRecipient: the target has another backup."
    " OldVersion: that backup needs the newest storage format. MachineDown: the"
    " machine with the folder is down. TooManyBackups: the cluster has"
    " the maximum number. ChangedMeanwhile: another request changed the backup. BackupIsNewer: `confirm` needs a clock"
    " that is not behind the target.",
)


class BackupAsSet(records.Backup):
    warning: NotRequired[str]
    """After the takeover of a target: why files may now count as deleted, and how to get them."""


class CheckToBegin(Struct):
    all: Annotated[bool, about("Read everything back, not a sample.")] = False


@route("GET /v1/backups", "view_cluster", Action.Operate)
async def list_backups(call: Call, *, at_target: AtTarget = False) -> records.Backups:
    """List all backups, with their settings and states."""
    backups = await call.context.backups.table.all()
    if at_target and backups:
        await call.context.backups.want_claims()
    await call.context.backups.look_at_targets()
    return {"backups": await _entries(call, backups, at_target)}


@route(
    "PUT /v1/backups/{backup}", "change_cluster", Action.Operate, audit="backup.set", what="the backup",
    max_body_bytes=512 * 1024, errors=[404, REFUSED, (424, "BackupTargetFailed: the target did not pass the test.")],
)  # fmt: skip
async def set_backup(call: Call, name: BackupName, body: Later[BackupToSet]) -> BackupAsSet:
    """Add a backup, or change the given fields of one.

    The peer first tests the target by writing, listing and reading, unless only the buckets or the bandwidth limit change.
    """
    with noted(call, "backup_set"):
        backup = await call.context.backup_setup.apply(name, settings := await body())
    # Set after `noted`, which would copy it into the journal. Viewers read that.
    call.audit_detail = _settings_words(backup, settings)
    answer = cast(BackupAsSet, (await _entries(call, [backup]))[0])
    if settings.confirm and (warning := (backup.more or {}).get(WARNING)):
        answer["warning"] = warning
    return answer


def _settings_words(backup: Backup, given: BackupToSet) -> str:
    days = round(backup.keep_s / 86_400, 4)
    parts = [
        f"to {backup.address}" + (f" on {backup.machine}" if backup.machine else ""),
        "encrypted" if backup.recipient else "not encrypted",
        f"keeps old data for {f'{days:g} days' if days != 1 else 'a day'}",
    ]
    if backup.bytes_per_s:
        parts.append(f"at most {size_text(backup.bytes_per_s)} a second")
    if given.credentials:
        parts.append("keys given")
    if given.confirm:
        parts.append("confirmed")
    return "; ".join([*parts, f"only {', '.join(backup.buckets)}" if backup.buckets else "all buckets"])


@route("DELETE /v1/backups/{backup}", "change_cluster", Action.Operate, audit="backup.remove", errors=[404])
async def remove_backup(call: Call, name: BackupName) -> None:
    """End a backup. Nothing is deleted at its target."""
    with noted(call, "backup_remove"):
        await call.context.backup_setup.remove(name)


@route(
    "POST /v1/backups/{backup}/check", "change_cluster", Action.Operate, audit="backup.check", errors=[404],
    answers=[Answer(
        200,
        "The check was requested. To see its end, wait until the backup has a `check` with `ended` that was requested"
        " no earlier than this one.",
    )],
)  # fmt: skip
async def check_backup(call: Call, name: BackupName, body: CheckToBegin) -> records.Backup:
    """Start a check of a backup, which compares the target with the cluster and reads data back."""
    backups = call.context.backups
    call.audit_detail = "that reads everything back" if body.all else "that reads a sample back"
    asked_us = await backups.check(name, body.all)
    (entry,) = await _entries(call, [await backups.table.find(name)])
    if entry["check"] is None or entry["check"]["asked"] < iso_time(asked_us):
        entry["check"] = _pending_check(asked_us, body.all)
    return entry


async def _entries(call: Call, backups: list[Backup], at_target: bool = False) -> list[records.Backup]:
    """Polls the peers again, so that `as_of` is later than the request."""
    for _ in range(2):
        reports = list((await call.context.cluster.poll_reports(force=True)).values()) if backups else []
        snapshot = call.context.cluster.snapshot()
        states = {
            health.name: health
            for health in evaluate_backups(reports, snapshot.machines, snapshot.describe(snapshot.unwritable))
        }
        if all(
            backup.name in states and states[backup.name].report["created_us"] == backup.created_us
            for backup in backups
        ):
            notes = await omission_notes(call)
            return [_entry(backup, states[backup.name], reports, at_target, notes) for backup in backups]
        await call.context.backups.wake()
    raise Unavailable("the peers have not read the backups yet; try again")


def _entry(
    backup: Backup, health: BackupHealth, reports: list[Report], at_target: bool, notes: list[records.Reason]
) -> records.Backup:
    report = health.report
    per_peer = [b for peer in reports for b in peer.get("backups", ()) if b["name"] == backup.name]
    keep_from_us = (backup.more or {}).get(KEEP_FROM, 0)
    comparing, up_to_us = report["comparing"], report["claimed_us"] if at_target else report["complete_us"]
    return {
        **health.summary(),
        "copied_up_to": iso_time(up_to_us) if up_to_us else None,
        "to": backup.address,
        "machine": backup.machine or None,
        "recipient": backup.recipient or None,
        "names_hidden": bool(backup.folder_bytes),
        "buckets": list(backup.buckets),
        "keep_s": backup.keep_s,
        "keep_from": iso_time(keep_from_us) if keep_from_us > health.now_us else None,
        "bytes_per_s": backup.bytes_per_s,
        "local": backup.local,
        "created": iso_time(backup.created_us),
        "as_of": iso_time(health.now_us),
        "left_out": list(report["left_out"]),
        "problem": health.problem,
        "remedy": health.remedy,
        "pruning_refused": report["pruning_refused"],
        "target_versions": (backup.more or {}).get(TARGET_VERSIONS, False),
        "same_disk": health.same_disk,
        "waiting": report["waiting"],
        "oldest": report["oldest"] or None,
        "sent_bytes": sum(b["sent_bytes"] for b in per_peer),
        "comparison": comparing and {
            "keys": comparing["keys"], "bytes": comparing["bytes"], "listed": comparing["listed"],
            "done_keys": comparing["done_keys"], "done_bytes": comparing["done_bytes"],
            "part": comparing.get("part"), "left_s": comparing.get("left_s"),
        },
        "compared": iso_time(report["compared_us"]) if report["compared_us"] else None,
        "notes": notes,
        "check": _check_entry(report),
    }  # fmt: skip


def _check_entry(report: BackupReport) -> records.BackupCheck | None:
    check = report["checking"] or report["checked"]
    if not report["checking"] and report["asked_us"] > (check["asked_us"] if check else 0):
        return _pending_check(report["asked_us"], report.get("asked_all", False))
    return check and {
        "asked": iso_time(check["asked_us"] or check["began_us"]),
        "ended": iso_time(check["ended_us"]) if check["ended_us"] else None,
        "all": check["all"],
        "keys": check["keys"],
        "read_keys": check["read_keys"],
        "read_bytes": check["read_bytes"],
        "found": check["found"],
        "mended": check["mended"],
        "uncopied": check.get("uncopied", 0),
        "unread": check.get("unread", 0),
        "known": check.get("known", 0),
        "findings": list(check["findings"]),
    }


def _pending_check(asked_us: int, everything: bool) -> records.BackupCheck:
    return {
        "asked": iso_time(asked_us), "ended": None, "all": everything, "keys": 0, "read_keys": 0, "read_bytes": 0,
        "found": 0, "mended": 0, "uncopied": 0, "unread": 0, "findings": [],
    }  # fmt: skip
