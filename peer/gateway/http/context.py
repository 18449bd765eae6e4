"""What request handlers get: the parts of a peer that both HTTP ports use, and one request."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Generic, TypeVar

from aiohttp import web

from atoll.errors import AtollError, UnknownArgument
from peer.base.client_budget import ClientBudget
from peer.gateway.http.accounting import OTHER, Requests
from peer.gateway.http.bodies import Transfers
from peer.gateway.http.limits import HttpLimits
from peer.gateway.http.proxies import SOURCE_IP, Proxies
from peer.gateway.http.sites import Sites
from peer.identity.access.actions import Action
from peer.identity.access.facts import HIDDEN, NO_PARAMS, Params
from peer.identity.access.gate import Gate, Permit
from peer.identity.access.received import gate_with_shares
from peer.identity.accounts.audit import OK
from peer.identity.accounts.networks import Origin, network_of
from peer.identity.accounts.principal import ANONYMOUS, Principal
from peer.identity.accounts.service import Accounts
from peer.identity.oidc.service import Oidc
from peer.network.tls.certificates import Certificates
from peer.objects.store import Deleted, Objects
from peer.replication.replica import Replica


@dataclass(slots=True, kw_only=True)
class Context:
    """One HTTP port of a peer. The API and S3 subclass it to add what only their handlers use."""

    objects: Objects
    """For the server's own use. Handlers must go through a permit, which limits the buckets they see (GATE-1)."""
    accounts: Accounts
    replica: Replica
    requests: Requests
    limits: HttpLimits = field(default_factory=HttpLimits)
    budget: ClientBudget | None = None
    """Shared by the ports of a peer. By default the port has its own."""
    proxies: Proxies = field(default_factory=Proxies)
    sites: Sites = field(default_factory=Sites)
    gate: Gate = field(init=False)
    oidc: Oidc = field(init=False)
    transfers: Transfers = field(init=False)
    certificates: Certificates | None = None
    """The certificates that the port shows to clients; None if it speaks plain HTTP."""

    def __post_init__(self) -> None:
        self.gate = gate_with_shares(self.objects, self.replica, self.accounts)
        self.oidc = Oidc(self.replica, self.accounts)
        self.transfers = Transfers(self.objects, self.requests, self.limits)


SLOW_BODY_S = 1.0
"""If a JSON or XML body takes this long, the request is authorized again. Otherwise a client could drag it out for
months, and outlive a revoked key.
"""
HEADER_KEYS = {"aws:referer": "Referer", "aws:useragent": "User-Agent"}
CONNECTION_KEYS = {name.lower(): name for name in (SOURCE_IP, "aws:SecureTransport", "s3:TlsVersion")}
Subject = tuple[str, bytes, str | None]
"""Bucket, key and version."""


class SlowBody(Exception):
    """Makes the server restart a request, reusing the body that it has read (see SLOW_BODY_S)."""


ContextT_co = TypeVar("ContextT_co", bound=Context, covariant=True)


