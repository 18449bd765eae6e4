"""The account of an issuer and subject.

OIDC-3  An account is found by issuer and subject alone. Its name is chosen once, among the free ones, and it gets no e-mail
    address. So no claim leads into another account.
"""

import re
import secrets
import unicodedata
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from atoll.errors import Conflict, Denied, Invalid, NotFound
from peer.identity.accounts.names import check_name
from peer.identity.accounts.providers import LAPSE, LAPSE_FROM, Provider, Rights, lapse_from_us, subject_key
from peer.identity.accounts.records import (
    ACTIVE,
    DISABLED,
    GROUPS,
    NEW,
    POLICIES,
    SSO,
    UNMAPPED,
    Reference,
    User,
    updated,
)
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.tenants import MADE_FOR
from peer.identity.accounts.users import NewUser, with_limits
from peer.objects.callers import ID_BYTES

OWN_TENANT: Final = "own tenant"
"""In `User.more`: the tenant that was made for the user, to which it returns if the rules say so again."""
OVERRULED: Final = "overruled"
"""In `User.more`: the `Rights` that the rules had given when an operator changed them. Sign-ins leave that change alone
while the rules give the same."""
NAME_CHARACTERS: Final = 47


def names_for(wishes: Sequence[str], key: bytes) -> Iterator[str]:
    """Names to try: the first wish that can be made into one, then the same with a part of `key`."""
    name = "user"
    for wish in reversed(wishes):
        plain = unicodedata.normalize("NFKC", wish[:200]).partition("@")[0]
        with suppress(Invalid):
            name = check_name(re.sub(r"[^\w.-]+", "-", plain)[:NAME_CHARACTERS].strip(".-"))
    yield from (name, f"{name}-{key[:2].hex()}", f"{name}-{key[:8].hex()}")
    yield f"user-{key[8:24].hex()}"


def overruled(user: User) -> User:
    """Note what the rules have given, before an operator changes it."""
    more = user.more or {}
    tenant = None if user.tenant == more.get(OWN_TENANT) else user.tenant
    return updated(user, {OVERRULED: more.get(OVERRULED) or [tenant, user.role, list(user.policies)]})


def _is_overruled(user: User, rights: Rights) -> bool:
    return (user.more or {}).get(OVERRULED) == [rights.tenant, rights.role, list(rights.policies)]


class People:
    """Makes and changes the accounts of those who sign in through providers."""

    def __init__(self, accounts: Accounts) -> None:
        self._users = accounts.users
        self._tenants = accounts.tenants
        self._rows = accounts.tables.users
        self._subjects = accounts.providers.subjects

    async def find(self, issuer: str, subject: str) -> User | None:
        return await self._user(await self._subjects.get(subject_key(issuer, subject)))

    async def _user(self, reference: Reference | None) -> User | None:
        return None if reference is None else await self._rows.get(reference.id)

    async def admit(
        self, issuer: str, subject: str, wishes: Sequence[str], rights: Rights, lapse_s: int = 0
    ) -> User:
        """The person's account, new if need be, with these rights. Raises Denied if an operator has disabled it."""
        if rights.tenant is not None and await self._tenants.get(rights.tenant) is None:
            raise Denied(
                "the tenant of the matching rule is gone; set the provider again", code="NoSuchTenant"
            )
        user = await self.find(issuer, subject) or await self._create(issuer, subject, wishes, rights)
        if user.state == NEW:
            user = await self._users.activate(user.id)
        if keeps_rights := _is_overruled(user, rights):
            tenant = user.tenant
        else:
            tenant = await self._own_tenant(user) if rights.tenant is None else rights.tenant

        def judge(now: User) -> User | Denied:
            if now.state == DISABLED and not (now.more or {}).get(UNMAPPED):
                return Denied("an operator has disabled the account", code="AccountDisabled")
            now = updated(now, {"state": ACTIVE, UNMAPPED: False, LAPSE: lapse_s})
            if keeps_rights or _is_overruled(now, rights):
                return now
            fields = {"role": rights.role, "tenant": tenant, POLICIES: rights.policies, OVERRULED: None}
            fields |= {OWN_TENANT: tenant} if rights.tenant is None else {}
            mapped = updated(now, fields)
            # Groups stay in their tenant.
            return mapped if now.tenant == tenant else with_limits(mapped, {GROUPS: ()})

        if judge(user) == user:
            return user
        user = await self._users.change(user.id, judge)
        await self._tenants.check_open(tenant)
        return user

    async def shut_out(self, user: User) -> None:
        """Disable an account that no rule matches any more, until one does."""

        def judge(now: User) -> User:
            if now.state != ACTIVE:
                return now
            return updated(now, {"state": DISABLED, "generation": now.generation + 1, UNMAPPED: True})

        await self._users.change(user.id, judge)

    async def hand_lapse(self, provider: Provider) -> None:
        """Write the provider's `lapse_s` into the records of its people (PROVIDER-2)."""

        def with_lapse(user: User) -> User:
            return updated(user, {LAPSE: provider.lapse_s, LAPSE_FROM: lapse_from_us(user, provider)})

        async for user in self._rows.each():
            if provider.signs_in(user) and with_lapse(user) != user:
                with suppress(NotFound):
                    await self._users.change(user.id, with_lapse)

    async def _create(self, issuer: str, subject: str, wishes: Sequence[str], rights: Rights) -> User:
        """Make a NEW account. If two sign-ins do so at once, the row of the subject decides."""
        key = subject_key(issuer, subject)
        seen = await self._subjects.get(key)
        if (other := await self._user(seen)) is not None:
            return other
        made = await self._named(wishes, key, rights)
        tie = {SSO: [issuer, subject], POLICIES: rights.policies}
        made = await self._users.change(made.id, lambda now: updated(now, tie))
        mine = Reference(made.id)
        stands = await self._subjects.change(key, lambda now: mine if now in (None, seen) else now)
        if stands is None or stands.id == made.id:
            return made
        await self._users.delete(made)
        return await self._users.get(stands.id)

    async def _named(self, wishes: Sequence[str], key: bytes, rights: Rights) -> User:
        # The names that follow from `key` run out if the person's account is deleted again and again (USER-5).
        for name in (*names_for(wishes, key), f"user-{secrets.token_hex(16)}"):
            # With `key` as the operation, a sign-in goes on with the user that an interrupted one has left.
            new = NewUser(name, role=rights.role, tenant=rights.tenant, operation=key)
            with suppress(Conflict):
                return await self._users.create(new, activate=False)
        raise Denied("all names for the account are taken", code="NameTaken")

    async def _own_tenant(self, user: User) -> bytes:
        for id in (user.tenant, (user.more or {}).get(OWN_TENANT)):
            tenant = await self._tenants.get(id) if id else None
            if tenant is not None and (tenant.more or {}).get(MADE_FOR) == user.id:
                return tenant.id
        return (await self._tenants.create_for(user._replace(tenant=secrets.token_bytes(ID_BYTES)))).id
