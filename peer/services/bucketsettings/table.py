"""The table of bucket settings: first the type and the check of each, then SETTINGS.

A new setting is a type, a check and an entry here. That gives it API routes, their description, and
`atoll bucket setting BUCKET NAME`. If S3 has it, its XML is an entry in `peer.gateway.s3.subresources.settings`.
"""

import json
from collections.abc import Sequence
from typing import Annotated, Any, Final

from msgspec import Struct
from msgspec.structs import astuple

from atoll.errors import Conflict, Invalid, invalid_argument
from peer.base.shapes import NOT_NULL, Count, about
from peer.base.words import counted, is_one_line
from peer.identity.access import rules as rights
from peer.identity.access.actions import Action
from peer.identity.access.gate import need_grantable
from peer.identity.access.layers import opened_by_acl
from peer.identity.accounts.records import UNLIMITED, Limits
from peer.identity.accounts.wording import quota_words
from peer.objects import heads, notifications
from peer.objects.buckets import Buckets
from peer.objects.encryption.blocking import BLOCKED
from peer.objects.lifecycle.rules import Lifecycle
from peer.objects.lifecycle.rules import Rule as LifecycleRule
from peer.objects.tags import MAX_NAME_LENGTH, MAX_VALUE_LENGTH, check_tags
from peer.objects.versions import locks
from peer.services.bucketsettings import cors, policies, rules, website
from peer.services.bucketsettings.places import (
    ForUpkeep,
    InField,
    InRecord,
    InRegister,
    InRights,
    InRightsWith,
)
from peer.services.bucketsettings.setting import Change, Missing, OwnJson, Setting

# --- versioning

STATES: Final = {heads.NEVER: "off", heads.ENABLED: "enabled", heads.SUSPENDED: "suspended"}
State = Annotated[str, about(enum=list(STATES.values()))]


class Versioning(Struct):
    """Whether the bucket keeps the versions that writes replace.

    Once a PUT is answered, no peer writes by the old setting. Versions that were kept stay until they are removed.
    """

    versioning: State
    """The state of versioning. Only a bucket that never kept versions is `off`."""


async def _versioning(wanted: Versioning, _: Change) -> int:
    for state in (heads.ENABLED, heads.SUSPENDED):
        if STATES[state] == wanted.versioning:
            return state
    raise invalid_argument(f"versioning is enabled or suspended, not {wanted.versioning[:80]!r}")


VERSIONING: Final = Setting[Versioning](
    name="versioning", type=Versioning, place=InField("versioning", Buckets.set_versioning),
    check=_versioning, load=lambda state: Versioning(STATES[state]), summary=lambda new, _: new.versioning,
    get=Action.GetBucketVersioning, put=Action.PutBucketVersioning,
    conflict="InvalidBucketState: a bucket with object lock must keep its versions.",
)  # fmt: skip

# --- object lock


class Retention(Struct):
    """The bucket's object lock, with the retention that new versions get.

    Only a bucket that keeps versions can have object lock, and it cannot be turned off again. S3 clients can lock single
    versions.
    """

    mode: Annotated[str, about(enum=["", *locks.MODES]), NOT_NULL] = ""
    """The mode of the retention; empty for no retention."""
    days: Count = 0
    years: Count = 0
    """The retention in years, instead of `days`."""


async def _lock(wanted: Retention, change: Change) -> list[Any]:
    default = locks.Default(*astuple(wanted)).check()
    if change.bucket.versioning != heads.ENABLED:  # LOCK-2
        raise Conflict(
            "only a bucket that keeps versions can have locks; enable versioning first",
            code="InvalidBucketState",
            status=409,
        )
    return list(default)


def _lock_summary(new: Retention, _: str) -> str:
    period = counted(new.years, "year") if new.years else counted(new.days, "day")
    return f"set to {new.mode} for {period}" if new.mode else "set without retention"


LOCK: Final = Setting[Retention](
    name="lock", type=Retention, place=InRecord(locks.LOCK),
    check=_lock, load=lambda stored: Retention(*stored), summary=_lock_summary,
    get=Action.GetBucketObjectLockConfiguration, put=Action.PutBucketObjectLockConfiguration,
    missing=Missing(code="ObjectLockConfigurationNotFoundError", what="object lock"),
    conflict="InvalidBucketState: the bucket does not keep versions.",
)  # fmt: skip

