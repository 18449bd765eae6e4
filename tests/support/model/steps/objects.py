"""Steps that store, copy, move and delete objects and their versions."""

import re
import shutil
from copy import deepcopy
from typing import Literal

from tests.support.model.cluster import CLIENT_KEY
from tests.support.model.reference import (
    LOCK_DAYS,
    Bucket,
    Content,
    Sender,
    Share,
    Upload,
    Version,
    covers,
    is_folder,
)
from tests.support.model.run import Moment, Run, judge, need, succeeded
from tests.support.model.steps import step

Which = Literal["newest", "oldest"]
OVER_QUOTA = re.compile("^atoll: .*(quota|the bucket holds)", re.MULTILINE)


def _version(bucket: Bucket, key: str, which: Which) -> Version:
    return need(bucket.keys.get(key))[-1 if which == "newest" else 0]


def _recursive(name: str) -> list[str]:
    return ["-r"] if is_folder(name) else []


@step(always=5)
def put(
    run: Run,
    bucket: Bucket,
    to_key: str,
    who: Sender,
    way: Literal["api", "s3", "command", "form"],
    size: Literal["inline", "chunked"],
):
    need(way in ("api", "s3") or not is_folder(to_key))
    content, path = run.new_content(size), f"/v1/buckets/{bucket.name}"
    if way == "api":
        answer = run.api(
            who, "PUT", f"{path}/objects/{to_key}", content.body, {"x-atoll-meta-a": content.label}
        )
    elif way == "s3":
        answer = run.s3(who, "PUT", f"/{bucket.name}/{to_key}", content.body, {"x-amz-meta-a": content.label})
    elif way == "form":
        folder, slash, file = to_key.rpartition("/")
        head = f'--B\r\nContent-Disposition: form-data; name="file"; filename="{file}"\r\n\r\n'.encode()
        kind = {"Content-Type": "multipart/form-data; boundary=B"}
        answer = run.api(
            who, "POST", f"{path}/upload", head + content.body + b"\r\n--B--\r\n", kind, prefix=folder + slash
        )
    else:
        (run.cluster.home / "file").write_bytes(content.body)
        answer = run.cli(who, "put", "./file", f"{bucket.name}/{to_key}")
    if judge(answer, run.may_store(run.ref.allows(who, "write", bucket, to_key), bucket)):
        bucket.add(to_key, Version(content, run.ref.day))
        if way == "command":
            run.check_audience_is_named(answer, who, bucket, [to_key])


@step(cuts=2, lag=1, rewinds=1)
def fill(run: Run, bucket: Bucket, folder: Literal["apple/", "berry/"]):
    """Several files, so that a command on their folder has a middle."""
    for name, size in (("box", "chunked"), ("apple", "inline")):
        put(run, bucket, folder + name, run.ref.clerks[bucket.tenant], "api", size)


@step(encryption=3)
def put_with_client_key(run: Run, bucket: Bucket, to_key: str, who: Sender):
    content = run.new_content("client_key")
    answer = run.s3(who, "PUT", f"/{bucket.name}/{to_key}", content.body, CLIENT_KEY)
    if judge(answer, run.may_store(run.ref.allows(who, "write", bucket, to_key), bucket)):
        bucket.add(to_key, Version(content, run.ref.day))


@step(moves=1, shares=1)
def sync(run: Run, bucket: Bucket, folder: Literal["apple/", "berry/"], who: Sender):
    """With `--delete`, of a folder with one new file."""
    need(run.ref.owns(who, bucket) and bucket.policy != "deny_delete")
    content, local, key = run.new_content("inline"), run.cluster.home / "folder", f"{folder}xenon"
    shutil.rmtree(local, ignore_errors=True)
    local.mkdir()
    (local / "xenon").write_bytes(content.body)
    ran = run.cli(who, "sync", "--delete", "-y", local, f"{bucket.name}/{folder}")
    if judge(ran, run.may_store(True, bucket)):
        for other in bucket.objects(folder).keys() - {key}:
            if not is_folder(other):
                run.ref.delete(bucket, other)
        bucket.add(key, Version(content, run.ref.day))
        run.check_audience_is_named(ran, who, bucket, [key])


