"""Temporary keys. No peer stores one: its session token is sealed, and holds its secret, end, session policy and parent.

The **parent** is an access key, the root key, or a web identity.

TEMP-1  Each use takes the present rights of the parent, and narrows them by the session policy. So a temporary key ends with
    its parent (FRESH-1), also if the parent has got another secret, or its provider other rules.
TEMP-2  A temporary key is no operator or viewer, and is never a parent.
TEMP-3  Only a sender who has signed with the key's secret learns that it has expired, or what has become of its parent.
"""

import base64
import hashlib
import hmac
import logging
import secrets
import zlib
from collections import OrderedDict
from dataclasses import replace
from typing import Final, NamedTuple

import msgpack

from atoll.errors import Corrupt, Denied
from peer.base.times import SECOND_US, iso_time
from peer.identity.accounts.credentials import Credentials, Holder
from peer.identity.accounts.keys import TEMPORARY, mark_of
from peer.identity.accounts.policies import Policies, Sources, are_current
from peer.identity.accounts.principal import Layer, NamedPolicy, Principal
from peer.identity.accounts.providers import Providers, WebIdentity, subject_key
from peer.identity.accounts.records import ACTIVE
from peer.identity.accounts.sealing import Sealer, url_text
from peer.identity.accounts.tenants import Tenants
from peer.identity.accounts.users import Users
from peer.objects.callers import ID_BYTES, Caller
from peer.replication.replica import Replica

MIN_LIFE_S: Final = 900
DEFAULT_LIFE_S: Final = 3600
MAX_LIFE_S: Final = 12 * 3600
MAX_CACHE_BYTES: Final = 16 << 20
ENTRY_BYTES: Final = 1500
"""The memory of a cache entry, besides its token and policy."""
ABOUT: Final = b"temporary key 1"
log = logging.getLogger("peer.accounts.temporary")


class ParentKey(NamedTuple):
    access_key: str
    mark: bytes
    """A hash of its secret."""


class Opened(NamedTuple):
    """A temporary key whose token is genuine. It may have ended."""

    access_key: str
    token: str
    secret: str
    until_us: int
    policy: str | None
    parent: ParentKey | WebIdentity
    person: bytes
    """The user as whom the subject of a web identity signs in; b"" if it had none. The key ends with that user."""
    sealed_by: bytes
    """The fingerprint of the cluster key. The temporary key ends with that."""


class Issued(NamedTuple):
    principal: Principal
    secret: str
    token: str
    until_us: int


class _CacheEntry(NamedTuple):
    """A holder, and what it was made from: the holder of the parent key, or the records of a web identity."""

    holder: Holder
    opened: Opened
    parent: Holder | None
    sources: Sources

    @property
    def size(self) -> int:
        return ENTRY_BYTES + len(self.opened.token) + len(self.opened.policy or "")


