"""Objects, their versions, tags and share links: the operations of both clients. No I/O.

The functions make the calls for what each client does in its own way: to put objects, and to list versions.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import quote

from atoll.client.methods import past
from atoll.client.methods.deletions import pages
from atoll.client.methods.operations import Operation
from atoll.client.methods.past import RewindPage
from atoll.client.model import (
    DESCRIBED,
    MARKER,
    SHARE_LIFE,
    VERSION,
    Deleted,
    Moved,
    ObjectInfo,
    Page,
    ShareInfo,
    Stored,
    UploadInfo,
    VersionsPage,
    format_time,
    unquoted,
)
from atoll.client.protocol import wire
from atoll.client.protocol.calls import (
    Call,
    Headers,
    Steps,
    Trace,
    given,
    json_request,
    nothing,
    read,
    revoke,
    send,
    without_retries,
)
from atoll.client.protocol.wire import Repeat, Request, parse_json
from atoll.errors import Conflict, KeyNeeded, NotFound, invalid_argument

Conditions = tuple[str | None, str | None]
"""The ETags for If-Match and If-None-Match."""
_KEPT = [name.replace("_", "-").title() for name in ("content_type", *DESCRIBED)]


class ObjectOperations:
    """What a client can do with objects, apart from transfers and whole listings."""

    @Operation
    def stat(self, bucket: str, key: str, *, version: str | None = None) -> Call[ObjectInfo]:
        """Return the size, ETag, metadata and other properties of an object, or of one of its versions. Raises NotFound."""

        def parse(status: int, headers: Headers, body: bytes) -> ObjectInfo:
            """Make the ObjectInfo from the answer's headers."""
            return ObjectInfo.from_headers(bucket, key, headers, int(headers.get("content-length", "0")))

        path = wire.object_path(bucket, key, version)
        return Call(Request("HEAD", path, f"stat {bucket}/{key}", Repeat.FREELY), parse)

    @Operation
    def exists(self, bucket: str, key: str) -> Steps[bool]:
        """Return whether an object exists. False means that a peer has found the bucket, and no such object in it.

        A missing bucket raises NotFound, because its name may be misspelt, or it may belong to another tenant. A refusal
        raises Denied, and an outage Unavailable.
        """
        # The 404 of a HEAD does not say what is missing. With these headers, a GET transfers no content either.
        headers = wire.conditions(None, "*") | wire.range_header((0, 1))
        request = Request(
            "GET", wire.object_path(bucket, key), f"look for {bucket}/{key}", Repeat.FREELY, headers
        )
        try:
            yield Call(request, nothing, ok=(200, 206, 304, 416))
        except KeyNeeded:
            return True
        except NotFound as error:
            if error.code != "NoSuchKey":
                raise
            return False
        return True

    @Operation
    def list_page(
        self,
        bucket: str,
        prefix: str = "",
        *,
        delimiter: str | None = None,
        after: str | None = None,
        limit: int | None = None,
        metadata: bool = False,
        at: datetime | None = None,
    ) -> Steps[Page]:
        """Return one page of a listing, in the byte order of the object names. For the next page, pass the `next` of this
        one as `after`. A page may be short or empty although more follow. `limit` is the maximum number of entries, from 1
        to 1,000.

        With `metadata`, objects have their user metadata.

        With `at`, the page lists the objects as they were at that time. The bucket must keep versions. To read such an
        object, pass its `version` to `get`. If the object was renamed since, its attribute `now` has the bucket and the
        name to pass to `get`.
        """
        if limit is not None and limit < 1:
            raise invalid_argument(f"limit {limit}: a page has room for at least one name")

        asked = {
            "prefix": prefix or None,
            "delimiter": delimiter or None,
            "after": after or None,
            "limit": limit,
            "metadata": "true" if metadata else None,
            "at": format_time(at) if at else None,
        }
        path = f"{wire.bucket_path(bucket)}/objects{wire.query(asked)}"
        answer = yield read(path, f"list {bucket}/{prefix}", dict[str, Any])
        errors = ((one["key"], one["error"]) for one in answer.get("missing", ()))
        missing = {key: wire.error_of_one(error, f"{bucket}/{key}") for key, error in errors}
        return replace(Page.from_json(bucket, answer), missing=missing)

    @Operation
    def delete(
        self, bucket: str, key: str, *, if_match: str | None = None, version: str | None = None
    ) -> Call[Deleted]:
        """Remove an object. A missing object is not an error, but a missing bucket raises NotFound. With `if_match`, raises
        NotFound if there is no object, and Conflict if it has another ETag.

        In a bucket that keeps versions, a delete marker hides the object, which stays as an older version. While versioning
        is suspended, the marker replaces the version "null", which is then lost.

        With `version`, that version is removed permanently. If it is locked, the method raises Denied.
        The result does not say whether the object existed (`existed` is None).
        """
        conditions = wire.conditions(if_match, None)
        repeat = Repeat.NEVER if conditions else wire.repeat_of_deletion([version])
        headers = conditions | wire.operation_header()
        path = wire.object_path(bucket, key, version)
        request = Request("DELETE", path, f"delete {bucket}/{key}", repeat, headers)

        def parse(status: int, answered: Headers, body: bytes) -> Deleted:
            """Read from the headers which version was removed, or which delete marker was made."""
            return Deleted(bucket, key, version=answered.get(VERSION), marker=MARKER in answered)

        return Call(request, parse, ok=(200, 204))

    @Operation
    def delete_many(self, bucket: str, keys: Iterable[str | tuple[str, str]]) -> Steps[Sequence[Deleted]]:
        """Remove many objects as `delete` does, up to 1,000 with one request. Returns a result for each, in no particular
        order.

        An object that could not be removed has an `error` in its result. An entry of `keys` can also be a pair of a key and
        a version's id. That version is then removed permanently. Raises NotFound if there is no such bucket, Invalid for a
        malformed key, and Denied for a key that your grants do not cover. After an error, objects that were deleted before
        stay deleted.
        """
        found: list[Deleted] = []
        for page in pages(bucket, keys):
            while page.left:
                page.take((yield page.call()))
                if page.left:
                    yield page.pause_s
            found += page.results
        return found

    @Operation
    def copy(
        self,
        bucket: str,
        key: str,
        to_bucket: str,
        to_key: str,
        *,
        version: str | None = None,
        source_if_match: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        tags: Mapping[str, str] | None = None,
    ) -> Call[Stored]:
        """Copy an object, or one of its versions, within the cluster. The bytes do not pass through the client.

        Content type, metadata and tags are those of the source unless they are given. The source's ACL and lock are not
        copied. An object at the target is replaced, as by `put`. `if_match` and `if_none_match` are conditions on the
        target, as for `put`, and `source_if_match` is one on the source. Raises NotFound, and Conflict if a condition
        does not hold.
        """
        asked = given(
            version=version,
            if_match=source_if_match,
            content_type=content_type,
            metadata=metadata,
            tags=tags,
        )
        conditions = wire.conditions(if_match, if_none_match)
        return _copying("copy", (bucket, key), (to_bucket, to_key), conditions, asked, _stored)

    @Operation
    def move(
        self,
        bucket: str,
        key: str,
        to_bucket: str,
        to_key: str,
        *,
        source_if_match: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
        rename: bool = False,
    ) -> Call[Moved]:
        """Move an object to another key or bucket. It is copied as by `copy`, then removed as by `delete`, so its older
        versions do not move. After a crash or an error in between, both objects are there.

        If the source is replaced or changed during the move, it is not removed, and `Moved.removed` is False. A change of
        its tags is enough for that. Conditions and errors are those of `copy`. Raises Invalid if source and target are the
        same.

        With `rename`, the object keeps its modification time and the user who stored it. The moved version is not kept
        under the old name, so the move needs no extra space. Repeating the call finishes an interrupted rename. A locked
        version is refused (Denied).
        """

        def parse(answer: Mapping[str, Any]) -> Moved:
            """Read from the answer what was stored at the target, and whether the source was removed."""
            stored = _stored(answer)
            removed, was_public = bool(answer.get("removed")), bool(answer.get("was_public"))
            return Moved(
                to_bucket,
                to_key,
                stored.size,
                stored.etag,
                stored.version,
                removed=removed,
                was_public=was_public,
            )

        conditions = wire.conditions(if_match, if_none_match)
        asked = given(if_match=source_if_match, rename=rename or None)
        return _copying("move", (bucket, key), (to_bucket, to_key), conditions, asked, parse)

    @Operation
    def rewind_page(
        self,
        bucket: str,
        to: datetime,
        *,
        prefix: str = "",
        key: str | None = None,
        after: str | None = None,
        as_of: datetime | None = None,
    ) -> Call[RewindPage]:
        """Rewind objects to the state that they had at the time `to`. The rewind covers the objects whose names begin with
        `prefix`, or only the object `key`. Each call handles one page of them. For the next page, pass the `next` of this
        one as `after`. A time without a zone is local.

        Without `as_of`, the call is a preview and changes nothing. To rewind, go through the pages again with the `as_of`
        of the preview's first page. Objects that were written after that time are left alone. In the result, each of them
        has an `error`. So does any other object that could not be rewound.

        A rewind only adds versions and delete markers, and a repeated call adds none. It first brings back the earlier
        versions, and then deletes the objects that did not exist at the time `to`. If any version could not be brought
        back, it deletes nothing. Pages may be empty. A rewind may exceed a quota, up to twice the limit. If it would need
        more, it raises Denied before anything changes.
        """
        return past.rewind_page(bucket, to, prefix, key, after, as_of)

    @Operation
    def tags(self, bucket: str, key: str, *, version: str | None = None) -> Call[Mapping[str, str]]:
        """Return the tags of an object, or of one of its versions. Raises NotFound."""
        path = wire.object_path(bucket, key, version, route="tags")
        return read(path, f"tags of {bucket}/{key}", lambda answer: dict(answer.get("tags") or {}))

    @Operation
    def set_tags(
        self, bucket: str, key: str, tags: Mapping[str, str], *, version: str | None = None
    ) -> Call[None]:
        """Replace all tags of an object, or of one of its versions: at most 10, with names of up to 128 characters and
        values of up to 256. Raises NotFound or Invalid."""
        path = wire.object_path(bucket, key, version, route="tags")
        body = {"tags": dict(tags)}
        trace = Trace(path, lambda found: found is not None and found.get("tags") == body["tags"])
        return Call(json_request("PUT", path, f"tag {bucket}/{key}", body), nothing, trace=trace)

    @Operation
    def share(
        self,
        bucket: str,
        key: str | None = None,
        *,
        prefix: str | None = None,
        version: str | None = None,
        life: timedelta | None = SHARE_LIFE,
        password: str | None = None,
        downloads: int | None = None,
        receive: int | None = None,
    ) -> Call[ShareInfo]:
        """Create a link with which people without an account can read an object, or all objects below a `prefix`.

        The link expires after `life`, or never if that is None. If your access key expires earlier, the link expires with
        it. Visitors have to enter the `password`, if you give one. `downloads` limits the number of downloads, counted over
        all peers.

        With `receive`, the link shows nothing. Instead, visitors upload files into the folder `prefix`, up to that many
        bytes in all.

        Raises NotFound or Invalid; Conflict if you have 1,000 links; and Denied if your access key has only some of your
        rights.
        """
        asked = given(
            key=key, prefix=prefix, version=version, password=password, downloads=downloads, receive=receive
        )
        if life is None:
            asked["forever"] = True
        else:
            asked["expires"] = _end_of(life)
        what = f"share {bucket}/{key or prefix or ''}"
        return send("POST", "/v1/shares", what, {"bucket": bucket, **asked}, ShareInfo.from_json)

    @Operation
    def share_with(
        self,
        bucket: str,
        key: str | None = None,
        *,
        prefix: str | None = None,
        user: str | None = None,
        group: str | None = None,
        edit: bool = False,
        life: timedelta | None = None,
        forever: bool = False,
    ) -> Call[ShareInfo]:
        """Let a `user` (a name or an e-mail address) or a `group` (NAME or TENANT/NAME) view an object or a folder.

        With `edit` they may also store, rename and delete; the bucket must keep versions. By default, the share does not
        expire. It does expire if you give a `life`, or if your access key expires. If you share the same object or folder
        with them again, the existing share gets the new value of `edit`. To change its expiry as well, give `life` or
        `forever`. Raises NotFound, Invalid, Conflict, Denied.
        """
        if user is None and group is None:  # the peer would make a link
            raise invalid_argument("name a user or a group to share with")
        expires = None if life is None else _end_of(life)
        asked = given(key=key, prefix=prefix, user=user, group=group, expires=expires)
        asked |= {"bucket": bucket, "edit": edit, "forever": forever}
        return send("POST", "/v1/shares", f"share {bucket}/{key or prefix or ''}", asked, ShareInfo.from_json)

    @Operation
    def shares(
        self, *, people: bool = False, received: bool = False, bucket: str | None = None, brief: bool = False
    ) -> Call[Sequence[ShareInfo]]:
        """List your share links, the newest first, including those that expired in the last 30 days.

        `people` adds your shares with users and groups. `received` lists instead what others share with you. `bucket` lists
        all users' links into that bucket. With `brief`, the request is tried at most once at each known peer.
        """

        def parse(answer: Mapping[str, Any]) -> Sequence[ShareInfo]:
            """Read the links from the answer."""
            return [ShareInfo.from_json(entry) for entry in answer.get("shares", ())]

        asked = {"people": "true" if people else None, "received": "true" if received else None}
        call = read("/v1/shares" + wire.query(asked | {"bucket": bucket}), "share links", parse)
        return without_retries(call) if brief else call

    @Operation
    def revoke_share(self, share: str) -> Call[None]:
        """Revoke one of your share links, given by its id or its address. After 5 seconds no peer accepts it. A share
        with people, given by its id, ends at once. Raises NotFound."""
        name = share.rpartition("/s/")[2].partition("/")[0].partition("?")[0]
        return revoke(f"/v1/shares/{quote(name, safe='')}", f"revoke the link {name}")

    @Operation
    def announce_moves(
        self, bucket: str, steps: Mapping[str, str | None], stage: str, *, to_bucket: str | None = None
    ) -> Call[Sequence[Mapping[str, Any]]]:
        """Let the share links of all users follow objects that you `move` with `rename`.

        `steps` pairs up to 1,000 old names with their new names, or with None if you delete them. The name of a folder ends
        with a slash. `stage` is "begin" before the first object is moved, "end" after the last, or "plan" to change
        nothing. Returns the affected links, as POST /v1/shares/moves does.
        """
        listed = [{"key": key, "to_key": to} for key, to in steps.items()]
        asked = {"bucket": bucket, "to_bucket": to_bucket, "steps": listed, "stage": stage}
        what = f"move in {bucket}"
        return send(
            "POST", "/v1/shares/moves", what, asked, lambda answer: answer["shares"], Repeat.SAME_RESULT
        )

    @Operation
    def uploads(self, bucket: str, prefix: str = "") -> Steps[Sequence[UploadInfo]]:
        """List the unfinished uploads in parts whose object names begin with `prefix`. They are sorted by name, and then
        oldest first."""
        found: list[UploadInfo] = []
        after: Mapping[str, str] | None = {}
        while after is not None:
            page, after = yield uploads_page(bucket, prefix, after)
            found += page
        return found

    @Operation
    def abort_upload(self, bucket: str, key: str, upload: str) -> Call[None]:
        """Remove an unfinished upload and its parts. `upload` is its id. Raises NotFound if there is no such upload,
        or if a completion came first."""
        path = wire.object_path(bucket, key, route="uploads") + wire.query({"upload": upload})
        return revoke(path, f"abort the upload of {bucket}/{key}")


