"""Compares the cluster with its reference. Each failure begins with the name of the law that it breaks."""

import re
from contextlib import suppress

from tests.support.model import sight
from tests.support.model.cluster import CLIENT_KEY
from tests.support.model.reference import (
    MARKER,
    Bucket,
    Sender,
    Share,
    Version,
    covers,
    is_folder,
    new_id,
)
from tests.support.model.run import Moment, NotNow, Run, judge
from tests.support.model.steps.backup import back_up
from tests.support.model.steps.buckets import empty_bucket
from tests.support.model.steps.halfway import finish
from tests.support.model.steps.objects import end_upload
from tests.support.model.steps.sharing import share_rows
from tests.support.waiting import wait_until


def after_step(run: Run, number: int) -> None:
    """Cheap: reads only new versions, and tries one way in."""
    if run.ref.day and any(one.lifecycle != "none" for one in run.ref.buckets.values()):
        if not run.cluster.is_whole:
            run.cluster.start_again()
        run.cluster.run_worker("upkeep")
        run.ref.apply_lifecycle()
    _check_buckets(run)
    _check_shares(run)
    for bucket in run.ref.buckets.values():
        run.keys_used.update(bucket.keys)
        run.ever_encrypted.update([bucket.id] if bucket.encrypted else [])
        _check_versions(run, bucket)
        _check_openness(run, bucket)
    sight.check(run, [sight.WAYS[number % len(sight.WAYS)]])
    run.history.append(run.moment())
    run.states.append(run.history[-1].state)
    run.safe &= run.ref.contents() - {MARKER}  # empty files cannot be told apart
    run.safe_current &= run.safe & run.ref.current_contents()


def at_rest(run: Run) -> None:
    while run.unfinished:
        with suppress(NotNow):
            finish(run)
            after_step(run, len(run.unfinished))
    if run.backed_up:
        back_up(run)
    for bucket in run.ref.buckets.values():
        for key, version in bucket.versions():
            _check_content(run, bucket, key, version)
        _check_listings(run, bucket)
    _check_usage(run)
    sight.check(run, sight.WAYS)
    for moment in run.backed_up:
        _check_past(run, moment)
    _check_space_returns(run)


def _check_buckets(run: Run) -> None:
    rows = run.operate("GET", "/v1/buckets", all="true")["buckets"]
    listed = {row["name"]: (row["tenant"], row["versioning"], row["encrypted"]) for row in rows}
    expected = {
        name: (run.ref.tenant_name(one.tenant), one.versioning, one.encrypted)
        for name, one in run.ref.buckets.items()
    }
    assert listed == expected, f"success: the buckets are {listed}, not {expected}"


def _check_versions(run: Run, bucket: Bucket) -> None:
    listed = run.listed(bucket)
    for key in sorted({*listed, *bucket.keys}):
        real, expected = listed.get(key, []), bucket.keys.get(key, [])
        problem = f"keeping: {bucket.name}/{key} has {real}, not {expected}"
        assert [one.content for one in real] == [one.content for one in expected], problem
        for stored, version in zip(real, expected, strict=True):
            is_new = version.id is None
            assert stored.id != "null" if is_new else stored.id == version.id, problem
            version.id = stored.id
            if is_new and version.content:
                _check_content(run, bucket, key, version)


def _check_content(run: Run, bucket: Bucket, key: str, version: Version) -> None:
    name, headers = f"/{bucket.name}/{key}", CLIENT_KEY if version.content.needs_key else {}
    answer = run.s3(run.ref.clerks[bucket.tenant], "GET", name, headers=headers, versionId=version.id)
    assert answer.body == version.content.body, f"keeping: {name} {version} reads as {answer.body[:400]}"
    labels = run.labels(bucket, key, version)
    assert labels.items() <= vars(version).items(), f"success: {name} has {labels}, not {version}"


def _check_openness(run: Run, bucket: Bucket) -> None:
    if bucket.policy == "public" and not bucket.blocks_public:
        assert run.as_clerk(bucket, "GET", "")["public"], f"openness: {bucket.name} is not shown as public"


