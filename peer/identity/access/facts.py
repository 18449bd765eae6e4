"""A request's values for the condition keys of policies.

ACCESS-3  A condition is judged by what the request does, never by a header or parameter that is then ignored.
ACCESS-4  A request to the API has no headers of S3. It is denied only if every S3 request that does the same would be.
"""

import math
import re
from collections.abc import Iterator, Mapping
from itertools import product
from typing import Any, ClassVar, Final, NamedTuple, Protocol
from urllib.parse import quote

from peer.base.sigv4 import V4
from peer.identity.access.actions import Action
from peer.identity.access.policy import (
    COPY_SOURCE,
    HEADER_KEYS,
    LOCK_KEY_PREFIX,
    OBJECT_TAG,
    REQUEST_TAG,
    TAG_KEYS,
    USERNAME,
    Fact,
)
from peer.identity.access.rules import SAME
from peer.identity.accounts.principal import Principal
from peer.objects.callers import ID_BYTES
from peer.objects.classes import STANDARD, class_of
from peer.objects.heads import Head
from peer.objects.versions.locks import Lock

ACL_KEY: Final = "s3:x-amz-acl"
ENCRYPTION_KEY: Final = "s3:x-amz-server-side-encryption"
CUSTOMER_KEY: Final = "s3:x-amz-server-side-encryption-customer-algorithm"
CLASS_KEY: Final = "s3:x-amz-storage-class"
DIRECTIVE_KEY: Final = "s3:x-amz-metadata-directive"
PAYLOAD_KEY: Final = "s3:x-amz-content-sha256"
AUTH_KEY, SIGNATURE_KEY, AGE_KEY = "s3:authtype", "s3:signatureversion", "s3:signatureage"
SIGNED_BY_HEADER: Final = {AUTH_KEY: "REST-HEADER", SIGNATURE_KEY: V4}
HIDDEN: Final = "atoll:hidden:"
"""Before a condition key among a request's stored facts: the value says why a proxy hides that fact (PROXY-3)."""
SETS_ACL: Final = (Action.PutObject, Action.PutObjectAcl, Action.PutBucketAcl, Action.CreateBucket)
_LIKE_AN_ID: Final = re.compile(f"[0-9a-fA-F]{{{2 * ID_BYTES}}}")
"""Users may choose their names, so a name must not pass for another user's id."""


class Facts(Protocol):
    """What the S3 port or the API knows about a request."""

    is_s3: ClassVar[bool]
    """Only at the S3 port can a policy or an ACL admit senders from outside the bucket's tenant."""
    received: dict[bytes, Any]
    """The shares that were read for this request (`peer.identity.access.received`)."""

    def fact(self, key: str) -> str | tuple[str, ...] | None:
        """The value of a lower-case condition key, from the connection (as trusted proxies report it) or a header."""

    def audit(self, kind: str, about: str = "") -> None:
        """Mark the request for the audit log."""


class Params(NamedTuple):
    """The parameters of a request. Where one is omitted, conditions see the S3 header instead."""

    tags: Mapping[str, str] | None = None
    """The tags that it stores."""
    tags_later: bool = False
    """Its tags are not known yet. The handler must ask again when they are."""
    acl: str | None = None
    upload: str = ""
    """The id of its multipart upload."""
    source: tuple[str, bytes] | None = None
    """The bucket and key that it copies."""
    replaces_metadata: bool = False
    copied: Head | None = None
    """The source of a copy through the API, whose class and SSE-C it keeps. With `tags_later` it is not known yet."""
    prefix: bytes | None = None
    delimiter: bytes = b""
    limit: int | None = None
    head: Head | None = None
    """The object's head, if the handler has read it already."""
    also: tuple[Action, ...] = ()
    """Actions that are part of it, such as PutObjectAcl in a put. They need no grant of their own."""
    lock: Lock | None = None
    """The retention or legal hold that it sets. A handler that finds it in the body must ask again."""
    life_s: int | None = None
    """The lifetime of the temporary key that it requests."""
    renames: bool = False
    """The version that it removes lives on under another name in the bucket."""


NO_PARAMS: Final = Params()


class Ask(NamedTuple):
    """An authorization request: the arguments of `Gate.permit`."""

    principal: Principal
    action: Action
    bucket: str
    key: bytes
    version: str | None
    facts: Facts
    params: Params


def no_facts(_: str) -> None:
    """The view for policies without conditions."""


