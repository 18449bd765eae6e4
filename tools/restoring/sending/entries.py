"""Reads the versions that a restore sends from the backup, and turns them into entries of requests to the cluster.

A version passes through three forms:

    ListedVersion        what the names of its files say; the plan selects these from the key's `History` (its file names)
    VersionDescription   what its record says
    entry                the dict that stands for it in a request; "area" is its bucket, or ACCOUNTS for an account
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from itertools import islice
from typing import Any

from peer.services.backup.target.names import ACCOUNTS, Record
from peer.services.backup.target.records import VersionDescription
from tools.clikit.progress import Item, Transfers
from tools.restoring.formatting import join_names
from tools.restoring.parts import Part, Scope, stored_size
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.history import History, unrecorded_contents
from tools.restoring.reading.key_versions import ListedVersion
from tools.restoring.reading.recovering import recovered_key
from tools.restoring.reading.source import Source
from tools.restoring.sending.report import RestoreReport

MAX_BATCH_RECORDS, MAX_BATCH_BYTES = 200, 1 << 20
"""The limits of one request: its number of versions, and roughly the bytes of their records."""
MAX_BATCH_CONTENT_BYTES = 1 << 30
"""If the cluster already has a version, it checks its copy for damage, but only if the batch's contents fit this limit."""
_ACCOUNT_KIND_NAMES = {
    "key": "access key",
    "given": "index of access keys",
    "proof": "second factor",
    "subject": "sign-in",
}
"""What messages call the kinds of accounts whose stored names would mean nothing to the user."""


@dataclass(frozen=True, slots=True)
class Version:
    """A version that is ready to be sent."""

    listed: ListedVersion
    description: VersionDescription
    entry: dict[str, Any]
    """Its "area" and "key" are those of the destination."""

    @property
    def name(self) -> str:
        """What messages call it."""
        if self.entry["area"] != ACCOUNTS:
            return f"{self.entry['area']}/{self.entry['key']}"
        _, _, kind_and_id = self.entry["key"].partition("/")  # an account's key is DIGIT/KIND-ID
        kind, _, id = kind_and_id.partition("-")
        rows = self.description.state.get("rows", {}).values()  # its rows in the cluster's database
        names = [str(name) for row in rows if (name := row.get("name") or row.get("label"))]
        return f"the {_ACCOUNT_KIND_NAMES.get(kind, kind)} {join_names(names) or id}".rstrip()

    @property
    def size(self) -> int:
        return self.description.size or 0


