"""Gathers the facts for the checks before a takeover, and formats the warnings. `peer.services.backup.takeover` decides."""

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import lru_cache, partial
from typing import Any, NamedTuple

import msgspec

from atoll.client.methods.backups import BackupInfo
from atoll.client.sync import Client
from atoll.errors import AtollError, NotFound
from peer.services.backup.takeover import RestoreState, TargetChange, change_between, is_restored
from peer.services.backup.takeover_text import OLDER_ACCESS_WARNING, require_takeover
from peer.services.backup.target.hidden_names import HiddenNames
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.names import BUCKETS, Names, prefix_of
from peer.services.backup.target.records import VersionDescription
from peer.services.backup.target.snapshots import Snapshot, take_snapshot
from tools.clikit.output import count_text
from tools.clikit.parallel import pages
from tools.clikit.progress import Steps
from tools.restoring.formatting import at_option, human_time
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.history import History
from tools.restoring.reading.source import Source, spool_folder

MAX_EXAMPLES = 3
MAX_CACHED_BEGINNINGS = 256


class BackupRelation(NamedTuple):
    """How a cluster is related to a backup."""

    restore: RestoreState | None
    """The full restore that the cluster has begun or finished from this backup, if any."""
    is_writer: bool = False


def check_takeover(source: Source, client: Client) -> str:
    """Raise Conflict if the cluster must not take over the opened backup. Otherwise return a warning, or "".

    This changes nothing, but lists all files of the backup."""
    relation = read_relation(source, client)
    if relation.is_writer:
        # The cluster may still lack files, if its disks were rolled back since it took the backup over.
        return _missing_files_warning(source, client)
    earlier = relation.restore.snapshot if relation.restore and is_restored(relation.restore) else None
    change = change_between(earlier, snapshot_of(source, earlier)) if earlier else TargetChange.NOT_NOTED
    warning = require_takeover(relation.restore, change, str(source.address))
    warnings = (
        warning,
        _earlier_state_warning(relation.restore),
        _missing_files_warning(source, client),
    )
    return "; ".join(filter(None, warnings))


def _earlier_state_warning(restore: RestoreState | None) -> str:
    if restore is None or not restore.at_us:
        return ""
    return f"this cluster has the state of {human_time(restore.at_us)}, without the accounts that were created since"


def takeover_warnings(
    client: Client,
    existing: BackupInfo | None,
    new_address: str | None,
    open_source: Callable[[str], Source],
    *,
    has_keys: bool,
) -> Iterator[str]:
    """Warn of the data that `atoll backup add --confirm` would record as deleted. Nothing is refused here.

    Some of the yielded texts may be empty. That command takes over the backup at `new_address`, or resumes an `existing` one
    that is held. `has_keys` says whether the user gave credentials for an S3 target."""

    cannot_tell = (
        "files that this cluster lacks will count as deleted in the backup; this command cannot tell whether there are"
        " any"
    )
    if existing and existing.state == "held":
        yield OLDER_ACCESS_WARNING
    if not (address := existing.to if existing else new_address):
        return
    if "://" in address and not has_keys:
        # A new backup needs no warning, as the cluster refuses it without credentials.
        yield f"{cannot_tell} without --to-credentials-file" if existing else ""
        return
    try:
        with closing(open_source(address)) as source:
            relation = read_relation(source, client)
            # A cluster that has neither written nor restored this backup is refused anyway.
            if relation.is_writer or relation.restore:
                _borrow_name_key(source, client)
                yield _missing_files_warning(source, client)
            if not relation.is_writer:
                yield _earlier_state_warning(relation.restore)
    except AtollError as error:
        # A folder that does not exist on this machine may exist on the peer's, so it is not known to be empty.
        is_empty = (
            error.code == "NoBackupThere" and not existing and ("://" in address or os.path.isdir(address))
        )
        yield "" if is_empty else f"{cannot_tell} ({error})"


def _borrow_name_key(source: Source, client: Client) -> None:
    """This command has no private key, so it asks the cluster for the key of hidden names."""
    marker = source.read(Marks.read).marker
    if marker.folder_bytes:
        (outcome,) = client.restore_step(
            "end", [], dry=True, note={"backup": marker.id, "wants_name_key": True}
        )
        if outcome.name_key:
            source.names = HiddenNames(bytes.fromhex(outcome.name_key), marker.folder_bytes)


def _missing_files_warning(source: Source, client: Client) -> str:
    """Warn of the files that a takeover would record as deleted or replaced, or return "" (TAKEOVER-3).

    This reads only file names, so it needs no private key."""
    count, examples, newest_us = 0, list[str](), 0
    with Steps("compared") as steps:
        for page in pages(_current_objects(source, client)):
            entries = [entry for entry, _ in page]
            newest_us = max(newest_us, *(time_us for _, time_us in page))
            missing = _missing_in_cluster(client, entries)
            count += len(missing)
            examples = [*examples, *(f"{entry['area']}/{entry['key']}" for entry in missing)][:MAX_EXAMPLES]
            steps.advance(len(entries))
    return _missing_files_text(source, count, examples, newest_us)