def put(
    name: str,
    key: str,
    content_type: str | None,
    metadata: Mapping[str, str] | None,
    if_match: str | None,
    if_none_match: str | None,
    described: Sequence[str | None] = (),
    tags: Mapping[str, str] | None = None,
) -> Call[Stored]:
    """Build the call that stores an object in the bucket `name`. The body is passed separately. `described`: values for
    the headers in DESCRIBED, in that order."""
    conditions = wire.conditions(if_match, if_none_match)
    headers = conditions | kept_headers(content_type, metadata, described, tags) | wire.operation_header()
    repeat = Repeat.NEVER if conditions else Repeat.SAME_RESULT
    what = f"put {name}/{key}"

    def parse(status: int, answered: Headers, body: bytes) -> Stored:
        answer = parse_json(body, what)
        etag = unquoted(str(answer.get("etag") or answered.get("etag", "")))
        return Stored(name, key, int(answer.get("size", -1)), etag, answered.get(VERSION))

    path = wire.object_path(name, key)
    silence_s = wire.STREAM_SILENCE_S if conditions else wire.UPLOAD_SILENCE_S
    request = Request("PUT", path, what, repeat, headers, silence_s=silence_s)
    return Call(request, parse, ok=(200, 201), learns=False)


def check(name: str, key: str, given: Conditions) -> Call[None]:
    """Build the call that precedes a large upload to the bucket `name`, so that no bytes are sent in vain.

    If `given` has no conditions, the call raises NotFound for a missing bucket. Otherwise it checks only the
    conditions, and raises Conflict if one does not hold. An access key that may not read passes that check; the
    completion of the upload decides then.
    """
    conditions, what = wire.conditions(*given), f"put {name}/{key}"
    if not conditions:
        return Call(Request("GET", wire.bucket_path(name), what, Repeat.FREELY), nothing)

    def parse(status: int, headers: Headers, body: bytes) -> None:
        """Raise Conflict for the status 304 or 412, and for 404 if If-Match was given."""
        if status not in (200, 403) and (status != 404 or "If-Match" in conditions):
            raise Conflict(f"{what}: the present object does not meet the condition")

    request = Request("HEAD", wire.object_path(name, key), what, Repeat.FREELY, conditions)
    return Call(request, parse, ok=(200, 304, 403, 404, 412))


