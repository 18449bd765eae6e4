"""Finds the sender of a request by its credentials: the root key, an access key, or the token of a session.

Records are cached for a few seconds (`peer.identity.accounts.fresh`). So a revoked credential works nowhere after
`fresh.TTL_S`, and requests with one in steady use wait for no message.
"""

import base64
import hmac
from collections import OrderedDict
from collections.abc import Sequence
from typing import NamedTuple

from atoll.errors import Denied
from peer.base.caches import remember
from peer.base.rootkey import ROOT_OFF, new_root_key
from peer.identity.accounts.keys import MARK_BYTES, AccessKeys, is_temporary, mark_of
from peer.identity.accounts.machine import MACHINE
from peer.identity.accounts.passes import PREFIX, VIEWS, Passes
from peer.identity.accounts.policies import Policies, Sources, are_current
from peer.identity.accounts.principal import ROOT, Layer, Principal
from peer.identity.accounts.providers import Providers
from peer.identity.accounts.records import (
    ACTIVE,
    OPERATOR,
    ROOT_USER,
    TOKEN_BYTES,
    VIEWER,
    AccessKey,
    Grant,
    Issuer,
    Link,
    Maker,
    Session,
    Tenant,
    User,
    has_policies,
    key_in,
)
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.signin.sessions import Sessions
from peer.identity.accounts.tenants import Tenants
from peer.identity.accounts.tokens import token_row_key
from peer.identity.accounts.users import Users
from peer.objects.callers import NOBODY, Caller
from peer.replication.replica import Replica
from ring.epoch import Epoch

MAX_HOLDERS = 10_000


class Holder(NamedTuple):
    """An access key's principal and secret."""

    principal: Principal
    secret: str
    until_us: int = 0
    """When the key or one of its makers expires, or its user's sign-in lapses; 0: never."""


class Credential(NamedTuple):
    """Names a session, an access key or the root key, for work that outlives its request. It proves nothing."""

    user: bytes
    session: bytes
    access_key: str
    mark: bytes
    """Changes with a key's secret."""


class _CachedHolder(NamedTuple):
    """A holder, and the records from which it was made."""

    holder: Holder
    key: AccessKey
    user: User
    tenant: Tenant
    sources: Sources


