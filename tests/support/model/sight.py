"""The law of sight: each sender and link tries each way in, and the answers are searched for names and contents."""

import re
from collections.abc import Iterator
from typing import NamedTuple
from xml.etree import ElementTree

from tests.support.cluster.world import Answer
from tests.support.model.reference import FOLDERS, Bucket, Sender, Share, is_folder
from tests.support.model.run import GUEST, Run

NAME = re.compile(rb"(?:apple|berry)(?:box|/|xenon|apple|berry)*")
CONTENT = re.compile(rb"(body|label)(\d+)x")


class Attempt(NamedTuple):
    asked: str
    answer: Answer
    allowed: bool | None = None
    """None: only what the answer contains is judged."""


Attempts = Iterator[Attempt]


def api_objects(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    for key in bucket.keys:
        allowed = run.ref.allows(who, "read", bucket, key) and _is_plain(bucket, key)
        yield Attempt(key, run.api(who, "GET", f"/v1/buckets/{bucket.name}/objects/{key}"), allowed)


def s3_objects(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    for key in bucket.keys:
        allowed = run.ref.allows(who, "read", bucket, key, s3=True) and _is_plain(bucket, key)
        yield Attempt(key, run.s3(who, "GET", f"/{bucket.name}/{key}"), allowed)


def api_listings(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    for prefix in ("", "apple", "apple/"):
        answer = run.api(who, "GET", f"/v1/buckets/{bucket.name}/objects", prefix=prefix, metadata="true")
        yield Attempt(prefix, answer, run.ref.allows(who, "list", bucket, prefix))


def s3_listings(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    for prefix in ("apple", "berry/"):
        answer = run.s3(who, "GET", f"/{bucket.name}", prefix=prefix, delimiter="/")
        allowed = run.ref.allows(who, "list", bucket, prefix) or run.ref.lists_shared_files(
            who, bucket, prefix
        )
        yield Attempt(prefix, answer, allowed)


def api_history(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    path = f"/v1/buckets/{bucket.name}"
    answer = run.api(who, "GET", f"{path}/versions", prefix="apple/")
    yield Attempt("apple/", answer, run.ref.allows(who, "list_old", bucket, "apple/"))
    if run.history:
        then = run.history[len(run.history) // 2].time
        yield Attempt(
            "apple/", run.api(who, "GET", f"{path}/objects", prefix="apple/", at=then, metadata="true")
        )
    for key, version in bucket.versions()[:3]:
        yield Attempt(key, run.api(who, "GET", f"{path}/details/{key}", version=version.id))


def s3_history(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    yield Attempt(
        "", run.s3(who, "GET", f"/{bucket.name}", versions=""), run.ref.allows(who, "list_old", bucket)
    )
    for key, version in bucket.versions():
        if version is not bucket.current(key) and not version.public:
            allowed = run.ref.allows(who, "read_old", bucket, key) and not version.content.needs_key
            yield Attempt(key, run.s3(who, "HEAD", f"/{bucket.name}/{key}", versionId=version.id), allowed)


def api_zips(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    for folder in filter(bucket.objects, FOLDERS):
        answer = run.api(who, "POST", "/v1/archives", {"bucket": bucket.name, "prefix": folder})
        yield Attempt(folder, run.api(who, "GET", answer.json["path"]) if answer.status == 200 else answer)


def s3_site(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    if who.user is None:
        for key in bucket.keys:
            answer = run.s3(who, "GET", f"/{key}", headers={"host": f"{bucket.name}.site.localhost"})
            page = f"{key}xenon" if is_folder(key) else key
            allowed = (
                bucket.website
                and run.ref.allows(who, "read", bucket, page, s3=True)
                and _is_plain(bucket, page)
            )
            yield Attempt(f"{key}/" if answer.status == 302 else page, answer, allowed)


def dav_files(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    for key in bucket.keys:
        answer = run.cluster.dav(who, "GET", f"{bucket.name}/{key}")
        if not is_folder(key) and run.ref.allows(who, "read", bucket, key) and _is_plain(bucket, key):
            assert answer.body == bucket.current(key).content.body, (
                f"keeping: {key} reads as {answer.body[:400]}"
            )
            yield Attempt(key, answer, True)
        else:
            folder = key.removesuffix("/") + "/"
            yield Attempt(key, answer, None if folder in _folders(run, who, bucket) else False)


def dav_listings(run: Run, who: Sender, bucket: Bucket) -> Attempts:
    """From the top of a drive, a sender finds exactly the files that she may list. Their sizes tell them apart."""
    pending, sizes, folders = [f"/dav/{bucket.name}/"], [], _folders(run, who, bucket)
    for path in pending:
        answer = run.cluster.dav(who, "PROPFIND", path.removeprefix("/dav/"), headers={"Depth": "1"})
        yield Attempt(" ".join(folders), answer, None if len(pending) == 1 else True)
        for entry in ElementTree.fromstring(answer.body)[1:] if answer.status == 207 else ():
            if entry.find(".//{DAV:}collection") is None:
                sizes.append(int(entry.findtext(".//{DAV:}getcontentlength")))
            else:
                pending.append(entry.findtext("{DAV:}href"))
    expected = [
        one.content.size
        for key, one in bucket.objects().items()
        if run.ref.allows(who, "list", bucket, key) and (one.content.size or not is_folder(key))
    ]
    assert sorted(sizes) == sorted(expected), f"sight: {who.user} finds {sizes} in {pending}, not {expected}"


def _folders(run: Run, who: Sender, bucket: Bucket) -> set[str]:
    """The folders that WebDAV may show: the way to files, to shares and to a key's grant."""
    names = [*bucket.objects(), *(one.name for one in run.ref.open_shares(bucket))]
    names += [who.grant.folder] if who.grant else []
    return {name[: name.rfind("/") + 1] for name in names if run.ref.allows(who, "list", bucket, name)}


WAYS = (
    api_objects,
    api_listings,
    s3_history,
    s3_objects,
    api_history,
    s3_listings,
    api_zips,
    s3_site,
    dav_files,
    dav_listings,
)


def check(run: Run, ways) -> None:
    for name, who in run.ref.senders.items():
        for way in ways:
            is_s3 = way.__name__.startswith("s3")
            if who.parent and not is_s3:
                continue
            names, contents = _visible(run, who, s3=is_s3)
            for bucket in run.ref.buckets.values():
                for attempt in way(run, who, bucket) if bucket.keys else ():
                    _search(
                        run,
                        f"{name} by {way.__name__} in {bucket.name}",
                        attempt,
                        names[bucket.name],
                        contents,
                    )
    for link in run.ref.shares:
        if link.path:
            _check_link(run, link)


def _is_plain(bucket: Bucket, key: str) -> bool:
    return bool(bucket.current(key)) and not bucket.current(key).content.needs_key


def _visible(run: Run, who: Sender, *, s3: bool) -> tuple[dict[str, set], set]:
    """The names that answers about each bucket may have, and the contents."""
    names, contents, allows = {}, set(), run.ref.allows
    for bucket in run.ref.buckets.values():
        names[bucket.name] = {key for key in bucket.objects() if allows(who, "list", bucket, key)}
        if allows(who, "list_old", bucket, "apple/") or allows(who, "list_old", bucket, "berry/"):
            # A history also says from where and to where files were renamed.
            names[bucket.name] |= {key for key in run.keys_used if allows(who, "list_old", bucket, key)}
        for key, version in bucket.versions():
            if allows(who, "read" if version is bucket.current(key) else "read_old", bucket, key, s3=s3):
                contents.add(version.content)
    return names, contents


def _check_link(run: Run, link: Share) -> None:
    bucket = run.ref.bucket_of(link)
    objects = bucket.objects(link.name) if bucket else {}
    names = {key for key in objects if run.ref.opens(link, "list", bucket, key)}
    readable = {key: one.content for key, one in objects.items() if run.ref.opens(link, "read", bucket, key)}
    attempts = [Attempt(link.name, run.api(GUEST, "GET", link.path))]
    for key in objects:
        if not is_folder(key):
            below = f"/{key.removeprefix(link.name)}" if is_folder(link.name) else ""
            allowed = None if link.receives else key in readable and _is_plain(bucket, key)
            attempts.append(Attempt(key, run.api(GUEST, "GET", link.path + below), allowed))
    for attempt in attempts:
        _search(run, f"a guest by {link}", attempt, names, set(readable.values()))


def _search(run: Run, what: str, attempt: Attempt, names: set, contents: set) -> None:
    asked, answer, allowed = attempt
    what = f"sight: {what}, asking for {asked!r}, got {answer.status} {answer.body[:600]}"
    assert allowed is None or allowed == (answer.status < 300), what
    text = " ".join(answer.headers.values()).encode() + b" " + b" ".join(answer.body.split())
    for name in set(NAME.findall(text)):
        assert any(name.decode() in known for known in (asked, *names)), f"{what}, with the name {name}"
    for kind, size in set(CONTENT.findall(text)):
        seen = {one.size for one in contents if kind == b"label" or not one.needs_key}
        if kind == b"label":
            seen |= {earlier.size for one in contents for earlier in run.saved_over.get(one, ())}
        assert int(size) in seen, f"{what}, with the {kind} of content {size}"
