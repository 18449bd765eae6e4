"""Authorizes and moves one file, for a single request or as part of a move."""

from collections.abc import Awaitable
from functools import partial
from typing import NamedTuple, Protocol

from peer.identity.access.actions import Action
from peer.identity.access.facts import NO_PARAMS, Params
from peer.identity.access.gate import Permit
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.copies import UNCHANGED, Changes, Moved
from peer.objects.encryption.blocking import refuse_if_blocked
from peer.objects.heads import ENABLED, NEVER, Found
from peer.objects.lifecycle.rules import SETTING, Lifecycle
from peer.objects.renames import metadata_with_time


class Asker(Protocol):
    def need(
        self,
        action: Action,
        bucket: str,
        key: bytes = b"",
        version: str | None = None,
        params: Params = NO_PARAMS,
    ) -> Awaitable[Permit]: ...


class FileMove(NamedTuple):
    """A move that has passed the checks that depend only on the names."""

    asker: Asker
    source: Permit
    target: Permit

    @staticmethod
    async def open(asker: Asker, bucket: str, key: bytes, to_bucket: str, to_key: bytes) -> FileMove:
        source = await asker.need(Action.GetObject, bucket, key)
        await asker.need(Action.DeleteObject, bucket, key)
        params = Params(source=(bucket, key), tags_later=True)
        return FileMove(asker, source, await asker.need(Action.PutObject, to_bucket, to_key, params=params))

    async def run(
        self,
        found: Found,
        conditions: Conditions | None,
        operation: bytes,
        *,
        rename: bool,
        changes: Changes = UNCHANGED,
        keeps_versions: bool = False,
    ) -> Moved:
        """Run the checks that depend on the version, and move it. `conditions` apply to the target. Of `changes`, a rename
        takes only the content type and `more`. `keeps_versions` forbids a rename into a bucket without versions."""
        asker, source, target = self
        bucket, key, to_bucket, to_key = source.ask.bucket, source.ask.key, target.ask.bucket, target.ask.key
        await source.need_tags(found.head)
        stays = keeps_versions and await _leaves_versions(source, target)
        if stays and changes.metadata is None:
            changes = changes._replace(metadata=metadata_with_time(found.head))
        renames = rename and not stays and await _may_rename(source, target)
        if renames and (await source.objects.buckets.find(bucket, cached=True)).versioning != NEVER:
            await asker.need(Action.DeleteObject, bucket, key, found.head.version, Params(renames=True))
        params = Params(source=(bucket, key), tags=changes.tags or found.head.tags or {}, copied=found.head)
        target = await asker.need(Action.PutObject, to_bucket, to_key, params=params)
        if found.head.needs_key and to_bucket != bucket:
            refuse_if_blocked(await target.objects.buckets.find(to_bucket))
        deletes = stays or not source.own or fields.ASIDE.of(changes.more) is not None
        plain = partial(target.objects.copies.move, changes=changes, deletes=deletes)
        renaming = partial(
            target.objects.renames.rename, content_type=changes.content_type, more=changes.more
        )
        move = renaming if renames else plain
        conditions = await target.guarded(conditions)
        if found.head.is_implied:  # no client has stored this marker, so it is no obstacle to a merge
            conditions = target.guard(Conditions(size=0))
        return await move(found, to_bucket, to_key, conditions=conditions, operation=operation)


async def _leaves_versions(source: Permit, target: Permit) -> bool:
    if source.ask.bucket == target.ask.bucket:
        return False
    old, new = [await end.objects.buckets.find(end.ask.bucket) for end in (source, target)]
    return old.versioning != NEVER and new.versioning != ENABLED


async def _may_rename(source: Permit, target: Permit) -> bool:
    """A rename removes the version from the source, and keeps charging it to the same user. So the editor of a share may
    rename only within the bucket, and not to a name where further lifecycle rules would remove the version (PEOPLE-4)."""
    if source.own and target.own:
        return True
    if source.bucket is None or source.ask.bucket != target.ask.bucket:
        return False
    content = await source.objects.settings.of(source.bucket, SETTING)
    rules = () if content is None else Lifecycle.decode(content).rules
    return all(rule.covers(source.ask.key) for rule in rules if rule.covers(target.ask.key))
