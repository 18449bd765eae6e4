"""Creates, finds, changes and deletes users. A name or e-mail address belongs to one user, whichever peers are asked.

USER-1  A user's record is written in the state NEW before the name and the address are claimed, and becomes ACTIVE
    afterwards. A new e-mail address is first noted as wanted in the record, then claimed, then set. So if two users want
    one name at once, one of them gets it. The record names the user's own tenant from the beginning, so a user whose
    tenant was never made is in no other tenant.
USER-2  A change that ends sessions (a new password, signing out everywhere) also raises the user's generation. A session
    has the generation of the record that its password was checked against. So a session that begins during such a change
    is void.
USER-3  A user that is NEW for longer than NEW_FOR_S cannot become active any more, and others may take its names SLACK_S
    later. A wanted e-mail address is free again after WANTED_FOR_S. Before a peer takes such a name for another user, it
    changes the record of the former one. So a late activation fails there, even if clocks differ.
USER-4  A user who loses the last policy and group becomes confined. Only a change that names `confined` lifts that.
USER-5  Policies give rights by name. So a deleted user's name is retired, and only an operator who confirms it gives the
    name out again. That holds in every tenant, because users can move. A name is retired before it is free, and checked
    after it is claimed.
"""

import contextlib
import secrets
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from atoll.errors import AtollError, Conflict, Denied, NotFound, invalid_argument
from peer.base.times import SECOND_US
from peer.identity.accounts.finding import Hit, find, unaccented
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.names import Index, check_email, check_name, check_phone, folded
from peer.identity.accounts.principal import ROOT
from peer.identity.accounts.records import (
    ACTIVE,
    CONFINED,
    DISABLED,
    MUST_RESET,
    NARROWING,
    NEW,
    NO_USER,
    OPERATOR,
    ROLES,
    UNCONFIRMED,
    UNMAPPED,
    USER,
    Reference,
    User,
    updated,
    value_of,
)
from peer.identity.accounts.signin.passwords import Hasher, check_password
from peer.identity.accounts.tables import Page, Tables, in_batches
from peer.identity.accounts.tenants import Tenants
from peer.objects.callers import ID_BYTES, OPERATORS
from peer.replication.env import Env

KIND: Final = b"user\0"
NEW_FOR_S: Final = 86_400
SLACK_S: Final = 3_600
"""Others may take the names of a NEW user this much later than NEW_FOR_S, as clocks differ."""
WANTED: Final = "wanted"
"""In `User.more`: the e-mail address that the user is about to get, and since when, in µs."""
WANTED_FOR_S: Final = 600
MADE_BY: Final = "made by"
"""In `User.more`: the id of the request that made the user."""


def check_role(role: str) -> str:
    if role not in ROLES:
        raise invalid_argument(f"the role is {', '.join(ROLES[:-1])} or {ROLES[-1]}, not {role[:80]!r}")
    return role


def need_local(user: User) -> None:
    """Raise Denied for a user of a provider: any other way in would bypass the provider and its rules."""
    if user.sso:
        raise Denied(
            f"{user.name} signs in through a provider, and has no password, link or second factor here; use the provider's",
            code="SingleSignOn",
        )


def with_limits(user: User, fields: Mapping[str, Any]) -> User:
    """The user with these policies, groups or `confined` (USER-4)."""
    changed = updated(user, fields)
    if user.is_limited and not changed.is_limited and CONFINED not in fields:
        return updated(changed, {CONFINED: True})
    return changed


class NewUser(NamedTuple):
    """With None as `tenant`, a user gets a personal tenant, and an operator joins the operators' tenant."""

    name: str
    email: str = ""
    phone: str = ""
    password: str = ""
    role: str = USER
    tenant: bytes | None = None
    operation: bytes = b""
    """A random id of the request. If the request is sent again, through any peer, it creates no second user."""
    fields: Mapping[str, Any] = {}
    """Any other fields, such as `limits` and `policies`."""
    reuse_name: bool = False
    """Whether the name may be that of a deleted user (USER-5)."""