# --- encryption


class Encrypted(Struct):
    """Whether the bucket is encrypted.

    Once a PUT is answered, no peer adds a plain object, and the existing objects are encrypted in the background.
    Encryption cannot be undone.
    """

    encrypted: bool


async def _encryption(wanted: Encrypted, _: Change) -> bool:
    if not wanted.encrypted:
        raise invalid_argument(
            "a bucket cannot be decrypted; copy its objects to another one that is not encrypted"
        )
    return True


ENCRYPTION: Final = Setting[Encrypted](
    name="encryption", type=Encrypted,
    place=InField("key_number", lambda buckets, name, _: buckets.encrypt(name)),
    check=_encryption, load=lambda key_number: Encrypted(key_number != 0), audit="bucket.encrypt",
    get=Action.GetEncryptionConfiguration, put=Action.PutEncryptionConfiguration,
    conflict=
        "EncryptionKeyMissing: a living peer lacks the newest master key. InvalidBucketState: only an unencrypted"
        " backup copies the bucket, and the sender is not an operator.",
)  # fmt: skip


class CustomerKeys(Struct):
    """Whether the bucket refuses new objects that are encrypted with SSE-C.

    The SSE-C objects that the bucket holds can still be read. Without this setting, nothing is refused.
    """

    blocked: bool


async def _blocked(wanted: CustomerKeys, _: Change) -> bool:
    return wanted.blocked


SSE_C: Final = Setting[CustomerKeys](
    name="sse-c", type=CustomerKeys, place=InRecord(BLOCKED), check=_blocked, load=CustomerKeys,
    summary=lambda new, _: "blocked" if new.blocked else "allowed",
    get=Action.GetEncryptionConfiguration, put=Action.PutEncryptionConfiguration,
    delete=Action.PutEncryptionConfiguration,
    missing=Missing(code="ServerSideEncryptionConfigurationNotFoundError", what="setting for SSE-C"),
)  # fmt: skip

# --- compression


class Compressed(Struct):
    """Whether new objects in the bucket are compressed on the disks.

    Data is compressed only where that saves an eighth. Clients still see the plain bytes and their sizes. What the bucket
    holds already stays as it is.
    """

    compressed: bool


async def _compression(wanted: Compressed, _: Change) -> bool | None:
    return wanted.compressed or None


COMPRESSION: Final = Setting[Compressed](
    name="compression", type=Compressed, place=InRecord(heads.COMPRESS),
    check=_compression, load=lambda stored: Compressed(stored is not None),
    summary=lambda new, _: "on" if new.compressed else "off",
    get=Action.GetEncryptionConfiguration, put=Action.PutEncryptionConfiguration,
)  # fmt: skip

# --- lifecycle rules


async def _as_it_is(wanted: object, _: Change) -> object:
    return wanted


def _rule_summary(rule: LifecycleRule) -> str:
    actions = []
    if rule.days is not None:
        actions.append(f"delete after {counted(rule.days, 'day')}")
    if rule.date is not None:
        actions.append(f"delete from {rule.date} on")
    if rule.old_days is not None:
        kept = f" except the newest {rule.keep}" if rule.keep else ""
        actions.append(f"delete old versions after {counted(rule.old_days, 'day')}{kept}")
    if rule.markers:
        actions.append("remove lone delete markers")
    if rule.abort_days is not None:
        actions.append(f"abort uploads after {counted(rule.abort_days, 'day')}")
    is_filtered = rule.prefix or rule.tags or rule.larger_than is not None or rule.smaller_than is not None
    scope = "for some objects" if is_filtered else "for all objects"
    return f"{scope}{'' if rule.enabled else ', but disabled'}, {' and '.join(actions)}"


def _lifecycle_summary(new: Lifecycle, _: str) -> str:
    return f"set to {counted(len(new.rules), 'rule')}: {'; '.join(map(_rule_summary, new.rules))}"


LIFECYCLE: Final = Setting[Lifecycle](
    name="lifecycle", type=rules.Lifecycle, json=OwnJson(Lifecycle.parse, Lifecycle.to_map),
    place=ForUpkeep(), summary=_lifecycle_summary,
    check=_as_it_is, load=Lifecycle.decode,  # only `Lifecycle.parse` makes rules, and checks them
    get=Action.GetLifecycleConfiguration, put=Action.PutLifecycleConfiguration,
    delete=Action.PutLifecycleConfiguration, missing=Missing(code="NoSuchLifecycle", what="lifecycle rules"),
)  # fmt: skip

