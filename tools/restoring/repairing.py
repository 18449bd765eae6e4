"""`atoll backup restore --damaged`: sends the contents of the versions that the cluster lists as damaged."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import Any

from peer.backup.target.names import Record, folder_of
from peer.backup.target.records import VersionDescription
from peer.client.sync import Client
from peer.errors import AtollError, Conflict, NotFound
from tools.clikit.damaged import damaged_name, each_damaged
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import Records, clean, count_text
from tools.clikit.parallel import Tally, run_parallel
from tools.clikit.progress import Transfers
from tools.clikit.session import note
from tools.restoring.sending import content_of, entry_of
from tools.restoring.source import Source

Row = dict[str, Any]
LEFT = (
    "{count} could not be mended; try another backup, put the file again, or give it up with"
    " `atoll rm BUCKET/KEY --version VERSION`"
)


def repair_damaged(
    source: Source, client: Client, named: tuple[str, str] | None, jobs: int, dry_run: bool
) -> int:
    """Mend all damaged versions, or those of one bucket, folder or key. Return the exit code. `source` is open."""

    def stop() -> None:
        source.stop()
        client.close()

    def work(one: Row) -> str:
        return _repair_version(source, client, one, progress, dry_run)

    def wanted() -> Iterator[Row]:
        for one in _listed(client, named):
            progress.expect(1, one["size"])
            yield one

    if named is not None:
        client.bucket(named[0])  # a misspelt name must not pass for "nothing is damaged"
    with Transfers("mended") as progress:
        client.on_trouble(progress.say)
        tally, records = Tally(jobs, progress.say), Records()
        with closing(run_parallel(wanted(), work, workers=jobs, stop=stop)) as outcomes:
            for done in outcomes:
                name = clean(damaged_name(done.job))
                records.add(done.job | {"change": done.result or "stays"}, name)
                if done.result:
                    progress.say(f"{_SAID[done.result]}: {name}")
                if not tally.count(name, done.error):
                    break
        records.end()
        if not dry_run and (tally.done or tally.failed):
            progress.summary(tally.failed)
    if tally.failed:
        note(LEFT.format(count=count_text(tally.failed, "object")))
    elif tally.done and not dry_run and next(_listed(client, named), None):
        note("more objects were listed as damaged meanwhile; run this command again")
        return PARTLY
    elif not tally.done and _in_doubt(client):
        note("nothing is listed as damaged yet, but some data may be lost; `atoll status` says what to do")
        return PARTLY
    elif not tally.done:
        note("nothing is listed as damaged; `atoll repair start scrub` looks for damage that no get has met")
    return PARTLY if tally.failed else DONE


_SAID = {"restored": "mended", "missing": "would be mended", "there": "replaced or deleted meanwhile"}


def _listed(client: Client, named: tuple[str, str] | None) -> Iterator[Row]:
    return (one for one in each_damaged(client) if named is None or _is_within(one, *named))


def _in_doubt(client: Client) -> bool:
    """Whether the list may be empty only because the peers cannot decide yet."""
    cluster = client.cluster().raw
    missing = any(one["code"] == "chunks_missing" for one in cluster["reasons"])
    return missing or bool(cluster.get("losses", {}).get("checking"))


def _is_within(one: Row, bucket: str, name: str) -> bool:
    folder = name and name.removesuffix("/") + "/"
    return bool(one["bucket"] == bucket and (one["key"] == name or one["key"].startswith(folder)))


def _repair_version(source: Source, client: Client, one: Row, progress: Transfers, dry_run: bool) -> str:
    """Return the cluster's outcome, which is a key of _SAID."""
    record, described = _copy_of(source, one)
    with (
        progress.begin(damaged_name(one), one["size"]) as item,
        content_of(source, record, described, item) as blocks,
    ):
        content = None if dry_run else blocks
        (outcome,) = client.restore_step("mend", [entry_of(described)], dry=dry_run, content=content)
        item.worked = outcome.outcome == "restored"
    if outcome.outcome not in _SAID:
        raise Conflict(outcome.why)
    return outcome.outcome


def _copy_of(source: Source, one: Row) -> tuple[Record, VersionDescription]:
    record = source.history(folder_of(one["bucket"], one["key"].encode())).copy_of(one["place"])
    if record is None:
        raise NotFound("the backup does not have this version")
    (described,) = source.describe([record])
    if isinstance(described, AtollError):
        raise described
    return record, described
