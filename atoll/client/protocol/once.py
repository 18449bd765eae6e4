"""Writes that peers cannot recognize when they come again, such as a setting or a deletion by name. No I/O.

ONCE-1  Such a write is never sent again after it may have been applied, because that could undo what another client has
    done since, or make a second thing. The client reads instead: if the write shows, it has succeeded. If it does not
    show, it may have been replaced or be under way, so its outcome is unknown.
"""

from contextlib import suppress
from dataclasses import replace

from atoll.client.protocol.calls import Call, Steps, nothing
from atoll.client.protocol.peers import PeerBook
from atoll.client.protocol.wire import Repeat, Request, parse_json
from atoll.errors import AtollError, Invalid, UnknownOutcome


def once[T](call: Call[T], book: PeerBook) -> Steps[T]:
    """The steps of a call with Repeat.ONCE."""
    what, peer = call.request.what, None
    if len(book.urls()) > 1:
        # The write cannot move on from a peer that hangs, so a request that can finds one that answers.
        with suppress(Invalid):
            yield Call(Request("GET", "/health", what, Repeat.FREELY), nothing)
        peer = book.answered_last
    try:
        result: T = yield replace(call, request=replace(call.request, repeat=Repeat.NEVER, peer=peer))
    except UnknownOutcome:
        if call.trace is not None:
            with suppress(AtollError):
                look = Request("GET", call.trace.path, what, Repeat.FREELY)
                status, headers, body = yield Call(look, lambda *answer: answer, ok=(200, 404))
                if call.trace.shows(parse_json(body, what) if status == 200 else None):
                    return call.parse(status, headers, body)
        raise
    return result
