"""/v1/dev: failures on purpose, in clusters that `atoll dev` runs. For operators.

DEV-1  Operators can bring peers back after they have stopped a majority, although no peer can check a session then. They
    get a ticket of the running `atoll dev` beforehand, and only `atoll dev` checks it.
"""

from __future__ import annotations

from typing import Final

from aiohttp import web

from peer.accounts.principal import Principal
from peer.api.arguments import Fields, read_json
from peer.api.context import Call
from peer.base.times import iso_time
from peer.console.lab import VERBS
from peer.errors import Conflict, Denied, NotFound
from peer.objects.callers import NOBODY
from peer.status.journal import ADMIN, WARNING

TICKET: Final = "x-atoll-dev"
"""The header for the ticket, which is sent instead of credentials. It is valid only for these routes."""


async def holder(call: Call, ticket: str) -> Principal:
    """Return an anonymous operator as the sender of a request with a ticket. Raises Denied for a wrong ticket, NotFound
    if `atoll dev` did not start this peer, and Unavailable if it does not answer."""
    try:
        await call.context.lab.ask({"verb": "check", "ticket": ticket})
    except Conflict as error:
        raise Denied(str(error), code="InvalidCredentials") from None
    return Principal(NOBODY, "an operator", operator=True)


async def show(call: Call) -> web.StreamResponse:
    """Answer with the faults injected into each peer, and the ticket (DEV-1). Outside of `atoll dev`, both are
    empty."""
    call.only()
    lab = call.context.lab
    told = await lab.ask({"verb": "show"}) if lab.exists else {"peers": [], "ticket": ""}
    time = iso_time(call.context.replica.env.wall_us())
    return web.json_response({"dev": lab.exists, "time": time, **told}, headers={"Cache-Control": "no-store"})


async def act(call: Call, verb: str) -> web.StreamResponse:
    """Have `atoll dev` inject a fault, undo faults or add a peer (VERBS), and note that in the journal. A retry with
    the same `x-atoll-operation` does not repeat the action."""
    call.only()
    if verb not in VERBS:
        raise NotFound(f"there is no {verb[:20]!r}; use one of {', '.join(VERBS)}", code="NoSuchPath")
    asked = Fields(await read_json(call), "the body")
    peer = "" if verb in ("add", "reset") else asked.need("peer")
    asked.end()
    operation = call.request.headers.get("x-atoll-operation", "")[:64]
    told = await call.context.lab.ask({"verb": verb, "peer": peer, "operation": operation})
    message = f"{told['said']}, at the request of {call.principal.name}"
    call.context.journal.note(WARNING, ADMIN, f"dev_{verb}", message)
    return web.json_response({"said": told["said"]})