# --- notifications


async def _notifications(wanted: Sequence[notifications.Rule], change: Change) -> list[Any] | None:
    notifications.check(wanted)
    await change.parts.targets.check(wanted, change.bucket.tenant)
    return notifications.stored(wanted)


def _notifications_summary(new: Sequence[notifications.Rule], _: str) -> str:
    sent = [f"{', '.join(rule.events)} to {rule.target}" for rule in new]
    return f"set to send {'; '.join(sent) or 'nothing'}"


NOTIFICATIONS: Final = Setting[Sequence[notifications.Rule]](
    name="notifications", type=rules.Notifications, json=OwnJson(notifications.parse, notifications.to_map),
    place=InRecord(notifications.RULES), check=_notifications, load=notifications.loaded,
    summary=_notifications_summary,
    get=Action.GetBucketNotification, put=Action.PutBucketNotification,
)  # fmt: skip

# --- policy and CORS

POLICY: Final = Setting[policies.BucketPolicy](
    name="policy", type=policies.BucketPolicy,
    place=InRightsWith(rights.POLICY, rights.PRINCIPALS),
    check=policies.check, load=policies.BucketPolicy, summary=policies.summary,
    get=Action.GetBucketPolicy, put=Action.PutBucketPolicy, delete=Action.DeleteBucketPolicy,
    missing=Missing(code="NoSuchBucketPolicy", what="policy"),
)  # fmt: skip

CORS: Final = Setting[cors.Cors](
    name="cors", type=cors.Cors, place=InRights(cors.NAME), check=cors.check, load=cors.load, summary=cors.summary,
    get=Action.GetBucketCORS, put=Action.PutBucketCORS, delete=Action.DeleteBucketCors,
    missing=Missing(code="NoSuchCORSConfiguration", what="CORS rules"),
)  # fmt: skip

# --- website


def _website_summary(new: website.Website, _: str) -> str:
    if new.redirect_all is not None:
        return "set to redirect all requests"
    error_page = "an error page" if new.error else "no error page"
    return f"set, with an index page, {error_page} and {counted(len(new.rules), 'redirect')}"


WEBSITE: Final = Setting[website.Website](
    name="website", type=website.Website, place=InRights(website.NAME),
    check=website.check, load=website.load, summary=_website_summary,
    get=Action.GetBucketWebsite, put=Action.PutBucketWebsite, delete=Action.DeleteBucketWebsite,
    missing=Missing(code="NoSuchWebsiteConfiguration", what="website"),
)  # fmt: skip

# --- the public access block


class PublicAccessBlock(Struct):
    """The public access block, whose switches keep the bucket from being public.

    A PUT turns off each switch that its body leaves out. A PUT without a body is refused.
    """

    block_public_acls: Annotated[bool, NOT_NULL] = False
    """Refuse new public ACLs."""
    ignore_public_acls: Annotated[bool, NOT_NULL] = False
    """Public ACLs have no effect."""
    block_public_policy: Annotated[bool, NOT_NULL] = False
    """Refuse a new public policy."""
    restrict_public_buckets: Annotated[bool, NOT_NULL] = False
    """Under a public policy, refuse everybody outside the bucket's tenant."""


SWITCHES: Final = (rights.BLOCK_ACLS, rights.IGNORE_ACLS, rights.BLOCK_POLICY, rights.RESTRICT)
"""S3's names for the fields of PublicAccessBlock, in their order."""


def _switched_on(block: PublicAccessBlock) -> str:
    return " ".join(name for name, on in zip(SWITCHES, astuple(block), strict=True) if on)


async def _block(wanted: PublicAccessBlock, _: Change) -> str:
    return _switched_on(wanted)


BLOCK: Final = Setting[PublicAccessBlock](
    name="public-access-block", type=PublicAccessBlock, place=InRights(rights.BLOCK),
    check=_block, load=lambda on: PublicAccessBlock(*(name in on.split() for name in SWITCHES)),
    summary=lambda new, _: f"set to {_switched_on(new) or 'block nothing'}",
    get=Action.GetBucketPublicAccessBlock, put=Action.PutBucketPublicAccessBlock,
    delete=Action.PutBucketPublicAccessBlock,
    missing=Missing(code="NoSuchPublicAccessBlockConfiguration", what="public access block"),
)  # fmt: skip