@step(uploads=6)
def begin_upload(run: Run, bucket: Bucket, to_key: str, who: Sender, way: Literal["api", "s3"]):
    need(not run.ref.upload and run.may_store(True, bucket))
    content, allowed = run.new_content("chunked"), run.ref.allows(who, "write", bucket, to_key)
    if way == "api":
        path = f"/v1/buckets/{bucket.name}/uploads/{to_key}"
        if not judge(answer := run.api(who, "POST", path), allowed):
            return
        id = answer.json["upload"]
        etag = run.api(who, "PUT", path, content.body, upload=id, part=1).json["etag"]
    else:
        path = f"/{bucket.name}/{to_key}"
        if not judge(answer := run.s3(who, "POST", path, uploads=""), allowed):
            return
        id = re.search("<UploadId>(.*?)<", answer.body.decode())[1]
        etag = run.s3(who, "PUT", path, content.body, uploadId=id, partNumber=1).headers["etag"]
    by_share = bool(who.user and who.user.tenant != bucket.tenant)
    run.ref.upload = Upload(id, etag, way, who, bucket, to_key, content, by_share)


@step(uploads=3)
def copy_part(run: Run, bucket: Bucket, key: str):
    """Replaces the part of the open upload."""
    ref, upload, version = run.ref, need(run.ref.upload), need(bucket.current(key))
    need(upload.way == "s3" and version.content.size and not ref.has_quota(upload.bucket))
    allowed = upload.bucket in ref.buckets.values() and ref.allows(
        upload.who, "write", upload.bucket, upload.key
    )
    allowed = (
        allowed and ref.allows(upload.who, "read", bucket, key, s3=True) and not version.content.needs_key
    )
    path, source = f"/{upload.bucket.name}/{upload.key}", {"x-amz-copy-source": f"{bucket.name}/{key}"}
    if judge(
        answer := run.s3(upload.who, "PUT", path, headers=source, uploadId=upload.id, partNumber=1), allowed
    ):
        ref.upload = upload._replace(
            etag=re.search("<ETag>(.*?)<", answer.body.decode())[1], content=version.content
        )


@step(uploads=3)
def end_upload(run: Run, how: Literal["complete", "abort"]):
    """It is judged by the rights and settings of now. The bucket's owners abort what cannot be completed."""
    id, etag, way, who, bucket, key, content, _ = need(run.ref.upload)
    run.ref.upload, exists = None, run.ref.buckets.get(bucket.name) is bucket
    api_path, s3_path = f"/v1/buckets/{bucket.name}/uploads/{key}", f"/{bucket.name}/{key}"
    if how == "complete":
        if way == "api":
            answer = run.api(who, "POST", api_path, {"parts": [{"number": 1, "etag": etag}]}, upload=id)
        else:
            part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
            body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
            answer = run.s3(who, "POST", s3_path, body, uploadId=id)
        if judge(answer, run.may_store(exists and run.ref.allows(who, "write", bucket, key), bucket)):
            bucket.add(key, Version(content, run.ref.day))
            return
    if exists:
        clerk = run.ref.clerks[bucket.tenant]
        judge(
            run.api(clerk, "DELETE", api_path, upload=id)
            if way == "api"
            else run.s3(clerk, "DELETE", s3_path, uploadId=id)
        )


@step(always=1, moves=3)
def copy(
    run: Run,
    bucket: Bucket,
    key: str,
    who: Sender,
    target: Bucket,
    to_key: str,
    way: Literal["api", "s3", "command"],
):
    version, ref = need(bucket.current(key)), run.ref
    need(
        (bucket, key) != (target, to_key) and not (way == "command" and (is_folder(key) or is_folder(to_key)))
    )
    allowed = ref.allows(who, "read", bucket, key, s3=way == "s3") and ref.allows(
        who, "write", target, to_key
    )
    if way == "api":
        body = {"key": key, "to_bucket": target.name, "to_key": to_key}
        answer = run.api(who, "POST", f"/v1/buckets/{bucket.name}/copy", body)
    elif way == "s3":
        answer = run.s3(
            who, "PUT", f"/{target.name}/{to_key}", headers={"x-amz-copy-source": f"{bucket.name}/{key}"}
        )
        hides_tags = version.tagged and not ref.allows(who, "read", bucket, key)
        allowed = allowed and not version.content.needs_key and not hides_tags
    else:
        answer = run.cli(who, "cp", f"s3://{bucket.name}/{key}", f"s3://{target.name}/{to_key}")
    if judge(answer, run.may_store(allowed, target)):
        ref.copy(version, target, to_key)
        if way == "command":
            run.check_audience_is_named(answer, who, target, [to_key])


