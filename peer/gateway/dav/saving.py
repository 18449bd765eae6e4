"""Moves of single files, by which programs also save: PUT tmp, MOVE a a~, MOVE tmp a, DELETE a~.

A move is a rename, so the temporary file counts once. But a rename would take the previous content from `a`. So a file
that is **set aside** under a temporary name is copied and deleted.

DAVTREE-4  The copy of a file that was set aside is removed from history only while the original version exists.
"""

from contextlib import suppress
from typing import Final

from atoll.errors import AtollError, Conflict
from peer.base.filetimes import MTIME
from peer.gateway.api.context import Call
from peer.gateway.dav import placeholders
from peer.gateway.dav.mediatypes import type_by_key
from peer.gateway.dav.removals import NOTHING, Kept
from peer.identity.access.gate import Permit
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.copies import Changes
from peer.objects.heads import ENABLED, Found, Head
from peer.objects.renames import metadata_with_time
from peer.objects.saves import sets_aside
from peer.services.moves.files import FileMove

ASIDE_S: Final = 3600
"""A copy that was kept for longer is a file in its own right."""


def new_type(key: bytes, to_key: bytes) -> str | None:
    """The media type of a file that gets another extension; None if it keeps its own."""
    return None if type_by_key(key) == type_by_key(to_key) else type_by_key(to_key)


async def move(
    allowed: FileMove,
    found: Found,
    conditions: Conditions | None,
    kept: Kept = NOTHING,
    mark: fields.More | None = None,
) -> None:
    """`conditions` and `mark` apply to the target. A temporary file takes what is `kept` of the file that it replaces."""
    to, head = allowed.target.ask, found.head
    aside = to.bucket == found.bucket and sets_aside(found.key, to.key)
    aside = aside and (await allowed.source.objects.buckets.find(to.bucket)).versioning == ENABLED
    inherits = (kept.tags or kept.metadata) and sets_aside(to.key, found.key) and not any(Kept.of(head))
    metadata = metadata_with_time(head)
    changes = Changes(
        new_type(found.key, to.key),
        kept.with_time(metadata.get(MTIME)) if inherits else metadata,
        kept.tags if inherits else None,
        more=fields.ASIDE.into(kept.into(mark), (found.key, head.version) if aside else None),
    )
    rename = not (aside or inherits)
    if not (
        await allowed.run(found, conditions, b"", rename=rename, changes=changes, keeps_versions=True)
    ).removed:
        raise Conflict(
            "the file was changed during the move, so both names exist now; compare them",
            code="ChangedMeanwhile",
            status=409,
        )


async def drop_duplicate(call: Call, permit: Permit, head: Head) -> None:
    """Remove a version that this request has deleted or replaced, if its sender has just set it aside (DAVTREE-4)."""
    if (aside := fields.ASIDE.of(head.more)) and placeholders.is_recent(call, head, ASIDE_S):
        with suppress(AtollError):
            original = await permit.objects.find(permit.ask.bucket, aside[0], version=aside[1], inline=False)
            if (original.head.etag, original.head.tags) == (head.etag, head.tags):
                await placeholders.drop(call, permit.ask.bucket, permit.ask.key, head)
