"""The worker that maintains buckets: it carries out lifecycle rules, encrypts what a bucket held before it was
encrypted, and finishes what crashed peers left undone.

Once an hour each peer walks over all buckets, and in each over the shards of which it is the first living owner. It looks at
its own copy of the rows, which takes no messages. A row is only a hint that something may have to be done. The job that does
it reads the register first, so an outdated copy does no harm:

UPKEEP-1  An object or version expires only if it is still as it was judged, tags included (`Conditions.judged`). An old
    version expires only while it is not the current one. So changes that clients have made since are respected.
UPKEEP-2  Old versions are judged by a listing of all versions of their key. This peer's copy may still have versions
    that were removed, which would count as newer ones.
UPKEEP-3  Rows of deleted buckets are deleted. A bucket counts as deleted if its id is missing in a listing of all
    buckets that began after the rows were found. Rows are kept while any part of that listing fails.
UPKEEP-4  A bucket's rows are not read again while its settings and this peer's shards are the same (`Visited`), and nothing
    in them can have expired. Only the keys whose rows have changed since are examined, unless they number more than
    MAX_CHANGED_KEYS. The gates of a partition behind which no row was left are not read again while its digest is the same.
UPKEEP-5  A peer reports encrypted buckets as checked only after a pass that met no plain version and no failure. With a
    master key, a further pass follows within RECHECK_S after a plain version, a row that the peer had missed, or a changed
    gate, which may mean that its bucket was encrypted.
UPKEEP-6  An upload that a share has allowed is aborted once no part has arrived for ABANDONED_S. It takes the quota of the
    share's maker, and its sender may have lost the right to abort it.

If two peers both consider themselves the first living owner, they do the same work twice, which changes nothing.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice, starmap
from math import inf
from typing import Any, Final, NamedTuple, assert_never

import msgpack
from blake3 import blake3

from atoll.errors import AtollError, Corrupt, Unavailable
from peer.base.filetimes import TOP_MARKER, is_private
from peer.base.jobs.workers import NOTE_EVERY_S, Job, PassWorker
from peer.base.times import SECOND_US
from peer.objects.buckets import is_changing
from peer.objects.conditions import Conditions
from peer.objects.encryption.backfill import checked_mark, is_plain
from peer.objects.encryption.bucketkeys import keys_space, made_us
from peer.objects.heads import (
    BUCKET_ID_BYTES,
    DELETING,
    KEPT,
    NEVER,
    Bucket,
    Head,
    Unsettled,
    bucket_names,
    version_at,
)
from peer.objects.keyrows import (
    KEY_TABLES,
    HeadRow,
    HistoryRow,
    KeyRow,
    PartRow,
    UnsettledRow,
    UploadRow,
    read_row,
)
from peer.objects.lifecycle.rules import DAY_S, SETTING, Lifecycle, VersionsOfKey
from peer.objects.listing import list_objects
from peer.objects.multipart.parts import COMPLETING
from peer.objects.multipart.settlement import is_stale
from peer.objects.renames import renames_space
from peer.objects.settings import settings_space
from peer.objects.store import Objects
from peer.objects.versions.history import column_of, copy_of
from peer.objects.versions.listing import VersionLister
from peer.objects.versions.locks import Lock
from peer.objects.weights import bucket_label, objects_here
from peer.replication import meta
from peer.replication.ballot import counter_of
from peer.replication.env import RowStore, read_rows, warm_rows
from peer.replication.keys import (
    GATE,
    OBJECT,
    PART,
    PREFIX_BYTES,
    UPLOAD,
    Space,
    escaped,
    key_in,
    prefix_end,
    shard_prefix,
)
from peer.replication.messages import NO_GATE
from peer.replication.ownrows import OwnRows, intact_payload
from peer.replication.registers import judges
from peer.replication.registers.acceptor import Stored
from peer.replication.registers.shard_gates import gate_passed
from peer.replication.replica import Replica

PASS_EVERY_S: Final = 3600.0
ABANDONED_S: Final = 86_400
RECHECK_S: Final = 60.0
SAVE_EVERY_S: Final = 5.0
STARTING_S: Final = 30.0
"""Listing errors are tolerated for this long after a start, because the other peers may be starting, too."""
ROWS_PER_PAGE: Final = 500
SHARDS_PER_STEP: Final = 256
BUCKETS_PER_PAGE: Final = 100
VERSIONS_PER_PAGE: Final = 500
PARTITIONS_PER_STEP: Final = 64
GATES_PER_STEP: Final = 500
"""A step begins no further partition after this many gates. Each closed one costs a scan of every table."""
CONCURRENCY: Final = 8
KEY_AGE_S: Final = 3600.0
"""A key without a bucket is an orphan from this age on. A younger one may belong to a bucket that is being created."""
MAX_STRAYS: Final = 15_000
"""The limit on rows of possibly deleted buckets per pass. Settings, keys and gated rows each get at least a third."""
MAX_RENAMES: Final = 5000
MAX_CHANGED_KEYS: Final = 50_000
KEYS_PER_STEP: Final = 100
_WALK = b"upkeep/walk"


class PassPosition(NamedTuple):
    """The checkpoint of a pass: it has finished the buckets up to `done`, and the next one's rows before `row`."""

    done: str = ""
    row: bytes = b""