class TemporaryKeys:
    """Issues and checks temporary keys for one peer. They are valid at every peer."""

    def __init__(
        self, replica: Replica, sealer: Sealer, credentials: Credentials, tenants: Tenants, policies: Policies,
        providers: Providers, users: Users,
    ) -> None:  # fmt: skip
        self._replica = replica
        self._sealer = sealer
        self._credentials = credentials
        self._tenants = tenants
        self._policies = policies
        self._providers = providers
        self._users = users
        self._cache: OrderedDict[str, _CacheEntry] = OrderedDict()
        self._cache_bytes = 0

    # --- issuing; the caller has checked `policy` and its size, and None means no session policy

    def for_key(self, parent: Holder, life_s: int, policy: str | None) -> Issued:
        """Issue a key with the rights of an access key, or of the root key."""
        if parent.principal.temporary:  # TEMP-2
            raise Denied(
                "a temporary key cannot ask for another one; sign with the key that it was made from"
            )
        access_key = parent.principal.access_key or self._replica.epoch.root_access_key
        named = ParentKey(access_key, mark_of(parent.secret))
        return self._issue(named, parent.principal, life_s, policy, latest_us=parent.until_us)

    async def for_identity(self, identity: WebIdentity, life_s: int, policy: str | None) -> Issued:
        """Issue a key with the rights to which its provider maps a web identity."""
        person = await self._person(identity)
        principal = await self._of_identity(identity, person, [])
        if principal is None:
            raise Denied("the provider has just changed, or the account or tenant is disabled or gone")
        issued = self._issue(identity, principal, life_s, policy, person)
        log.info(
            "temporary key %s for subject %r of provider %s, which acts as %s",
            issued.principal.access_key, identity.subject, identity.provider, principal.caller.user.hex(),
        )  # fmt: skip
        return issued

    async def _person(self, identity: WebIdentity) -> bytes:
        provider = await self._providers.get(identity.provider)
        reference = provider and await self._providers.subjects.get(
            subject_key(provider.issuer, identity.subject)
        )
        user = await self._users.fresh.get(reference.id) if reference else None
        return b"" if user is None else user.id

    def _issue(
        self,
        parent: ParentKey | WebIdentity,
        principal: Principal,
        life_s: int,
        policy: str | None,
        person: bytes = b"",
        latest_us: int = 0,
    ) -> Issued:
        packed = None if policy is None else zlib.compress(policy.encode())
        access_key = TEMPORARY + base64.b32encode(secrets.token_bytes(15)).decode()
        secret = base64.b32encode(secrets.token_bytes(25)).decode()
        until_s = self._replica.env.wall_us() // SECOND_US + life_s
        if latest_us:
            until_s = min(until_s, latest_us // SECOND_US)
        content = (secret, until_s, packed, isinstance(parent, WebIdentity), tuple(parent), person)
        token = url_text(self._sealer.seal(bytes(msgpack.packb(content)), self._about(access_key)))
        narrowed = _narrowed(principal, access_key, policy)
        return Issued(narrowed, secret, token, until_s * SECOND_US)

    def _about(self, access_key: str) -> bytes:
        return ABOUT + f"\0{self._replica.epoch.cluster_id}\0{access_key}".encode()

    # --- using

    def known(self, access_key: str, token: str) -> Holder | None:
        """Return the holder of a temporary key from caches. None: the caller asks `open` and `holder`."""
        entry = self._cache.get(access_key)
        if entry is None:
            return None
        holder, opened, parent, sources = entry
        # The time of this comparison may reveal the token, which URLs show anyway, and which is nothing without the secret.
        if opened.token != token or self._replica.env.wall_us() >= opened.until_us:
            return None
        if opened.sealed_by != self._sealer.fingerprint:
            return None
        if isinstance(opened.parent, ParentKey):
            return holder if self._credentials.known(opened.parent.access_key) == parent else None
        provider = self._providers.known(opened.parent.provider)
        return holder if provider and provider.mark == opened.parent.mark and are_current(sources) else None

    def open(self, access_key: str, token: str) -> Opened:
        """Return what a session token says. Raises Denied unless this cluster has issued it with this access key."""
        if not token:
            raise Denied(
                f"{access_key} is a temporary key; send its session token too (AWS_SESSION_TOKEN)",
                code="InvalidAccessKeyId",
            )
        try:
            sealed = base64.urlsafe_b64decode(token + "=" * (-len(token) % 4))
            if not hmac.compare_digest(url_text(sealed), token):
                raise ValueError("another spelling")
            content = self._sealer.open_token(sealed, self._about(access_key))
        except ValueError, Corrupt:
            raise Denied(
                f"this cluster has not issued this session token with {access_key}: it is cut short or changed, or"
                " belongs to another key or cluster, or the cluster key was replaced since",
                code="InvalidToken",
                status=400,
            ) from None
        secret, until_s, packed, is_web, parent, person = msgpack.unpackb(content, use_list=False)
        policy = None if packed is None else zlib.decompress(packed).decode()
        parent = WebIdentity(*parent) if is_web else ParentKey(*parent)
        return Opened(
            access_key, token, secret, until_s * SECOND_US, policy, parent, person, self._sealer.fingerprint
        )

    async def holder(self, opened: Opened) -> Holder:
        """Return the holder of a key whose secret the sender has proved (TEMP-3). Raises Denied if it has ended."""
        self._forget(opened.access_key)
        if self._replica.env.wall_us() >= opened.until_us:
            raise Denied(
                f"the provided token has expired, at {iso_time(opened.until_us)[:19]}Z; ask for a new temporary key",
                code="ExpiredToken",
                status=400,
            )
        parent = None
        sources: Sources = []
        if isinstance(opened.parent, ParentKey):
            parent = await self._credentials.of_key(opened.parent.access_key)
            principal = parent.principal if parent and mark_of(parent.secret) == opened.parent.mark else None
            why = "the key that it was made from is revoked, replaced or expired, or its user or tenant is disabled"
        else:
            principal = await self._of_identity(opened.parent, opened.person, sources)
            why = "its provider was changed or deleted, or its account or tenant is disabled or gone"
        if principal is None:
            raise Denied(
                f"temporary key {opened.access_key} has ended: {why}; ask for a new one",
                code="InvalidAccessKeyId",
            )
        holder = Holder(_narrowed(principal, opened.access_key, opened.policy), opened.secret)
        self._remember(_CacheEntry(holder, opened, parent, sources))
        return holder

    async def _of_identity(self, identity: WebIdentity, person: bytes, sources: Sources) -> Principal | None:
        """The present rights of a web identity; None if it has ended. Adds the records to `sources`."""
        provider = await self._providers.get(identity.provider)
        tenant = await self._tenants.fresh.get(identity.tenant)
        if provider is None or provider.mark != identity.mark or tenant is None or tenant.state != ACTIVE:
            return None
        sources.append((self._tenants.fresh, tenant.id, tenant))
        if person:
            record = await self._users.fresh.get(person)
            if record is None or record.state != ACTIVE:
                return None
            sources.append((self._users.fresh, person, record))
        names = identity.policies
        limits = (await self._policies.layer(tenant.id, names, sources=sources),) if names else ()
        user = hashlib.sha256(f"{identity.provider}\0{identity.subject}".encode()).digest()[:ID_BYTES]
        return Principal(Caller(tenant.id, user, has_record=False), identity.name, False, limits=limits)

    def _remember(self, entry: _CacheEntry) -> None:
        self._forget(entry.opened.access_key)
        self._cache[entry.opened.access_key] = entry
        self._cache_bytes += entry.size
        while self._cache_bytes > MAX_CACHE_BYTES:
            self._forget(next(iter(self._cache)))

    def _forget(self, access_key: str) -> None:
        if (entry := self._cache.pop(access_key, None)) is not None:
            self._cache_bytes -= entry.size


def _narrowed(parent: Principal, access_key: str, policy: str | None) -> Principal:
    session = () if policy is None else (Layer("session", (NamedPolicy("session policy", policy),)),)
    return replace(
        parent,
        operator=False,
        viewer=False,
        temporary=True,
        access_key=access_key,
        limits=parent.limits + session,
    )