def kept_headers(
    content_type: str | None,
    metadata: Mapping[str, str] | None,
    described: Sequence[str | None],
    tags: Mapping[str, str] | None,
) -> dict[str, str]:
    """The headers that a peer stores with an object. `described`: values for the headers in DESCRIBED, in that order.
    Raises Invalid for a name or value that cannot be sent."""
    kept = wire.metadata_headers(metadata, dict(zip(_KEPT, (content_type, *described), strict=False)))
    return kept | wire.tags_header(tags)


def versions_page(
    name: str, prefix: str, after: tuple[str, str | None] | None, limit: int | None
) -> Call[VersionsPage]:
    """The call for one page of the versions in the bucket `name`. `after`: the `next` of the page before."""
    key, version = after or (None, None)
    asked = {"prefix": prefix or None, "after": key, "after_version": version, "limit": limit}
    path = f"{wire.bucket_path(name)}/versions{wire.query(asked)}"
    return read(path, f"versions of {name}/{prefix}", lambda answer: VersionsPage.from_json(name, answer))


def uploads_page(
    name: str, prefix: str, after: Mapping[str, str]
) -> Call[tuple[list[UploadInfo], Mapping[str, str] | None]]:
    """The call for a page of the unfinished uploads in the bucket `name`. `after` is {} for the first page. The result
    is the uploads and the `after` for the next page, None at the end."""
    path = f"{wire.bucket_path(name)}/uploads{wire.query({'prefix': prefix or None, **after})}"

    def parse(answer: dict[str, Any]) -> tuple[list[UploadInfo], Mapping[str, str] | None]:
        """Read the uploads, and the `after` for the next page."""
        return [UploadInfo.from_json(name, entry) for entry in answer.get("uploads", ())], answer.get("next")

    return read(path, f"uploads to {name}/{prefix}", parse)