def _check_shares(run: Run) -> None:
    """The list of links and shares counts as their use, so it comes before the versions are compared."""
    ref = run.ref
    shares = [one for one in ref.shares if ref.bucket_of(one) and not one.revoked]
    rows = share_rows(run) if shares else {}
    for share in shares:
        row = rows.get(share.id)
        assert row or not ref.lasts(share), f"openness: the bucket's owners are not shown {share}"
        if row and share.undecided and not share.ended:
            _decide(run, share, row)
        elif share.name and not share.undecided:
            _settle(run, share, row)
        assert not ref.lasts(share) or _shown(run, row) == (share.bucket, share.name, share.ended), (
            f"openness: {share} is shown as {row}"
        )


def _shown(run: Run, row: dict) -> tuple[int, str, bool]:
    return run.ref.buckets[row["bucket"]].id, row.get("key", row.get("prefix")), "files_gone" in row


def _decide(run: Run, share: Share, row: dict) -> None:
    """After a move that was done in part, take over where a link is."""
    bucket_id, name, has_ended = _shown(run, row)
    assert (bucket_id, name) in share.undecided, f"sight: {share} leads to {row}"
    has_followed = (bucket_id, name) != (share.bucket, share.name)
    share.bucket, share.name, share.ended = bucket_id, name, has_ended
    bucket = run.ref.bucket_of(share)
    if has_followed:
        share.file, share.files, share.undecided = 0, set(), []
        _settle(run, share, row)
    elif has_ended:
        share.undecided = []
        _adopt_marker(run, bucket, name)
    else:
        may_look = run.ref.allows(Sender(share.maker), "read", bucket, name)
        assert bucket.objects(name) or not may_look, f"sight: {share} outlasts its files"
        _adopt_marker(run, bucket, name)
        if bucket.current(name):
            _tie(bucket, share)


def _settle(run: Run, share: Share, row: dict | None) -> None:
    """A link belongs to its file, or to its folder's marker."""
    ref, bucket, name = run.ref, run.ref.bucket_of(share), share.name
    if not share.file and not share.ended:
        if is_folder(name) and not bucket.current(name) and bucket.has_files(name):
            bucket.add(name, Version(MARKER, ref.day, implied=True))
        if bucket.current(name):
            _tie(bucket, share)
    share.is_new = False
    holder = bucket.current(name)
    if not (holder and share.file and holder.file == share.file):
        share.ended = share.ended or not _outlives_marker(bucket, share, row)
    elif not is_folder(name):
        share.ended = False
    elif share.ended and row and "files_gone" not in row:
        files = {(key, one.content) for key, one in bucket.objects(name).items()}
        assert bucket.has_files(name) and files <= share.files, (
            f"sight: {share} works again, for other files: {files}"
        )
        share.ended = False
    if not share.ended:
        share.files |= {(key, one.content) for key, one in bucket.versions() if covers(name, key)}
        if holder:
            share.kept = set(bucket.objects(name))


def _outlives_marker(bucket: Bucket, share: Share, row: dict | None) -> bool:
    """A folder that has lost only its marker stays shared if a file is older than the share. Whether a newer file that it
    had beside the marker is enough depends on the time of the sweep."""
    files = {key: one for key, one in bucket.objects(share.name).items() if not one.implied}
    share.kept &= files.keys() - {share.name}
    is_confirmed = share.kept and row and "files_gone" not in row
    if not (
        is_folder(share.name) and (is_confirmed or any(one.arrived < share.made for one in files.values()))
    ):
        return False
    if marker := bucket.current(share.name):
        share.file = marker.file = marker.file or share.file
    return True


def _tie(bucket: Bucket, share: Share) -> None:
    holder, name = bucket.current(share.name), share.name
    share.file = holder.file = holder.file or new_id()
    for old in bucket.keys[name] if share.is_new and not is_folder(name) else ():
        if old.content and bucket.deletion_before(name, old.place) == bucket.deletion_before(
            name, holder.place
        ):
            old.file = old.file or share.file