@step(always=1, moves=7, lag=4, rewinds=4)
def move(
    run: Run,
    bucket: Bucket,
    name: str,
    who: Sender,
    target: Bucket,
    to_key: str,
    how: Literal["rename", "plain"],
):
    """`atoll mv` of a file, or of a folder to that of `to_key`."""
    need(bucket.objects(name))
    to_name = to_key.split("/")[0] + "/" if is_folder(name) else to_key
    need(name and is_folder(name) == is_folder(to_name) and (bucket, name) != (target, to_name))
    shares = shares_within(run, bucket, name) if how == "rename" else []
    options = [*_recursive(name), "--jobs", 1, *(["--rename"] if how == "rename" else [])]
    ran = run.cli(who, "mv", *options, f"{bucket.name}/{name}", f"{target.name}/{to_name}")
    moved = judge_move(run, ran, who, (bucket, name), (target, to_name), how, shares)
    if not shares:
        run.check_audience_is_named(ran, who, target, moved)


@step(lag=8, rewinds=12)
def move_folder(
    run: Run,
    bucket: Bucket,
    folder: Literal["apple/", "berry/"],
    who: Sender,
    how: Literal["rename", "plain"],
):
    """To the other folder, which `move` rarely draws."""
    move(run, bucket, folder, who, bucket, "berry/" if folder == "apple/" else "apple/", how)


def judge_move(run: Run, ran, who: Sender, source, destination, how: str, shares: list[Share]) -> list[str]:
    """Update the reference by what was moved from one (bucket, name) to another, and return the new keys. `how`:
    "keeping" if the source keeps its versions, so that shares end."""
    (bucket, name), (target, to_name) = source, destination
    ref, files = run.ref, bucket.objects(name)
    is_own = bool(who.user) and who.user.tenant == bucket.tenant == target.tenant
    renames, moved = how == "rename" and (is_own or bucket is target), []
    before, was_empty = deepcopy(target), {share: not bucket.objects(share.name) for share in shares}
    left = run.listed(bucket)
    for key, version in files.items():
        new_key = to_name + key.removeprefix(name)
        rights = ("read", bucket, key), ("delete", bucket, key), ("write", target, new_key)
        allowed = all(ref.allows(who, *right) for right in rights)
        if key in left and left[key][-1].content:
            has_cause = (
                not (allowed and is_own) or ref.has_quota(target) or (renames and ref.is_locked(version))
            )
            has_cause = has_cause or len(files) > 1  # the command may stop at the first refusal
            assert has_cause and not succeeded(ran), f"success: {key} was not moved: {ran}"
            continue
        assert allowed, f"success: wrongly moved {key}"
        moved.append(new_key)
        if renames and (is_own or version.id not in [one.id for one in left.get(key, [])]):
            assert not ref.is_locked(version), f"keeping: {key} was renamed although it is locked"
            ref.rename(bucket, key, target, new_key)
        else:
            ref.copy(version, target, new_key)
            ref.delete(bucket, key)
    judge(ran, len(moved) == len(files))
    for share in shares:
        place = target.id, to_name + share.name.removeprefix(name)
        follows = not was_empty[share] and not (is_folder(share.name) and before.objects(place[1]))
        if (
            not (succeeded(ran) and is_own and ref.lasts(share))
            or share.undecided
            or "deny_read" in (bucket.policy, target.policy)
        ):
            share.undecided += [(share.bucket, share.name), *([place] if follows else [])]
        elif follows and how != "keeping":
            (share.bucket, share.name), share.file, share.files = place, 0, set()
        else:
            share.ended = True
    return moved


def shares_within(run: Run, bucket: Bucket, name: str) -> list[Share]:
    """The shares that follow or end with a name."""
    return [
        one for one in run.ref.shares if one.bucket == bucket.id and covers(name, one.name) and not one.ended
    ]


def _delete_in_bulk(run: Run, bucket: Bucket, keys, who: Sender, way: str) -> None:
    if way == "s3":
        body = "<Delete>" + "".join(f"<Object><Key>{key}</Key></Object>" for key in keys) + "</Delete>"
        answer = run.s3(who, "POST", f"/{bucket.name}", body.encode(), delete="")
        deleted = re.findall("<Deleted><Key>(.*?)<", answer.body.decode())
    else:
        answer = run.api(
            who, "POST", f"/v1/buckets/{bucket.name}/delete", {"objects": [{"key": key} for key in keys]}
        )
        deleted = [row["key"] for row in answer.json.get("results", ()) if "error" not in row]
    allowed = [key for key in keys if run.ref.allows(who, "delete", bucket, key)]
    is_refused_whole = not succeeded(answer) and len(allowed) < len(keys)
    assert deleted == allowed or is_refused_whole, f"success: {deleted} were deleted, not {allowed}: {answer}"
    for key in deleted:
        run.ref.delete(bucket, key)


