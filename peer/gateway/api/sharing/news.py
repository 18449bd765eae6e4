"""/v1/shares/seen: which shares, and which files from guests, a user has not looked at yet.

A *mark* is a hash of a share, or of a link with the number of its files. The user's record lists the marks seen so far.
This needs no clock and no write for each member of a group, and a file that arrives while the user looks stays new.
"""

import hashlib
from collections.abc import Sequence
from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct

from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.sharing.bodies import Share
from peer.identity.access.actions import Action
from peer.identity.accounts.intake import Intake
from peer.identity.accounts.links import id_text
from peer.identity.accounts.records import SEEN, Link, User, updated, value_of

MAX_NEW: Final = 250
"""Only the latest entries of a list can be marked as new."""
MAX_SEEN: Final = 4 * MAX_NEW


class Seen(Struct):
    marks: Annotated[list[str], Meta(max_length=MAX_SEEN)]
    """The values of `new` in your lists of shares. Outdated ones are ignored."""


@route("POST /v1/shares/seen", "change_account", Action.Authenticated, errors=[404])
async def see_shares(call: Call, body: Seen) -> None:
    """Mark new shares, or files that your links have received, as seen. Nobody else is notified."""
    call.principal.need_account()
    accounts, caller = call.context.accounts, call.principal.caller
    links = [*await accounts.shares.to(caller), *await accounts.links.of(caller.user)]
    current = set(_marks(links, caller.user).values())

    def see(user: User) -> User:
        marks = dict.fromkeys([*body.marks, *(value_of(user, SEEN) or ())])
        return updated(user, {SEEN: [mark for mark in marks if mark in current][:MAX_SEEN]})

    await accounts.users.change(caller.user, see)


async def with_news(call: Call, shares: list[Share], links: Sequence[Link]) -> list[Share]:
    """Set `new` in `shares`, which must be sorted newest first."""
    caller = call.principal.caller
    if caller.user and caller.has_record and (marks := _marks(links, caller.user)):
        seen = set(value_of(await call.context.accounts.users.get(caller.user), SEEN) or ())
        for share in [share for share in shares if share.id in marks][:MAX_NEW]:
            share.new = UNSET if marks[share.id] in seen else marks[share.id]
    return shares


def _marks(links: Sequence[Link], user: bytes) -> dict[str, str]:
    marks = {}
    for link in links:
        files = Intake.of(link).files if link.receives else 0
        if files or link.user != user:
            marks[id_text(link)] = hashlib.sha256(b"%b%d" % (link.id, files)).hexdigest()[:10]
    return marks
