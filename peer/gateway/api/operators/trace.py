"""POST /v1/trace: the requests and refusals that all peers keep (`peer.gateway.http.trace`), merged. For operators.

The client's cursor holds its position at each peer, so any peer can answer the next call. The cursor is signed for one
sender and one filter: otherwise an operator could make one up, and trace without an entry in the audit log.
"""

import hmac
import json
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta, Struct

from atoll.errors import invalid_argument
from peer.base.reports.records import Failure
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.http.accounting import STREAMS
from peer.gateway.http.trace import ROUTE, Source, latest_of_each
from peer.health.status.members import in_order
from peer.identity.access.actions import Action
from peer.replication.messages import Trace, TraceOk
from peer.replication.quorum import Poll

ASK_S: Final = 1.0
LINES: Final = 1500
"""The lines of one answer, which the peers share. Each may send at least MIN_SHARE."""
MIN_SHARE: Final = 20
MAX_PAST: Final = 100

Name = Annotated[str, Meta(max_length=256)]


class TraceQuery(Struct, forbid_unknown_fields=True):
    errors: bool = False
    """Only refusals, beginning with the latest ones. Everyday answers, such as that for a missing object, do not count."""
    bucket: Name = ""
    """Only requests for this bucket, and copies from it."""
    user: Name = ""
    """Only requests of this user, or with one of this user's access keys or links."""
    key: Name = ""
    """Only requests with this access key."""
    after: str = ""
    """The `next` of the previous answer. Leave it out to start a trace."""


class TracePage(Struct):
    requests: list[dict[str, Any]]
    """Lines with the fields of the access log, the oldest first."""
    dropped: int
    """How many lines came too fast to be kept. Not all of them need have matched the filters."""
    interrupted: list[str]
    """The peers that may lack lines, because they have restarted or were not asked in time."""
    failed: list[Failure]
    """The peers whose lines are missing, and why."""
    next: str
    """Send this as `after`, with the same filters, to any peer."""


class _Position(NamedTuple):
    series: str = ""
    number: int = 0


@route(ROUTE, STREAMS, Action.Operate, secret=True)
async def trace(call: Call, body: TraceQuery) -> TracePage:
    """Show the requests that all peers have answered since the previous call.

    Call this a few times a second. Peers always keep their latest refusals in memory, but other requests only until 15 s
    after the last call. So the first answer has no requests, unless you ask for `errors`. The start of a trace is audited.
    """
    positions = _positions_in(call, body)
    if not body.after:
        call.audit("trace.start", _in_words(body))
    replies, failed = await _ask_peers(call, body, positions)
    lines = [json.loads(line) for reply in replies.values() for line in reply.lines]
    lines.sort(key=lambda line: line["time"])
    if not body.after:
        lines = latest_of_each(lines, Source.of, MAX_PAST)
    names = {member.id: member.name for member in in_order(call.context.replica.epoch.members)}
    interrupted = [
        name
        for member, name in names.items()
        if member in replies and member in positions and replies[member].series != positions[member].series
    ]
    positions |= {member: _Position(reply.series, reply.newest) for member, reply in replies.items()}
    cursor = ",".join(
        f"{member}.{at.series}.{at.number}" for member, at in positions.items() if member in names
    )
    return TracePage(
        lines,
        sum(reply.dropped for reply in replies.values()),
        interrupted,
        [{"node": name, "message": failed[member]} for member, name in names.items() if member in failed],
        f"{cursor}~{_signature(call, body, cursor)}",
    )


async def _ask_peers(
    call: Call, query: TraceQuery, positions: dict[str, _Position]
) -> tuple[dict[str, TraceOk], dict[str, str]]:
    """Return the replies, and the reason for each member that gave none, both by id."""
    replica = call.context.replica
    send, members = replica.preference.patient(replica.send), [member.id for member in replica.epoch.members]
    share = max(MIN_SHARE, LINES // len(members))
    polls = {}
    for member in filter(call.context.cluster.is_living, members):
        series, number = positions.get(member, _Position())
        message = Trace(0, query.errors, series, number, share, query.bucket, query.user, query.key)
        poll = Poll(replica.env, send, message, [member], ASK_S)
        polls[member] = poll, poll.run()
    replies: dict[str, TraceOk] = {}
    failed = dict.fromkeys(members, "it does not answer")
    for member, (poll, finished) in polls.items():
        if await finished:
            replies.update(poll.oks)
            del failed[member]
        elif poll.refusals or any(error.code == "NotImplemented" for _, error in poll.silent):
            failed[member] = "its version cannot trace; upgrade it"
    return replies, failed


def _signature(call: Call, query: TraceQuery, cursor: str) -> str:
    signed = json.dumps([call.principal.name, query.errors, query.bucket, query.user, query.key, cursor])
    return call.context.accounts.sealer.lasting_mark(signed, b"trace")[:16].hex()


def _positions_in(call: Call, query: TraceQuery) -> dict[str, _Position]:
    if not query.after:
        return {}
    cursor, _, signature = query.after.rpartition("~")
    if not (signature.isascii() and hmac.compare_digest(signature, _signature(call, query, cursor))):
        raise invalid_argument("after is not from your trace with these filters; leave it out to start again")
    parts = (position.split(".") for position in cursor.split(",") if position)
    return {member: _Position(series, int(number)) for member, series, number in parts}


def _in_words(query: TraceQuery) -> str:
    """For the audit log. It does not name the access key, in whose place somebody may have pasted a secret."""
    words = ["refusals" if query.errors else "requests"]
    if query.bucket:
        words.append(f"in the bucket {query.bucket}")
    if query.user:
        words.append(f"of the user {query.user}")
    if query.key:
        words.append("with one access key")
    return " ".join(words)
