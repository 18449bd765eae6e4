"""MKCOL, DELETE, COPY and MOVE: the methods that change which names exist."""

from contextlib import suppress
from dataclasses import replace

from aiohttp import web

from atoll.errors import AtollError, Conflict, Denied, Invalid, invalid_argument
from peer.gateway.api.context import Call
from peer.gateway.dav import failures, folders, placeholders, saving, visible
from peer.gateway.dav.dates import Unmodified, conditions_of
from peer.gateway.dav.documents import read_short_body
from peer.gateway.dav.files import FOLDER_METHODS
from peer.gateway.dav.folders import VACANT, Folder
from peer.gateway.dav.guard import Guard
from peer.gateway.dav.moves import FolderMove, refuse_if_half_moved
from peer.gateway.dav.places import Entry, Place, destination, find, missing, need_parent, spare_twins
from peer.gateway.dav.removals import Kept, leaving
from peer.gateway.dav.spellings import Spellings
from peer.gateway.http.errors import MethodNotAllowed
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.objects.conditions import Conditions
from peer.objects.copies import Changes
from peer.objects.encryption.customer import STORED
from peer.objects.heads import Head
from peer.objects.saves import sets_aside
from peer.services.moves.files import FileMove
from peer.services.moves.records import shared_name


async def mkcol(call: Call, place: Place) -> web.Response:
    call.subject = place.bucket, place.prefix, None
    if call.request.content_length or await read_short_body(call):  # a chunked body may be empty
        raise Invalid("MKCOL takes no body; send none", code="UnsupportedMediaType", status=415)
    if await find(call, replace(place, slash=False)):
        raise MethodNotAllowed(call.method, FOLDER_METHODS)
    _refuse_drive(place)
    await call.need(Action.PutObject, place.bucket, place.prefix)
    await need_parent(call, place)
    _check_conditions(call, None)
    await (await Guard.of(call, place)).check_locks(place)
    try:
        await folders.create(call, place)
    except Conflict as error:
        if error.retry:
            raise
        raise MethodNotAllowed(call.method, FOLDER_METHODS) from None
    return web.Response(status=201)


async def delete(call: Call, place: Place) -> web.Response:
    _refuse_drive(place)
    entry = await _existing(call, place, Action.DeleteObject)
    if entry.is_folder:
        _choice(call, "Depth", "infinity")
    guard = await Guard.of(call, place)
    await _check_removal(call, guard, entry)
    await failures.refuse_cleanup(call)
    await Spellings(call).refuse_if_seen_twice(place.bucket, place.prefix)
    await spare_twins(call, place, entry)
    await _remove(call, guard, entry, conditions_of(call))
    await folders.keep_parent(call, place)
    return web.Response(status=204)


async def copy_or_move(call: Call, place: Place) -> web.Response:
    """A file and a folder can have one name. So a target of the other kind is deleted last, and stays after a refusal."""
    target, moves = await destination(call), call.method == "MOVE"
    call.source, call.subject = (place.bucket, place.key, None), (target.bucket, target.key, None)
    overwrite = _choice(call, "Overwrite", "T", "F") == "T"
    _refuse_drive(place)
    _refuse_drive(target)
    if shared_name((end.bucket.encode(), end.prefix) for end in (place, target)) is not None:
        raise Denied(
            "source and destination are the same, or one lies in the other; choose another destination"
        )
    move = FolderMove(call, place, target)
    if moves and await _finish_earlier_move(call, move, place, target):
        return web.Response(status=201)
    source = await _existing(call, place, Action.GetObject)
    old = await _replaced(call, source, target, overwrite)
    guard = await Guard.of(call, place)
    if moves:
        await call.need(Action.DeleteObject, place.bucket, source.place.name)
        await guard.check_locks(place, removes=True)
        await spare_twins(call, place, source)
    target = replace(target, slash=source.is_folder)  # what is written, however it was spelled
    await guard.check_locks(target, removes=source.is_folder)
    if other_kind := old if old and old.is_folder != source.is_folder else None:
        await _check_removal(call, guard, other_kind)
        await spare_twins(call, target, other_kind)
    if source.is_folder:
        await _carry_folder(call, guard, place, target, move, overwrite)
    else:
        await _carry_file(call, guard, place, target, old, overwrite and not other_kind)
    if other_kind:
        await _remove(call, guard, other_kind, Conditions(judged=other_kind.head))
    if moves:
        await guard.release(place)
        if place.parent != target.parent:
            await folders.keep_parent(call, place)
    return web.Response(status=204 if old else 201)


async def _finish_earlier_move(call: Call, move: FolderMove, source: Place, target: Place) -> bool:
    """Return whether an earlier request, which got no answer, has moved this folder. If so, clean up after it."""
    entry = await find(call, source)
    if (entry and not entry.is_folder) or not await move.join() or await find(call, source):
        return False
    if not (moved := await find(call, target)) or not moved.is_folder:
        return False
    with suppress(AtollError):  # the move is done; locks that stay will expire
        guard = await Guard.of(call, source)
        await guard.check_locks(left := replace(source, slash=True), removes=True)
        await guard.release(left)
    await folders.keep_parent(call, source)
    await move.forget()
    return True


