"""Steps through WebDAV. Unlike the other ways in, it has folders that must exist, and that outlast their last file."""

from typing import Literal

from tests.support.model.reference import MARKER, Bucket, Sender, Version, is_folder
from tests.support.model.run import Run, judge, need
from tests.support.model.steps import step
from tests.support.model.steps.objects import judge_move, shares_within
from tests.support.model.steps.sharing import share_rows


def _parent(name: str) -> str:
    return name[: name.rfind("/", 0, -1) + 1]


def _twin(name: str) -> str:
    """The folder with a file's name, or the reverse."""
    return name[:-1] if is_folder(name) else f"{name}/"


def _overlap(*names: str) -> bool:
    outer, inner = sorted(name.removesuffix("/") + "/" for name in names)
    return inner.startswith(outer)


def _has_parent(bucket: Bucket, name: str) -> bool:
    return not _parent(name) or bool(bucket.objects(_parent(name)))


def _may_remove(run: Run, who: Sender, bucket: Bucket, name: str) -> bool:
    return all(run.ref.allows(who, action, bucket, name) for action in ("list", "delete"))


def _saved(run: Run, who: Sender, bucket: Bucket, key: str) -> bool:
    """A device stores a file that it may just have deleted: its shares may work again. Return whether it had tags."""
    is_new = not any(one.content for one in bucket.keys[key][-2:-1])
    shares, was_tagged = run.dav_saves.get((who.credentials, bucket.id, key), ([], False))
    if is_new:
        bucket.current(key).continues = run.dav_places.pop((who.credentials, bucket.id, key, run.ref.day), 0)
    for share in shares:
        if "files_gone" not in share_rows(run).get(share.id, ["files_gone"]):
            bucket.current(key).file = share.file
    return was_tagged


def _remove(run: Run, who: Sender, bucket: Bucket, name: str) -> None:
    for share in (shares := shares_within(run, bucket, name)):
        share.ended = True
    if not is_folder(name) and (shares or bucket.current(name).tagged):
        run.dav_saves[who.credentials, bucket.id, name] = shares, bucket.current(name).tagged
    if not is_folder(name):
        run.dav_removed[who.credentials, bucket.id, name] = bucket.current(name).content
        run.dav_places[who.credentials, bucket.id, name, run.ref.day] = bucket.current(name).place
    for key in bucket.objects(name):
        run.ref.delete(bucket, key)


def _keep_parent(run: Run, who: Sender, bucket: Bucket, name: str) -> None:
    folder = _parent(name)
    if not (folder and bucket.may_be_empty(folder) and run.ref.allows(who, "write", bucket, folder)):
        return
    if run.ref.has_quota(bucket) or bucket.has_files(folder):  # it may lack room, or need no marker
        stored, old = run.listed(bucket).get(folder, [])[-1:], bucket.current(folder)
        if not (stored and stored[0].content) or (old and old.id == stored[0].id != "null"):
            return
    bucket.add(folder, Version(MARKER, run.ref.day))


@step(webdav=6)
def dav_put(run: Run, bucket: Bucket, to_key: str, who: Sender, size: Literal["inline", "chunked"]):
    """MKCOL, if the key is that of a folder."""
    content = MARKER if is_folder(to_key) else run.new_content(size)
    answer = run.cluster.dav(
        who, "MKCOL" if is_folder(to_key) else "PUT", f"{bucket.name}/{to_key}", content.body
    )
    if bucket.objects(to_key):
        fits = not is_folder(to_key)
    else:
        fits = _has_parent(bucket, to_key) and not bucket.objects(_twin(to_key))
        if not run.ref.owns(who, bucket) and not (fits and _parent(to_key)):
            fits = None  # she sees a shared folder even without files, and nothing beside it
    if judge(answer, run.may_store(run.ref.allows(who, "write", bucket, to_key) and fits, bucket)):
        old = bucket.current(to_key)
        if before := old.content if old else run.dav_removed.get((who.credentials, bucket.id, to_key)):
            run.saved_over[content] = {before, *run.saved_over.get(before, ())}
        bucket.add(to_key, new := Version(content, run.ref.day, tagged=bool(old and old.tagged)))
        if not old and _saved(run, who, bucket, to_key):
            new.tagged = run.labels(bucket, to_key, run.listed(bucket)[to_key][-1])["tagged"]


