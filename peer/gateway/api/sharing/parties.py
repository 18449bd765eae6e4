"""Identifies the sender of a request, and a share's creator and recipient."""

from msgspec import UNSET, UnsetType

from peer.gateway.api.context import Call
from peer.gateway.api.sharing.bodies import SharedWith
from peer.identity.access.following import Follower, LinkContext
from peer.identity.accounts.records import ROOT_USER, Link


def link_context(call: Call) -> LinkContext:
    return LinkContext(call.context.gate, call.context.accounts, call.context.replica, call)


def maker_of(call: Call, follower: Follower) -> str | None:
    """The name of the link's creator; None if that is the sender."""
    return None if follower.user is None or follower.link.user == sender_id(call) else follower.user.name


def sender_id(call: Call) -> bytes:
    return call.principal.caller.user or ROOT_USER


async def recipient_of(call: Call, share: Link) -> SharedWith | UnsetType:
    """UNSET for a link, and if the user or group is gone."""
    to = share.to
    if to is None or (name := await call.context.accounts.shares.name_of(to)) is None:
        return UNSET
    return SharedWith(user=name) if to.user else SharedWith(group=name)