class Credentials:
    def __init__(
        self,
        replica: Replica,
        tenants: Tenants,
        users: Users,
        keys: AccessKeys,
        sessions: Sessions,
        passes: Passes,
        policies: Policies,
        providers: Providers,
        sealer: Sealer,
    ) -> None:
        self._sealer = sealer
        self._replica = replica
        self._tenants = tenants
        self._users = users
        self._keys = keys
        self._sessions = sessions
        self._passes = passes
        self._policies = policies
        self._providers = providers
        self._epoch: Epoch | None = None
        self._root_secret = ""
        self._holders: OrderedDict[str, _CachedHolder] = OrderedDict()
        """By access key, to save decrypting the secret for each request. Valid while its records are fresh and unchanged."""

    @property
    def root_secret(self) -> str:
        """That of the epoch in force. If this peer cannot open it, one that nobody knows."""
        epoch = self._replica.epoch
        if isinstance(epoch.root_secret_key, str):
            return epoch.root_secret_key
        if self._epoch is not epoch:
            secret = self._replica.open_root(epoch).root_secret_key
            self._epoch, self._root_secret = epoch, secret if isinstance(secret, str) else new_root_key()[1]
        return self._root_secret

    # --- the Authorization header of the HTTP API

    def is_root(self, header: str | None) -> bool:
        """Whether the header carries the root key, as Bearer ACCESS:SECRET or as Basic authentication."""
        access_key = self._replica.epoch.root_access_key
        if header is None or not access_key:
            return False
        return hmac.compare_digest(_credentials_in(header), f"{access_key}:{self.root_secret}".encode())

    async def check(self, header: str | None) -> Principal:
        """Authenticate an Authorization header. Raises Denied: 401 for missing credentials, an ended session or an
        invalid pass; 403 for malformed credentials or an unusable access key."""
        if not header:
            raise Denied(
                "this needs credentials: sign in, send Authorization: Bearer ACCESS:SECRET, or use curl -u ACCESS:SECRET",
                code="Unauthorized",
                status=401,
            )
        if self.is_root(header):
            return ROOT
        text = _credentials_in(header).decode("utf-8", "replace")
        access_key, colon, secret = text.partition(":")
        if not colon:
            return await (self.of_pass if text.startswith(PREFIX) else self.of_token)(text)
        if access_key == MACHINE and self._passes.is_of_machine(secret):
            return ROOT
        if access_key == ROOT_OFF and self._replica.epoch.root_access_key:
            raise Denied(
                "these credentials are from a time without a root key, and there is one again: `atoll key root --show"
                " DIR` prints it on the founding peer's machine", code="InvalidCredentials", status=403,
            )  # fmt: skip
        holder = await self.of_key(access_key)
        if holder is None or not hmac.compare_digest(holder.secret.encode(), secret.encode()):
            raise _invalid_credentials(access_key)
        return holder.principal

    def known_key_in(self, header: str | None) -> str:
        """The access key in an Authorization header if it is `known`, whatever the secret; else ""."""
        access_key = _credentials_in(header or "").partition(b":")[0].decode("utf-8", "replace")
        return access_key if self.known(access_key) is not None else ""

    # --- access keys, also for signatures of S3

    def known(self, access_key: str) -> Holder | None:
        """Look up an access key in the caches only. On None, the caller must ask `of_key`."""
        epoch = self._replica.epoch
        if access_key and access_key == epoch.root_access_key:
            return Holder(ROOT, self.root_secret)
        cached = self._holders.get(access_key)
        key = None if cached is None else self._keys.fresh.known(cached.key.user + cached.key.number)
        user = None if key is None else self._users.fresh.known(key.user)
        tenant = None if user is None else self._tenants.fresh.known(user.tenant)
        if (
            cached is None
            or (cached.key, cached.user, cached.tenant) != (key, user, tenant)
            or self._is_past(cached.holder.until_us)
        ):
            return None
        return cached.holder if not cached.sources or are_current(cached.sources) else None

    def _is_past(self, until_us: int) -> bool:
        return bool(until_us) and self._replica.env.wall_us() >= until_us

    async def _makers(self, record: AccessKey | Link, sources: Sources) -> list[AccessKey] | None:
        """The makers of a key or link, earliest first; None if one is no longer valid (INHERIT-1)."""
        makers = []
        for maker in reversed(record.narrowing.makers):
            row = record.user + maker.number
            key = await self._keys.fresh.get(row)
            if key is None or self._is_past(key.until_us) or not self._keys.has_mark(key, maker.mark):
                return None
            sources.append((self._keys.fresh, row, key))
            makers.append(key)
        return makers

    async def of_key(self, access_key: str) -> Holder | None:
        """None if there is no such key, or it cannot be used now."""
        if (known := self.known(access_key)) is not None:
            return known
        self._holders.pop(access_key, None)
        key = await self._keys.cached(access_key)
        if key is None:
            return None
        user, tenant = await self._user(key.user)
        if user is None or tenant is None or self._is_past(key.until_us):
            return None
        sources: Sources = []
        lapses_us = await self._providers.lapses_us(user, sources)
        if self._is_past(lapses_us) or (makers := await self._makers(key, sources)) is None:
            return None
        keys = [*makers, key]
        limits = await self._policies.limits(user, keys, sources)
        principal = _principal(user, tenant, limits, keys, self._keys.as_maker(key))
        until_us = min(filter(None, [lapses_us, *(one.until_us for one in keys)]), default=0)
        holder = Holder(principal, self._keys.secret_of(key), until_us)
        remember(self._holders, access_key, _CachedHolder(holder, key, user, tenant, sources), MAX_HOLDERS)
        return holder

    # --- sessions

    async def of_token(self, token: str) -> Principal:
        """Authenticate a session token, and record the session's use."""
        row = token_row_key(token, TOKEN_BYTES)
        if row is None:
            raise _invalid_credentials()
        records = await self._signed_in(row)
        if records is None:
            raise Denied("this session has ended; sign in again", code="SessionEnded", status=401)
        self._sessions.touch(records[0])
        return await self._of_session(*records)

    async def of_pass(self, text: str, path: str = "", *, renews: bool = False) -> Principal:
        """Authenticate a pass, and record its session's use. `path`: the request's path for a signed address, else "".
        `renews`: accept a recently expired pass, to exchange it for a new one (PASS-1)."""
        given = self._passes.open(text, renews=renews)
        records = await self._signed_in(given.row) if given.path == path else None
        if records is None:
            raise Denied(
                "this session has ended, or the address was changed; sign in again",
                code="SessionEnded",
                status=401,
            )
        self._sessions.touch(records[0])
        return await self._of_session(*records)

    def of_views(self, text: str) -> Principal:
        """Return an anonymous viewer for a VIEWS pass, without looking up its session. Used while `check` raises
        Unavailable (PASS-3). The caller must let it view the cluster and do nothing else."""
        given = self._passes.open(text)
        if given.path != VIEWS:
            raise _invalid_credentials()
        return Principal(NOBODY, "a viewer", operator=False, session=given.session, viewer=True)

    async def has_same_rights(self, principal: Principal) -> bool:
        """Whether a running request's key or session still gives an equal principal. A pass's expiry is not checked."""
        if principal is ROOT:
            return True
        if principal.access_key:
            holder = await self.of_key(principal.access_key)
            return holder is not None and holder.principal == principal
        records = await self._signed_in(principal.caller.user + principal.session)
        return records is not None and await self._of_session(*records) == principal

    async def reference_to(self, principal: Principal) -> Credential:
        """The sender's credential. `holder_of` refuses that of a temporary key or a link."""
        holder = None if principal.session else await self._of_key_or_root(principal.access_key)
        mark = (
            self._stored_mark(holder.secret)
            if holder and (principal.access_key or principal is ROOT)
            else b""
        )
        return Credential(principal.caller.user, principal.session, principal.access_key, mark)

    async def holder_of(self, credential: Credential) -> Principal:
        """The present rights of a credential. Raises Denied if it has ended."""
        if credential.session:
            if (records := await self._signed_in(credential.user + credential.session)) is not None:
                return await self._of_session(*records)
        elif holder := await self._of_key_or_root(credential.access_key):
            user = holder.principal.caller.user
            marks = self._stored_mark(holder.secret), mark_of(holder.secret)  # the second in orders from 0.36
            if user == credential.user and credential.mark in marks:
                return holder.principal
        what = "session" if credential.session else "key"
        raise Denied(
            f"the {what} that started this has ended, or its user is disabled", code="CredentialEnded"
        )

    def _stored_mark(self, secret: str) -> bytes:
        """Keyed, so that a sealed disk confirms no guess of the secret."""
        return self._sealer.lasting_mark(secret, b"credential")[:MARK_BYTES]

    async def _of_key_or_root(self, access_key: str) -> Holder | None:
        return await self.of_key(access_key) if access_key else Holder(ROOT, self.root_secret)

    async def _of_session(self, session: Session, user: User, tenant: Tenant) -> Principal:
        return _principal(user, tenant, await self._policies.limits(user), session=session)

    async def _signed_in(self, row: bytes) -> tuple[Session, User, Tenant] | None:
        """None if the session has ended, or its user or tenant is gone or not ACTIVE."""
        for _ in range(2):
            session = await self._sessions.fresh.get(row)
            user, tenant = (None, None) if session is None else await self._user(session.user)
            if session is None or user is None or tenant is None:
                return None
            if await self._keys.has_ended(Issuer.of(session)):
                return None
            if not self._sessions.is_invalid(session, user):
                return session, user, tenant
            # After a new password, one of the two records that this peer knows may be older than the other.
            self._sessions.fresh.forget(row)
            self._users.fresh.forget(user.id)
        return None

    async def without_session(
        self, user: bytes, grants: tuple[Grant, ...], link: Link | None = None
    ) -> Principal | None:
        """Return a principal that acts for a user (or ROOT_USER), as links do. It is limited by `grants`, the user's
        policies and the link's makers, and is never an operator or viewer. None if user, tenant or maker is unusable."""
        if user == ROOT_USER:
            if not self._replica.epoch.root_access_key:
                return None
            return Principal(ROOT.caller, ROOT.name, False, grants)
        record, tenant = await self._user(user)
        makers = [] if link is None else await self._makers(link, [])
        if record is None or tenant is None or makers is None:
            return None
        limits = await self._policies.limits(record, makers)
        return Principal(
            Caller(tenant.id, record.id), record.name, False, _granted(makers, grants), limits=limits
        )

    async def _user(self, id: bytes) -> tuple[User | None, Tenant | None]:
        """Return a user and its tenant; (None, None) if one of them is gone or not ACTIVE, or the sign-in has lapsed."""
        user = await self._users.fresh.get(id)
        if user is not None and await self.has_lapsed(user):
            self._users.fresh.forget(id)  # the person may just have signed in at another peer
            user = await self._users.fresh.get(id)
        if user is None or user.state != ACTIVE or await self.has_lapsed(user):
            return None, None
        tenant = await self._tenants.fresh.get(user.tenant)
        return (None, None) if tenant is None or tenant.state != ACTIVE else (user, tenant)

    async def has_lapsed(self, user: User) -> bool:
        return user.sso and self._is_past(await self._providers.lapses_us(user, []))