def views(ask: Ask, keys: frozenset[str], now_s: float, *, encrypted: bool) -> Iterator[Fact]:
    """Yield a lookup of condition values for each way to express the request in S3 headers (ACCESS-4). `keys`: those
    that the policy uses. `encrypted`: whether the bucket is encrypted."""
    variants = {} if ask.facts.is_s3 else _as_headers(ask.params, encrypted)
    asked = [key for key in variants if key in keys]
    for values in product(*(variants[key] for key in asked)):
        yield _View(ask, now_s, dict(zip(asked, values, strict=True))).fact


def _as_headers(params: Params, encrypted: bool) -> dict[str, tuple[str | None, ...]]:
    """Condition key -> its values in equivalent S3 requests; None stands for no header."""
    copied = params.copied
    storage_class = STANDARD if copied is None else class_of(copied.more)
    variants: dict[str, tuple[str | None, ...]] = {
        ACL_KEY: (None, "private", *SAME),
        ENCRYPTION_KEY: (None, "AES256") if encrypted else (None,),
        CUSTOMER_KEY: ("AES256",) if copied is not None and copied.needs_key else (None,),
        CLASS_KEY: (None, STANDARD) if storage_class == STANDARD else (storage_class,),
        **{key: (value,) for key, value in SIGNED_BY_HEADER.items()},
    }
    if params.source is not None:
        bucket, key = params.source
        variants[COPY_SOURCE] = (f"{bucket}/{quote(key, safe='/=')}",)
        variants[DIRECTIVE_KEY] = ("REPLACE",) if params.replaces_metadata else (None, "COPY")
    return variants


class _View(NamedTuple):
    ask: Ask
    now_s: float
    headers: Mapping[str, str | None]

    def fact(self, key: str) -> str | tuple[str, ...] | None:
        ask, params = self.ask, self.ask.params
        if key.startswith(OBJECT_TAG):
            return None if params.head is None else (params.head.tags or {}).get(key.removeprefix(OBJECT_TAG))
        if key.startswith(REQUEST_TAG) and params.tags is not None:
            return params.tags.get(key.removeprefix(REQUEST_TAG))
        if key == TAG_KEYS and params.tags is not None:
            return tuple(params.tags)
        if key.startswith(LOCK_KEY_PREFIX):
            return (
                None
                if params.lock is None
                else _lock_values(params.lock, ask, self.now_s).get(key.removeprefix(LOCK_KEY_PREFIX))
            )
        if key == "s3:prefix":
            return None if params.prefix is None else params.prefix.decode("utf-8", "replace")
        if key == "s3:delimiter" and params.delimiter:
            return params.delimiter.decode("utf-8", "replace")
        if key == "s3:max-keys" and params.limit is not None:
            return str(params.limit)
        if key == USERNAME:
            return ask.principal.name
        if key == "aws:userid":  # the name, as in MinIO, and the id that GetCallerIdentity returns
            name, id = ask.principal.name, ask.principal.caller.user.hex()
            return id if _LIKE_AN_ID.fullmatch(name) else (name, id)
        if key == "sts:durationseconds":
            return None if params.life_s is None else str(params.life_s)
        if key == "s3:versionid":
            return ask.version
        if key in ("aws:currenttime", "aws:epochtime"):
            return str(self.now_s)
        if _is_ignored(key, ask.action):
            return None
        if key == ACL_KEY and params.acl:
            return params.acl
        return self.headers[key] if key in self.headers else ask.facts.fact(key)


def _lock_values(lock: Lock, ask: Ask, now_s: float) -> dict[str, str]:
    """The values of the LOCK_KEY_PREFIX condition keys."""
    values = {}
    if (
        ask.action in (Action.PutObjectLegalHold, Action.LiftLegalHold)
        or Action.PutObjectLegalHold in ask.params.also
    ):
        values["legal-hold"] = "ON" if lock.held else "OFF"
    if lock.mode:
        until_s = lock.until_us / 1e6
        values["mode"], values["retain-until-date"] = lock.mode.upper(), str(until_s)
        values["remaining-retention-days"] = str(math.ceil((until_s - now_s) / 86_400))
    return values


def _is_ignored(key: str, action: Action) -> bool:
    """Whether the condition key stands for a header that this action ignores (ACCESS-3)."""
    if key == ACL_KEY:
        return action not in SETS_ACL
    put_only = key.startswith(HEADER_KEYS) and key not in (COPY_SOURCE, PAYLOAD_KEY)
    return put_only and action is not Action.PutObject
