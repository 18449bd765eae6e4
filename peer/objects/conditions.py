"""Conditional writes: what If-Match and If-None-Match decide (P3)."""

from dataclasses import dataclass

from atoll.errors import Conflict, Denied, NotFound
from peer.objects import fields
from peer.objects.heads import KEPT, Head


@dataclass(frozen=True, slots=True)
class Conditions:
    """Preconditions of a write. `if_match` and `if_none_match` hold ETags without quotes, or "*".

    `judged`: the version must still equal this head, tags included. `old`: the version must not be the current one.
    `user`: an existing object must have been stored by this user; b"" matches no object.
    """

    if_match: frozenset[str] = frozenset()
    if_none_match: frozenset[str] = frozenset()
    judged: Head | None = None
    old: bool = False
    user: bytes | None = None
    spare: bool = False
    """Like `old`, but a delete marker may be the current version."""
    attempt: bytes = b""
    """The version must have this attempt. Unlike `judged`, this tolerates changed properties."""
    size: int | None = None
    sees_markers: bool = False
    """A delete marker fails `if_match` with Conflict instead of NotFound, as in the deletions of S3."""

    def refusal(self, current: Head | None) -> Conflict | Denied | NotFound | None:
        """Return the error to raise, or None if the conditions hold. `History.remove` checks `old` and `spare`."""
        if self.user is not None and current is not None and fields.USER.of(current.more) != self.user:
            return Denied(
                "the object exists, and the bucket's ACL lets you replace or delete only what you have stored"
            )
        if self.judged is not None:
            if current is None:
                return NotFound("the object was deleted meanwhile", code="NoSuchKey")
            if _kept(current) != _kept(self.judged):
                return Conflict("the object was replaced or changed meanwhile")
        if self.attempt and (current is None or current.attempt != self.attempt):
            return Conflict("the object was replaced or deleted meanwhile")
        if self.size is not None and current is not None and current.size != self.size:
            return Conflict(f"the object has {current.size} bytes, not {self.size}")
        if self.if_match:
            if current is None:
                return NotFound("the object does not exist, so If-Match does not hold", code="NoSuchKey")
            if "*" not in self.if_match and current.etag not in self.if_match:
                return Conflict(
                    f"the object's ETag is {current.etag}, which If-Match does not name"
                ).with_details(Condition="If-Match")
        if self.if_none_match and current is not None and not current.is_implied:
            if "*" in self.if_none_match:
                return Conflict("the object exists already").with_details(Condition="If-None-Match")
            if current.etag in self.if_none_match:
                return Conflict(
                    f"the object's ETag is {current.etag}, which If-None-Match names"
                ).with_details(Condition="If-None-Match")
        return None


def _kept(head: Head) -> Head:
    """Return the head in a form whose comparison ignores whether history has a copy, and whether it is shared."""
    return head._replace(flags=head.flags | KEPT).with_share_id(b"")


def try_again(message: str) -> Conflict:
    """Return a retryable error for a request that lost a race and changed nothing."""
    conflict = Conflict(message, code="OperationAborted", status=409)
    conflict.retry = True
    return conflict


def undecided() -> Conflict:
    conflict = Conflict(
        "other requests keep changing this object, so the condition could not be decided; try again",
        code="ConditionalRequestConflict",
        status=409,
    )
    conflict.retry = True
    return conflict
