"""The JSON of lifecycle and notification rules, for the API's description.

`peer.objects.lifecycle.rules` and `peer.objects.notifications` read it themselves, so that an error names the rule. A test
holds both to the same fields.
"""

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
    """The objects to which a lifecycle rule applies. All conditions must hold."""

    prefix: OfKey | UnsetType = UNSET
    tags: Annotated[dict[str, TagValue], about(maxProperties=lifecycle.MAX_TAGS)] | UnsetType = UNSET
    larger_than: Count | UnsetType = UNSET
    """Only objects larger than this many bytes."""
    smaller_than: Count | UnsetType = UNSET
    """Only objects smaller than this many bytes."""


class Expiry(Struct, omit_defaults=True):
    """When current versions expire: some days after they were stored, or from midnight UTC of a date on. In a bucket that
    keeps versions, a delete marker then hides them."""

    days: Days | UnsetType = UNSET
    date: Annotated[str, about(format="date")] | UnsetType = UNSET


class OldExpiry(Struct, omit_defaults=True):
    """When old versions expire: some days after another version replaced them. A number of the newest ones can be kept."""

    days: Days
    keep: Annotated[int, about(minimum=0, maximum=lifecycle.MAX_KEEP)] = 0


class UploadExpiry(Struct):
    """When unfinished uploads in parts expire."""

    days: Days


class LifecycleRule(Struct, omit_defaults=True):
    id: Annotated[str, about(minLength=1, maxLength=lifecycle.MAX_ID_LENGTH)] | UnsetType = UNSET
    """A unique id. By default it is made from the rule's number."""
    enabled: bool = True
    filter: LifecycleFilter | UnsetType = UNSET
    expire: Expiry | UnsetType = UNSET
    expire_old: OldExpiry | UnsetType = UNSET
    expire_markers: bool = False
    """Remove delete markers that no longer hide any version."""
    abort_uploads: UploadExpiry | UnsetType = UNSET


class Lifecycle(Struct):
    """The lifecycle rules, by which the bucket's objects expire.

    Peers apply the rules about once an hour, and nothing expires early. If one rule lets an object expire, no other rule
    keeps it.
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
    """A unique id. By default it is made from the rule's content."""
    prefix: OfKey | UnsetType = UNSET
    """Only objects whose names begin with this text."""
    suffix: OfKey | UnsetType = UNSET
    """Only objects whose names end with this text."""
    service: Annotated[str, about(enum=_SERVICES)] = notifications.QUEUE
    """What S3 clients call the target: `sqs` is a queue, `sns` a topic, and `lambda` a function."""


class Notifications(Struct):
    """The notification rules, which say which changes of objects are sent to which webhook target.

    At most one rule may match a change. An empty list removes all rules. Once a PUT is answered, every change is sent by
    the new rules.
    """

    rules: Annotated[list[NotificationRule], about(maxItems=notifications.MAX_RULES)]
