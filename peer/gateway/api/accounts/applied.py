"""/v1/applied: records which entries of `atoll apply` files were applied. For operators."""

from typing import Annotated, Final

from msgspec import Meta, Struct

from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.identity.access.actions import Action
from peer.identity.accounts.applied import MAX_ENTRIES

MAX_BODY_BYTES: Final = 1 << 20


class AppliedFile(Struct):
    file: str
    """A digest of the whole file."""
    entries: Annotated[dict[str, str], Meta(max_length=MAX_ENTRIES)]
    """Maps the names of some entries of the file to digests of their content."""
    done: bool = False
    """Whether these entries were just applied."""
    newest: bool = False
    """Treat the file as newer than all others, even if it was seen before."""


class DueEntries(Struct):
    """The entries of the file that are still to be applied."""

    due: list[str]
    """The entries whose content differs from the one applied last, unless that came from a newer file."""


@route("POST /v1/applied", "change_account", Action.Operate, what="the file", max_body_bytes=MAX_BODY_BYTES)
async def note_applied(call: Call, body: AppliedFile) -> DueEntries:
    """Record a file of `atoll apply`, so that `atoll serve --apply` applies each of its entries once."""
    applied = call.context.accounts.applied
    return DueEntries(await applied.note(body.file, body.entries, done=body.done, newest=body.newest))
