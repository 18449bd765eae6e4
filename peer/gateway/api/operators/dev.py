"""/v1/dev: fault injection in clusters that `atoll dev` runs. For operators.

DEV-1  Operators can bring peers back after they have stopped a majority, although no peer can check a session then. They
    get a ticket of the running `atoll dev` beforehand, and only `atoll dev` checks it.
"""

from contextlib import suppress
from typing import Annotated, Any, Final

from msgspec import Struct

from atoll.errors import Conflict, Corrupt, Denied, NotFound, UnknownArgument, invalid_argument
from peer.base.shapes import Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.declare import Header, Later, route
from peer.gateway.console.lab import VERBS
from peer.health.status.timeline.journal import ADMIN, WARNING
from peer.identity.access.actions import Action
from peer.identity.accounts.principal import Principal
from peer.objects.callers import NOBODY

TICKET: Final = "x-atoll-dev"
"""The header for the ticket, which is sent instead of credentials. It is valid only for these routes."""
_TICKET: Final = [Header(TICKET, "The ticket from GET /v1/dev, in place of credentials.")]
_HOLDER: Final = b"holder of a ticket"


class DevPeer(Struct):
    name: str
    state: Annotated[str, about(enum=["runs", "dead", "frozen", "cut", "full"])]
    """The state of the peer. `cut` means cut off from the network, and `full` that its disk reports no free space."""
    since: Time


class Dev(Struct):
    """The peers of `atoll dev` and their states. In any other cluster, `dev` is false and there are no peers."""

    dev: bool
    time: Time
    peers: list[DevPeer]
    ticket: str
    """A ticket that replaces credentials at the /v1/dev routes until `atoll dev` ends. Send it as x-atoll-dev. Checking it
    needs no majority of the peers."""


class Victim(Struct):
    peer: str | None = None
    """The name of the peer. Leave it out for `add` and `reset`."""


class Said(Struct):
    """The action is done. Its effects show in the cluster's events."""

    said: str


async def check_ticket(call: Call, ticket: str) -> Principal:
    """Return an operator with the name of the ticket's holder. Raises Denied, NotFound outside of `atoll dev`, or
    Unavailable."""
    secret, _, holder = ticket.partition(".")
    try:
        await call.context.lab.ask({"verb": "check", "ticket": secret})
    except Conflict as error:
        raise Denied(str(error), code="InvalidCredentials") from None
    name = "an operator"
    with suppress(ValueError, Corrupt):  # a new cluster key makes the name unreadable
        name = call.context.accounts.sealer.open_token(bytes.fromhex(holder), _HOLDER).decode()
    return Principal(NOBODY, name, operator=True)


@route(
    "GET /v1/dev", "view_cluster", Action.Operate, headers=_TICKET, secret=True,
    errors=[(404, "NotADevCluster: a ticket was sent to a peer that `atoll dev` did not start.")],
)  # fmt: skip
async def show_dev(call: Call) -> Dev:
    """Show the faults that were caused on purpose, in a cluster that `atoll dev` runs."""
    lab = call.context.lab
    reply: dict[str, Any] = await lab.ask({"verb": "show"}) if lab.exists else {"peers": [], "ticket": ""}
    peers = [DevPeer(peer["name"], peer["state"], peer["since"]) for peer in reply["peers"]]
    holder = call.context.accounts.sealer.seal(call.principal.name.encode(), _HOLDER).hex()
    ticket = f"{reply['ticket']}.{holder}" if lab.exists else ""
    return Dev(lab.exists, iso_time(call.context.replica.env.wall_us()), peers, ticket)


@route(
    "POST /v1/dev/{verb}", "change_cluster", Action.Operate, headers=_TICKET,
    errors=[(409, "NotPossible: that peer does not run, or is in that state already.")],
)  # fmt: skip
async def break_peer(
    call: Call, verb: Annotated[str, about("The action to take.", enum=VERBS)], body: Later[Victim]
) -> Said:
    """Break a peer on purpose, in a cluster that `atoll dev` runs.

    `corrupt` flips bits in what a peer has stored, and `add` starts one more peer. `start` undoes what the other verbs did
    to one peer, and `reset` what they did to all. A retry with the same `x-atoll-operation` does not repeat the action.
    """
    if verb not in VERBS:
        raise NotFound(f"there is no {verb[:20]!r}; use one of {', '.join(VERBS)}", code="NoSuchPath")
    peer = (await body()).peer
    if verb in ("add", "reset") and peer is not None:
        raise UnknownArgument(f"the body: {verb} takes no peer", argument="peer")
    if verb not in ("add", "reset") and peer is None:
        raise invalid_argument("the body: peer is missing")
    if verb in ("add", "start", "reset"):
        call.audit(f"dev.{verb}", peer or "")
    else:  # beforehand, because afterwards this peer or the majority may be gone
        await call.write_audit_row("dev.break", peer or "", verb)
    operation = call.request.headers.get("x-atoll-operation", "")[:64]
    reply = await call.context.lab.ask({"verb": verb, "peer": peer or "", "operation": operation})
    if verb == "add":  # the answer begins with the new peer's name
        call.audit("dev.add", reply["said"].partition(" ")[0])
    message = f"{reply['said']}, at the request of {call.principal.name}"
    call.context.journal.note(WARNING, ADMIN, f"dev_{verb}", message)
    return Said(reply["said"])
