"""Finds the shares that the sender of a request has in a bucket, for the gate."""

from collections.abc import Sequence
from typing import Final

from peer.identity.access.facts import Facts
from peer.identity.access.following import LinkContext, received
from peer.identity.access.gate import Gate
from peer.identity.access.shares import Share
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import Grant
from peer.identity.accounts.service import Accounts
from peer.objects.heads import Bucket
from peer.objects.store import Objects
from peer.replication.replica import Replica

REFRESH_S: Final = 2.0
"""How long one request caches its shares. A revocation thus stops long requests, such as a zip download."""
_FULL_ACCESS: Final = (Grant("", "", True, True),)


def gate_with_shares(objects: Objects, replica: Replica, accounts: Accounts) -> Gate:
    async def shares_of(sender: Principal, bucket: Bucket, facts: Facts) -> Sequence[Share]:
        # Links and shares act for their creator without credentials, and must not expose what others shared with that user.
        if sender.caller.tenant == bucket.tenant or not (sender.session or sender.access_key):
            return ()
        now_s, key = replica.env.now(), sender.caller.user + bucket.id
        if key not in facts.received or now_s >= facts.received[key][0] + REFRESH_S:
            shares = await read(sender, bucket, facts)
            facts.received[key] = replica.env.now(), shares
        cached: list[Share] = facts.received[key][1]
        return cached

    async def read(sender: Principal, bucket: Bucket, facts: Facts) -> list[Share]:
        shares = []
        for follower in await received(LinkContext(gate, accounts, replica, facts), sender.caller, bucket):
            link = follower.link
            maker = await accounts.credentials.without_session(link.user, _FULL_ACCESS, link)
            if maker is not None and maker.caller.tenant == bucket.tenant:  # PEOPLE-2
                shares.append(Share(link.key, link.is_prefix, link.edit, maker))
        return shares

    gate = Gate(objects, replica, shares_of)
    return gate