def _copying[T](
    verb: str,
    source: tuple[str, str],
    target: tuple[str, str],
    conditions: dict[str, str],
    asked: Mapping[str, Any],
    parse: Callable[[dict[str, Any]], T],
) -> Call[T]:
    """The call for a copy or a move. `source` and `target` are a bucket and a key. `conditions`: headers with the conditions
    on the target. `asked`: the other fields of the request."""
    (bucket, key), (to_bucket, to_key) = source, target
    wire.quote_key(key)
    wire.object_path(to_bucket, to_key)
    what = f"{verb} {bucket}/{key} to {to_bucket}/{to_key}"
    request = Request(
        "POST",
        f"{wire.bucket_path(bucket)}/{verb}",
        what,
        Repeat.NEVER if conditions and not asked.get("rename") else Repeat.SAME_RESULT,
        {"Content-Type": "application/json"} | conditions | wire.operation_header(),
        json.dumps({"key": key, **asked, "to_bucket": to_bucket, "to_key": to_key}).encode(),
        silence_s=wire.UPLOAD_SILENCE_S,
    )
    return Call(request, lambda status, headers, body: parse(parse_json(body, what)))


def _stored(answer: Mapping[str, Any]) -> Stored:
    """The result of a copy or a move, from its JSON."""
    version = answer.get("version")
    return Stored(
        str(answer.get("bucket")),
        str(answer.get("key")),
        int(answer.get("size", -1)),
        unquoted(str(answer.get("etag", ""))),
        None if version in (None, "null") else str(version),
    )


def _end_of(life: timedelta) -> str:
    try:
        return format_time(datetime.now(UTC) + life)
    except OverflowError:
        raise invalid_argument("the link would expire after the year 9999; give a shorter time") from None
