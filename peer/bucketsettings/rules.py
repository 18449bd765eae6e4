"""The JSON of lifecycle and notification rules, for the API's description.

`peer.objects.lifecycle.rules` and `peer.objects.notifications` read it themselves, so that an error names the rule. A test
holds both to the same fields.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Struct, UnsetType

from peer.base.shapes import Count, about
from peer.objects import notifications, tags
from peer.objects.lifecycle import rules as lifecycle
from peer.objects.names import MAX_KEY_BYTES

Days = Annotated[int, about(minimum=1, maximum=lifecycle.MAX_DAYS)]
OfKey = Annotated[str, about(maxLength=MAX_KEY_BYTES)]
TagValue = Annotated[str, about(maxLength=tags.MAX_VALUE_LENGTH)]


class LifecycleFilter(Struct, omit_defaults=True):
    """What the rule is about; all conditions must hold."""

    prefix: OfKey | UnsetType = UNSET
    tags: Annotated[dict[str, TagValue], about(maxProperties=lifecycle.MAX_TAGS)] | UnsetType = UNSET
    larger_than: Count | UnsetType = UNSET
    """Bytes."""
    smaller_than: Count | UnsetType = UNSET
    """Bytes."""


class Expiry(Struct, omit_defaults=True):
    """Current versions: days after they were stored, or from midnight UTC of a date on. In a bucket that keeps versions a
    delete marker hides them."""

    days: Days | UnsetType = UNSET
    date: Annotated[str, about(format="date")] | UnsetType = UNSET


class OldExpiry(Struct, omit_defaults=True):
    """Old versions: days after another one replaced them, except the newest ones to keep."""

    days: Days
    keep: Annotated[int, about(minimum=0, maximum=lifecycle.MAX_KEEP)] = 0


class UploadExpiry(Struct):
    """Uploads in parts that were not completed."""

    days: Days


class LifecycleRule(Struct, omit_defaults=True):
    id: Annotated[str, about(minLength=1, maxLength=lifecycle.MAX_ID_LENGTH)] | UnsetType = UNSET
    """Unique; made from the rule's number if it is left out."""
    enabled: bool = True
    filter: LifecycleFilter | UnsetType = UNSET
    expire: Expiry | UnsetType = UNSET
    expire_old: OldExpiry | UnsetType = UNSET
    expire_markers: bool = False
    """Delete markers that hide no version any more."""
    abort_uploads: UploadExpiry | UnsetType = UNSET


class Lifecycle(Struct):
    """The rules by which objects expire.

    Peers carry them out about once an hour. Nothing expires before its full time. What one rule lets expire, no other one
    keeps.
    """

    rules: Annotated[list[LifecycleRule], about(minItems=1, maxItems=lifecycle.MAX_RULES)]


_EVENT = f"^s3:({'|'.join(family.removeprefix('s3:') for family in notifications.KINDS)}):"
_EVENTS = "; ".join(f"{family}:* or {', '.join(kinds)}" for family, kinds in notifications.KINDS.items())
_SERVICES = (notifications.QUEUE, notifications.TOPIC, notifications.FUNCTION)


class NotificationRule(Struct, omit_defaults=True):
    target: str
    """The name of a target that an operator has allowed."""
    events: Annotated[
        list[Annotated[str, about(pattern=_EVENT)]], about(f"As S3 calls them: {_EVENTS}.", minItems=1)
    ]
    id: Annotated[str, about(minLength=1, maxLength=notifications.MAX_ID_LENGTH)] | UnsetType = UNSET
    """Unique; made from what the rule says if it is left out."""
    prefix: OfKey | UnsetType = UNSET
    """Only keys that begin with it."""
    suffix: OfKey | UnsetType = UNSET
    """Only keys that end with it."""
    service: Annotated[str, about(enum=_SERVICES)] = notifications.QUEUE
    """What clients of S3 call the target: sqs is a queue, sns a topic, lambda a function."""


class Notifications(Struct):
    """Which changes of objects are sent to which target.

    At most one rule fits a change. An empty list removes all. Every change after the answer is sent by the new rules.
    """

    rules: Annotated[list[NotificationRule], about(maxItems=notifications.MAX_RULES)]
