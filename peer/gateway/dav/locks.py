"""LOCK and UNLOCK, and the properties that describe locks.

DAVLOCK-4  Only a sender that may write there takes, renews or ends a lock. One that may only read a file gets a lock that
    is not stored, because Windows hangs without one.
"""

import re
from contextlib import suppress
from itertools import islice
from typing import Final
from uuid import UUID, uuid4
from xml.etree.ElementTree import Element

from aiohttp import web

from atoll.errors import AtollError, Conflict, Denied, Unavailable, invalid_argument
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.gateway.dav import placeholders, visible
from peer.gateway.dav.documents import DAV, document, element, escaped, malformed, read_document
from peer.gateway.dav.guard import Guard, applies, bucket_id, clauses_of, if_failed, is_own, locks_in
from peer.gateway.dav.locktable import MAX_TIMEOUT_S, Lock, LockTable, new_id
from peer.gateway.dav.places import Entry, Place, find, href_of, missing_folder, need_parent
from peer.gateway.dav.removals import Kept
from peer.identity.access.actions import Action
from peer.identity.access.gate import Permit
from peer.objects.names import check_key
from peer.services.moves.records import is_folder

DEFAULT_TIMEOUT_S: Final = 600
CLOCK_WAIT_S: Final = 4.0
MAX_OWNER_BYTES: Final = 1024
MAX_SHOWN: Final = 16
"""Of the shared locks on one file. A listing repeats those of a folder for each entry."""
_KIND: Final = "<D:lockscope><D:{}/></D:lockscope><D:locktype><D:write/></D:locktype>"
SUPPORTED: Final = "".join(
    element(DAV + "lockentry", _KIND.format(scope)) for scope in ("exclusive", "shared")
)


async def lock(call: Call, place: Place) -> web.Response:
    if not place.bucket:
        raise Denied("the list of drives cannot be locked; lock a file or folder in a drive")
    if (info := await read_document(call, "lockinfo")) is None:
        return await _refresh(call, place)
    entry = await find(call, place)
    wanted = await _requested(call, info, entry or Entry(place, None))
    if (permit := await _permit_unless_reader(call, place, wanted.key)) is None:
        return _granted(call, place, wanted)
    guard = await Guard.of(call, place)
    if entry is None:
        check_key(place.key)
        if place.slash:
            raise missing_folder(place)
        await need_parent(call, place)
        await guard.check_locks(place)
    table = LockTable(call.context.replica)
    bucket, _ = await call.context.gate.reach(call.principal, place.bucket, call)
    await table.add(bucket.id, wanted)
    try:
        created = entry is None and await placeholders.create(call, permit, await Kept.at(call, place, None))
    except AtollError:
        with suppress(AtollError):
            await table.remove(bucket.id, [wanted])
        raise
    return _granted(call, place, wanted, 201 if created else 200)


async def _refresh(call: Call, place: Place) -> web.Response:
    tokens = [term.text for clause in clauses_of(call) for term in clause.terms if not term.is_etag]
    if not tokens:
        raise invalid_argument("LOCK needs a body, or the token of the lock to renew in the header If")
    if held := await _held(call, place, tokens):
        await Guard.of(call, place)
        held = held._replace(until_us=await _expiry_us(call))
        if await LockTable(call.context.replica).renew(await bucket_id(call, place.bucket), held):
            return _granted(call, place, held)
    elif await _is_reader(call, place):
        with suppress(ValueError):
            id, user = UUID(tokens[0].rpartition(":")[2]).bytes, call.principal.caller.user
            return _granted(call, place, Lock(id, user, place.key, True, False, "", await _expiry_us(call)))
    raise if_failed()


async def unlock(call: Call, place: Place) -> web.Response:
    if not (token := call.request.headers.get("Lock-Token", "").strip("<> ")):
        raise invalid_argument("UNLOCK needs the header Lock-Token; give the token that LOCK has returned")
    if held := await _held(call, place, [token]):
        await LockTable(call.context.replica).remove(await bucket_id(call, place.bucket), [held])
    elif not await _is_reader(call, place):
        message = "you have no lock with this token here; it may have expired"
        raise Conflict(message, code="lock-token-matches-request-uri", status=409)
    return web.Response(status=204)


# --- who may (DAVLOCK-4)


async def _permit(call: Call, bucket: str, key: bytes) -> Permit:
    """For a folder the gate is asked about a random name in it: the right to its marker alone is not enough."""
    return await call.need(Action.PutObject, bucket, key + uuid4().hex.encode() if is_folder(key) else key)