def _principal(
    user: User,
    tenant: Tenant,
    limits: tuple[Layer, ...],
    keys: Sequence[AccessKey] = (),
    as_maker: Maker | None = None,
    *,
    session: Session | None = None,
) -> Principal:
    """The principal for a session, or for the last of `keys`. Any grant or policy cancels the rights of the user's role."""
    grants = _granted(keys)
    unlimited = grants is None and not limits
    makers = (as_maker, *keys[-1].narrowing.makers) if as_maker and has_policies(keys[-1]) else ()
    issuer = Issuer.of(session) if session else as_maker and Issuer(user.id, as_maker)
    return Principal(
        Caller(tenant.id, user.id), user.name, user.role == OPERATOR and unlimited, grants,
        keys[-1].id if keys else "", b"" if session is None else session.id, user.role == VIEWER and unlimited,
        bool(keys) and all(key.unlock for key in keys), limits=limits, makers=makers, issuer=issuer,
    )  # fmt: skip


def _granted(keys: Sequence[AccessKey], grants: tuple[Grant, ...] | None = None) -> tuple[Grant, ...] | None:
    """Intersect `grants` with those of all keys. Of the makers, only the earliest can have grants, added to it later."""
    for key in keys:
        if grants is None:
            grants = key.grants
        elif key.grants is not None:
            grants = tuple(both for one in grants for other in key.grants if (both := _overlap(one, other)))
    return grants


