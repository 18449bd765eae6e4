"""What the conditions of a policy see of a request.

ACCESS-3  A condition is judged by what the request does, never by a header or parameter that is then ignored.
ACCESS-4  A request to the API has no headers of S3. It is denied only if every S3 request that does the same would be.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from itertools import product
from typing import Any, ClassVar, Final, NamedTuple, Protocol
from urllib.parse import quote

from peer.access.actions import Action
from peer.access.policy import (
    COPY_SOURCE,
    OBJECT_TAG,
    OF_HEADERS,
    OF_LOCK,
    REQUEST_TAG,
    TAG_KEYS,
    USERNAME,
    Fact,
)
from peer.access.rules import SAME
from peer.accounts.principal import Principal
from peer.base.sigv4 import V4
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
SETS_ACL: Final = (Action.PutObject, Action.PutObjectAcl, Action.PutBucketAcl, Action.CreateBucket)
_LIKE_AN_ID: Final = re.compile(f"[0-9a-fA-F]{{{2 * ID_BYTES}}}")
"""People may choose their names, and must not pass for another user by that."""


class Facts(Protocol):
    """A request as its port knows it."""

    is_s3: ClassVar[bool]
    """Only at the S3 port can a policy or an ACL admit senders from outside the bucket's tenant."""
    received: dict[bytes, Any]
    """The shares that were read for this request (`peer.access.received`)."""

    def fact(self, key: str) -> str | tuple[str, ...] | None:
        """What the connection or a header says for a condition key in lower case. Address and TLS are the client's, as
        trusted proxies report them."""

    def audit(self, kind: str, about: str = "") -> None:
        """Mark the request for the audit log."""


class Does(NamedTuple):
    """What a request does, besides its action. For what is left out, the headers of S3 count."""

    tags: Mapping[str, str] | None = None
    """The tags that it stores."""
    tags_later: bool = False
    """Its tags are not known yet. The handler must ask again when they are."""
    acl: str | None = None
    upload: str = ""
    """The upload in parts that it belongs to."""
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
    """How long the temporary key that it asks for lasts."""
    renames: bool = False
    """The version that it removes lives on under another name in the bucket."""


PLAIN: Final = Does()


class Ask(NamedTuple):
    """One question to the gate: the arguments of `Gate.permit`."""

    principal: Principal
    action: Action
    bucket: str
    key: bytes
    version: str | None
    facts: Facts
    does: Does


def no_facts(_: str) -> None:
    """The view for policies without conditions."""


def views(ask: Ask, keys: frozenset[str], now_s: float, *, encrypted: bool) -> Iterator[Fact]:
    """Yield a request's values for condition keys, once for each way to write it in S3's headers (ACCESS-4). `keys`: those
    that the policy asks for. `encrypted`: whether the bucket is."""
    ways = {} if ask.facts.is_s3 else _as_headers(ask.does, encrypted)
    asked = [key for key in ways if key in keys]
    for values in product(*(ways[key] for key in asked)):
        yield _View(ask, now_s, dict(zip(asked, values, strict=True))).fact


def _as_headers(does: Does, encrypted: bool) -> dict[str, tuple[str | None, ...]]:
    """Condition key -> the values with which an S3 request does the same; None stands for no header."""
    copied = does.copied
    storage_class = STANDARD if copied is None else class_of(copied.more)
    ways: dict[str, tuple[str | None, ...]] = {
        ACL_KEY: (None, "private", *SAME),
        ENCRYPTION_KEY: (None, "AES256") if encrypted else (None,),
        CUSTOMER_KEY: ("AES256",) if copied is not None and copied.needs_key else (None,),
        CLASS_KEY: (None, STANDARD) if storage_class == STANDARD else (storage_class,),
        **{key: (value,) for key, value in SIGNED_BY_HEADER.items()},
    }
    if does.source is not None:
        bucket, key = does.source
        ways[COPY_SOURCE] = (f"{bucket}/{quote(key, safe='/=')}",)
        ways[DIRECTIVE_KEY] = ("REPLACE",) if does.replaces_metadata else (None, "COPY")
    return ways


class _View(NamedTuple):
    ask: Ask
    now_s: float
    headers: Mapping[str, str | None]

    def fact(self, key: str) -> str | tuple[str, ...] | None:
        ask, does = self.ask, self.ask.does
        if key.startswith(OBJECT_TAG):
            return None if does.head is None else (does.head.tags or {}).get(key.removeprefix(OBJECT_TAG))
        if key.startswith(REQUEST_TAG) and does.tags is not None:
            return does.tags.get(key.removeprefix(REQUEST_TAG))
        if key == TAG_KEYS and does.tags is not None:
            return tuple(does.tags)
        if key.startswith(OF_LOCK):
            return (
                None
                if does.lock is None
                else _of_lock(does.lock, ask, self.now_s).get(key.removeprefix(OF_LOCK))
            )
        if key == "s3:prefix":
            return None if does.prefix is None else does.prefix.decode("utf-8", "replace")
        if key == "s3:delimiter" and does.delimiter:
            return does.delimiter.decode("utf-8", "replace")
        if key == "s3:max-keys" and does.limit is not None:
            return str(does.limit)
        if key == USERNAME:
            return ask.principal.name
        if key == "aws:userid":  # the name as in MinIO, and the id that GetCallerIdentity tells
            name, id = ask.principal.name, ask.principal.caller.user.hex()
            return id if _LIKE_AN_ID.fullmatch(name) else (name, id)
        if key == "sts:durationseconds":
            return None if does.life_s is None else str(does.life_s)
        if key == "s3:versionid":
            return ask.version
        if key in ("aws:currenttime", "aws:epochtime"):
            return str(self.now_s)
        if _is_ignored(key, ask.action):
            return None
        if key == ACL_KEY and does.acl:
            return does.acl
        return self.headers[key] if key in self.headers else ask.facts.fact(key)


def _of_lock(lock: Lock, ask: Ask, now_s: float) -> dict[str, str]:
    """The values of the keys that begin with OF_LOCK. A day that has begun counts."""
    found = {}
    if (
        ask.action in (Action.PutObjectLegalHold, Action.LiftLegalHold)
        or Action.PutObjectLegalHold in ask.does.also
    ):
        found["legal-hold"] = "ON" if lock.held else "OFF"
    if lock.mode:
        until_s = lock.until_us / 1e6
        found["mode"], found["retain-until-date"] = lock.mode.upper(), str(until_s)
        found["remaining-retention-days"] = str(math.ceil((until_s - now_s) / 86_400))
    return found


def _is_ignored(key: str, action: Action) -> bool:
    """Whether the condition key stands for a header that this action ignores (ACCESS-3)."""
    if key == ACL_KEY:
        return action not in SETS_ACL
    of_puts = key.startswith(OF_HEADERS) and key not in (COPY_SOURCE, PAYLOAD_KEY)
    return of_puts and action is not Action.PutObject
