"""Buckets and their settings: the operations of both clients. No I/O."""

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from atoll.client.methods.operations import Operation
from atoll.client.model import BucketInfo, UsageInfo
from atoll.client.protocol import wire
from atoll.client.protocol.calls import (
    Call,
    Steps,
    Trace,
    every,
    given,
    gone,
    having,
    json_request,
    limits,
    nothing,
    patch,
    read,
    send,
    without_retries,
)
from atoll.errors import invalid_argument

_CALLED = {"lifecycle": "lifecycle rules", "cors": "CORS rules"}


class BucketOperations:
    """What a client can do with buckets."""

    @Operation
    def buckets(self, *, tenant: str | None = None, everybody: bool = False) -> Steps[list[BucketInfo]]:
        """List the buckets of your tenant, sorted by name. An access key with grants gets only those that it has a grant
        for. Operators can name another `tenant`, or get the buckets of all tenants with `everybody`."""
        asked = {"tenant": tenant, "all": "true" if everybody else None}
        return (yield from every("/v1/buckets", "list buckets", "buckets", BucketInfo.from_json, **asked))

    @Operation
    def usage(self, *, everybody: bool = False) -> Steps[list[UsageInfo]]:
        """Return how much your tenant, your user and your buckets hold, and their quotas. An access key with grants gets
        only the figures of the buckets that it has a grant for. With `everybody`, an operator gets all buckets and the
        1,000 largest tenants, but no users."""
        found: list[UsageInfo] = []
        after = None
        while True:
            query = wire.query({"all": "true" if everybody else None, "after": after})
            answer = yield read(f"/v1/usage{query}", "usage", dict[str, Any])
            complete = bool(answer.get("complete", True))
            for kind, name in (("tenant", "tenants"), ("user", "users"), ("bucket", "buckets")):
                found += [
                    UsageInfo.from_json(kind, entry, complete=complete) for entry in answer.get(name, ())
                ]
            after = answer.get("next")
            if after is None:
                return found

    @Operation
    def bucket(self, name: str, *, brief: bool = False) -> Call[BucketInfo]:
        """Return one bucket. Raises NotFound if your tenant has no bucket of this name. Operators find those of all
        tenants. With `brief`, the request is tried at most once at each known peer."""
        call = read(wire.bucket_path(name), f"bucket {name}", BucketInfo.from_json)
        return without_retries(call) if brief else call

    @Operation
    def create_bucket(self, name: str, *, shards: int | None = None, tenant: str | None = None) -> Call[bool]:
        """Create a bucket. Returns True if it is new. If you have the bucket already, returns False and changes nothing.

        `shards` is the number of shards into which its object names are divided. It cannot be changed later, and None uses
        the peers' default. With `tenant`, an operator acts as a user of that tenant. Raises Conflict if another tenant has
        a bucket of this name, and Invalid if the name is malformed.
        """
        if shards is not None and shards < 1:
            raise invalid_argument(f"{shards} shards: a bucket has at least one")
        body = None if shards is None else {"shards": shards}
        path, what = wire.bucket_path(name) + wire.query({"tenant": tenant}), f"create bucket {name}"
        request = json_request(
            "PUT", path, what, body, wire.Repeat.SAME_RESULT, silence_s=wire.STREAM_SILENCE_S
        )
        request = replace(request, headers={**request.headers, **wire.operation_header()})
        return Call(request, lambda status, headers, body: status == 201, ok=(200, 201))

    @Operation
    def set_versioning(self, name: str, *, enabled: bool) -> Call[BucketInfo]:
        """Make a bucket keep the versions that writes replace, or stop keeping them. A bucket with object lock cannot stop,
        and raises Conflict.

        Versions that were kept so far stay. There is one exception. A version that was written without versioning has the
        id "null". Once versioning is suspended, the next write to the object replaces that version permanently.
        """
        body = {"versioning": "enabled" if enabled else "suspended"}
        return _change(name, "versioning", f"set the versioning of {name}", body)

    @Operation
    def set_lock(self, name: str, *, mode: str = "", days: int = 0, years: int = 0) -> Call[BucketInfo]:
        """Allow versions in a bucket to be locked. This cannot be undone.

        If `mode` is "governance" or "compliance", each new version is locked for `days` or `years`, unless its writer
        names another retention. Without `mode`, new versions are not locked by default, even if an earlier call has set
        such a default. Raises Conflict if the bucket does not keep versions.
        """
        body = {"mode": mode, "days": days, "years": years}
        return _change(name, "lock", f"set the object lock of {name}", body)

    @Operation
    def encrypt_bucket(self, name: str) -> Call[BucketInfo]:
        """Encrypt a bucket. New objects are encrypted from now on, and existing ones in the background. This cannot be
        undone. Raises Conflict if a peer that answers lacks the newest master key, and Unavailable if no peer has any."""
        return _change(name, "encryption", f"encrypt {name}", {"encrypted": True})

    @Operation
    def delete_bucket(self, name: str) -> Call[None]:
        """Remove an empty bucket; its unfinished uploads are lost. Raises NotFound, and Conflict if it holds objects,
        old versions or delete markers. If the answer is lost, the client looks the bucket up. If the bucket is gone, the
        call succeeds."""
        path, what = wire.bucket_path(name), f"delete bucket {name}"
        request = json_request("DELETE", path, what, None, silence_s=wire.STREAM_SILENCE_S)
        return Call(request, nothing, ok=(200, 204), trace=gone(path))

    @Operation
    def rename_bucket(self, name: str, title: str, *, tenant: str | None = None) -> Call[BucketInfo]:
        """Set the title that the web UI shows for a bucket; an empty one removes it. The bucket's `name` in the API does
        not change. With `tenant`, an operator acts as a user of that tenant. Raises NotFound or Invalid."""
        body = {"title": wire.text("the title", title)}
        path, query = wire.bucket_path(name), wire.query({"tenant": tenant})
        return send(
            "PATCH",
            path + query,
            f"rename bucket {name}",
            body,
            BucketInfo.from_json,
            trace=having(path, body),
        )

    @Operation
    def change_bucket(
        self,
        name: str,
        *,
        tenant: str | None = None,
        max_bytes: int | None = None,
        max_objects: int | None = None,
    ) -> Call[BucketInfo]:
        """Give a bucket to another tenant, or set its limits. None leaves a setting as it is; a limit of 0 means no
        limit. For operators. Raises NotFound."""
        body = given(tenant=tenant) | limits(max_bytes, max_objects)
        return patch(wire.bucket_path(name), f"change bucket {name}", body, BucketInfo.from_json)

    @Operation
    def bucket_setting(self, name: str, setting: str, *, tenant: str | None = None) -> Call[dict[str, Any]]:
        """Return a setting of a bucket, such as "policy", "cors", "tagging" or "public-access-block", in the JSON of the
        API. Raises NotFound if the setting is not set. If the peer knows no setting of this name, that error has the code
        NoSuchPath. With `tenant`, an operator acts as a user of that tenant."""
        return _get(name, setting, tenant)

    @Operation
    def set_bucket_setting(
        self, name: str, setting: str, value: Mapping[str, Any] | None, *, tenant: str | None = None
    ) -> Call[None]:
        """Replace a setting of a bucket, given as `bucket_setting` returns it; None removes it. With `tenant`, an operator
        acts as a user of that tenant."""
        return _set(name, setting, value, tenant)

    @Operation
    def lifecycle(self, name: str) -> Call[dict[str, Any]]:
        """Return the rules by which a bucket's objects expire, in the JSON of the API. Raises NotFound if there are
        none."""
        return _get(name, "lifecycle")

    @Operation
    def set_lifecycle(self, name: str, rules: Mapping[str, Any] | None) -> Call[None]:
        """Replace a bucket's lifecycle rules, given as `lifecycle` returns them; None removes them. Raises Invalid if a
        rule is wrong."""
        return _set(name, "lifecycle", rules)

    @Operation
    def notifications(self, name: str) -> Call[dict[str, Any]]:
        """Return the rules that say which changes in a bucket are sent to which targets, in the JSON of the API."""
        return _get(name, "notifications")

    @Operation
    def set_notifications(self, name: str, rules: Mapping[str, Any]) -> Call[dict[str, Any]]:
        """Replace a bucket's notification rules, given as `notifications` returns them. Returns the new rules. Raises
        Invalid if a rule is wrong, or names a target that the bucket's tenant may not use."""
        path, what = _path(name, "notifications"), f"set the notifications of {name}"
        return send("PUT", path, what, rules, dict[str, Any], trace=having(path, rules))