@dataclass(slots=True)
class Call(Generic[ContextT_co]):  # noqa: UP046 - `context` never changes, but would be inferred as invariant
    """One request, decoded. `operation` is the name under which it is counted (`accounting`), once that is known."""

    is_s3: ClassVar[bool] = False

    request: web.BaseRequest
    """Its `remote`, `scheme` and `secure` are those of the client, also behind a trusted proxy."""
    context: ContextT_co
    id: str
    method: str
    query: dict[str, str]
    operation: str = OTHER
    principal: Principal = ANONYMOUS
    """The sender of the request, once it is authenticated."""
    permit: Permit = field(init=False)
    """The permit for the route's or operation's action. Unset if the handler asks the gate itself."""
    extra_headers: dict[str, str] = field(default_factory=dict)
    """Headers that are added to the answer, even if it is an error."""
    audited: tuple[str, str] | None = None
    """The action and its target for the audit log (see `audit`); None if the request is not audited."""
    audit_detail: str = ""
    """Details of the change, worded to continue the audit row's sentence (`peer.identity.accounts.wording`)."""
    forwarded: bool = False
    """Whether a trusted proxy supplied the client's address or scheme."""
    received: dict[bytes, Any] = field(default_factory=dict)
    """Caches the shares that were read for this request (`peer.identity.access.received`)."""
    whole_body: bytes | None = None
    """The body that `read_once` has cached."""

    # Only the access log reads the rest.
    action: Action | str | None = None
    """More exact than `operation`: the action of S3 or STS, or the API's route."""
    subject: Subject | None = None
    """The request's target; by default that of the first permit it asks for."""
    source: Subject | None = None
    to_delete: Sequence[Subject] = ()
    """The keys of a bulk deletion. `deleted` has their results, unless the request fails first."""
    deleted: Sequence[Deleted | AtollError] = ()
    claimed_key: str = ""
    """An access key that exists, although the signature may be wrong."""
    signed_in: str = ""
    link_id: str = ""
    error: BaseException | None = None

    def act_for(self, principal: Principal) -> None:
        """Record `principal` as the sender. This grants no access: only a permit does."""
        self.principal = principal
        if principal.issuer is not None and not principal.session:
            self.context.accounts.key_use.note(principal.issuer)

    def need(
        self, action: Action, bucket: str = "", key: bytes = b"", version: str | None = None, params: Params = NO_PARAMS
    ) -> Awaitable[Permit]:  # fmt: skip
        """Ask the gate for a permit for the sender (`Gate.permit`)."""
        if self.subject is None and bucket:
            self.subject = bucket, key, version
        return self.context.gate.permit(self.principal, action, bucket, key, version, self, params)

    async def read_once(self, read: Callable[[], Awaitable[bytes]]) -> bytes:
        """Return the body from `read`, and keep it in case the request starts again. Raises SlowBody, so a handler must
        call this before it changes anything."""
        if self.whole_body is None:
            env = self.context.replica.env
            began_s = env.now()
            self.whole_body = await read()
            if env.now() - began_s >= SLOW_BODY_S:
                raise SlowBody
        return self.whole_body

    @property
    def objects(self) -> Objects:
        """The object store, restricted by `permit`."""
        return self.permit.objects

    def fact(self, key: str) -> str | tuple[str, ...] | None:
        """Return the value of a policy condition key from the connection or the headers (`peer.identity.access.facts`)."""
        if key in CONNECTION_KEYS and (reason := self._why_hidden(key)):
            raise self.context.proxies.refusal(reason)
        return self._fact(key)

    def facts(self) -> dict[str, str]:
        """Return the values of all condition keys, for work that outlives the request."""
        known = {
            key: fact for key in (*CONNECTION_KEYS, *HEADER_KEYS) if (fact := self._fact(key)) is not None
        }
        return known | {HIDDEN + key: reason for key in CONNECTION_KEYS if (reason := self._why_hidden(key))}

    def _why_hidden(self, key: str) -> str:
        return self.context.proxies.why_hidden(self.request, CONNECTION_KEYS[key], believed=self.forwarded)

    def _fact(self, key: str) -> str | None:
        if key == "aws:sourceip":
            return self.request.remote
        if key == "aws:securetransport":
            return str(self.request.secure).lower()
        if key == "s3:tlsversion" and self.request.secure:
            # The version is unknown behind a proxy or after a close. Assume the oldest that a peer accepts.
            tls = None if self.forwarded else self.request.get_extra_info("ssl_object")
            return str((tls and tls.version()) or "1.2").removeprefix("TLSv")
        return self.request.headers.get(HEADER_KEYS[key]) if key in HEADER_KEYS else None

    def audit(self, kind: str, about: str = "") -> None:
        """Mark the request for the audit log. A second call replaces the first. `kind` is subject and verb, as in
        `user.create`. `about` names the person or thing that the action is done to.

        The server writes the row when the handler has ended, also with an error. It writes none if the handler is
        cancelled or raises ConnectionError, or for failures beyond the limit of `Audit.note`.
        """
        self.audited = kind, about

    async def write_audit_row(self, kind: str, about: str, detail: str = "", result: str = OK) -> None:
        """Write a row now, in the sender's name. `result` is OK or an error code."""
        who = self.principal
        await self.context.accounts.audit.note(
            kind, who.name, about, user=who.caller.user, network=self.origin.network, result=result,
            access_key=who.access_key, detail=detail,
        )  # fmt: skip

    @property
    def origin(self) -> Origin:
        """The client's network, and the first 200 characters of its User-Agent."""
        return Origin(network_of(self.request.remote), self.request.headers.get("User-Agent", "")[:200])

    def argument(self, name: str, default: str = "") -> str:
        return self.query.get(name, default)

    def only(self, *names: str) -> None:
        """Raises Invalid if the query has a parameter other than these."""
        unknown = set(self.query).difference(names)
        if unknown:
            allowed, first = ", ".join(names) or "none", min(unknown)[:80]
            raise UnknownArgument(f"unknown query parameter {first!r}; known here: {allowed}", argument=first)