class VersionReader:
    """Reads the planned versions in batches, and reports those that cannot be restored.

    The progress bar's totals begin with all planned versions. Methods that get the bar subtract those that they skip."""

    def __init__(self, plan: RestorePlan, report: RestoreReport) -> None:
        self._plan, self._report = plan, report
        self._wants_contents = False

    def note_missing(self, missing: int, asked: int) -> None:
        """Read contents together with their records while the cluster lacks most. A resumed restore must not read all."""
        self._wants_contents = 2 * missing > asked

    def object_batches(self, part: Part, progress: Transfers | None = None) -> Iterator[list[Version]]:
        scope = part.scope
        for batch in self.list_batches(self._plan.histories(scope), part):
            versions = []
            for listed, description in self.read_records(batch, progress):
                # Only the record shows the end of a very long key, and which bucket of this name the version belongs to.
                key = description.key.decode()
                if key.startswith(scope.name) and part.includes(description):
                    entry = _entry_at_destination(listed, description, scope)
                    versions.append(Version(listed, description, entry))
                elif progress is not None:  # this is the real run, not a preview
                    progress.expect(-1, -stored_size(listed.record))
                    self._warn_if_of_later_bucket(part, description)
            yield versions

    def _warn_if_of_later_bucket(self, part: Part, skipped: VersionDescription) -> None:
        """The bucket was removed and created again, and the backup copied this object, but not the new bucket's settings."""
        scope = part.scope
        is_of_later_bucket = skipped.state.get("bucket_created_us", 0) > part.created_us > 0  # 0 is unknown
        has_own_name = not scope.into
        if is_of_later_bucket and has_own_name:
            self._report.warn(
                f"{scope.bucket}/{skipped.key.decode()} is not restored: its bucket was created anew, and is not copied"
            )

    def list_batches(
        self, histories: Iterable[History], part: Part | None = None
    ) -> Iterator[list[ListedVersion]]:
        """Yield the planned versions of these keys. `part` is None for accounts."""
        versions = self._list_versions(histories, part)
        # The first batch is read alone, as its answers show whether the contents are needed.
        self._wants_contents = False
        for stretch in (islice(versions, MAX_BATCH_RECORDS), versions):
            yield from _batches(self._plan.source.kept(stretch, lambda: self._wants_contents))

    def _list_versions(self, histories: Iterable[History], part: Part | None) -> Iterator[ListedVersion]:
        for history in histories:
            newest_content = None
            for version in self._plan.versions(history, part):
                newest_content = version.record.content
                yield version
            if without_record := unrecorded_contents(history, self._plan.at_us, self._plan.last_claim_us):
                # The names of content files begin with their time.
                gets_older_version = newest_content is not None and newest_content.name < max(without_record)
                self._report.warn(
                    f"{self._plan.source.names.label(history.name)}: {join_names(without_record, 1)} has no record,"
                    " and is not restored; either "
                    "the target has lost the record, or the object was deleted while it was being copied"
                    + ("; the key gets an older version in its place" if gets_older_version else "")
                )

    def read_records(
        self, batch: list[ListedVersion], progress: Transfers | None = None
    ) -> Iterator[tuple[ListedVersion, VersionDescription]]:
        """Yield the versions whose records can be read, and count the others as failures."""
        results = self._plan.source.read_records([listed.record for listed in batch])
        for listed, result in zip(batch, results, strict=True):
            if isinstance(result, VersionDescription):
                override = self._plan.overrides.get(listed.record)
                yield listed, result._replace(state=result.state | override) if override else result
                continue
            self._report.fail(
                self._plan.source.names.label(listed.record.folder) + old_version_suffix(listed), result
            )
            if progress is not None:
                progress.expect(-1, -stored_size(listed.record))


def _batches(versions: Iterable[ListedVersion]) -> Iterator[list[ListedVersion]]:
    batch, record_bytes, content_bytes = list[ListedVersion](), 0, 0
    for version in versions:
        if batch and content_bytes + stored_size(version.record) > MAX_BATCH_CONTENT_BYTES:
            yield batch
            batch, record_bytes, content_bytes = [], 0, 0
        batch.append(version)
        content_bytes += stored_size(version.record)
        record_bytes += version.record.sent.size  # of the record file itself
        if len(batch) == MAX_BATCH_RECORDS or record_bytes >= MAX_BATCH_BYTES:
            yield batch
            batch, record_bytes, content_bytes = [], 0, 0
    if batch:
        yield batch


def entry_of(description: VersionDescription) -> dict[str, Any]:
    return description._asdict() | {"key": description.key.decode(), "hash": description.hash or ""}


def _entry_at_destination(
    listed: ListedVersion, description: VersionDescription, scope: Scope
) -> dict[str, Any]:
    key = description.key.decode()
    new_key = scope.destination_key(key)
    # A file was renamed just before its cluster was lost, and the backup copied only the deletion of the old name. To save
    # such a file, the plan includes the versions that were deleted or replaced last, and marks them as `recovered`.
    if listed.needs_new_key and listed.record.content:  # it is recovered, but another object has its key
        new_key = recovered_key(key, listed.record.content)  # "NAME (recovered TIME)"
    is_moved = (scope.destination, new_key) != (scope.bucket, key)
    loses_acl = listed.recovered or is_moved  # the API calls this "elsewhere"
    destination = {"area": scope.destination, "key": new_key, "current": listed.current}
    return entry_of(description) | destination | {"elsewhere": loses_acl}


@contextmanager
def content_of(
    source: Source, record: Record, description: VersionDescription, item: Item
) -> Iterator[Callable[[], Iterator[bytes]]]:
    """Provide the `content` argument of an upload: a function that each attempt calls to read the version from its start.

    `item` is the version's own progress bar. Leaving the block closes the streams of all attempts."""

    def blocks() -> Iterator[bytes]:
        item.restart()
        for block in streams.enter_context(closing(source.content(record, description))):
            yield block
            item.moved(len(block))

    with ExitStack() as streams:
        yield blocks


def old_version_suffix(version: ListedVersion) -> str:
    version_id = version.record.slot  # as S3 clients see it
    return "" if version.current else f" (the old version {version_id})"