# --- tags

TAGS_MOST: Final = 50
_TAGS = about(maxProperties=TAGS_MOST, propertyNames={"minLength": 1, "maxLength": MAX_NAME_LENGTH})


class BucketTags(Struct):
    """The tags of the bucket itself."""

    tags: Annotated[dict[str, Annotated[str, about(maxLength=MAX_VALUE_LENGTH)]], _TAGS]


async def _tags(wanted: BucketTags, _: Change) -> bytes:
    return json.dumps(check_tags(wanted.tags, TAGS_MOST, "a bucket") or {}).encode()


TAGGING: Final = Setting[BucketTags](
    name="tagging", type=BucketTags, place=InRegister("tagging"),
    check=_tags, load=lambda stored: BucketTags(json.loads(stored)),
    summary=lambda new, _: f"set to {counted(len(new.tags), 'tag')}",
    get=Action.GetBucketTagging, put=Action.PutBucketTagging, delete=Action.PutBucketTagging,
    missing=Missing(code="NoSuchTagSet", what="tags"),
)  # fmt: skip

# --- only on the S3 port: ACL and object ownership


async def _acl(wanted: str, change: Change) -> str:
    await need_grantable(change.bucket.name, opened_by_acl(wanted))
    return wanted


ACL: Final = Setting[str](
    name="acl", type=None, place=InRights(heads.ACL),
    check=_acl, load=lambda acl: acl or "private",  # `peer.gateway.s3.subresources.acls` checks it like that of an object
    get=Action.GetBucketAcl, put=Action.PutBucketAcl, summary=lambda acl, _: f"set to {acl}",
)  # fmt: skip


async def _ownership(wanted: str, change: Change) -> str:
    if wanted == rights.ENFORCED and await ACL.place.read(change.objects, change.bucket):
        raise Invalid(
            "bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting",
            code="InvalidBucketAclWithObjectOwnership",
        )
    return wanted


OWNERSHIP: Final = Setting[str](
    name="ownership", type=None, place=InRights(rights.OWNERSHIP), check=_ownership, load=str,
    summary=lambda ownership, _: f"set to {ownership}",
    get=Action.GetBucketOwnershipControls, put=Action.PutBucketOwnershipControls,
    delete=Action.PutBucketOwnershipControls,
    missing=Missing(code="OwnershipControlsNotFoundError", what="object ownership"),
)  # fmt: skip

# --- only as fields of the API's bucket: title and limits

TITLE_CHARACTERS: Final = 100


def checked_title(given: str) -> str:
    """Return a title without spaces at its ends. Raises Invalid."""
    if not is_one_line(given) or len(given) > TITLE_CHARACTERS:
        raise invalid_argument(
            f"a title is one line of up to {TITLE_CHARACTERS} characters, without control characters"
        )
    return given.strip()


async def _title(wanted: str, _: Change) -> str | None:
    return checked_title(wanted) or None


TITLE: Final = Setting[str](
    name="title", type=None, place=InRecord("title", obeyed=False),
    check=_title, load=lambda title: title or "", get=Action.DescribeBucket, put=Action.PutBucketTitle,
    summary=lambda new, _: "set" if new.strip() else "removed",
)  # fmt: skip


async def _limits(wanted: Limits, _: Change) -> list[int] | None:
    return None if wanted == UNLIMITED else list(wanted)


LIMITS: Final = Setting[Limits](
    name="limits", type=None, place=InRecord(heads.LIMITS),
    check=_limits, load=lambda stored: Limits(*stored or UNLIMITED), get=Action.DescribeBucket, put=Action.ManageBucket,
    summary=lambda new, _: f"set to {quota_words(new)}",
)  # fmt: skip

SETTINGS: Final[Sequence[Setting[Any]]] = (
    VERSIONING, LOCK, ENCRYPTION, LIFECYCLE, NOTIFICATIONS, POLICY, CORS, WEBSITE, BLOCK, TAGGING, ACL, OWNERSHIP, TITLE,
    LIMITS, SSE_C, COMPRESSION,
)  # fmt: skip
