"""/v1/audit: who changed what in accounts, buckets and the cluster. For operators."""

from typing import Annotated

from msgspec import UNSET, Struct, UnsetType

from peer.base.shapes import Time, about
from peer.base.times import DAY_US, iso_time
from peer.gateway.api.arguments import time_us
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.paging import MAX_PAGE_SIZE, After, Limit, Next, decode_cursor, encode_cursor
from peer.identity.access.actions import Action
from peer.identity.accounts.wording import sentence


class AuditEvent(Struct):
    time: Time
    kind: str
    """The kind of event, as a subject and a verb, such as `session.begin`."""
    who: str
    """Who acted. `(nobody)` stands for a sign-in with a name that has no account."""
    about: str
    """Whom or what the action was about. Other people's entries about shared files name only the bucket."""
    network: str
    """Where the request came from."""
    result: str
    """`ok`, or the error code."""
    text: str
    """The whole event as a sentence, with what was changed. The text is for people, and its wording may change."""
    access_key: str | UnsetType = UNSET
    """The access key that was used."""


class AuditEvents(Struct):
    """A page of the audit log, the oldest first."""

    events: list[AuditEvent]
    next: Next


@route("GET /v1/audit", "view_account", Action.Operate)
async def search_audit(
    call: Call,
    *,
    since: Annotated[
        str | None,
        about("Only entries from this time on, such as 2027-01-31T12:00:00Z. By default a day ago."),
    ] = None,
    until: Annotated[str | None, about("Only entries before this time.")] = None,
    user: Annotated[str, about("Only entries about what this user did, or what was done to this user.")] = "",
    kind: Annotated[str, about("Only entries whose kind begins with this text.")] = "",
    after: After = "",
    limit: Limit = MAX_PAGE_SIZE,
) -> AuditEvents:
    """Search the audit log of sign-ins, failures, and changes to accounts, buckets and the cluster.

    Entries are kept for 400 days.
    """
    now_us = call.context.replica.env.wall_us()
    since_us = now_us - DAY_US if since is None else time_us(since, "the query: since")
    until_us = now_us + DAY_US if until is None else time_us(until, "the query: until")
    page = await call.context.accounts.audit.search(
        since_us, until_us, user, kind, start=decode_cursor(after), limit=limit, reader=call.principal.caller
    )
    events = [
        AuditEvent(
            iso_time(row.time_us),
            row.kind,
            row.who,
            row.about,
            row.network,
            row.result,
            sentence(row.kind, row.who, row.about, row.detail, row.result),
            row.access_key or UNSET,
        )
        for row in page.records
    ]
    return AuditEvents(events, encode_cursor(page.next))
