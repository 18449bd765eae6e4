"""`atoll backup restore --damaged`: repairs the versions that the cluster lists as damaged.

Each is looked up in the backup by its id, and its bytes are sent again. The cluster replaces only the bytes, so the version
keeps its metadata.
"""

from collections.abc import Iterator
from contextlib import closing
from typing import Any

from atoll.client.sync import Client
from atoll.errors import Conflict, NotFound
from peer.services.backup.target.names import Record
from peer.services.backup.target.records import VersionDescription
from tools.clikit.damaged import damaged_name, each_damaged
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import Records, clean, count_text
from tools.clikit.parallel import Tally, run_parallel
from tools.clikit.progress import Transfers
from tools.clikit.session import note
from tools.restoring.reading.source import Source
from tools.restoring.sending.entries import content_of, entry_of

DamagedVersion = dict[str, Any]
"""A row of `atoll repair damaged`. Its "place" is the id under which the backup stores the version."""
NOT_REPAIRED = (
    "{count} could not be mended; try another backup, put the file again, or give it up with"
    " `atoll rm BUCKET/KEY --version VERSION`"
)


def repair_damaged(
    source: Source, client: Client, named: tuple[str, str] | None, jobs: int, dry_run: bool
) -> int:
    """Repair all damaged versions, or those in `named` (bucket, folder or key), and return the exit code."""

    def stop() -> None:
        source.stop()
        client.close()

    def repair(version: DamagedVersion) -> str:
        return _repair_version(source, client, version, progress, dry_run)

    def versions_to_repair() -> Iterator[DamagedVersion]:
        for version in _list_damaged(client, named):
            progress.expect(1, version["size"])
            yield version

    if named is not None:
        client.bucket(named[0])  # a misspelt name must not pass for "nothing is damaged"
    with Transfers("mended") as progress:
        client.on_trouble(progress.say)
        tally, output = Tally(jobs, progress.say), Records()
        with closing(run_parallel(versions_to_repair(), repair, workers=jobs, stop=stop)) as outcomes:
            for outcome in outcomes:
                name = clean(damaged_name(outcome.job))
                output.add(outcome.job | {"change": outcome.result or "stays"}, name)
                if outcome.result:
                    progress.say(f"{_OUTCOME_TEXTS[outcome.result]}: {name}")
                if not tally.count(name, outcome.error):
                    break
        output.end()
        if not dry_run and (tally.done or tally.failed):
            progress.summary(tally.failed)
    return _conclude(tally, client, named, dry_run)


def _conclude(tally: Tally, client: Client, named: tuple[str, str] | None, dry_run: bool) -> int:
    """Say what is left to do, and return the exit code."""
    if tally.failed:
        note(NOT_REPAIRED.format(count=count_text(tally.failed, "object")))
    elif tally.done and not dry_run and next(_list_damaged(client, named), None):
        # The cluster has found further damage during this run.
        note("more objects were listed as damaged meanwhile; run this command again")
        return PARTLY
    elif not tally.done and _may_have_unlisted_damage(client):
        # The list was empty from the start, but the cluster cannot tell yet what is lost.
        note("nothing is listed as damaged yet, but some data may be lost; `atoll status` says what to do")
        return PARTLY
    elif not tally.done:
        note("nothing is listed as damaged; `atoll repair start scrub` looks for damage that no get has met")
    return PARTLY if tally.failed else DONE


_OUTCOME_TEXTS = {
    "restored": "mended",
    "missing": "would be mended",
    "there": "replaced or deleted meanwhile",
}


def _list_damaged(client: Client, named: tuple[str, str] | None) -> Iterator[DamagedVersion]:
    return (version for version in each_damaged(client) if named is None or _is_within(version, *named))


def _may_have_unlisted_damage(client: Client) -> bool:
    """Return whether the list may be empty only because the peers cannot decide yet what is lost."""
    cluster = client.cluster().raw
    lacks_chunks = any(reason["code"] == "chunks_missing" for reason in cluster["reasons"])
    return lacks_chunks or bool(cluster["losses"]["checking"])


def _is_within(version: DamagedVersion, bucket: str, name: str) -> bool:
    folder = name and name.removesuffix("/") + "/"
    return bool(version["bucket"] == bucket and (version["key"] == name or version["key"].startswith(folder)))


def _repair_version(
    source: Source, client: Client, version: DamagedVersion, progress: Transfers, dry_run: bool
) -> str:
    """Return the cluster's outcome, which is a key of `_OUTCOME_TEXTS`."""
    record, description = _find_in_backup(source, version)
    with (
        progress.begin(damaged_name(version), version["size"]) as item,
        content_of(source, record, description, item) as blocks,
    ):
        content = None if dry_run else blocks
        (outcome,) = client.restore_step("mend", [entry_of(description)], dry=dry_run, content=content)
        item.worked = outcome.outcome == "restored"
    if outcome.outcome not in _OUTCOME_TEXTS:
        raise Conflict(outcome.why)
    return outcome.outcome


def _find_in_backup(source: Source, version: DamagedVersion) -> tuple[Record, VersionDescription]:
    record = source.history_of(version["bucket"], version["key"]).copy_of(version["place"])
    if record is None:
        raise NotFound("the backup does not have this version")
    return record, source.read_record(record)