async def _permit_unless_reader(call: Call, place: Place, key: bytes) -> Permit | None:
    try:
        return await _permit(call, place.bucket, key)
    except Denied:
        if is_folder(key) or not await visible.file_at(call, place.bucket, key):
            raise
        return None


async def _is_reader(call: Call, place: Place) -> bool:
    return await _permit_unless_reader(call, place, place.name) is None


async def _held(call: Call, place: Place, tokens: list[str]) -> Lock | None:
    await visible.drive(call, place.bucket)
    for held in await locks_in(call, place.bucket):
        if is_own(call, held) and applies(held, place) and held.token in tokens:
            await _permit(call, place.bucket, held.key)
            return held
    return None


# --- reading requests


async def _requested(call: Call, info: Element, entry: Entry) -> Lock:
    exclusive, shared = (
        info.find(f"{DAV}lockscope/{DAV}{scope}") is not None for scope in ("exclusive", "shared")
    )
    if exclusive == shared or info.find(f"{DAV}locktype/{DAV}write") is None:
        raise malformed("a lock has the type write, and the scope exclusive or shared")
    if (depth := call.request.headers.get("Depth", "infinity").lower()) not in ("0", "infinity"):
        raise invalid_argument(f"the Depth of a lock is 0 or infinity, not {depth[:80]!r}")
    owner = "".join(map(_content, info.findall(DAV + "owner")))
    if len(owner.encode()) > MAX_OWNER_BYTES:
        raise malformed(f"the owner of a lock may have {MAX_OWNER_BYTES} bytes")
    id = new_id(max(call.context.replica.env.wall_us(), entry.head.arrived_us if entry.head else 0))
    return Lock(
        id,
        call.principal.caller.user,
        entry.place.name,
        exclusive,
        depth != "0",
        owner,
        await _expiry_us(call),
    )


def _content(parent: Element) -> str:
    children = (element(child.tag, _content(child)) + escaped(child.tail or "") for child in parent)
    return escaped(parent.text or "") + "".join(children)


async def _expiry_us(call: Call) -> int:
    wish = re.search(r"second-([0-9]{1,10})|infinite", call.request.headers.get("Timeout", "").lower())
    timeout_s = int(wish[1] or MAX_TIMEOUT_S) if wish else DEFAULT_TIMEOUT_S
    env = call.context.replica.env
    deadline_s = env.now() + CLOCK_WAIT_S
    while not (now_us := env.clocks.cautious_us()):  # DAVLOCK-2
        if env.now() >= deadline_s:
            raise Unavailable("this peer has just started, and has not compared its clock yet; try again")
        await env.sleep(0.1)
    return now_us + max(1, min(timeout_s, MAX_TIMEOUT_S)) * SECOND_US


# --- describing locks


class Discovery:
    """The locks that one listing may show."""

    def __init__(self, call: Call, locks: list[Lock]) -> None:
        self._call = call
        self._by_key: dict[bytes, list[Lock]] = {}
        for held in locks:
            self._by_key.setdefault(held.key, []).append(held)

    @classmethod
    async def of(cls, call: Call, place: Place) -> Discovery:
        return cls(call, await locks_in(call, place.bucket))

    def xml(self, entry: Entry) -> str:
        """The content of `lockdiscovery`."""
        if not self._by_key:
            return ""
        key = entry.place.name
        roots = sorted({b"", key, *(key[: slash.end()] for slash in re.finditer(b"/", key))})
        locks = (held for root in roots for held in self._by_key.get(root, ()) if held.covers(key))
        return "".join(_active(self._call, entry.place, held) for held in islice(locks, MAX_SHOWN))


def _granted(call: Call, place: Place, held: Lock, status: int = 200) -> web.Response:
    xml = element(DAV + "lockdiscovery", _active(call, place, held))
    return document("prop", xml, status, {"Lock-Token": f"<{held.token}>"})


def _active(call: Call, place: Place, held: Lock) -> str:
    left_us = held.until_us - call.context.replica.env.clocks.cautious_us()
    left_s = max(0, min(round(left_us / SECOND_US), MAX_TIMEOUT_S))
    own = is_own(call, held)  # DAVLOCK-3
    parts = {
        "depth": "infinity" if held.deep else "0",
        "owner": held.owner if own else "",
        "timeout": f"Second-{left_s}",
        "locktoken": element(DAV + "href", held.token) if own else "",
        "lockroot": element(DAV + "href", escaped(href_of(call, place.bucket, held.key))),
    }
    xml = "".join(element(DAV + name, content) for name, content in parts.items() if content)
    return element(DAV + "activelock", _KIND.format("exclusive" if held.exclusive else "shared") + xml)