async def _replaced(call: Call, source: Entry, target: Place, overwrite: bool) -> Entry | None:
    """What is at the destination, preferably of the source's kind. Raises if the source may not go there."""
    name = source.place.bucket, source.place.name
    to_key = target.prefix if source.is_folder else target.key
    await call.need(Action.PutObject, target.bucket, to_key, params=Params(source=name, tags_later=True))
    old = await find(call, replace(target, slash=True)) if source.is_folder or target.slash else None
    if (old := old or await find(call, replace(target, slash=False))) is None:
        await need_parent(call, target)
    elif not overwrite:
        raise Conflict(f"{target.key.decode()[-80:]!r} exists already; choose another name, or replace it")
    elif source.is_folder and _came_from(old.head, source.place):
        raise missing(source.place)  # the repeated move of a file has found a folder of the same name
    return old


def _came_from(head: Head | None, place: Place) -> bool:
    return bool(head and head.origin and head.origin.former[0][:2] == (place.bucket, place.key))


async def _carry_folder(
    call: Call, guard: Guard, source: Place, target: Place, move: FolderMove, overwrite: bool
) -> None:
    if call.method == "MOVE":
        _choice(call, "Depth", "infinity")
        await move.run(guard, replace=overwrite)
        await move.forget()
    elif _choice(call, "Depth", "infinity", "0") == "0":
        await folders.create(call, target, None if overwrite else VACANT)
    else:
        await Folder(call, guard, source).copy(target, replace=overwrite)


async def _carry_file(
    call: Call, guard: Guard, source: Place, target: Place, replaced: Entry | None, overwrite: bool
) -> None:
    reading = await call.need(Action.GetObject, source.bucket, source.key)
    found = await reading.objects.find(source.bucket, source.key, customer=STORED)
    wanted = guard.conditions(source, conditions_of(call))
    if wanted and (refusal := wanted.refusal(found.head)):
        raise refusal
    writing = await folders.permit_copy(call, reading, found.head, target.bucket, target.key)
    conditions = await writing.guarded(guard.conditions(target, None if overwrite else VACANT))
    if replaced and replaced.is_folder:
        await Folder(call, guard, replaced.place).need_no_files()
    old = replaced.head if replaced else None
    conditions = guard.check_unchanged(target, old, conditions)
    kept = await Kept.at(call, target, old)
    await guard.recheck_locks()
    if call.method == "MOVE":
        allowed = await FileMove.open(call, source.bucket, source.key, target.bucket, target.key)
        aside = source.bucket == target.bucket and sets_aside(source.key, target.key)
        if aside:
            guard.check_unchanged(source, found.head, wanted)
        async with leaving(call, source, found.head, None if aside else target):
            await saving.move(allowed, found, conditions, kept, guard.holder_field)
    else:
        changes = Changes(saving.new_type(source.key, target.key), more=kept.into(guard.holder_field))
        await writing.objects.copies.copy(found, target.bucket, target.key, changes, conditions=conditions)
    await kept.end_save(call, target.bucket, target.key)
    if old and placeholders.is_own(call, old):
        await placeholders.drop(call, target.bucket, target.key, old)
    elif old:
        await saving.drop_duplicate(call, writing, old)


async def _check_removal(call: Call, guard: Guard, entry: Entry) -> None:
    await call.need(Action.DeleteObject, entry.place.bucket, entry.place.name)
    await guard.check_locks(entry.place, removes=True)
    if entry.is_folder:
        await refuse_if_half_moved(call, entry.place)
        await Folder(call, guard, entry.place).check_deletion()


async def _remove(call: Call, guard: Guard, entry: Entry, conditions: Conditions | None) -> None:
    place, head = entry
    if head is None:
        await Folder(call, guard, place).delete(files=call.method == "DELETE")
    else:
        permit = await call.need(Action.DeleteObject, place.bucket, place.key)
        conditions = await permit.guarded(guard.conditions(place, conditions))
        conditions = guard.check_unchanged(place, head, conditions)
        async with leaving(call, place, head):
            await permit.objects.delete(place.bucket, place.key, conditions)
        await saving.drop_duplicate(call, permit, head)
    await guard.release(place)


async def _existing(call: Call, place: Place, action: Action) -> Entry:
    """The request's own file or folder, if the gate allows the action and the request's conditions hold."""
    entry = await find(call, place)
    await call.need(action, place.bucket, entry.place.name if entry else place.name)
    if entry is None:
        # Clients take 404 for "deleted", so it must not stand for "hidden".
        if not place.slash:
            await call.need(Action.GetObject, place.bucket, place.key)
        else:
            await call.need(Action.ListBucket, place.bucket, params=visible.listing(place.prefix))
        raise missing(place)
    if entry.is_folder:
        _check_conditions(call, entry)
    return entry


def _check_conditions(call: Call, folder: Entry | None) -> None:
    """A folder has no ETag, so only `*` matches it, and no date of its last change."""
    wanted, tags = conditions_of(call), {"*"} if folder else set()
    if wanted and (isinstance(wanted, Unmodified) or wanted.if_match - tags or wanted.if_none_match & tags):
        raise Conflict("the request's condition does not hold for this folder, so nothing changed")


def _choice(call: Call, header: str, *allowed: str) -> str:
    """The value of a header; by default the first that is allowed."""
    value = call.request.headers.get(header, allowed[0])
    for choice in allowed:
        if choice.lower() == value.lower():
            return choice
    raise invalid_argument(f"{header} must be {' or '.join(allowed)} here, not {value[:80]!r}")


def _refuse_drive(place: Place) -> None:
    if place.is_top:
        raise Denied("WebDAV does not create, copy, rename or delete drives; use the web page")