def _overlap(grant: Grant, other: Grant) -> Grant | None:
    shorter, longer = sorted((grant.prefix, other.prefix), key=len)
    both = Grant(grant.bucket or other.bucket, longer, grant.read and other.read, grant.write and other.write)
    overlap = other.bucket in ("", both.bucket) and longer.startswith(shorter)
    return both if overlap and (both.read or both.write) else None


def _credentials_in(header: str) -> bytes:
    """Decode a Bearer or Basic header; b"" for another scheme or invalid base64."""
    scheme, _, text = header.partition(" ")
    given = text.strip().encode("utf-8", "surrogateescape")
    if scheme.lower() == "bearer":
        return given
    if scheme.lower() != "basic":
        return b""
    try:
        return base64.b64decode(given, validate=True)
    except ValueError:
        return b""


def _invalid_credentials(access_key: str = "") -> Denied:
    """The error for credentials that are not valid. It does not reveal whether there is such a key."""
    if is_temporary(access_key):
        why = f"{access_key} is a temporary key, and works only at the S3 port; sign in, or use an access key"
    elif key_in(access_key) is not None:
        why = (
            f"access key {access_key} is not valid: it was revoked, has expired, its user is disabled, the key that"
            " made it has ended, it is of another cluster, or the secret is wrong; use another key, or with single"
            " sign-on sign in again"
        )
    elif access_key == ROOT_OFF:
        why = "the root key is switched off; sign in, or run `atoll recover root --data DIR` on a peer's machine"
    elif access_key:
        why = (
            "this cluster does not accept this access key and secret; they may be revoked, or those of another"
            " cluster. On the founding peer's machine, `atoll key root --show DIR` prints the root key, unless it is"
            " switched off; `atoll recover root --data DIR` on a peer's machine makes a new one"
        )
    else:
        why = "these credentials are not valid here; sign in again"
    return Denied(why, code="InvalidCredentials", status=403)