@step(always=2, lag=1)
def delete(run: Run, bucket: Bucket, name: str, who: Sender, way: Literal["api", "s3"]):
    keys = need(bucket.objects(name))
    if is_folder(name):
        _delete_in_bulk(run, bucket, keys, who, way)
        return
    path = f"/v1/buckets/{bucket.name}/objects/{name}" if way == "api" else f"/{bucket.name}/{name}"
    if judge(getattr(run, way)(who, "DELETE", path), run.ref.allows(who, "delete", bucket, name)):
        run.ref.delete(bucket, name)


@step(always=1, shares=1, links=1)
def rm(run: Run, bucket: Bucket, name: str, who: Sender):
    ref, keys = run.ref, need(bucket.objects(name))
    need(is_folder(name) or bucket.policy != "deny_read")
    ran = run.cli(who, "rm", "-y", *_recursive(name), f"{bucket.name}/{name}")
    allowed = [
        key
        for key in keys
        if ref.allows(who, "delete", bucket, key) and ref.allows(who, "list", bucket, name)
    ]
    for key in allowed:
        ref.delete(bucket, key)
    judge(ran, len(allowed) == len(keys))


@step(shares=2, links=2)
def delete_on_page(run: Run, bucket: Bucket, name: str, who: Sender):
    """The page's requests. They end the shares of what is deleted."""
    keys = need(name and bucket.objects(name))
    need(run.ref.allows(who, "delete", bucket, name))
    shares, body = shares_within(run, bucket, name), {"bucket": bucket.name, "steps": [{"key": name}]}
    judge(run.api(who, "POST", "/v1/shares/moves", body | {"stage": "begin"}))
    _delete_in_bulk(run, bucket, keys, who, "api")
    run.api(who, "POST", "/v1/shares/moves", body | {"stage": "end"})
    for share in shares:
        share.ended = True


@step(versions=3, locks=4)
def remove_version(run: Run, bucket: Bucket, key: str, who: Sender, which: Which, way: Literal["api", "s3"]):
    version = _version(bucket, key, which)
    if way == "api":
        answer = run.api(who, "DELETE", f"/v1/buckets/{bucket.name}/objects/{key}", version=version.id)
    else:
        answer = run.s3(who, "DELETE", f"/{bucket.name}/{key}", versionId=version.id)
    if judge(answer, run.ref.allows(who, "purge", bucket, key) and not run.ref.is_locked(version)):
        run.ref.remove(bucket, key, version)


@step(versions=3)
def undelete(run: Run, bucket: Bucket, key: str, who: Sender):
    ref, versions = run.ref, need(bucket.keys.get(key))
    version = need(next((one for one in reversed(versions) if one.content or one.renamed), None))
    need(version.content and not bucket.current(key) and not is_folder(key))
    allowed = ref.allows(who, "read_old", bucket, key) and ref.allows(who, "write", bucket, key)
    ran = run.cli(who, "restore", "-y", f"{bucket.name}/{key}")
    if judge(ran, run.may_store(allowed, bucket)):
        ref.copy(version, bucket, key)
        bucket.current(key).file, bucket.current(key).continues = version.file, version.place


@step(versions=3, quotas=1, rewinds=3)
def rewind(run: Run, bucket: Bucket, folder: str, who: Sender, back: Literal["2", "4", "8"]):
    rewind_to(run, bucket, folder, who, need(run.history[-int(back) :])[0])


@step(rewinds=8, quotas=1)
def rewind_bucket(run: Run, bucket: Bucket, who: Sender, back: Literal["2", "4", "8"]):
    need(bucket.versioning == "enabled")
    rewind(run, bucket, "", who, back)