def _path(name: str, setting: str, tenant: str | None = None) -> str:
    # Without this check, the removal of the setting "" would delete the bucket.
    if not re.fullmatch("[a-z]+(-[a-z]+)*", setting):
        raise invalid_argument(f"{setting[:80]!r} is not the name of a setting, such as cors")
    return f"{wire.bucket_path(name)}/{setting}" + wire.query({"tenant": tenant})


def _get(name: str, setting: str, tenant: str | None = None) -> Call[dict[str, Any]]:
    return read(_path(name, setting, tenant), f"{_CALLED.get(setting, setting)} of {name}", dict[str, Any])


def _set(name: str, setting: str, value: Mapping[str, Any] | None, tenant: str | None = None) -> Call[None]:
    """It has a long timeout, as `_change`."""
    path, what = _path(name, setting, tenant), f"set the {_CALLED.get(setting, setting)} of {name}"
    request = json_request(
        "DELETE" if value is None else "PUT", path, what, value, silence_s=wire.STREAM_SILENCE_S
    )
    if value is None:
        return Call(request, nothing, ok=(204,), trace=gone(path))

    def shows(found: Mapping[str, Any] | None) -> bool:
        """The setting is replaced, so it must have no further fields, such as other tags."""
        return found is not None and having(path, value).shows(found) and having(path, found).shows(value)

    return Call(request, nothing, trace=Trace(path, shows))


def _change(name: str, setting: str, what: str, body: Mapping[str, Any]) -> Call[BucketInfo]:
    """The call that PUTs `body` to the route `setting` of the bucket `name`. `what` is the request in words. It has a
    long timeout, because each shard of the bucket has to apply the change."""
    path = _path(name, setting)
    trace = having(wire.bucket_path(name), {"lock": body} if setting == "lock" else body)
    return send("PUT", path, what, body, BucketInfo.from_json, trace=trace, silence_s=wire.STREAM_SILENCE_S)
