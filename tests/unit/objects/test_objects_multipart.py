"""Multipart uploads on simulated peers: each upload makes one object, whichever peers complete it, and leaves nothing
else."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Coroutine
from hashlib import md5
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from atoll.base.etag import etag_of, etag_of_parts
from atoll.errors import AtollError, Conflict, Invalid, NotFound
from peer.objects import fields, pages
from peer.objects.commit import Cancelled
from peer.objects.conditions import Conditions
from peer.objects.heads import CHUNKS, ENABLED, PIECES, Head
from peer.objects.multipart.completion import MAX_SEARCHED, Claim, Completion
from peer.objects.multipart.parts import OPEN, UploadRows, upload_in
from peer.objects.multipart.settlement import RENEW_S, STALE_S, cancellation_id
from peer.replication.ballot import COUNTER_BYTES
from peer.replication.keys import partition_in
from peer.replication.registers.coordinator import Forgotten
from peer.replication.registers.turns import MAX_WAIT_S
from peer.replication.value import OP_IDS_KEPT
from tests.support.objects.uploading import BUCKET, CHUNK, CONTENT, KEY, Uploading
from tests.support.objects.world import Body
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.purging import purging
from tests.support.replication.world import SimPeers, error_of
from tests.support.waiting import until


def simulate(scenario: Callable[[Uploading], Coroutine[Any, Any, None]], *, versioned: bool = False) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        it = Uploading(world, stores)
        await it.a.buckets.create(BUCKET, 2)
        if versioned:
            await it.a.buckets.set_versioning(BUCKET, ENABLED)
        await it.begin(metadata={"city": "Oslo"}, tags={"a": "b"})
        await scenario(it)

    simulate_stores(run)


async def outcomes(*requests: Awaitable[Any]) -> list[Any]:
    return await asyncio.gather(*requests, return_exceptions=True)


@pytest.mark.parametrize(
    ("sizes", "kind"),
    [
        ([5], CHUNKS), ([0], CHUNKS), ([2 * CHUNK, CHUNK, 7], CHUNKS), ([CHUNK + 1, 3, 2 * CHUNK], PIECES),
        ([5, 0, CHUNK], PIECES),
    ],
)  # fmt: skip
def test_parts_become_an_object(sizes: list[int], kind: int) -> None:
    """Goal: parts of any size, sent in any order through any peer, become one object with the upload's headers and tags."""

    async def scenario(it: Uploading) -> None:
        ends = list(itertools.accumulate(sizes, initial=0))
        pieces = {number: CONTENT[ends[number - 1] : ends[number]] for number in range(1, len(ends))}
        parts = {}
        for at, number in enumerate(sorted(pieces, reverse=True)):
            parts[number] = await it.put(number, pieces[number], it.all[at % 3])
        head = await it.complete(*(parts[number] for number in sorted(parts)), by=it.b)
        assert await it.read() == CONTENT[: ends[-1]]
        assert (head.kind, head.size, head.content_type) == (kind, ends[-1], "text/plain")
        assert (head.metadata, head.tags) == ({"city": "Oslo"}, {"a": "b"})
        digests = b"".join(bytes.fromhex(parts[number].etag[:32]) for number in sorted(parts))
        assert head.etag == f"{md5(digests).hexdigest()}-0{len(sizes)}"
        assert (await it.c.find(BUCKET, KEY)).head == head
        with pytest.raises(NotFound):
            await it.b.multipart.parts(BUCKET, KEY, it.upload)

    simulate(scenario)


