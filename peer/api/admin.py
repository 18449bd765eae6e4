"""Changes of the ring, and commands to background workers, for operators. Each is noted in the journal."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager

from aiohttp import web

from peer.api.arguments import read_json, truth
from peer.api.context import Call
from peer.errors import AtollError, Invalid, Unavailable
from peer.http.urls import decode_name
from peer.status.journal import ADMIN, INFO, WARNING


async def change_node(call: Call, name: str, action: str) -> web.StreamResponse:
    """POST /v1/cluster/nodes/{node}/{action}: drain, undrain or remove a node, or set its capacity or zone; a dry run
    with `plan=true`. The answer does not wait for data to move."""
    plan = _plan(call)
    ring = call.context.ring
    wanted = await read_json(call)
    with _noted(call, action, plan):
        if action == "set":
            return web.json_response(await ring.change_member(name, wanted, plan=plan))
        if wanted:
            raise Invalid(f"{action} takes no body", code="InvalidArgument")
        change = {"drain": ring.drain, "undrain": ring.undrain, "remove": ring.remove}[action]
        return web.json_response(await change(name, plan=plan))


async def set_replicas(call: Call) -> web.StreamResponse:
    """Change the number of copies that the cluster keeps; a dry run with `plan=true`. The answer does not wait for data
    to move."""
    plan = _plan(call)
    wanted = await read_json(call)
    with _noted(call, "replicas", plan):
        return web.json_response(await call.context.ring.set_replicas(wanted, plan=plan))


async def upgrade(call: Call) -> web.StreamResponse:
    """Raise the ring's format level to the highest that this peer reads, which cannot be undone; a dry run with
    `plan=true`. It is refused unless every member is known to read that level."""
    plan = _plan(call)
    with _noted(call, "upgrade", plan):
        return web.json_response(await call.context.ring.upgrade(plan=plan))


async def abort(call: Call) -> web.StreamResponse:
    """Give up the change of the ring that is under way."""
    call.only()
    with _noted(call, "abort"):
        return web.json_response(await call.context.ring.abort())


async def command_workers(call: Call, rest: str) -> web.StreamResponse:
    """Pause, resume, start or throttle a background worker on all members, or on the one in the parameter `node`.
    `rest` is the end of the path, `{worker}/{verb}`, not decoded; the worker `all` stands for every one. The status is
    200 even if members fail: the answer names them."""
    worker, _, verb = rest.partition("/")
    call.only(*(("node", "per_second") if verb == "throttle" else ("node",)))
    value = 0.0
    if verb == "throttle":
        try:
            value = float(call.argument("per_second"))
        except ValueError:
            value = math.nan
        if not 0 <= value < math.inf:
            raise Invalid("per_second is a number of items, 0 for no limit", code="InvalidArgument")
    with _noted(call, verb):
        told = await call.context.workers.command(verb, decode_name(worker), call.query.get("node"), value)
    return web.json_response(told)


def _plan(call: Call) -> bool:
    """Whether the query asks for a dry run (`plan=true`). Raises Invalid for any other parameter."""
    call.only("plan")
    return truth(call, "plan")


@contextmanager
def _noted(call: Call, code: str, plan: bool = False) -> Iterator[None]:
    """Write an operator's request and its result into the journal, and mark it for the audit log (`Call.audit`), unless
    `plan` (a dry run).

    The journal's code is `code` if the block succeeds. An AtollError other than Unavailable appends "_refused". Any
    other exception appends "_unknown", because the change may still take effect. Exceptions are raised again.
    """
    note, path = call.context.journal.note, call.request.raw_path.partition("?")[0][:200]
    asked = f"{call.method} {path} (request {call.id})"
    if not plan:
        call.audit(f"cluster.{code}", path)
    try:
        yield
    except Unavailable as error:
        if not plan:
            note(WARNING, ADMIN, f"{code}_unknown", f"{asked} failed, but may still take effect: {error}")
        raise
    except AtollError as error:
        if not plan:
            note(WARNING, ADMIN, f"{code}_refused", f"{asked} was refused: {error}")
        raise
    except BaseException:
        if not plan:
            note(
                WARNING,
                ADMIN,
                f"{code}_unknown",
                f"{asked} was interrupted; it may have been done nevertheless",
            )
        raise
    if not plan:
        note(INFO, ADMIN, code, f"{asked} was done")