class Users:
    def __init__(self, env: Env, tables: Tables, tenants: Tenants, hasher: Hasher) -> None:
        self._env = env
        self._tables = tables
        self._tenants = tenants
        self._names = Index(tables.names, partial(self._holds, _has_name), KIND)
        self._emails = Index(tables.emails, partial(self._holds, _has_email))
        self.hasher = hasher
        self.fresh = RecordCache(env, tables.users.get)

    # --- finding

    async def get(self, user: bytes) -> User:
        record = await self._tables.users.get(user)
        if record is None:
            raise _no_user("")
        return record

    async def find(self, login: str) -> User:
        user = await self.of_login(login)
        if user is None:
            raise _no_user(login)
        return user

    async def of_login(self, login: str) -> User | None:
        """Look up a name or e-mail address, ignoring case. A miss reads as many rows as a hit, so timing reveals nothing."""
        login = login.strip()
        by_email = "@" in login
        owner = await (self._emails if by_email else self._names).owner(login)
        user = await self._tables.users.get(owner or NO_USER)
        if user is None or folded(user.email if by_email else user.name) != folded(login):
            return None
        return user

    async def page(self, start: bytes = b"", limit: int = 1000) -> Page[User]:
        """One page of all users, in any state, ordered by id."""
        return await self._tables.users.page(b"", start, limit)

    async def search(self, text: str, start: bytes, limit: int) -> Page[User]:
        """One page of the users whose name contains `text`, ordered by name, then of those who match only by address."""
        hits = await find([self._names, self._emails] if text.strip() else [self._names], text, start, limit)
        users = await in_batches(self._tables.users.get, [hit.id for hit in hits.found])
        known = zip(users, hits.found, strict=True)
        return Page([user for user, hit in known if user and self._is_hit(user, hit, text)], hits.next)

    def _is_hit(self, user: User, hit: Hit, text: str) -> bool:
        """Whether an index hit is still valid. An address hit is dropped if the name matches too, to list a user once."""
        if self.is_stale(user):
            return False
        name, wanted = folded(user.name), unaccented(folded(text.strip()))
        return name == hit.name or (folded(user.email) == hit.name and wanted not in unaccented(name))

    # --- creating

    async def create(self, new: NewUser, *, activate: bool = True) -> User:
        """Create a user (USER-1), which stays NEW unless `activate`. Raises Conflict (NameTaken, NameRetired,
        EmailTaken), and NotFound if the given tenant is gone or being deleted. A failed creation is undone as far as
        possible."""
        name, email, phone = check_name(new.name), check_email(new.email), check_phone(new.phone)
        check_role(new.role)
        if folded(name) == folded(ROOT.name):  # the audit log names both alike
            raise Conflict(
                f"the name {name!r} is the root key's; choose another one", code="NameTaken", status=409
            )
        hashed = await self.hasher.hash(check_password(new.password)) if new.password else ""
        has_own = new.tenant is None and new.role != OPERATOR
        tenant = secrets.token_bytes(ID_BYTES) if has_own else new.tenant or OPERATORS
        user = User(
            secrets.token_bytes(ID_BYTES), name, email, phone, hashed, new.role, tenant, self._env.wall_us()
        )
        user = updated(user, {MADE_BY: new.operation, **new.fields})
        await self._tables.users.change(user.id, lambda _: user)
        try:
            await self._reserve_name(user)
            if not new.reuse_name and await self._tables.given.get(KIND + folded(name)) is not None:
                raise Conflict(
                    f"the name {name!r} was a deleted user's; choose another one",
                    code="NameRetired",
                    status=409,
                )
            if email:
                await self._reserve_email(user.id, email)
            if has_own:
                await self._tenants.create_for(user)
            elif new.tenant is not None:
                await self._tenants.check_open(new.tenant)
            return await self._activate(user.id) if activate else user
        except AtollError as error:
            await self._undo(user)
            earlier = await self.of_login(name) if new.operation and error.code == "NameTaken" else None
            if earlier is None or (earlier.more or {}).get(MADE_BY) != new.operation:
                raise
            return await self.activate(earlier.id) if activate else earlier

    async def activate(self, user: bytes) -> User:
        """Make a NEW user ACTIVE; return others unchanged. Raises NotFound if it has been NEW for too long (USER-3)."""
        record = await self.get(user)
        if record.state == NEW and await self._tenants.get(record.tenant) is None:
            await self._tenants.create_for(record)  # its creator died before making the tenant
        return await self._activate(user)

    async def _activate(self, user: bytes) -> User:
        def update(current: User) -> User | AtollError:
            if current.state == NEW and self._env.wall_us() > current.created_us + NEW_FOR_S * SECOND_US:
                return _no_user(current.name)
            return current._replace(state=ACTIVE) if current.state == NEW else current

        return await self.change(user, update)

    def confirmable_s(self, user: User) -> float:
        """Seconds that a user has left to confirm an e-mail address (USER-3); 0 or less if it is too late."""
        passed_us = self._env.wall_us() - user.created_us if user.state == NEW else 0
        return NEW_FOR_S - passed_us / SECOND_US

    def is_stale(self, user: User, now_us: int | None = None) -> bool:
        """Whether a user was not activated in time, so that others may take its names (USER-3)."""
        now_us = self._env.wall_us() if now_us is None else now_us
        return user.state == NEW and now_us > user.created_us + (NEW_FOR_S + SLACK_S) * SECOND_US

    # --- changing

    async def change(self, user: bytes, change: Callable[[User], User | AtollError]) -> User:
        """Like `Table.change`, but raises NotFound. `change` must not alter the name, or the address (see `set_email`)."""

        def update(current: User | None) -> User | AtollError:
            return _no_user("") if current is None else change(current)

        stored = await self._tables.users.change(user, update)
        self.fresh.forget(user)
        if stored is None:
            raise _no_user("")  # it was deleted after the change, while the outcome was unknown here
        return stored

    async def set_password(self, user: User, password: str) -> User:
        """Ends all sessions (USER-2). Raises Conflict if the password has changed since `user` was read."""
        need_local(user)
        hashed = await self.hasher.hash(check_password(password))

        def update(current: User) -> User | AtollError:
            if current.password == hashed:
                return current  # this change was made already, but its answer was lost
            if current.password != user.password:
                return Conflict("the password was changed meanwhile; sign in with the new one", status=409)
            return updated(
                current, {"password": hashed, "generation": current.generation + 1, MUST_RESET: False}
            )

        return await self.change(user.id, update)

    async def set_tenant(
        self, user: User, tenant: bytes, also: Callable[[User], User | AtollError] = lambda old: old
    ) -> User:
        """Move a user, but no buckets, to another tenant; undone with NotFound if that is gone or being deleted. After
        Unavailable, the user may be in either. `also` is a further change in the same write."""

        def move(current: User) -> User | AtollError:
            changed = also(current)
            return changed if isinstance(changed, AtollError) else changed._replace(tenant=tenant)

        def undo(current: User) -> User:
            return updated(current, {name: value_of(user, name) for name in ("tenant", "role", *NARROWING)})

        moved = await self.change(user.id, move)
        try:
            await self._tenants.check_open(tenant)
        except NotFound:
            await self.change(user.id, undo)
            raise
        return moved

    async def demote(self, user: User) -> User:
        """Make an operator a plain user, and move it out of the operators' tenant, which has the root key's buckets. A
        personal tenant is always created, and stays empty if the user was in another tenant."""
        own = await self._tenants.create_for(user._replace(tenant=secrets.token_bytes(ID_BYTES)))
        try:
            return await self.change(
                user.id,
                lambda old: old._replace(role=USER, tenant=own.id if old.tenant == OPERATORS else old.tenant),
            )
        except NotFound:
            with contextlib.suppress(AtollError):
                await self._tenants.delete(own)
            raise

    async def sign_out_everywhere(self, user: bytes) -> User:
        """Also voids the user's sign-in links, pending sign-ins and password reset codes. Its access keys stay valid."""
        return await self.change(user, lambda old: old._replace(generation=old.generation + 1))

    async def set_state(self, user: bytes, state: str) -> User:
        """Set DISABLED, which ends all sessions, or ACTIVE. Refuses a NEW user, whose names may not be claimed yet."""

        def update(current: User) -> User | Conflict:
            if current.state == NEW:
                return Conflict(
                    f"{current.name} has not confirmed the e-mail address yet; wait, or delete the account",
                    status=409,
                )
            ended = state == DISABLED and current.state != DISABLED
            return updated(
                current, {"state": state, "generation": current.generation + ended, UNMAPPED: False}
            )

        return await self.change(user, update)

    async def set_email(self, user: User, email: str) -> User:
        """Replace a user's address (USER-1); "" removes it. Raises Conflict if it is taken, or is changed concurrently."""
        email = check_email(email)
        wanted = [email, self._env.wall_us()]

        def begin(current: User) -> User:
            """Note the address as wanted. Set it at once if it needs no claim: it is "", or the user has it already."""
            if not email or folded(email) == folded(current.email):
                return updated(current, {"email": email, WANTED: None, UNCONFIRMED: None})
            return updated(current, {WANTED: wanted})

        def end(current: User) -> User | Conflict:
            if _wanted_email(current) != wanted:
                return Conflict(
                    "the e-mail address was changed meanwhile; check it, and try again", status=409
                )
            return updated(current, {"email": email, WANTED: None, UNCONFIRMED: None})

        stored = await self.change(user.id, begin)
        if email and folded(email) != folded(stored.email):
            user = stored
            try:
                await self._reserve_email(user.id, email)
                stored = await self.change(user.id, end)
            except AtollError:
                with contextlib.suppress(AtollError):
                    await self.change(
                        user.id,
                        lambda old: updated(old, {WANTED: None}) if _wanted_email(old) == wanted else old,
                    )
                    await self._emails.release(email, user.id)
                raise
        if folded(email) != folded(user.email):
            with contextlib.suppress(AtollError):  # the address counts as free anyway (ACCOUNT-2)
                await self._emails.release(user.email, user.id)
        return stored

    async def delete(self, user: User) -> None:
        """Delete a user with its keys, sessions, links and proofs, and retire its name. Its tenant and the buckets stay."""
        if user.state != NEW:
            await self._tables.given.change(KIND + folded(user.name), lambda _: Reference(user.id))  # USER-5
        await self._tables.users.delete(user.id)
        self.fresh.forget(user.id)
        await self._release(user)
        for table in (self._tables.keys, self._tables.sessions, self._tables.links):
            for record in await table.all(user.id, 100_000):
                await table.delete(record[0] + record[1])
        for proof in await self._tables.proofs.all(user.id, 100_000):
            await self._tables.proofs.delete(proof.key)

    # --- helpers

    async def _reserve_name(self, user: User) -> None:
        if not await self._names.claim(user.name, user.id):
            raise Conflict(
                f"the name {user.name!r} is taken; choose another one", code="NameTaken", status=409
            )

    async def _reserve_email(self, user: bytes, email: str) -> None:
        if not await self._emails.claim(email, user):
            raise Conflict(
                f"another account has the e-mail address {email!r}; use another one",
                code="EmailTaken",
                status=409,
            )

    async def _release(self, user: User) -> None:
        await self._names.release(user.name, user.id)
        await self._emails.release(user.email, user.id)

    async def _holds(self, has: Callable[[User, bytes], bool], name: bytes, user: bytes) -> bool:
        """Whether a user `has` a `folded` name or address, after ending its expired claims (USER-3). That deletes a
        stale user, and drops an address that was wanted for too long."""

        def update(current: User | None) -> User | None:
            if current is None or self.is_stale(current):
                return None
            wanted = _wanted_email(current)
            late = wanted is not None and self._env.wall_us() > wanted[1] + WANTED_FOR_S * SECOND_US
            return updated(current, {WANTED: None}) if late else current

        record = await self._tables.users.get(user)
        if record is not None and has(record, name) and update(record) != record:
            record = await self._tables.users.change(user, update)
        return record is not None and has(record, name)

    async def _undo(self, user: User) -> None:
        """Roll back a failed creation, unless a retry has activated the user through another peer. If this fails, the
        names are free after about a day (USER-3). A personal tenant is left to the sweep."""
        try:
            left = await self._tables.users.change(
                user.id, lambda old: None if old is None or old.state == NEW else old
            )
            if left is None:
                await self._release(user)
        except AtollError:
            pass


def _has_name(user: User, name: bytes) -> bool:
    """Whether the user has this name, which must already be `folded`."""
    return folded(user.name) == name


def _has_email(user: User, email: bytes) -> bool:
    """Whether a user has or wants this address, which must already be `folded`."""
    wanted = _wanted_email(user)
    return folded(user.email) == email or (wanted is not None and folded(wanted[0]) == email)


def _wanted_email(user: User) -> list[Any] | None:
    return (user.more or {}).get(WANTED)


def _no_user(login: str) -> NotFound:
    shown = f"no user {login[:80]!r}" if login else "no such user"
    return NotFound(f"there is {shown}; `atoll user list` shows all", code="NoSuchUser")