def _missing_in_cluster(client: Client, entries: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the entries whose version is not the current object of its key in the cluster.

    The restore API can compare versions without their metadata in only one way: a dry run of deleting exactly those."""
    nothing_to_delete = "there"  # the API's answer for "already as requested", which here means absent
    results = client.restore_step("delete", entries, dry=True)
    return [
        entry for entry, result in zip(entries, results, strict=True) if result.outcome == nothing_to_delete
    ]


def later_files_warning(source: Source, at_us: int) -> str:
    """Warn of the files that a cluster will lack once it is restored to `at_us`, or return ""."""
    count, examples, newest_us = 0, list[str](), 0
    for bucket, history in _object_histories(source):
        now, then = history.current(None), history.current(at_us)
        if now and (then is None or then.version != now.version):
            count, newest_us = count + 1, max(newest_us, now.time_us)
            _, key, _ = source.names.key_of(history.name)
            examples = [*examples, f"{bucket}/{key.decode(errors='ignore')}"][:MAX_EXAMPLES]
    return _missing_files_text(source, count, examples, newest_us)


def _object_histories(source: Source) -> Iterator[tuple[str, History]]:
    for bucket in source.buckets():
        yield from ((bucket, history) for history in source.histories(f"{bucket}/"))


def _missing_files_text(source: Source, count: int, examples: list[str], newest_us: int) -> str:
    """Format the warning about `count` missing files, the last of which reached the backup at `newest_us`."""
    if not count:
        return ""
    # The text suggests an --at that still has those files: the time up to which the backup is complete (its last claim), or
    # that of the newest file. "Now" would not do, as this machine's clock may be fast.
    claim, _ = source.latest_claim()
    at = at_option(max(newest_us, claim.time_us if claim else 0))
    return (
        f"this cluster lacks the backup's newest state of {count_text(count, 'file')}, such as {', '.join(examples)}."
        " When the backup resumes, it records those as deleted or replaced, and drops them after its --keep. To get them,"
        f" restore their buckets by name: `atoll backup restore BUCKET {at} --from ...`. Files that have a new version"
        " here are counted, too"
    )


def _current_objects(source: Source, client: Client) -> Iterator[tuple[dict[str, Any], int]]:
    """Yield a request entry for each current object of the backup, with the time at which it was copied.

    The rest of a very long key is in its metadata, which may be encrypted. So the key is looked up among the cluster's keys
    with the same beginning. If none fits, the cluster lacks the file, and the entry just names the beginning."""
    # Keys with one beginning are adjacent, or with hidden names at least in the same parent folder.
    long_keys = lru_cache(MAX_CACHED_BEGINNINGS)(partial(_long_keys_by_folder, client, source.names))
    for bucket, history in _object_histories(source):
        if current := history.current(None):
            _, beginning, is_complete = source.names.key_of(history.name)
            key = beginning.decode(errors="ignore")
            if not is_complete:
                key = long_keys(bucket, key).get(history.name, f"{key}...")
            yield {"area": bucket, "key": key, "version": current.version, "state": {}}, current.time_us


def _long_keys_by_folder(client: Client, names: Names, bucket: str, prefix: str) -> dict[str, str]:
    """Return the cluster's keys with this prefix whose folder names in a backup are shortened."""
    try:
        keys = (info.key for info in client.list(bucket, prefix))
        long_keys = {}
        for key in keys:
            folder = names.folder_of(bucket, key.encode())
            _, _, is_complete = names.key_of(folder)
            if not is_complete:
                long_keys[folder] = key
        return long_keys
    except NotFound:
        return {}


def read_relation(source: Source, client: Client) -> BackupRelation:
    marks = source.read(Marks.read)
    # A dry run of the request that ends a restore returns the cluster's id, and the state of its restore.
    (outcome,) = client.restore_step("end", [], dry=True, note={"backup": marks.marker.id})
    return BackupRelation(
        msgspec.convert(outcome.restore, RestoreState | None),
        is_writer=marks.writer is not None and marks.writer.cluster == outcome.cluster,
    )


def snapshot_of(source: Source, earlier: Snapshot | None = None) -> Snapshot:
    return source.read(lambda store: take_snapshot(store, spool_folder(), earlier))


def has_all_buckets(plan: RestorePlan) -> bool:
    """Whether the plan of a full restore still has every bucket of the backup, with the settings of the restored time.

    The buckets are planned before the snapshot is taken, so a change between the two would otherwise go unnoticed."""
    planned = [
        part.saved_settings for part in plan.parts if isinstance(part.saved_settings, VersionDescription)
    ]
    states = {(bucket.key, bucket.state["created_us"]): bucket.state for bucket in planned}
    records = [
        record for folder in plan.source.folders(prefix_of(BUCKETS)) for record in folder.at(plan.at_us)
    ]
    return all(
        states.get((bucket.key, bucket.state["created_us"])) == bucket.state
        for bucket in plan.source.read_records(records)
        if isinstance(bucket, VersionDescription)  # otherwise an error, which the restore reports itself
    )