def _adopt_marker(run: Run, bucket: Bucket, name: str) -> None:
    """If the link has followed, a folder with files has got an implied marker."""
    is_listed = any(one.content for one in run.listed(bucket).get(name, [])[-1:])
    if is_folder(name) and is_listed and not bucket.current(name) and bucket.has_files(name):
        bucket.add(name, Version(MARKER, run.ref.day, implied=True))


def _check_listings(run: Run, bucket: Bucket) -> None:
    clerk = run.ref.clerks[bucket.tenant]
    sizes = {key: one.content.size for key, one in bucket.objects().items()}
    by_api = {row["key"]: row["size"] for row in run.as_clerk(bucket, "GET", "/objects")["objects"]}
    by_s3 = re.findall("<Key>(.*?)<", run.s3(clerk, "GET", f"/{bucket.name}").body.decode())
    assert (by_api, by_s3) == (sizes, list(sizes)), (
        f"books: {bucket.name} lists {by_api} and {by_s3}, not {sizes}"
    )
    folders = run.as_clerk(bucket, "GET", "/objects", delimiter="/")["prefixes"]
    assert set(folders) == {key.split("/")[0] + "/" for key in sizes if "/" in key}, (
        f"books: folders {folders}"
    )
    total = run.cli(clerk, "du", bucket.name, "-o", "json").json[-1]
    counted = total["size"], total["size"] + (total.get("old_size") or 0)
    assert counted == (sum(sizes.values()), _bytes(bucket)), f"books: du says {total}"


def _bytes(bucket: Bucket) -> int:
    return sum(one.content.size for _, one in bucket.versions())


def _check_usage(run: Run) -> None:
    upload, used = run.ref.upload, {}
    expected = {
        name: (
            _bytes(one) + (upload.content.size if upload and upload.bucket is one else 0),
            len(one.versions()),
        )
        for name, one in run.ref.buckets.items()
    }

    def agrees() -> bool:
        rows = run.operate("GET", "/v1/usage", all="true")["buckets"]
        used.update({row["name"]: (row["bytes"], row["objects"]) for row in rows})
        return used == expected

    try:
        wait_until(agrees, deadline_s=30 * len(run.cluster.peers))
    except AssertionError:
        raise AssertionError(f"books: usage is {used}, not {expected}") from None


def _check_space_returns(run: Run) -> None:
    if run.ref.upload:
        end_upload(run, "abort")
    for bucket in run.ref.buckets.values():
        empty_bucket(run, bucket)
    _check_usage(run)
    if any(bucket.versions() for bucket in run.ref.buckets.values()) or len(run.cluster.peers) > 1:
        return

    def has_no_chunks() -> bool:
        for worker in ("upkeep", "garbage"):  # upkeep removes the uploads of deleted buckets
            run.operate("POST", f"/v1/cluster/workers/{worker}/start")
        chunks = re.search(rb"\natoll_segments_chunks\S* (\d+)", run.api(run.root, "GET", "/metrics").body)
        return int(chunks[1]) <= len(run.ever_encrypted)  # the key of a bucket is a chunk

    wait_until(has_no_chunks, "books: all is deleted, and the chunks are gone", 60)


def _check_past(run: Run, moment: Moment) -> None:
    """By a dry run, which leaves the cluster as it is. The steps of the backup restore for real."""
    source = "--from", run.cluster.target, "--identity", run.cluster.identity, "--at", moment.time
    for name, bucket in moment.state.buckets.items():
        ran = run.cli(run.root, "backup", "restore", name, *source, "--into", "elsewhere", "-n", "-o", "json")
        if judge(ran, None if run.is_backup_disturbed or not bucket.versions() else True):
            given = sorted((row["key"], row["size"], row["current"]) for row in ran.json if not row["marker"])
            then = sorted(
                (key, one.content.size, one is bucket.current(key)) for key, one in bucket.versions()
            )
            assert given == then, f"past: at {moment.time} {name} had {then}; a restore gives {given}"
