"""The two writes of a rewind (`peer.services.rewind`). Both get a version id also while versioning is suspended, so that
they replace no null version (REWIND-1)."""

import contextlib
from dataclasses import replace

from peer.objects import fields
from peer.objects.commit import HeadChange
from peer.objects.conditions import Conditions
from peer.objects.copies import Changes, Copies
from peer.objects.fields import By
from peer.objects.heads import Found
from peer.objects.writes import Writes


class Rewinding:
    """See `fields.PAIRED` for the `paired` arguments."""

    def __init__(self, writes: Writes, copies: Copies) -> None:
        self._writes = writes
        self._copies = copies

    async def restore(
        self, source: Found, bucket: str, key: bytes, conditions: Conditions, paired: tuple[str, bytes] | None
    ) -> None:
        """Make a copy of a version current."""

        async def last(change: HeadChange) -> HeadChange:
            head = change.head
            assert head is not None
            if paired is not None:
                head = head._replace(more=fields.PAIRED.into(head.more, (head.modified_us, *paired)))
            return replace(change, head=head, with_id=True)

        await self._copies.commit(
            source, bucket, key, Changes(by=By.REWIND), conditions, gains="rewind", last=last
        )

    async def hide(
        self,
        bucket: str,
        key: bytes,
        conditions: Conditions,
        batch: str,
        paired: tuple[str, bytes] | None,
        *,
        passed: bool = False,
    ) -> None:
        """Add a delete marker. The bucket must be versioned."""
        change = HeadChange(None, None, conditions, batch=batch, passed=passed, paired=paired, with_id=True)
        with contextlib.ExitStack() as attempts:
            await self._writes.commit(bucket, key, change, attempts)