def rewind_to(run: Run, bucket: Bucket, folder: str, who: Sender, then: Moment) -> None:
    need(then in run.history and bucket in run.ref.buckets.values())
    ref, since = run.ref, run.history[run.history.index(then) :]
    past = [need(moment.state.buckets.get(bucket.name)) for moment in since]
    need(past[0].id == bucket.id)
    readable = {
        version.content
        for one in ref.buckets.values()
        for key, version in one.versions()
        if ref.allows(who, "read_old", one, key) or ref.allows(who, "read", one, key)
    }
    kept = {(one.id, one.content) for versions in bucket.keys.values() for one in versions}
    was_removed = any(
        (one.id, one.content) not in kept for versions in past[0].keys.values() for one in versions[-1:]
    )
    to_keep = _contents(past[0], folder) & ref.current_contents()
    if run.cluster.is_cutting:
        # Of two files that swap their names, one is only an old version in between. `adopt` sees that it stays.
        pairs = [
            (one.content, bucket.current(key).content)
            for key, one in past[0].objects(folder).items()
            if bucket.current(key)
        ]
        to_keep -= {old for old, new in pairs if old != new} & {new for old, new in pairs if old != new}
    ran = run.cli(who, "rewind", "-y", f"{bucket.name}/{folder}", "--to", since[0].time)
    needed = len(bucket.versions()) + len(past[0].keys)
    quotas = [one for one in ref.buckets.values() if ref.has_quota(one)]
    if quotas == [bucket] and not ref.tenant_quotas.get(bucket.tenant) and needed <= 2 * bucket.quota:
        assert not OVER_QUOTA.search(ran.err), f"halfway: twice the quota has room for this rewind: {ran}"
    for one in ref.buckets.values():
        for key, version in run.adopt(one):
            assert ref.allows(who, "write" if version.content else "delete", one, key), (
                f"success: wrongly rewound {key}"
            )
            assert version.content in {None, *readable} and not version.public, (
                f"sight: a rewind exposed {version}"
            )
            if one is bucket and (old := past[0].current(key)) and old.content == version.content:
                _restore_file(bucket, key, old.id, version)
    lost = to_keep - ref.current_contents()
    assert not lost or was_removed, f"halfway: a rewind removed {lost}, which it was to keep: {ran}"
    if succeeded(ran) and not was_removed:
        now, then = (
            {key: version.content for key, version in one.objects(folder).items()}
            for one in (bucket, past[0])
        )
        for key in now.keys() ^ then.keys():
            if key in now and bucket.current(key).marks_shared_folder:
                del now[key]  # a rewind leaves it
        assert now == then, f"success: a rewind gave {now}, not {then}: {ran}"


def _restore_file(bucket: Bucket, key: str, source_id: str | None, copy: Version) -> None:
    """The copy of a version from before a deletion is that file again, and not the one that it replaces."""
    older = bucket.keys[key][: bucket.keys[key].index(copy)]
    for source in older:
        if source.id == source_id:
            is_other = bucket.deletion_before(key, source.place) != bucket.deletion_before(
                key, older[-1].place
            )
            copy.file, copy.continues = source.file if is_other else copy.file or source.file, source.place


def _contents(bucket: Bucket, folder: str) -> set[Content]:
    return {one.content for one in bucket.objects(folder).values() if one.content.size}


@step(versions=1, moves=1, backup=1)
def tag(run: Run, bucket: Bucket, key: str, who: Sender, way: Literal["api", "s3"]):
    """Sets the tags, or removes them."""
    version = need(bucket.current(key))
    method, label = ("DELETE", None) if version.tagged else ("PUT", version.content.label)
    if way == "api":
        answer = run.api(
            who, method, f"/v1/buckets/{bucket.name}/tags/{key}", label and {"tags": {"a": label}}
        )
    else:
        body = (
            f"<Tagging><TagSet><Tag><Key>a</Key><Value>{label}</Value></Tag></TagSet></Tagging>"
            if label
            else ""
        )
        answer = run.s3(who, method, f"/{bucket.name}/{key}", body.encode(), tagging="")
    if judge(answer, run.ref.allows(who, "label", bucket, key)):
        version.tagged = not version.tagged


@step(locks=4)
def lock_version(
    run: Run, bucket: Bucket, key: str, who: Sender, which: Which, how: Literal["hold", "release", "retain"]
):
    version = _version(bucket, key, which)
    need(version.content)
    allowed = (
        run.ref.allows(who, "label", bucket, key)
        and bucket.lock != "off"
        and not (who.grant and how == "release")
    )
    if how == "retain":
        until = f"<RetainUntilDate>{run.cluster.now(LOCK_DAYS + 0.01):%Y-%m-%dT%H:%M:%SZ}</RetainUntilDate>"
        body, part = f"<Retention><Mode>COMPLIANCE</Mode>{until}</Retention>", "retention"
    else:
        need(version.held == (how == "release"))
        body, part = (
            f"<LegalHold><Status>{'ON' if how == 'hold' else 'OFF'}</Status></LegalHold>",
            "legal-hold",
        )
    if judge(
        run.s3(who, "PUT", f"/{bucket.name}/{key}", body.encode(), versionId=version.id, **{part: ""}),
        allowed,
    ):
        if how == "retain":
            version.retained_until = run.ref.day + LOCK_DAYS
        else:
            version.held = how == "hold"
