"""The empty files that Finder and Windows store before they send the content.

PLACEHOLDER-1  A version is removed as a placeholder only if WebDAV has stored it empty and without a file time, and the
    same user has replaced it soon after. It stays if it has tags or an object lock, or if a policy forbids its removal.
"""

from contextlib import suppress
from typing import Final

from atoll.errors import AtollError, Conflict
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.gateway.api.data.authors import author_of
from peer.gateway.dav.folders import store_empty
from peer.gateway.dav.mediatypes import shown_type
from peer.gateway.dav.removals import NOTHING, Kept
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.gate import Permit, separate_permits
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.fields import More
from peer.objects.heads import Attributes, Head

NEW_S: Final = 3600
"""Finder may create all files of a copy before it fills the first."""
EMPTIED_S: Final = 60
"""Shorter, because a person may have emptied the file on purpose."""


def mark(*, replaces: bool) -> More | None:
    """The optional fields of a placeholder."""
    return fields.PLACEHOLDER.into(None, EMPTIED_S if replaces else NEW_S)


async def create(call: Call, permit: Permit, kept: Kept = NOTHING) -> bool:
    """Store a placeholder at the key of a permit for PutObject. Return False if there is a file."""
    key = permit.ask.key
    if kept.tags:
        permit = await call.need(Action.PutObject, permit.ask.bucket, key, params=Params(tags=kept.tags))
    try:
        await store_empty(
            permit,
            Attributes(shown_type(key, ""), kept.metadata, kept.tags, kept.into(mark(replaces=False))),
        )
    except Conflict as error:
        if error.retry:
            raise
        return False
    await kept.end_save(call, permit.ask.bucket, key)
    return True


def is_recent(call: Call, head: Head, within_s: int) -> bool:
    """Whether the sender has stored this version within that time."""
    age_us = call.context.replica.env.wall_us() - head.stored_us
    return author_of(head) == call.principal.caller.user and age_us < within_s * SECOND_US


def is_own(call: Call, head: Head) -> bool:
    """Whether the sender may `drop` this version after a write that begins now."""
    life_s = fields.PLACEHOLDER.of(head.more)
    return life_s is not None and not (head.size or head.tags) and is_recent(call, head, life_s)


async def drop(call: Call, bucket: str, key: bytes, head: Head) -> None:
    """Try to remove a replaced placeholder. There is no event: receivers would take the file for deleted."""
    if head.is_null:
        return
    unchanged = Conditions(judged=head, old=True)
    with suppress(AtollError), separate_permits():
        # As in a rename no content is lost, so editors may do it.
        objects = (
            await call.need(Action.DeleteObject, bucket, key, head.version, Params(renames=True))
        ).objects
        await objects.in_bucket(
            bucket, lambda known: objects.history(known, key).remove(head.version, unchanged)
        )