@pytest.mark.parametrize("source", ["inline", "chunks", "made of parts"])
def test_ranges_of_objects_become_parts(source: str) -> None:
    """Goal: a range of any object can be a part. The source can be deleted before the upload is completed."""

    async def scenario(it: Uploading) -> None:
        content = CONTENT[: 5000 if source == "inline" else 4 * CHUNK + 100]
        if source == "made of parts":
            await it.put(1, content[: CHUNK + 5])
            await it.put(2, content[CHUNK + 5 :])
            await it.complete()
        else:
            await it.b.put(BUCKET, KEY, Body(content), size=len(content), content_type="x/y")
        found = await it.b.find(BUCKET, KEY)
        it.upload = await it.c.multipart.begin(BUCKET, KEY, content_type="x/y")
        end = len(content)
        spans = [(0, end), (7, 7), (end // 5, end - 3), (end - end % CHUNK, end), (0, min(end, 2 * CHUNK))]
        parts = []
        for number, (start, stop) in enumerate(spans, 1):
            copy = it.a.multipart.copy_part(found, start, stop, BUCKET, KEY, it.upload, number)
            parts.append(await copy)
        assert parts[0].etag == etag_of(content, CHUNK) or source == "made of parts"
        assert isinstance(
            await error_of(it.a.multipart.copy_part(found, 0, end + 1, BUCKET, KEY, it.upload, 9)), Invalid
        )
        await it.b.delete(BUCKET, KEY)
        head = await it.complete(*parts)
        assert await it.read() == b"".join(content[start:stop] for start, stop in spans)
        made = await it.b.multipart.parts_of(head)
        assert [(part.number, part.size) for part in made] == [
            (number, stop - start) for number, (start, stop) in enumerate(spans, 1)
        ]

    simulate(scenario)


def test_a_part_that_is_sent_again_replaces_the_first() -> None:
    async def scenario(it: Uploading) -> None:
        first = await it.put(1, b"first" * 10_000)
        second = await it.put(1, b"second", it.b)
        page = await it.c.multipart.parts(BUCKET, KEY, it.upload)
        assert page.parts == [second] and page.next is None
        assert isinstance(await error_of(it.complete(first)), Invalid)
        await it.complete(second)
        assert await it.read() == b"second"

    simulate(scenario)


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_part_keeps_its_bytes_if_the_bucket_changes_right_after_its_row_is_written(
    monkeypatch: pytest.MonkeyPatch, is_overtaken: bool
) -> None:
    """The seed 7495506 of `sim objects --minority --disks 2`: the row was written again, and so replaced itself."""

    async def scenario(it: Uploading) -> None:
        write, garbage = UploadRows.put_part, []
        for objects in it.all:
            objects.multipart._writes.garbage = Mock(replaced=lambda attempt, *_: garbage.append(attempt))

        async def write_and_change_bucket(rows: UploadRows, *arguments: Any) -> None:
            monkeypatch.setattr(UploadRows, "put_part", write)
            await write(rows, *arguments)
            await it.b.buckets.set_versioning(BUCKET, ENABLED)
            if is_overtaken:
                await it.put(1, b"second", it.b)

        monkeypatch.setattr(UploadRows, "put_part", write_and_change_bucket)
        await it.put(1, b"first")
        known = await it.c.buckets.find(BUCKET)
        [(_, part)], _ = await it.c.multipart._rows(known, KEY, upload_in(it.upload)).parts(0, 9)
        assert part.attempt not in garbage and len(garbage) == is_overtaken
        assert part.size == len(b"second" if is_overtaken else b"first")

    simulate(scenario)


def test_parts_are_listed_in_pages() -> None:
    async def scenario(it: Uploading) -> None:
        parts = [await it.put(number, b"%d" % number) for number in (7, 1, 9_999, 300)]
        parts.sort()
        read = it.b.multipart.parts
        first = await read(BUCKET, KEY, it.upload, limit=3)
        assert first.parts == parts[:3] and first.next == 300
        rest = await read(BUCKET, KEY, it.upload, after=first.next, limit=3)
        assert rest.parts == parts[3:] and rest.next is None

    simulate(scenario)


def test_uploads_are_listed_by_key_then_by_age() -> None:
    """Goal: pages of any size list each upload once, by key and then by age. Keys that share a prefix up to the delimiter
    are listed as one prefix."""

    async def scenario(it: Uploading) -> None:
        begin, keys = it.b.multipart.begin, [b"a", b"a", b"a\0b", b"b/1", b"b/2", b"b/2", b"c"]
        begun = [(key, await begin(BUCKET, key, content_type="x/y")) for key in reversed(keys)]
        begun += [(KEY, it.upload)]
        for limit in (1, 2, 3, 100):
            found, after = list[tuple[bytes, str]](), (b"", "")
            while True:
                page = await it.c.multipart.uploads(
                    BUCKET, after_key=after[0], after_upload=after[1], limit=limit
                )
                found += [(one.key, one.id) for one in page.uploads]
                if page.next is None:
                    break
                after = page.next
            assert found == sorted(begun)
        folded = await it.a.multipart.uploads(BUCKET, delimiter=b"/", after_key=b"a")
        assert [one.key for one in folded.uploads] == [b"a\0b", b"c"]
        assert folded.prefixes == [b"a/", b"b/"] and folded.next is None
        await it.a.multipart.abort(BUCKET, KEY, it.upload)
        rest = await it.a.multipart.uploads(BUCKET, prefix=b"a/")
        assert rest.uploads == []

    simulate(scenario)


def test_a_timed_out_page_of_uploads_does_not_name_a_hidden_key_as_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: a page whose time is up passes hidden keys, so that its `next` does not name one."""
    monkeypatch.setattr(pages, "PAGE_TIMEOUT_S", 0.0)

    async def scenario(it: Uploading) -> None:
        for key in (b"b", b"c", b"d", b"y", b"z"):
            await it.a.multipart.begin(BUCKET, key, content_type="x/y")
        page = await it.c.multipart.uploads(BUCKET, limit=1, shows=lambda key: key >= b"y")
        assert [one.key for one in page.uploads] == [b"y"]
        assert page.next == (b"y", page.uploads[0].id)

    simulate(scenario)


@pytest.mark.parametrize("versioned", [False, True])
def test_of_two_completions_at_once_one_makes_the_object(versioned: bool) -> None:
    """Goal: two concurrent completions, and one repeated later, return the same ETag and version of the one object."""

    async def scenario(it: Uploading) -> None:
        parts = [await it.put(number, CONTENT[: CHUNK + number]) for number in (1, 2)]
        first, second = await outcomes(it.complete(*parts, by=it.a), it.complete(*parts, by=it.b))
        assert isinstance(first, Head) and isinstance(second, Head)
        assert (first.etag, first.version) == (second.etag, second.version)
        current = (await it.c.find(BUCKET, KEY)).head
        assert current.version == first.version
        again = await it.complete(*parts, by=it.c)
        assert (again.etag, again.version) == (first.etag, first.version), (
            "a repeated completion answers alike"
        )

    simulate(scenario, versioned=versioned)


@pytest.mark.parametrize("step", ["_read_snapshot", "_take", "_refer", "_store_part_list"])
@pytest.mark.parametrize("named", [False, True], ids=["all parts", "named parts"])
def test_an_overtaken_completion_returns_the_object(
    step: str, named: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a completion stalls before one of its steps, while another makes the object and removes upload and parts.
    Both return that object."""
    owner = Claim if step == "_take" else Completion
    real = getattr(owner, step)

    async def scenario(it: Uploading) -> None:
        parts = [await it.put(1, CONTENT)][:named]
        made = []

        async def overtaken(*arguments: object) -> object:
            monkeypatch.undo()
            made.append(await it.complete(*parts, by=it.b))
            await asyncio.sleep(RENEW_S + 1)
            return await real(*arguments)

        monkeypatch.setattr(owner, step, overtaken)
        assert [await it.complete(*parts)] == made and await it.read() == CONTENT

    simulate(scenario)


@pytest.mark.parametrize("versioned", [False, True])
@pytest.mark.parametrize("replaced", [False, True], ids=["still current", "replaced since"])
def test_a_completion_whose_gateway_died_is_finished_by_another(versioned: bool, replaced: bool) -> None:
    """Goal: a gateway dies after it created the object and before it removed the upload. The client's retry through another
    gateway returns the same object and creates no second version, also if the key was written since."""

    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        it.a.multipart._end = _dies  # type: ignore[method-assign]
        first = await it.complete(part)
        if replaced:
            await it.b.put(BUCKET, KEY, Body(b"newer"), size=5, content_type="x/y")
        second = await it.complete(part, by=it.b)
        assert second.etag == first.etag
        if versioned or not replaced:
            assert second.version == first.version
        assert await it.read() == (b"newer" if replaced else CONTENT)
        assert isinstance(await error_of(it.b.multipart.parts(BUCKET, KEY, it.upload)), NotFound)

    simulate(scenario, versioned=versioned)


def test_a_repeated_completion_finds_its_version_behind_a_short_page_of_history(monkeypatch) -> None:
    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        made = await it.complete()
        await _write(it, range(8))
        monkeypatch.setattr("peer.replication.registers.scan.MAX_ROWS", 2)
        assert (await it.complete(by=it.b)).version == made.version

    simulate(scenario, versioned=True)


@pytest.mark.parametrize(("earlier", "repeated"), [(1, 1), (2, 2), (20, 1), (20, 3)])
@pytest.mark.parametrize("later", [0, OP_IDS_KEPT - 2])
def test_late_repeats_of_other_writes_do_not_let_a_completion_happen_twice(
    earlier: int, repeated: int, later: int
) -> None:
    """The gateway dies after the completion. When the history has dropped it, the writes just before it come again."""

    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        await _write(it, range(earlier))
        it.a.multipart._end = _dies  # type: ignore[method-assign]
        await it.complete(part)
        await _write(it, range(100, 100 + OP_IDS_KEPT))
        await _write(it, range(earlier - repeated, earlier))
        await _write(it, range(200, 200 + later))
        newest = await it.read()
        assert (await error_of(it.complete(part, by=it.b))).code == "NoSuchUpload"
        assert await it.read() == newest != CONTENT

    simulate(scenario)


@pytest.mark.parametrize("replaced", [False, True])
@pytest.mark.parametrize("skew_s", [0, 3], ids=["equal clocks", "claimed by a clock that is ahead"])
def test_a_purge_does_not_let_a_completion_happen_twice(replaced: bool, skew_s: int) -> None:
    """Goal (COMPLETE-4): the object is deleted before the upload's row is removed, and the tombstone is purged."""

    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        await _claims_and_dies(it)
        rows = await _rows_of(it)
        record = await rows.read()
        tried = it.world.ballot(skew_s * 1_000_000)[:COUNTER_BYTES] + record.tried[COUNTER_BYTES:]
        assert await rows.swap(record, record._replace(tried=tried))
        it.c.multipart._end = _dies
        await it.complete(part, by=it.c)
        await it.b.delete(BUCKET, KEY)
        await _purge_head(it)
        await _write(it, range(replaced))
        await asyncio.sleep(STALE_S + 5)
        await _tidy(it)
        assert (await error_of(it.complete(part, by=it.b))).code == "NoSuchUpload"
        if replaced:
            assert await it.read() == b"%08d" % 0
        else:
            assert isinstance(await error_of(it.b.find(BUCKET, KEY)), NotFound)

    simulate(scenario)


@pytest.mark.parametrize(("aborted", "ahead_s"), [(False, 0), (True, 0), (True, 200)])
def test_a_completion_that_stalls_beyond_a_purge_succeeds_unless_it_was_aborted(
    aborted: bool, ahead_s: int, monkeypatch
) -> None:
    """Goal (COMPLETE-2): the purge also removes the tombstone that names the cancellation."""

    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        take, commit = Claim._take, Completion._commit

        async def take_ahead(*args: Any) -> None:
            it.a._replica.registers.clock.next(it.world.ballot(ahead_s * 1_000_000))
            await take(*args)

        async def stalled(*args: Any) -> Any:
            await asyncio.sleep(STALE_S + 1)
            await (it.b.multipart.abort(BUCKET, KEY, it.upload) if aborted else it.b.delete(BUCKET, KEY))
            await _purge_head(it)
            return await commit(*args)

        monkeypatch.setattr(Claim, "_take", take_ahead)
        monkeypatch.setattr(Completion, "_commit", stalled)
        if aborted:
            assert (await error_of(it.complete(part))).code == "NoSuchUpload"
            assert isinstance(await error_of(it.b.find(BUCKET, KEY)), NotFound)
        else:
            await it.complete(part)
            assert await it.read() == CONTENT

    simulate(scenario)


def test_a_stalled_completion_succeeds_after_upkeep_has_reopened_its_upload(monkeypatch) -> None:
    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        commit = Completion._commit

        async def stalled(*args: Any) -> Any:
            monkeypatch.undo()
            await asyncio.sleep(STALE_S + 1)
            await _tidy(it)
            await _write(it, range(20))
            return await commit(*args)

        monkeypatch.setattr(Completion, "_commit", stalled)
        await it.complete()
        assert await it.read() == CONTENT

    simulate(scenario)


async def _tidy(it: Uploading) -> None:
    await it.b.multipart.tidy(await it.b.buckets.find(BUCKET), KEY, upload_in(it.upload))


async def _purge_head(it: Uploading) -> None:
    """Wait until the key's tombstone is purged."""
    row = (await _rows_of(it)).head_row
    assert any(row in peer.disk.tables["rows"] for peer in it.world.peers)
    purging(it.world, *it.world.peers)
    await until(lambda: all(row not in peer.disk.tables["rows"] for peer in it.world.peers), 300)


@pytest.mark.parametrize("claimed_by", ["this version", "0.34.0", "0.34.0, after this version"])
def test_another_gateway_makes_the_object_of_a_dead_completion_after_a_few_writes(claimed_by: str) -> None:
    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        await _write(it, range(20))
        await _claims_and_dies(it)
        rows = await _rows_of(it)
        record = await rows.read()
        if claimed_by == "0.34.0":
            assert await rows.swap(record, record._replace(more=None))
        elif claimed_by == "0.34.0, after this version":
            await _write(it, range(20, 40))
            assert await rows.swap(record, record._replace(follows=b"%08d" % 39))
        await _write(it, range(100, 100 + OP_IDS_KEPT - 2))
        head = await it.complete(part, by=it.b)
        assert await it.read() == CONTENT and fields.HISTORY.of(head.more) is None

    simulate(scenario)


@pytest.mark.parametrize("was_made", [False, True])
def test_a_completion_that_the_history_may_have_dropped_gets_a_final_answer(was_made: bool) -> None:
    """Goal: the retry gets the version that was made, or an error that clients do not retry. The upload is gone."""

    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        await _write(it, range(20))
        rest = await _claims_and_dies(it)
        made = await rest() if was_made else None
        await _write(it, range(100, 120))
        if made is not None:
            assert (await it.complete(part, by=it.b)).version == made.version
        else:
            error = await error_of(it.complete(part, by=it.b))
            assert error.code == "NoSuchUpload" and "upload the file again" in str(error)
            assert isinstance(await error_of(rest()), AtollError)
        assert await it.read() == b"%08d" % 119
        rows = await _rows_of(it)
        assert await rows.read() is None and await rows.parts(0, 1) == ([], False)

    simulate(scenario, versioned=True)


def test_a_completion_that_a_busy_key_starves_can_be_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(it: Uploading) -> None:
        async def overtaken(*_: object) -> None:
            await asyncio.sleep(MAX_WAIT_S / 2)
            raise Forgotten("many other changes came first")

        part = await it.put(1, CONTENT)
        monkeypatch.setattr(it.a._writes, "commit", overtaken)
        assert (await error_of(it.complete(part))).code == "SlowDown"
        await _write(it, range(20))
        await it.complete(part, by=it.b)
        assert await it.read() == CONTENT

    simulate(scenario)


async def _rows_of(it: Uploading) -> UploadRows:
    return it.a.multipart._rows(await it.a.buckets.find(BUCKET), KEY, upload_in(it.upload))


async def _write(it: Uploading, numbers: range) -> None:
    """Put the key once for each number, which is both its content and its operation id."""
    for text in (b"%08d" % number for number in numbers):
        await it.b.put(BUCKET, KEY, Body(text), size=8, content_type="x/y", operation=text)


async def _dies(rows: Any) -> None:
    """Do nothing, as a peer that has died."""


def _refuse(*_: object) -> Any:
    raise Invalid("another checksum", code="BadDigest")


def test_a_refused_completion_leaves_the_upload_open() -> None:
    """Goal: a refused completion changes nothing, and the upload accepts parts again at once."""

    async def scenario(it: Uploading) -> None:
        one, two = await it.put(1, b"one"), await it.put(2, b"two")
        refusals = [
            (it.complete(two, one), "InvalidPartOrder"),
            (it.complete(one, one), "InvalidPartOrder"),
            (it.complete(one, two._replace(number=3)), "InvalidPart"),
            (it.complete(one, two._replace(etag=one.etag)), "InvalidPart"),
            (it.complete(one, two, least_bytes=4), "EntityTooSmall"),
            (it.complete(one, two, seal=_refuse), "BadDigest"),
            (it.complete(one, two, conditions=Conditions(if_match=frozenset("*"))), "NoSuchKey"),
        ]
        for request, code in refusals:
            error = await error_of(request)
            assert error.code == code
            record = await it.b.multipart.find(BUCKET, KEY, it.upload)
            assert record.state == OPEN and (record.tried != b"") == (code in ("BadDigest", "NoSuchKey"))
            await it.put(3, b"three")
        assert isinstance(await error_of(it.a.find(BUCKET, KEY)), NotFound)
        await it.complete(one, two, least_bytes=3, conditions=Conditions(if_none_match=frozenset("*")))
        assert await it.read() == b"onetwo"

    simulate(scenario)


def test_an_aborted_upload_refuses_requests_and_its_parts_are_deleted() -> None:
    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        await it.b.multipart.abort(BUCKET, KEY, it.upload)
        for request in (it.put(2, b"late"), it.complete(), it.a.multipart.abort(BUCKET, KEY, it.upload)):
            error: AtollError = await error_of(request)
            assert (error.code, error.status) == ("NoSuchUpload", 404)
        known = await it.a.buckets.find(BUCKET)
        rows = UploadRows(it.a._replica, known, KEY, upload_in(it.upload), None)
        for _ in range(100):
            if (await rows.parts(0, 10))[0] == []:
                break
            await asyncio.sleep(0.1)
        assert (await rows.parts(0, 10))[0] == []

    simulate(scenario)


def test_a_stalled_completion_refuses_parts_and_expiry_but_loses_to_an_abort() -> None:
    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        commit = it.a._writes.commit
        wakes = asyncio.Event()

        async def stalled(*args: Any, **more: Any) -> Any:
            await wakes.wait()
            return await commit(*args, **more)

        it.a._writes.commit = stalled  # type: ignore[method-assign]
        completion = asyncio.ensure_future(it.complete(part))
        await asyncio.sleep(5)
        abort = it.b.multipart.abort
        for request in (it.put(2, b"late", it.b), abort(BUCKET, KEY, it.upload, expired=True)):
            assert isinstance(await error_of(request), Conflict)
        await abort(BUCKET, KEY, it.upload)
        wakes.set()
        assert (await error_of(completion)).code == "NoSuchUpload"
        assert isinstance(await error_of(it.b.find(BUCKET, KEY)), NotFound)

    simulate(scenario)


async def _claims_and_dies(it: Uploading) -> Callable[[], Awaitable[Head]]:
    """Begin a completion, and return the rest of it."""
    known = await it.a.buckets.find(BUCKET)
    dead = Completion(it.a._writes, it.a.uploads, BUCKET, KEY, upload_in(it.upload))
    seen = await dead._read_snapshot(known)
    assert seen is not None
    etag = etag_of_parts([part.etag for part in seen.parts.values()])
    dead._claim = Claim(dead.writes, BUCKET, dead._rows, seen, etag)
    async with dead._claim.in_background():
        await dead._claim.wait()

    async def rest() -> Head:
        return (await dead._make(known, dead._select_parts(seen.parts, None))).head

    return rest


def test_a_completion_waits_for_its_claim(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (COMPLETE-1): the claim of the upload's row is slower than the references, and an abort comes before it. No
    object is made."""
    real = Claim._take

    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)

        async def slow(*arguments: Any) -> None:
            await asyncio.sleep(1)
            await it.b.multipart.abort(BUCKET, KEY, it.upload)
            await real(*arguments)

        monkeypatch.setattr(Claim, "_take", slow)
        assert (await error_of(it.complete())).code == "NoSuchUpload"
        assert isinstance(await error_of(it.b.find(BUCKET, KEY)), NotFound)

    simulate(scenario)


def test_a_dead_completion_gives_way_to_a_part_after_a_minute_despite_clock_skew() -> None:
    """Goal: a gateway whose clock is an hour ahead dies during a completion. The part need not wait for an hour."""

    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        it.a._env.skew_s = 3600  # type: ignore[attr-defined]
        await _claims_and_dies(it)
        await asyncio.sleep(61)
        await it.complete(await it.put(1, b"other", it.b), by=it.c)
        assert await it.read() == b"other"

    simulate(scenario)


@pytest.mark.parametrize("then", ["nothing", "many writes", "a purge"])
def test_upkeep_reopens_the_upload_of_a_dead_completion_that_made_no_object(then: str) -> None:
    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        rest = await _claims_and_dies(it)
        await asyncio.sleep(STALE_S + 1)
        await _tidy(it)
        if then == "many writes":
            await _write(it, range(20))
        elif then == "a purge":
            await _purge_head(it)
        assert isinstance(await error_of(rest()), AtollError)
        await it.complete(by=it.c)
        assert await it.read() == CONTENT

    simulate(scenario)


def test_the_cancellation_by_upkeep_does_not_make_the_history_too_short() -> None:
    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        await _write(it, range(20))
        await _claims_and_dies(it)
        await _write(it, range(100, 100 + OP_IDS_KEPT - 2))
        await asyncio.sleep(STALE_S + 1)
        await _tidy(it)
        await it.complete(by=it.c)
        assert await it.read() == CONTENT

    simulate(scenario)


def test_upkeep_does_not_reopen_an_upload_that_is_completed_just_before_the_cancellation(monkeypatch) -> None:
    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        commit, cancel, wakes = Completion._commit, UploadRows.touch_head, asyncio.Event()

        async def stalled(*args: Any) -> Any:
            await wakes.wait()
            return await commit(*args)

        async def overtaken(*args: Any, **more: Any) -> None:
            wakes.set()
            await first
            await _write(it, range(1))
            await cancel(*args, **more)

        it.a.multipart._end = _dies
        monkeypatch.setattr(Completion, "_commit", stalled)
        monkeypatch.setattr(UploadRows, "touch_head", overtaken)
        first = asyncio.ensure_future(it.complete())
        await asyncio.sleep(STALE_S + 1)
        await _tidy(it)
        assert (await error_of(it.complete(by=it.c))).code == "NoSuchUpload"
        assert await it.read() == b"%08d" % 0

    simulate(scenario)


def test_upkeep_does_not_cancel_a_completion_in_progress_whose_ballots_are_ahead(monkeypatch) -> None:
    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        commit = Completion._commit

        async def after_upkeep(*args: Any) -> Any:
            await _tidy(it)
            return await commit(*args)

        monkeypatch.setattr(Completion, "_commit", after_upkeep)
        it.a._replica.registers.clock.next(it.world.ballot(3600 * 1_000_000))
        await it.complete()
        assert await it.read() == CONTENT

    simulate(scenario)


@pytest.mark.parametrize("writes", [1, 20])
def test_upkeep_does_not_reopen_an_upload_whose_object_was_replaced(writes: int) -> None:
    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        rest = await _claims_and_dies(it)
        await rest()
        await _write(it, range(writes))
        await asyncio.sleep(STALE_S + 1)
        await _tidy(it)
        assert (await error_of(it.complete(by=it.c))).code == "NoSuchUpload"
        assert await it.read() == b"%08d" % (writes - 1)

    simulate(scenario)


def test_an_upload_whose_abort_was_interrupted_can_be_completed() -> None:
    """Goal (COMPLETE-2): a gateway dies during a completion. An abort through a second gateway cancels that completion, then
    dies before it removes the upload. Later completions succeed under a new operation id, and the first one can no longer
    create the object."""

    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        known = await it.a.buckets.find(BUCKET)
        rows = UploadRows(it.a._replica, known, KEY, upload_in(it.upload), None)
        make = await _claims_and_dies(it)
        record = await rows.read()
        await rows.touch_head(cancellation_id(rows.upload, record.tried), above=record.tried)
        await it.complete(part, by=it.c)
        assert await it.read() == CONTENT
        with pytest.raises(Cancelled):
            await make()

    simulate(scenario)


@pytest.mark.parametrize("is_made", [False, True])
def test_a_part_that_a_completion_overtakes_is_accepted_only_if_no_object_was_made(
    is_made: bool, monkeypatch
) -> None:
    """Goal (UPLOAD-2): the upload is open when the part begins. Its row is written after a completing peer has died."""

    async def scenario(it: Uploading) -> None:
        await it.put(1, CONTENT)
        write = UploadRows.put_part

        async def overtaken(*args: Any) -> None:
            monkeypatch.undo()
            make = await _claims_and_dies(it)
            if is_made:
                await make()
            await write(*args)

        monkeypatch.setattr(UploadRows, "put_part", overtaken)
        if is_made:
            assert (await error_of(it.put(1, b"other", it.b))).code == "NoSuchUpload"
        else:
            await it.put(1, b"other", it.b)
        await it.complete(by=it.c)
        assert await it.read() == (CONTENT if is_made else b"other")

    simulate(scenario)


def test_an_abort_gives_up_if_the_upload_keeps_changing(monkeypatch) -> None:
    async def scenario(it: Uploading) -> None:
        monkeypatch.setattr(UploadRows, "swap", AsyncMock(return_value=False))
        assert isinstance(await error_of(it.b.multipart.abort(BUCKET, KEY, it.upload)), Conflict)

    simulate(scenario)


def test_a_completion_finds_the_object_that_its_last_try_has_made(monkeypatch) -> None:
    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        commit = Completion._commit

        async def forgotten(*args: Any) -> None:
            await commit(*args)
            raise Forgotten("the history is too short")

        monkeypatch.setattr("peer.objects.multipart.completion.MAX_TRIES", 1)
        monkeypatch.setattr(Completion, "_commit", forgotten)
        assert await it.complete(part) == (await it.b.find(BUCKET, KEY)).head

    simulate(scenario)


async def _makes_the_object_and_dies(it: Uploading) -> Head:
    await it.put(1, CONTENT)
    return await (await _claims_and_dies(it))()


@pytest.mark.parametrize("versioned", [False, True])
@pytest.mark.parametrize("writes", [0, 1, 20])
@pytest.mark.parametrize(("then", "after_s"), [("part", STALE_S + 3), ("abort", STALE_S + 3), ("abort", 20)])
def test_an_upload_whose_object_was_made_takes_no_part_and_no_abort(
    then: str, after_s: float, writes: int, versioned: bool
) -> None:
    """Goal (UPLOAD-2): the gateway died before it removed the upload. After 20 writes the history has dropped the try."""

    async def scenario(it: Uploading) -> None:
        await _makes_the_object_and_dies(it)
        await _write(it, range(writes))
        before = await it.read()
        await asyncio.sleep(after_s)
        request = (
            it.put(1, b"other", it.b) if then == "part" else it.b.multipart.abort(BUCKET, KEY, it.upload)
        )
        assert (await error_of(request)).code == "NoSuchUpload"
        rows = await _rows_of(it)
        assert await rows.read() is None and await rows.parts(0, 1) == ([], False)
        assert await it.read() == before

    simulate(scenario, versioned=versioned)


@pytest.mark.parametrize("first", ["made", "made and replaced", "made by 0.35.0", "unmade"])
def test_a_completion_succeeds_only_with_the_parts_that_it_names(first: str) -> None:
    """Goal (COMPLETE-5): a gateway has died during a completion with part 1. The next one names part 2."""

    async def scenario(it: Uploading) -> None:
        one, two = await it.put(1, CONTENT), await it.put(2, b"two")
        if first == "unmade":
            rest = await _claims_and_dies(it)
            await it.complete(two, by=it.b)
            assert isinstance(await error_of(rest()), Cancelled) and await it.read() == b"two"
            return
        it.a.multipart._end = _dies
        await it.complete(one)
        await _write(it, range(first == "made and replaced"))
        before = await it.read()
        with pytest.MonkeyPatch.context() as patch:
            if first == "made by 0.35.0":  # which has joined a try with other parts
                patch.setattr("peer.objects.multipart.completion._tried", lambda tried, _: tried)
            assert (await error_of(it.complete(two, by=it.b))).code == "NoSuchUpload"
        assert await it.read() == before

    simulate(scenario)


@pytest.mark.parametrize("etag", ["0" * 32, "no hex digits"])
def test_a_repeated_completion_with_other_etags_is_refused(etag: str) -> None:
    async def scenario(it: Uploading) -> None:
        part = await it.put(1, CONTENT)
        await it.complete(part)
        assert (await error_of(it.complete(part._replace(etag=etag)))).code == "NoSuchUpload"

    simulate(scenario)


def test_a_repeated_completion_finds_the_oldest_of_the_versions_that_are_promised(monkeypatch) -> None:
    monkeypatch.setattr("peer.objects.multipart.completion.MAX_SEARCHED", 5)

    async def scenario(it: Uploading) -> None:
        await _write(it, range(1))  # a null version, which comes first in history
        await it.a.buckets.set_versioning(BUCKET, ENABLED)
        await it.put(1, CONTENT)
        made = await it.complete()
        await _write(it, range(1, 6))
        await it.b.delete(BUCKET, KEY, version=(await it.b.find(BUCKET, KEY)).head.version)
        assert (await it.complete(by=it.b)).version == made.version

    assert MAX_SEARCHED == 100, "the manual states this bound"
    simulate(scenario)


@pytest.mark.parametrize("has_object", [False, True])
@pytest.mark.parametrize("then", ["completion", "part"])
def test_after_a_purge_of_another_key_an_upload_goes_on_if_the_head_is_unchanged(
    has_object: bool, then: str
) -> None:
    """Goal (COMPLETE-4): a head without a row proves nothing, since the object may have been deleted and purged."""

    async def scenario(it: Uploading) -> None:
        await _write(it, range(has_object))
        await it.put(1, CONTENT)
        await _claims_and_dies(it)
        await asyncio.sleep(STALE_S + 1)
        partition = partition_in((await _rows_of(it)).head_row)
        for peer in it.world.peers:
            peer.replica.acceptor.floors.raise_floor(partition, it.world.ballot(-1_000_000))
        request = it.put(1, CONTENT, it.b) if then == "part" else it.complete(by=it.b)
        if has_object:
            await request
            await it.complete(by=it.c)
            assert await it.read() == CONTENT
        else:
            assert (await error_of(request)).code == "NoSuchUpload"

    simulate(scenario)
