"""Compares a target with the snapshot that a restore has noted in the cluster. `peer.backup.takeover` decides."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import lru_cache, partial
from typing import Any, NamedTuple

import msgspec

from peer.backup.takeover import RestoreState, TargetChange, change_between, is_restored
from peer.backup.takeover_text import OLDER_ACCESS_WARNING, UNCERTAIN_WARNINGS, require_takeover
from peer.backup.target.marks import Marks
from peer.backup.target.names import BUCKETS, folder_of, is_area, key_of, prefix_of
from peer.backup.target.records import VersionDescription
from peer.backup.target.snapshots import Snapshot, take_snapshot
from peer.client.methods.backups import BackupInfo
from peer.client.model import ObjectInfo
from peer.client.sync import Client
from peer.errors import AtollError, NotFound
from tools.clikit.output import count_text
from tools.clikit.parallel import pages
from tools.clikit.progress import Steps
from tools.restoring.formatting import at_option, listed, when
from tools.restoring.grants import narrow_rights, revived_access
from tools.restoring.history import History
from tools.restoring.plan import RestorePlan
from tools.restoring.source import Source, spool_folder
from tools.restoring.wording import MAX_LISTED

MAX_EXAMPLES = 3


class Noted(NamedTuple):
    """What a cluster knows of the backup at a target."""

    state: RestoreState | None
    is_writer: bool = False
    is_known: bool = True
    """False for a peer before 0.25.0, which does not say."""


def check_takeover(source: Source, client: Client) -> str:
    """Raise Conflict if the cluster must not take the opened target over. Otherwise return a warning, or "". It changes
    nothing, and lists the whole target."""
    noted = read_noted(source, client)
    if noted.is_writer:  # it may have been started from a snapshot since it took the target over
        return lacking_files(source, client)
    if not noted.is_known:
        return UNCERTAIN_WARNINGS[TargetChange.NOT_NOTED]
    earlier = noted.state.snapshot if noted.state and is_restored(noted.state) else None
    change = change_between(earlier, snapshot_of(source, earlier)) if earlier else TargetChange.NOT_NOTED
    warning = require_takeover(noted.state, change, str(source.address))
    return "; ".join(filter(None, (warning, _revived(source, noted.state), lacking_files(source, client))))


def _revived(source: Source, state: RestoreState | None) -> str:
    if state is None or not state.at_us:
        return ""
    plan = RestorePlan(source, state.at_us, None)
    plan.take_everything(lambda: None)
    revived = listed(list(revived_access(plan)), MAX_LISTED)
    more = f", so this works here although it was revoked or changed since: {revived}" if revived else ""
    return f"this cluster has the state of {when(state.at_us)}{more}"


def takeover_warnings(
    client: Client,
    old: BackupInfo | None,
    to: str | None,
    open_source: Callable[[str], Source],
    *,
    has_keys: bool,
) -> Iterator[str]:
    """What `backup add --confirm` gives up, by a takeover or by the end of a hold. Some may be empty."""

    unknown = (
        "files that this cluster lacks will count as deleted in the backup; this command cannot tell whether there are"
        " any"
    )
    if old and old.state == "held":
        yield OLDER_ACCESS_WARNING
    if not (place := old.to if old else to):
        return
    if "://" in place and not has_keys:  # for a new backup, the cluster refuses that
        yield f"{unknown} without --to-credentials-file" if old else ""
        return
    try:
        with closing(open_source(place)) as source:
            noted = read_noted(source, client)
            if noted.is_writer or noted.state or not noted.is_known:
                yield lacking_files(source, client)
            if noted.state and noted.state.at_us and not noted.is_writer:
                yield f"this cluster has the keys, links and policies of {when(noted.state.at_us)}, also revoked ones"
    except AtollError as error:
        # A folder that is missing here may be on the machine of the peer.
        is_empty = error.code == "NoBackupThere" and not old and ("://" in place or os.path.isdir(place))
        yield "" if is_empty else f"{unknown} ({error})"


def lacking_files(source: Source, client: Client) -> str:
    """The warning that a takeover would record files as deleted or replaced, or "". It reads only names (TAKEOVER-3)."""
    count, examples, newest_us = 0, list[str](), 0
    with Steps("compared") as steps:
        for page in pages(_current_objects(source, client)):
            entries = [entry for entry, _ in page]
            newest_us = max(newest_us, *(time_us for _, time_us in page))
            # Of all dry steps, this one tells whether a key's object is a certain version, and needs no record.
            outcomes = client.restore_step("delete", entries, dry=True)
            lacking = [
                one for one, outcome in zip(entries, outcomes, strict=True) if outcome.outcome == "there"
            ]
            count += len(lacking)
            examples = [*examples, *(f"{one['area']}/{one['key']}" for one in lacking)][:MAX_EXAMPLES]
            steps.advance(len(entries))
    return _lacking_text(source, count, examples, newest_us)


def later_files_warning(source: Source, at_us: int) -> str:
    """As `lacking_files`, for a cluster that is yet to be restored to a time."""
    count, examples, newest_us = 0, list[str](), 0
    for area, history in _files(source):
        now, then = history.current(None), history.current(at_us)
        if now and (then is None or then[0].version != now[0].version):
            count, newest_us = count + 1, max(newest_us, now[0].time_us)
            examples = [*examples, f"{area}/{key_of(history.name)[1].decode(errors='ignore')}"][:MAX_EXAMPLES]
    return _lacking_text(source, count, examples, newest_us)


def _files(source: Source) -> Iterator[tuple[str, History]]:
    for area in (name for name in source.areas() if is_area(name) and not name.startswith(".")):
        yield from ((area, history) for history in source.histories(f"{area}/"))


def _lacking_text(source: Source, count: int, examples: list[str], newest_us: int) -> str:
    """`newest_us`: when the last of those files was copied. The advised time is the target's, as this clock may be fast."""
    if not count:
        return ""
    claim, _ = source.latest_claim()
    at = at_option(max(newest_us, claim.time_us if claim else 0))
    return (
        f"this cluster lacks the backup's newest state of {count_text(count, 'file')}, such as {', '.join(examples)}."
        " When the backup resumes, it records those as deleted or replaced, and drops them after its --keep. To get them,"
        f" restore their buckets by name: `atoll backup restore BUCKET {at} --from ...`. Files that have a new version"
        " here are counted, too"
    )