class ExaminedBucket(NamedTuple):
    bucket: Bucket
    rules: Lifecycle

    @property
    def tables(self) -> tuple[int, ...]:
        """Without versions, rules and encryption, only uploads and parts need upkeep."""
        few = self.bucket.versioning == NEVER and not self.rules.rules and not self.bucket.key_number
        return (UPLOAD, PART) if few else KEY_TABLES


class Visited(NamedTuple):
    """A visit of a bucket that has left nothing to do before `due_us`."""

    mark: bytes
    """A hash of the bucket's settings, and of the shards for which this peer was responsible."""
    due_us: float


class Changed(NamedTuple):
    """What has changed in these `tables` of a bucket since its last visit began."""

    tables: tuple[int, ...]
    heads: set[bytes]
    """For each key, the row key of its head."""


class Upkeep(PassWorker):
    """`pass_every_s`: the pause between passes. `day_s`: the length of a day in lifecycle rules."""

    name = "upkeep"

    def __init__(
        self, replica: Replica, rows: RowStore, objects: Objects, *,
        pass_every_s: float = PASS_EVERY_S, day_s: float = DAY_S,
    ) -> None:  # fmt: skip
        self._notes = meta.Notes(replica.env, rows)
        self._at = PassPosition(*self._notes.load(_WALK, ()))
        resumes = self._at != PassPosition()
        super().__init__(replica.env, pass_every_s, resumes=resumes)
        self._replica = replica
        self._rows = rows
        self._own = OwnRows(replica, rows)
        self._objects = objects
        self._day_s = day_s
        self._buckets: deque[Bucket] = deque()
        self._list_after: str | None = self._at.done
        """The name after which the next page of buckets begins; None once all are listed."""
        self._visit: ExaminedBucket | None = None
        self._saved_s, self._saved_rows = self.env.now(), 0
        self._visit_size = self._begun_size = (
            0  # in keys: the present visit, and all that this pass has begun
        )
        self._shown_s = self.env.now()
        self._digests = replica.register_dataset.digests
        self._visited: dict[bytes, Visited] = {}  # by the bucket's id (UPKEEP-4)
        self._changed: dict[
            bytes, Changed
        ] = {}  # by the bucket's id; all rows count as changed without an entry
        self._changed_keys = 0
        self._heads: list[bytes] | None = None  # what is left of a visit that examines only changed keys
        replica.acceptor.watchers.append(self._watch)
        self._grace_until_s: float | None = None
        self._listed: set[bytes] = set()  # the ids of the buckets that this pass has met
        self._mark: bytes | None = None  # of the present visit, unless it has begun in the middle
        self._mine: set[bytes] = set()  # the shards that the mark covers
        self._due_us = inf  # when the rows that it has read so far have to be read again
        self._no_strays: dict[int, bytes] = {}  # partition -> its mark when no row was behind a closed gate
        self._plain = 0
        """How many plain versions this pass has found in encrypted buckets, and not encrypted yet."""
        self._encrypted: set[bytes] = set()  # the ids of the encrypted buckets that this pass has opened
        self._tag = -1  # of the ring under which this pass began
        self._unsure = False  # whether this pass may leave plain versions
        if resumes:
            self._recheck()
        self._partition = 1 << 16 if resumes else 0
        """The next partition to search for strays. A resumed pass skips the search, as it lacks a full bucket listing."""
        self._strays: dict[bytes, int] = {}
        """Rows whose bucket may be deleted, each with the generation that its gate accepts."""
        self.detail |= dict.fromkeys(("rows", "expired", "tidied", "strays", "encrypted", "plain"), 0)

    def summary(self) -> tuple[Any, Any, Any]:
        """Return the state that lets the next process skip unchanged rows (UPKEEP-4)."""
        changed = {id: (item.tables, list(item.heads)) for id, item in self._changed.items()}
        return self._visited, self._no_strays, changed

    def resume(self, summary: tuple[Any, Any, Any]) -> None:
        visited, self._no_strays, changed = summary
        self._visited = {id: Visited(*item) for id, item in visited.items()}
        self._changed = {id: Changed(tables, set(heads)) for id, (tables, heads) in changed.items()}
        self._changed_keys = sum(len(item.heads) for item in self._changed.values())

    def _watch(self, stored: Stored) -> None:
        self._note_changed(stored.key)
        if stored.key[0] == GATE or (stored.copied and stored.key[0] in KEY_TABLES):
            self._recheck()

    def _recheck(self) -> None:
        """Schedule another pass soon, to look for plaintext versions (UPKEEP-5)."""
        keys = self._objects.keys
        keys.checked, self._unsure = "", self._under_way
        if keys.masters.fingerprints:
            self._next_s = min(self._next_s, self.env.now() + RECHECK_S)

    def _note_changed(self, row: bytes) -> None:
        changed = self._changed.get(_bucket_of(row))
        if changed is not None and row[0] in changed.tables:
            self._changed_keys -= len(changed.heads)
            changed.heads.add(bytes((OBJECT,)) + row[1:PREFIX_BYTES] + key_in(row))
            self._changed_keys += len(changed.heads)
            if self._changed_keys > MAX_CHANGED_KEYS:
                self._take_changed(max(self._changed, key=lambda id: len(self._changed[id].heads)))

    def _take_changed(self, bucket: bytes) -> set[bytes] | None:
        changed = self._changed.pop(bucket, None)
        self._changed_keys -= len(changed.heads) if changed else 0
        return changed.heads if changed else None

    def start(self) -> None:
        """Begin a pass that reads everything."""
        self._visited.clear()
        self._no_strays.clear()
        self._grace_until_s = self.env.now()
        super().start()

    def _begin_pass(self) -> None:
        self._tag = self._replica.tag
        self._begun_size, self._shown_s = 0, self.env.now()

    async def step(self) -> bool:
        """A pass first collects strays, then examines each bucket. It waits until the clock can be trusted."""
        epoch = self._replica.epoch
        if epoch.previous is not None or not self._enter_pass():
            return False  # while owners change, a new one may lack rows
        if self._partition < 1 << epoch.partition_power:
            await warm_rows(self.env, self._rows, partial(self._touch_strays, self._partition))
            self._find_strays()
            return True
        if self._grace_until_s is None:
            self._grace_until_s = self.env.now() + STARTING_S
        try:
            visit = await self._next_visit()
        except Unavailable:
            if self.env.now() >= self._grace_until_s:
                raise
            return False
        if visit is None:
            await self._end()
            return False
        mark, self._mark = self._mark, None  # it stays None if this step raises
        jobs, row = await (
            self._examine(visit) if self._heads is None else self._examine_keys(visit, self._heads)
        )
        await self._replica.throttle.each(jobs, self._do, CONCURRENCY)
        self._mark = mark
        if row:
            self._at = self._at._replace(row=row)
        elif not self._heads:
            self._at, self._visit = PassPosition(visit.bucket.name), None
            if mark is not None:
                self._visited[visit.bucket.id] = Visited(mark, self._due_us)
        if self.env.now() >= self._saved_s + SAVE_EVERY_S and self.detail["rows"] != self._saved_rows:
            await self._save_position()
        if self.env.now() >= self._shown_s + NOTE_EVERY_S:
            self._show_progress()
        return True

    def _show_progress(self) -> None:
        """Estimate progress. Buckets are weighted by their objects, or by their changed keys if only those are due."""
        left: float = len(self._heads or ())
        if self._visit is not None and self._heads is None:
            present = self._at.row[PREFIX_BYTES - 2 : PREFIX_BYTES]
            left = self._visit_size * sum(shard >= present for shard in self._mine) / max(1, len(self._mine))
        total = self._begun_size + sum(map(self._expected_size, self._buckets))
        self.set_progress((self._begun_size - left) / total)
        self._shown_s = self.env.now()

    def _expected_size(self, bucket: Bucket) -> int:
        last, changed = self._visited.get(bucket.id), self._changed.get(bucket.id)
        not_due = last is not None and last.due_us > self.env.clocks.cautious_us()
        if changed is not None and (not_due or OBJECT not in changed.tables):
            return 1 + len(changed.heads)
        return 1 + objects_here(self._replica.acceptor.sums, bucket_label(bucket.id))

    async def _end(self) -> None:
        intents = islice(self._rows_of(renames_space(self._power)), MAX_RENAMES)
        renames = [partial(self._resume_rename, row[PREFIX_BYTES:]) for row, _ in intents]
        await self._replica.throttle.each(renames, self._do, CONCURRENCY)
        strays = [partial(self._delete_stray, *stray) for stray in self._strays.items()]
        await self._replica.throttle.each(strays, self._do, CONCURRENCY)
        self._objects.keys.checked = "" if self._failures else checked_mark(self._tag, self._encrypted)
        self._encrypted.clear()
        self._unsure &= not self._failures  # then PASS_AGAIN_S applies
        self._end_pass()
        if self._unsure:
            self._recheck()
        self.detail["plain"], self._plain = self._plain, 0
        self._partition, self._list_after = 0, ""
        self._strays.clear()
        self._visited = {id: item for id, item in self._visited.items() if id in self._listed}
        for id in self._changed.keys() - self._listed:
            self._take_changed(id)
        self._listed.clear()
        self._at = PassPosition()
        await self._save_position()

    async def _save_position(self) -> None:
        """Store the position durably. A failed commit is ignored."""
        self._saved_s, self._saved_rows = self.env.now(), self.detail["rows"]
        await self._notes.keep_position(_WALK, self._at)

    # --- the buckets

    async def _next_visit(self) -> ExaminedBucket | None:
        """Return the bucket to examine; None at the end of the pass. Rows of listed buckets leave `_strays` (UPKEEP-3)."""
        while self._visit is None:
            if not self._buckets:
                if self._list_after is None:
                    return None
                page, self._list_after = await self._objects.buckets.page(self._list_after, BUCKETS_PER_PAGE)
                self._buckets.extend(page)
                ids = {bucket.id for bucket in page}
                self._listed |= ids
                for row in [row for row in self._strays if _bucket_of(row) in ids]:
                    del self._strays[row]
                continue
            bucket = self._buckets.popleft()
            await self._do(partial(self._open, bucket))
            if self._visit is None:
                self._at = PassPosition(bucket.name)
        return self._visit

    async def _open(self, bucket: Bucket) -> None:
        """Set `_visit`, unless the bucket needs none (UPKEEP-4). A bucket with an unfinished deletion or change of
        settings is skipped, and `find` finishes that. Undecodable rules also skip the whole bucket."""
        if bucket.state == DELETING or is_changing(bucket):
            if self._own.is_mine(bucket_names(self._power).row_key(bucket.name.encode())):
                await self._objects.buckets.find(bucket.name)
            return
        if bucket.key_number:
            self._encrypted.add(bucket.id)
        content = None if bucket.is_closed else await self._objects.settings.of(bucket, SETTING)
        stored = Lifecycle(()) if content is None else Lifecycle.decode(content)
        rules = Lifecycle(stored.rules, stored.source, self._day_s, self.env.clocks.setbacks)
        visit, mark = ExaminedBucket(bucket, rules), self._mark_of(bucket, content)
        last, heads = self._visited.get(bucket.id), self._take_changed(bucket.id)
        self._changed[bucket.id] = Changed(visit.tables, set())
        if last is None or heads is None or last.mark != mark or last.due_us <= self.env.clocks.cautious_us():
            self._heads, self._due_us = None, inf
        elif mine := sorted(
            (row for row in heads if row[PREFIX_BYTES - 2 : PREFIX_BYTES] in self._mine), reverse=True
        ):
            self._heads, self._due_us = mine, last.due_us
        else:
            return
        self._visited.pop(bucket.id, None)
        self._visit_size = len(self._heads) if self._heads else self._expected_size(bucket)
        self._begun_size += self._visit_size
        self._visit, self._mark = visit, None if _bucket_of(self._at.row) == bucket.id else mark

    def _mark_of(self, bucket: Bucket, rules: bytes | None) -> bytes:
        mine = [row[-2:] for row in self._shards(bucket) if self._own.is_mine(row)]
        self._mine = set(mine)
        settings = [mine, self._replica.tag, bucket.versioning, bucket.key_number, rules, self._day_s]
        return blake3(msgpack.packb(settings)).digest(8)

    def _shards(self, bucket: Bucket) -> Iterator[bytes]:
        return (self._shard(bucket, GATE, shard) for shard in range(bucket.shards))

    def _revisit(self, at_us: float = 0.0) -> None:
        """Make the current bucket due again at this time, even if nothing changes."""
        self._due_us = min(self._due_us, at_us)

    def _failed(self, error: AtollError) -> None:
        self._revisit()
        super()._failed(error)

    # --- rows of a bucket

    async def _examine(self, visit: ExaminedBucket) -> tuple[list[Job], bytes]:
        """Examine the next rows in this peer's shards. Return their jobs, and the next row or b"" at the end."""
        bucket, tables = visit.bucket, visit.tables
        jobs: list[Job] = []
        row = self._at.row if _bucket_of(self._at.row) == bucket.id else self._shard(bucket, tables[0], 0)
        for _ in range(SHARDS_PER_STEP):
            if self._own.is_mine(row):
                page = await self._page(bucket, row, prefix_end(row[:PREFIX_BYTES]))
                skip_to = self._collect_jobs(visit, page, jobs)
                if len(page) == ROWS_PER_PAGE:
                    return jobs, max(page[-1][0] + b"\0", skip_to)
            elif row[PREFIX_BYTES - 2 : PREFIX_BYTES] in self._mine:
                self._revisit()  # it was this peer's when the mark was taken
            shard = int.from_bytes(row[PREFIX_BYTES - 2 : PREFIX_BYTES], "big")
            after = [table for table in tables if table > row[0]]
            if not after and shard + 1 == bucket.shards:
                return jobs, b""
            row = self._shard(bucket, after[0], shard) if after else self._shard(bucket, tables[0], shard + 1)
        return jobs, row

    async def _examine_keys(self, visit: ExaminedBucket, heads: list[bytes]) -> tuple[list[Job], bytes]:
        """As `_examine`, for the next changed keys, which are taken out of `heads`."""
        jobs: list[Job] = []
        enough = self.detail["rows"] + ROWS_PER_PAGE
        for _ in range(min(KEYS_PER_STEP, len(heads))):
            head = heads.pop()
            for table in visit.tables:
                start = bytes((table,)) + head[1:PREFIX_BYTES] + escaped(head[PREFIX_BYTES:])
                start, end = (head, head + b"\0") if table == OBJECT else (start, prefix_end(start))
                while start:
                    page = await self._page(visit.bucket, start, end)
                    skip_to = self._collect_jobs(visit, page, jobs)
                    start = max(page[-1][0] + b"\0", skip_to) if len(page) == ROWS_PER_PAGE else b""
            if self.detail["rows"] >= enough:
                break
        return jobs, b""

    async def _page(self, bucket: Bucket, start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        """Read the next rows. If they are cold, the history that `_is_untidy` compares with them is fetched, too."""
        scan = partial(self._rows.scan, "rows", start, end, ROWS_PER_PAGE)

        def touch() -> None:
            for row, _ in scan():
                if row[0] == OBJECT and bucket.versioning != NEVER:
                    first = bucket.history(self._power).row_key(row[PREFIX_BYTES:], b"")
                    self._rows.scan("rows", first, prefix_end(first), 1)

        return await read_rows(self.env, self._rows, scan, touch=touch)

    def _shard(self, bucket: Bucket, table: int, shard: int) -> bytes:
        return shard_prefix(table, bucket.id, shard, self._power)

    def _collect_jobs(
        self, visit: ExaminedBucket, page: Sequence[tuple[bytes, bytes]], jobs: list[Job]
    ) -> bytes:
        """Append these rows' jobs to `jobs`, skipping damaged rows. Return a row key to which the scan may skip, or b""."""
        self.detail["rows"] += len(page)
        now_us, skip_to, job = self.env.clocks.cautious_us(), b"", None
        for row, stored in page:
            if row >= skip_to and (payload := intact_payload(row, stored)) is not None:
                try:
                    entry = read_row(row, payload)
                    if isinstance(entry, HeadRow | HistoryRow) and is_plain(visit.bucket, entry.head):
                        self._recheck()
                    skip_to, job = self._job_for(visit, entry, now_us)
                    if due_us := self._due_of(visit.rules, entry, job is not None, now_us):
                        self._revisit(due_us)
                    else:
                        self._note_changed(row)
                except Corrupt as error:  # most likely written by a newer version
                    self._failed(error)
                    continue
                jobs += [] if job is None else [job]
        return skip_to

    def _job_for(self, visit: ExaminedBucket, entry: KeyRow, now_us: int) -> tuple[bytes, Job | None]:
        """Return a row key to skip to, and the row's first job. One job covers a key's history, or an upload's parts."""
        (bucket, rules), row, key = visit, entry.row, entry.key
        match entry:
            case UnsettledRow():
                return row, partial(self._tidy, bucket, key, entry.mark)
            case HeadRow(head=head):
                if self._is_untidy(bucket, key, head):
                    return row, partial(self._tidy, bucket, key, head)
                if (expiry := rules.expiry(key, head)) and expiry[0] <= now_us:
                    return row, partial(self._expire, bucket, key, head)
            case HistoryRow(head=head):
                if rules.may_be_expired(key, head, now_us):
                    return prefix_end(entry.prefix), partial(self._expire_and_encrypt, visit, entry)
            case UploadRow() if rules.aborts(key, counter_of(entry.upload), now_us):
                return prefix_end(entry.prefix), partial(self._abort, bucket, key, entry.upload)
            case UploadRow() if _abandoned_us(rules, entry) <= now_us:
                return prefix_end(entry.prefix), partial(self._abort_if_idle, visit, entry)
            case UploadRow() | PartRow():
                end = partial(self._end_upload, bucket, key, entry.upload)
                return prefix_end(entry.prefix), end if self._is_leftover(entry) else None
            case _:
                assert_never(entry)
        return row, partial(self._encrypt, bucket, key, head) if is_plain(bucket, head) else None

    @staticmethod
    def _due_of(rules: Lifecycle, entry: KeyRow, has_job: bool, now_us: int) -> float:
        """Return when an unchanged row is due again; 0 means the next pass. `_expire_old` reschedules itself."""
        match entry:
            case HistoryRow(head=head):
                return rules.next_change_us(entry.key, head, now_us)
            case _ if has_job:
                return 0.0
            case HeadRow(head=head):
                expiry = rules.expiry(entry.key, head)
                return min(expiry[0] if expiry else inf, rules.next_change_us(entry.key, head, now_us))
            case UploadRow() if entry.record().state == COMPLETING:
                return 0.0
            case UploadRow():
                abort = rules.upload_expiry(entry.key, counter_of(entry.upload))
                return min(abort[0] if abort else inf, _abandoned_us(rules, entry))
        return inf

    def _is_leftover(self, entry: UploadRow | PartRow) -> bool:
        """Whether this peer's rows show a completion that was given up, or a part without its upload."""
        if isinstance(entry, PartRow):
            return self._own.payload(entry.upload_row) is None
        record = entry.record()
        return record.state == COMPLETING and is_stale(record, self.env)

    # --- jobs

    def _is_untidy(self, bucket: Bucket, key: bytes, head: Head) -> bool:
        """Whether this peer's rows show an unfinished change of the key's versions: a delete marker in the head, a
        replaced null version in history, or a copy in history that the head does not flag as KEPT."""
        if head.is_marker:
            return True
        if bucket.versioning == NEVER or (head.flags & KEPT and not head.is_null):
            return False
        row = bucket.history(self._power).row_key(key, column_of(head.place, head.is_null))
        copy = self._own.payload(row)
        return copy is not None and not (head.flags & KEPT and copy == copy_of(head))

    async def _tidy(self, bucket: Bucket, key: bytes, head: Head | Unsettled) -> None:
        history = self._objects.history(bucket, key)
        if isinstance(head, Unsettled):
            await history.settle()
        else:
            await history.tidy(head)
            if not head.is_marker and not head.flags & KEPT:
                await history.note_copy(head)
        self._count_job("tidied")

    async def _expire(self, bucket: Bucket, key: bytes, head: Head) -> None:
        """Delete the current version as a client would, if it still equals `head` (UPKEEP-1)."""
        if not await self._keeps_files_private(bucket, key, head):
            await self._objects.delete(bucket.name, key, Conditions(judged=head))
            self._count_job("expired")
        elif is_plain(bucket, head):
            await self._encrypt(bucket, key, head)

    async def _keeps_files_private(self, bucket: Bucket, key: bytes, head: Head) -> bool:
        """Whether it is the marker of a private folder that still has contents. Without it, a download would open them."""
        mode = head.folder_permissions(key)
        if mode is None or not is_private(mode):
            return False
        folder = b"" if key == TOP_MARKER.encode() else key
        page = await list_objects(
            self._objects, self._replica, bucket.name, prefix=folder, delimiter=b"", after=b"", limit=2
        )
        return page.next is not None or any(other != key for other, _ in page.objects)

    async def _encrypt(self, bucket: Bucket, key: bytes, head: Head) -> None:
        """If encryption raises, the version stays counted in `_plain`."""
        self._revisit()
        self._recheck()
        self._plain += 1
        self.detail["plain"] = max(self.detail["plain"], self._plain)
        if await self._objects.rewriting.encrypt(bucket, key, head.version):
            self._count_job("encrypted")
            super().start()  # only the next pass can tell that nothing is left
        self._plain -= 1

    async def _abort(self, bucket: Bucket, key: bytes, upload: bytes) -> None:
        await self._objects.multipart.abort(bucket.name, key, version_at(upload), expired=True)
        self._count_job("expired")

    async def _abort_if_idle(self, visit: ExaminedBucket, entry: UploadRow) -> None:
        """Apply UPKEEP-6. A running completion refuses the abort."""
        bucket, rules = visit
        since_us = self.env.clocks.cautious_us() - ABANDONED_S * SECOND_US
        after: int | None = 0
        while after is not None:
            page = await self._objects.multipart.parts(
                bucket.name, entry.key, version_at(entry.upload), after=after, limit=ROWS_PER_PAGE
            )
            if any(rules.corrected_us(part.modified_us) > since_us for part in page.parts):
                return
            after = page.next
        await self._abort(bucket, entry.key, entry.upload)

    async def _resume_rename(self, attempt: bytes) -> None:
        await self._objects.renames.resume(attempt)
        self._count_job("tidied")

    async def _end_upload(self, bucket: Bucket, key: bytes, upload: bytes) -> None:
        await self._objects.multipart.tidy(bucket, key, upload)
        self._count_job("tidied")

    async def _expire_and_encrypt(self, visit: ExaminedBucket, first: HistoryRow) -> None:
        """Expire a key's old versions. Also encrypt the remaining ones from `first` on, because the scan skips them."""
        await self._do(partial(self._expire_old, visit, first.key))
        if visit.bucket.key_number:
            for entry in starmap(read_row, self._own.live(first.prefix, first.row)):
                if isinstance(entry, HistoryRow) and is_plain(visit.bucket, entry.head):
                    await self._do(partial(self._encrypt, visit.bucket, entry.key, entry.head))

    async def _expire_old(self, visit: ExaminedBucket, key: bytes) -> None:
        """Remove expired, unlocked old versions (UPKEEP-2) or a lone marker. An error leaves the rest to the next pass."""
        bucket, rules = visit
        now_us = self.env.clocks.cautious_us()
        versions, after, more = VersionsOfKey(rules, key, now_us), "", True
        while more:
            lister = VersionLister(
                self._replica,
                bucket,
                self._objects.current,
                prefix=key,
                delimiter=b"",
                limit=VERSIONS_PER_PAGE,
            )
            page = await lister.of_key(key, after)
            for version in page.entries:
                lock = Lock.of(version.head.more)
                self._revisit(rules.next_change_us(key, version.head, now_us))
                if versions.expired(version.head) and not lock.refusal(self.env.clocks.cautious_us()):
                    await self._remove(bucket, key, Conditions(judged=version.head, old=True))
                elif lock.until_us > now_us:
                    self._revisit(lock.until_us)
            after, more = ("", False) if page.next is None else (page.next[1], True)
        if (marker := versions.expired_marker()) is not None:
            await self._remove(bucket, key, Conditions(judged=marker))

    async def _remove(self, bucket: Bucket, key: bytes, expired: Conditions) -> None:
        assert expired.judged is not None
        self._note_changed(bucket.objects(self._power).row_key(key))
        await self._objects.delete(bucket.name, key, expired, version=expired.judged.version)
        self._count_job("expired")

    def _count_job(self, what: str) -> None:
        self.detail[what] += 1
        self.did()

    # --- rows of deleted buckets

    def _find_strays(self) -> None:
        """Collect rows that may belong to deleted buckets: settings, encryption keys, and rows behind closed gates."""
        partitions = range(self._partition, self._partition + PARTITIONS_PER_STEP)
        self._partition, examined = partitions.stop, 0
        if not partitions.start:
            self._add_strays(self._setting_rows(), MAX_STRAYS // 3)
            self._add_strays(self._old_key_rows(), 2 * MAX_STRAYS // 3)
        for partition in partitions:
            if examined >= GATES_PER_STEP:
                self._partition = partition
                return
            prefix = bytes((GATE,)) + partition.to_bytes(2, "big")
            if partition < 1 << self._replica.epoch.partition_power and self._own.is_mine(prefix):
                mark, before = self._digests.mark([partition]), len(self._strays)
                if mark is None or self._no_strays.get(partition) != mark:
                    examined += len(gates := list(self._own.live(prefix)))
                    self._add_strays(self._behind_closed_gates(gates), MAX_STRAYS)
                    if mark is not None and len(self._strays) == before < MAX_STRAYS:
                        self._no_strays[partition] = mark

    def _touch_strays(self, first: int) -> None:
        """Read the gates and settings that `_find_strays` looks at next (COLD-2)."""
        prefixes = [
            bytes((GATE,)) + at.to_bytes(2, "big") for at in range(first, first + PARTITIONS_PER_STEP)
        ]
        for space in () if first else (settings_space(self._power), keys_space(self._power)):
            prefixes += map(space.prefix, range(space.shards))
        for prefix in prefixes:
            next(self._own.live(prefix), None)

    def _add_strays(self, rows: Iterator[tuple[bytes, int]], limit: int) -> None:
        for row, generation in rows:
            if len(self._strays) >= limit:
                return
            self._strays[row] = generation

    def _setting_rows(self) -> Iterator[tuple[bytes, int]]:
        return ((row, NO_GATE) for row, _ in self._rows_of(settings_space(self._power)))

    def _old_key_rows(self) -> Iterator[tuple[bytes, int]]:
        for row, payload in self._rows_of(keys_space(self._power)):
            try:
                made = made_us(row, payload)
            except Corrupt as error:  # most likely written by a newer version
                self._failed(error)
                continue
            if made is not None and made < self.env.clocks.cautious_us() - KEY_AGE_S * 1e6:
                yield row, NO_GATE

    def _rows_of(self, space: Space) -> Iterator[tuple[bytes, bytes]]:
        """Yield (row key, payload) from this peer's shards. Start at a random shard, as a pass may not get through all."""
        first = int(self.env.rng.random() * space.shards)
        for shard in range(first, first + space.shards):
            prefix = space.prefix(shard % space.shards)
            if self._own.is_mine(prefix):
                yield from self._own.live(prefix)

    def _behind_closed_gates(self, gates: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, int]]:
        """Yield the rows behind closed gates, each with the generation that passes its gate (`gates.BEHIND`)."""
        for gate, payload in gates:
            generation = gate_passed(payload)
            if generation < NO_GATE:  # it is closed
                for table in KEY_TABLES:
                    yield from ((row, generation) for row, _ in self._own.live(bytes((table,)) + gate[1:]))

    async def _delete_stray(self, row: bytes, generation: int) -> None:
        await self._replica.registers.change(row, judges.delete, gate=generation)
        self._count_job("strays")

    @property
    def _power(self) -> int:
        return self._replica.epoch.partition_power


def _bucket_of(row: bytes) -> bytes:
    at = PREFIX_BYTES if row[:1] < bytes((GATE,)) else 3
    return row[at : at + BUCKET_ID_BYTES]


def _abandoned_us(rules: Lifecycle, upload: UploadRow) -> float:
    """The earliest time at which UPKEEP-6 can end an upload."""
    record = upload.record()
    if record.payer == record.user:
        return inf
    return rules.corrected_us(counter_of(upload.upload)) + ABANDONED_S * SECOND_US
