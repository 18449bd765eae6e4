"""GET /v1/events: the events of `peer.health.status.timeline.events`, as server-sent events (WHATWG HTML, section 9.2)."""

import asyncio
from typing import Annotated

from aiohttp import web

from atoll.errors import AtollError, Denied, invalid_argument
from peer.base.reports.records import EVENTS
from peer.base.shapes import about
from peer.gateway.api.context import VIEW, Call
from peer.gateway.api.declare import Answer, route
from peer.gateway.http.accounting import STREAMS
from peer.gateway.http.bodies import Transfer
from peer.health.status.timeline.events import TYPES
from peer.identity.access.actions import Action
from peer.identity.accounts.principal import ROOT

RETRY_MS = 2000
CHECK_INTERVAL_S = 0.8
"""How often the listener's rights are checked. Cached records of accounts are `fresh.TTL_S` old at most, so a stream ends
within 5 s of a revocation."""
CHECK_TIMEOUT_S = 0.3
"""How long a check may delay the stream of a listener that has a view pass."""


class _Listener:
    """The listener of one stream, whose rights are checked repeatedly."""

    def __init__(self, call: Call) -> None:
        self._credentials = call.context.accounts.credentials
        self._principal = call.principal
        self._view = call.request.headers.get(VIEW)
        self._check: asyncio.Task[bool] | None = None
        self._root = self._credentials.root_secret

    async def is_still_authorized(self) -> bool:
        """Whether the listener's rights are unchanged since the stream began.

        If the account cannot be read, a valid view pass decides, since it works without a majority (PASS-3). A listener
        with a pass waits at most CHECK_TIMEOUT_S for the read. The read continues, and a later call returns its result.
        """
        if self._principal is ROOT and self._credentials.root_secret != self._root:
            return False
        if self._check is None:
            self._check = asyncio.ensure_future(self._credentials.has_same_rights(self._principal))
        await asyncio.wait((self._check,), timeout=None if self._view is None else CHECK_TIMEOUT_S)
        if self._check.done():
            check, self._check = self._check, None
            try:
                return check.result()
            except AtollError:
                pass
        try:
            return self._view is not None and self._credentials.of_views(self._view).sees_cluster
        except Denied:
            return False

    def close(self) -> None:
        if self._check is not None:
            self._check.cancel()


@route(
    "GET /v1/events", STREAMS, Action.ViewCluster, id="events",
    answers=[Answer(200, "Events, for as long as the client listens.", media={"text/event-stream": str}, events=EVENTS)],
)  # fmt: skip
async def stream(
    call: Call,
    *,
    types: Annotated[
        str, about(f"Only these, separated by commas: {', '.join(TYPES)}. hello and lost always come.")
    ] = "",
) -> web.StreamResponse:
    """Follow what happens in the cluster, as server-sent events.

    The first event is `hello`, which names the peer whose view this is.

    Three events are sent once for each occurrence: `membership` when gossip brings news of a peer, `epoch` when another
    ring comes into force, and `log` for each entry in a peer's journal, beginning with the newest 200.

    States are sent at the start, and then about once a second if they have changed: `cluster` (as GET /v1/cluster),
    `repair` (as GET /v1/cluster/workers), `ring` (as GET /v1/cluster/ring) and `views` (as GET /v1/cluster/views).
    `cluster` and `repair` come at least every 10 s. `history` has the newest sample of GET /v1/cluster/history, every 10 s.
    `requests` comes once a second, after the others, and confirms that what was sent before it is current.

    The peer sends something every second, so a longer silence means that it is dead or frozen. A client that reads too
    slowly misses occurrences, the oldest first, and the event `lost` says how many. The stream ends when the peer stops or
    the client's rights change; then connect again, to any peer. A peer serves at most 64 such clients.
    """
    selected = [kind for kind in types.split(",") if kind] or TYPES
    if unknown := set(selected).difference(TYPES):
        raise invalid_argument(f"types: {min(unknown)[:40]!r} is none of {', '.join(TYPES)}")
    events, requests = call.context.events, call.context.requests
    subscription = events.subscribe(selected, mails=call.principal.operator)
    now = asyncio.get_running_loop().time
    next_check_s = now() + CHECK_INTERVAL_S
    transfer = Transfer(call.request, call.context.transfers)
    listener = _Listener(call)
    try:
        headers = {
            "Content-Type": "text/event-stream",
            "Cache-Control": "no-store",
            "x-request-id": call.id,
            **call.extra_headers,
        }
        response = web.StreamResponse(headers=headers)
        await response.prepare(call.request)
        piece: bytes | None = f"retry: {RETRY_MS}\n\n".encode() + events.hello()
        while piece is not None:
            await transfer.send(response, piece)
            requests.stream_bytes_out += len(piece)
            piece = await subscription.next()
            if now() >= next_check_s:
                next_check_s = now() + CHECK_INTERVAL_S
                if not await listener.is_still_authorized():
                    break
        await response.write_eof()
        return response
    finally:
        transfer.done()
        listener.close()
        events.leave(subscription)