@step(webdav=4)
def dav_delete(run: Run, bucket: Bucket, name: str, who: Sender):
    need(bucket.objects(name))
    need(run.ref.allows(who, "list", bucket, name) or not run.ref.allows(who, "list", bucket, f"{name}/"))
    answer = run.cluster.dav(who, "DELETE", f"{bucket.name}/{name}")
    run.dav_removals.add((bucket.name, name))
    if judge(answer, bool(name) and _may_remove(run, who, bucket, name)):
        _remove(run, who, bucket, name)
        _keep_parent(run, who, bucket, name)


@step(webdav=10)
def dav_transfer(
    run: Run,
    bucket: Bucket,
    name: str,
    who: Sender,
    target: Bucket,
    to_key: str,
    method: Literal["COPY", "MOVE"],
    overwrite: Literal["T", "F"],
):
    """Of a file, or of a folder to that of `to_key`. Folders merge, as on the page."""
    ref, files = run.ref, need(name and bucket.objects(name))
    to_name = to_key.split("/")[0] + "/" if is_folder(name) else to_key
    need(is_folder(name) == is_folder(to_name))
    need(ref.allows(who, "list", bucket, name) or not ref.allows(who, "list", bucket, f"{name}/"))
    need(len(files) == 1 or not ref.has_quota(target))
    may_write, exists = ref.allows(who, "write", target, to_name), bool(target.objects(to_name))
    # What exists for others than the owners is left to `dav_put`.
    need(
        ref.owns(who, target)
        or not may_write
        or exists
        or (_parent(to_name) and _has_parent(target, to_name))
    )
    replaces_twin = not exists and bool(target.objects(_twin(to_name)))
    inside = target.objects(f"{to_name}/") if replaces_twin and not is_folder(to_name) else {}
    allowed = (
        may_write
        and all(is_folder(key) and not one.content.body for key, one in inside.items())
        and ref.allows(who, "read", bucket, name)
        and not (bucket is target and _overlap(name, to_name))
        and _has_parent(target, to_name)
        and (overwrite == "T" or not (exists or replaces_twin))
        and (not replaces_twin or _may_remove(run, who, target, _twin(to_name)))
        and (method == "COPY" or _may_remove(run, who, bucket, name))
    )
    headers = {"Destination": f"/dav/{target.name}/{to_name}", "Overwrite": overwrite}
    answer = run.cluster.dav(who, method, f"{bucket.name}/{name}", headers=headers)
    # A device that has lately removed the file of this name cannot replace the folder (DAVNAME-4).
    was_removed = not is_folder(to_name) and (target.name, to_name) in run.dav_removals
    is_spared = replaces_twin and was_removed and b"AmbiguousName" in answer.body
    if method == "MOVE":
        run.dav_removals.add((bucket.name, name))
    if replaces_twin:
        run.dav_removals.add((target.name, _twin(to_name)))
    if not allowed or is_spared:
        is_done = judge(answer, False)
    elif method == "MOVE":
        keeps = bucket is not target and bucket.versioning != "off" and target.versioning != "enabled"
        how, shares = "keeping" if keeps else "rename", shares_within(run, bucket, name)
        judge_move(run, answer, who, (bucket, name), (target, to_name), how, shares)
        is_hindered = ref.has_quota(target) or any(map(ref.is_locked, files.values()))
        is_done = judge(answer, None if is_hindered or not ref.owns(who, bucket) else True)
    else:
        listed, copies = (
            run.listed(target),
            {to_name + key.removeprefix(name): one for key, one in files.items()},
        )
        for key, version in list(copies.items()) if is_folder(name) else ():
            there = target.current(key)
            if there and there.content == version.content and listed[key][-1].id == there.id:
                del copies[key]  # the copy of a folder may skip what is there already
                if there.id == "null":
                    run.adopt(target, key)
        if is_done := judge(
            answer, run.may_store(True, target) or (False if copies and run.cluster.is_whole else None)
        ):
            for key, version in copies.items():
                ref.copy(version, target, key)
    if is_done and replaces_twin:
        _remove(run, who, target, _twin(to_name))
    if is_done and not (exists or is_folder(to_name)):
        _saved(run, who, target, to_name)
    if is_done:
        _keep_parent(run, who, bucket, name)
