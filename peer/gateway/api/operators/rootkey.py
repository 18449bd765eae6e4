"""/v1/root-key: replaces the root key, or switches it off.

ROOT-1  The key is part of the epoch, so a peer refuses the former one as soon as it has the new epoch. A peer that lacks
    it still accepts that key, but cannot change the key on its behalf: a change applies only to the key that the peer knew
    when it checked the sender.
"""

import secrets
from typing import Annotated, Final

from msgspec import Struct

from atoll.errors import AtollError, Conflict, invalid_argument
from peer.base.shapes import about
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.operators.admin import noted
from peer.identity.access.actions import Action
from peer.identity.accounts.keys import ID, MAX_SECRET, MIN_SECRET
from peer.identity.accounts.principal import ROOT
from peer.identity.accounts.records import ACTIVE, OPERATOR, ROOT_USER, User
from peer.identity.accounts.service import Accounts
from ring.changes import rekeyed
from ring.epoch import Epoch

_BUSY: Final = "ChangeUnderWay: the ring is being changed. RootKeyChanged: somebody else was first."


class RootKey(Struct):
    access_key: Annotated[str, about(pattern=f"^{ID.pattern}$")]
    secret_key: Annotated[str, about("Printable ASCII.", minLength=MIN_SECRET, maxLength=MAX_SECRET)]


class RootKeyChanged(Struct):
    links_ended: int | None
    """How many share links of the former root key were revoked. If null, some may be left: send the request again."""


@route(
    "PUT /v1/root-key", "change_cluster", Action.Operate, what="the root key",
    errors=[(409, f"KeyTaken: a user has or had this access key. {_BUSY}")],
)  # fmt: skip
async def set_root_key(call: Call, body: RootKey) -> RootKeyChanged:
    """Replace the root key, or switch it on again with a new one.

    The share links and temporary keys of the former root key end. The sender chooses the new key, so that a lost answer
    does not lose it.
    """
    header = call.request.headers.get("Authorization")
    by_machine = call.principal is ROOT and not call.context.accounts.credentials.is_root(header)
    call.audit("root.recover" if by_machine else "root.replace", body.access_key[:128])
    with noted(call, "root_key"):
        epoch, secret = await _authenticated_epoch(call), body.secret_key
        if not ID.fullmatch(body.access_key):
            raise invalid_argument("an access key has 3 to 128 letters, digits and ._+@~-")
        if not (MIN_SECRET <= len(secret) <= MAX_SECRET and all("!" <= char <= "~" for char in secret)):
            raise invalid_argument(
                f"a secret has {MIN_SECRET} to {MAX_SECRET} printable ASCII characters, and no blanks"
            )
        if body.access_key != epoch.root_access_key:
            await call.context.accounts.keys.check_unused(body.access_key)
        return await _replace_key(call, epoch, body.access_key, secret)


@route(
    "DELETE /v1/root-key", "change_cluster", Action.Operate,
    errors=[(409, f"NoOperator: nobody else could operate the cluster. {_BUSY}")],
)  # fmt: skip
async def switch_root_key_off(call: Call) -> RootKeyChanged:
    """Switch the root key off, which ends its share links and temporary keys.

    There must be an active operator without policies, who can sign in or has an unrestricted access key that does not
    expire.
    """
    call.audit("root.off", "root")
    with noted(call, "root_key"):
        epoch = await _authenticated_epoch(call)
        if epoch.root_access_key and not (
            call.principal.session or await _has_operator(call.context.accounts)
        ):
            raise Conflict(
                "the root key stays on: there is no active operator without policies who has a password, single sign-on"
                " or an unlimited key that does not expire; make one with `atoll user create NAME --role operator`",
                code="NoOperator", status=409,
            )  # fmt: skip
        # The unknown secret keeps anything that is derived from it unguessable.
        return await _replace_key(call, epoch, "", secrets.token_hex(20))


async def _authenticated_epoch(call: Call) -> Epoch:
    """Return the current epoch, after checking the credentials again, because the body may have arrived slowly."""
    epoch = call.context.replica.epoch
    await call.context.accounts.credentials.check(call.request.headers.get("Authorization"))
    return epoch


async def _replace_key(call: Call, epoch: Epoch, access_key: str, secret_key: str) -> RootKeyChanged:
    replica = call.context.replica

    def change(base: Epoch) -> Epoch:
        plain = replica.open_root(base)  # equal secrets differ once they are sealed
        wanted = rekeyed(plain, replica.open_root(epoch), access_key, secret_key)
        return base if wanted is plain else wanted

    await replica.change_ring(change)
    links = call.context.accounts.links
    try:
        return RootKeyChanged(await links.revoke_all(ROOT_USER))
    except AtollError:
        return RootKeyChanged(None)


async def _has_operator(accounts: Accounts) -> bool:
    async for user in accounts.tables.users.each():
        if user.role == OPERATOR and user.state == ACTIVE and await _can_authenticate(accounts, user):
            return True
    return False


async def _can_authenticate(accounts: Accounts, user: User) -> bool:
    tenant = await accounts.tenants.get(user.tenant)
    if user.is_limited or tenant is None or tenant.state != ACTIVE:
        return False
    if user.password or user.sso:
        return True
    permanent_keys = [key.id for key in await accounts.keys.of(user.id) if not key.until_us]
    credentials = [await accounts.credentials.of_key(key_id) for key_id in permanent_keys]
    return any(credential is not None and credential.principal.operator for credential in credentials)
