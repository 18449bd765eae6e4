"""What request handlers get: the parts of a peer that every HTTP surface uses, and one request."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Generic, TypeVar

from aiohttp import web

from peer.accounts.networks import Origin, network_of
from peer.accounts.principal import STRANGER, Principal
from peer.accounts.service import Accounts
from peer.errors import UnknownArgument
from peer.http.accounting import OTHER, Requests
from peer.http.bodies import Transfers
from peer.http.limits import HttpLimits
from peer.http.proxies import Proxies
from peer.objects.callers import CALLER
from peer.objects.deletions import Deletions
from peer.objects.store import Objects
from peer.tls.certificates import Certificates


@dataclass(slots=True, kw_only=True)
class Context:
    """One HTTP port of a peer. A surface extends it with the parts that only its own handlers use."""

    objects: Objects
    accounts: Accounts
    requests: Requests
    limits: HttpLimits = field(default_factory=HttpLimits)
    proxies: Proxies = field(default_factory=Proxies)
    transfers: Transfers = field(init=False)
    deletions: Deletions = field(init=False)
    certificates: Certificates | None = None
    """The certificates that the port shows to clients; None if it speaks plain HTTP."""

    def __post_init__(self) -> None:
        """Make this port's `transfers` and `deletions`."""
        self.transfers = Transfers(self.objects, self.requests, self.limits)
        self.deletions = Deletions(self.objects)


ContextT_co = TypeVar("ContextT_co", bound=Context, covariant=True)


@dataclass(slots=True)
class Call(Generic[ContextT_co]):
    """One request, decoded. `operation` is the name under which it is counted (`accounting`), once that is known."""

    request: web.BaseRequest
    """Its `remote`, `scheme` and `secure` are those of the client, also behind a trusted proxy."""
    context: ContextT_co
    id: str
    method: str
    query: dict[str, str]
    operation: str = OTHER
    principal: Principal = STRANGER
    """The sender of the request, once it is authenticated."""
    extra_headers: dict[str, str] = field(default_factory=dict)
    """Headers that are added to the answer, even if it is an error."""
    audited: tuple[str, str] | None = None
    """The action for the audit log, and what it is done to (see `audit`); None if the request is not audited."""
    forwarded: bool = False
    """Whether a trusted proxy has said who the client is, or how it has connected."""

    def act_for(self, principal: Principal) -> None:
        """Record `principal` as the sender, and set CALLER, which limits the look-up of buckets to its tenant. Checks no
        credentials or rights."""
        self.principal = principal
        CALLER.set(principal.caller)

    def audit(self, kind: str, about: str = "") -> None:
        """Mark the request for the audit log. A second call replaces the first. `kind` is subject and verb, as in
        `user.create`. `about` names the person or thing that the action is done to.

        The server writes the row when the handler has ended, also with an error. It writes none if the handler is
        cancelled or raises ConnectionError, or for failures beyond the limit of `Audit.note`.
        """
        self.audited = kind, about

    @property
    def origin(self) -> Origin:
        """The client's network, and the first 200 characters of its User-Agent."""
        return Origin(network_of(self.request.remote), self.request.headers.get("User-Agent", "")[:200])

    def judged_by(self, key: str) -> web.BaseRequest:
        """Return the request for a policy's condition `key` about the client's connection. Warns operators if a proxy
        hides that connection."""
        self.context.proxies.warn_if_hidden(self.request, key, believed=self.forwarded)
        return self.request

    def argument(self, name: str, default: str = "") -> str:
        """Return a query parameter; `default` if it is missing."""
        return self.query.get(name, default)

    def only(self, *names: str) -> None:
        """Raises Invalid if the query has a parameter other than these."""
        unknown = set(self.query).difference(names)
        if unknown:
            allowed, first = ", ".join(names) or "none", min(unknown)[:80]
            raise UnknownArgument(f"unknown query parameter {first!r}; known here: {allowed}", argument=first)