def _current_objects(source: Source, client: Client) -> Iterator[tuple[dict[str, Any], int]]:
    """Each object's entry for a restore step, and the time of its record.

    The name of a very long key holds only its beginning, and its record may be encrypted. So the cluster's keys with
    that beginning supply the rest. If none fits, the beginning stands for the lacking file."""
    long_keys = lru_cache(1)(partial(_long_keys, client))
    for area, history in _files(source):
        if current := history.current(None):
            _, beginning, is_whole = key_of(history.name)
            key = beginning.decode(errors="ignore")
            if not is_whole:
                key = long_keys(area, key).get(history.name, f"{key}...")
            yield {"area": area, "key": key, "version": current[0].version, "state": {}}, current[0].time_us


def _long_keys(client: Client, bucket: str, prefix: str) -> dict[str, str]:
    """The cluster's keys with this prefix that a target shortens, by their folders there."""
    try:
        keys = (info.key for info in client.list(bucket, prefix) if isinstance(info, ObjectInfo))
        folders = ((folder_of(bucket, key.encode()), key) for key in keys)
        return {folder: key for folder, key in folders if not key_of(folder)[2]}
    except NotFound:
        return {}


def read_noted(source: Source, client: Client) -> Noted:
    marks = source.read(Marks.read)
    (outcome,) = client.restore_step("end", [], dry=True, note={"backup": marks.marker.id})
    return Noted(
        msgspec.convert(outcome.restore, RestoreState | None),
        is_writer=marks.writer is not None and marks.writer.cluster == outcome.cluster,
        is_known=bool(outcome.cluster),
    )


def snapshot_of(source: Source, earlier: Snapshot | None = None) -> Snapshot:
    return source.read(lambda store: take_snapshot(store, spool_folder(), earlier))


def has_all_buckets(plan: RestorePlan) -> bool:
    """Whether the plan, which is older than the snapshot, still has each bucket with its present settings."""
    planned = [part.bucket for part in plan.parts if isinstance(part.bucket, VersionDescription)]
    states = {(bucket.key, bucket.state["created_us"]): bucket.state for bucket in planned}
    records = [record for one in plan.source.folders(prefix_of(BUCKETS)) for record in one.at(plan.at_us)]
    for bucket in plan.source.describe(records):
        if isinstance(bucket, VersionDescription):
            state = states.get((bucket.key, bucket.state["created_us"]))
            # `LateGrants` may have narrowed the planned rights.
            if not state or state != bucket.state | {
                "rights": narrow_rights(bucket.state["rights"], state["rights"])
            }:
                return False
    return True
