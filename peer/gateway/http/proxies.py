"""Finds the client's address, and whether it uses TLS, for requests that come through reverse proxies.

PROXY-1  X-Forwarded-For, -Proto and -Prefix count only if the connection comes from a trusted proxy.
PROXY-2  Each proxy appends the address of its own client to X-Forwarded-For, and the client may have sent anything. So the
    list is read from its end, up to the first entry that is not a trusted proxy.
PROXY-3  A policy never judges a proxy in place of its client. If a request shows that it has passed a proxy that hides what
    a condition asks for, it is refused.
"""

import ipaddress
import logging
import re
import time
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from aiohttp import hdrs, web

from atoll.base.addresses import Network
from atoll.errors import Invalid

log = logging.getLogger("peer.http.proxies")

UNKNOWN: Final = ""
"""The client's address if a trusted proxy names something else, such as `unknown`. It lies in no network."""
MAX_HOPS: Final = 32
"""The limit on X-Forwarded-For entries. A client behind more proxies is UNKNOWN."""
WARN_EVERY_S: Final = 3600.0
PROXY_HEADERS: Final = (
    *(hdrs.X_FORWARDED_FOR, hdrs.X_FORWARDED_PROTO, hdrs.X_FORWARDED_HOST),
    *(hdrs.FORWARDED, hdrs.VIA, "X-Real-IP", "CF-Connecting-IP"),
)
"""Headers that show that a request has passed a proxy."""
SOURCE_IP: Final = "aws:SourceIp"
_MAX_ENTRY_LENGTH: Final = 80
_WITH_PORT: Final = re.compile(r"\[([^\]]+)\](?::[0-9]+)?|([0-9.]+):[0-9]+")


class Proxies:
    """The proxies that one peer trusts."""

    def __init__(
        self,
        networks: tuple[Network, ...] = (),
        note: Callable[[str], None] = lambda warning: None,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        """Warnings go to the log and to `note`."""
        self.networks = networks
        self._note = note
        self._now = now
        self._quiet_until_s = now()
        self._hop = lru_cache(4096)(self._parse_hop)

    def trusts(self, request: web.BaseRequest) -> bool:
        return self._hop(request.remote or UNKNOWN)[1]

    def seen_through(self, request: web.BaseRequest) -> web.BaseRequest:
        """Return a copy of the request with the `remote` and `scheme` of its client; the request itself unless it comes
        from a trusted proxy. If all addresses are those of trusted proxies, the first one is the client."""
        client, trusted = self._hop(request.remote or UNKNOWN)
        if not trusted:
            return request
        hops = 0
        for entry in reversed(_list_header(request, hdrs.X_FORWARDED_FOR)):
            hops += 1
            client, trusted = self._hop(entry[:_MAX_ENTRY_LENGTH] if hops <= MAX_HOPS else UNKNOWN)
            if not trusted:
                break
        scheme = request.scheme
        if schemes := _list_header(request, hdrs.X_FORWARDED_PROTO):
            # Most proxies replace this header. Where they append, the entry of the client's own proxy counts.
            scheme = "https" if schemes[-max(hops, 1) :][0].lower() == "https" else "http"
        return request.clone(remote=client, scheme=scheme)

    def why_hidden(self, request: web.BaseRequest, key: str, *, believed: bool) -> str:
        """Why the condition `key` would judge a proxy instead of the client (PROXY-3); "" if it would not. `believed` is
        whether `request` is a copy from `seen_through`."""
        hops = _list_header(request, hdrs.X_FORWARDED_FOR)
        if key != SOURCE_IP:
            schemes = [] if believed else _list_header(request, hdrs.X_FORWARDED_PROTO)
            is_hidden = any(scheme.lower() != request.scheme for scheme in schemes)
        elif believed and hops:  # every entry but the first has forwarded the request
            is_hidden = not all(self._hop(entry[:_MAX_ENTRY_LENGTH])[1] for entry in hops[1:][-MAX_HOPS:])
        else:
            is_hidden = any(name in request.headers for name in PROXY_HEADERS)
        if not is_hidden:
            return ""
        sender, trusted = self._hop(request.remote or UNKNOWN)
        remedy = (
            "make that proxy send X-Forwarded-For and X-Forwarded-Proto"
            if trusted
            else "if that is a proxy of yours, name it in --trusted-proxies"
        )
        return (
            f"a policy with {key} cannot judge a request that {sender or 'a proxy'} has forwarded; {remedy}"
        )

    def refusal(self, reason: str) -> Invalid:
        """The error for a result of `why_hidden`. The operator learns of it, too, at most every WARN_EVERY_S."""
        if self._now() >= self._quiet_until_s:
            self._quiet_until_s = self._now() + WARN_EVERY_S
            log.warning("%s", reason)
            self._note(reason)
        # Not Denied: listings leave out what is denied, and a client that syncs would take those files for deleted.
        return Invalid(reason, code="UntrustedProxy", status=403)

    def _parse_hop(self, entry: str) -> tuple[str, bool]:
        """Return the entry's address without brackets, port and zone, and whether it is a trusted proxy."""
        if match := _WITH_PORT.fullmatch(entry):
            entry = match[1] or match[2]
        try:
            address = ipaddress.ip_address(entry.partition("%")[0])
        except ValueError:
            return UNKNOWN, False
        if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
            address = address.ipv4_mapped
        return str(address), any(address in network for network in self.networks)


def _list_header(request: web.BaseRequest, name: str) -> list[str]:
    entries = (entry.strip() for entry in ",".join(request.headers.getall(name, ())).split(","))
    return [entry for entry in entries if entry]
