"""The host names of websites, which keep them apart from the page, the API and S3.

SITE-1  A request to BUCKET.SITE-DOMAIN reaches only that bucket's website. The API port refuses it, so
    no cookie is ever set for such a name; cookies ignore ports.
SITE-2  No website is served to a browser that has asked a proxy for a name of the page or of S3, or for an IP address.
"""

import re
from dataclasses import dataclass
from typing import Final

from aiohttp import hdrs, web

from atoll.errors import Denied
from peer.gateway.http.headers import header_of

DEFAULT_DOMAIN: Final = "site.localhost"
"""Browsers resolve all names below localhost to their own machine."""
MAX_DOMAIN_LENGTH: Final = 253 - 64
"""The longest DNS name, minus the longest bucket name and its dot."""
_NAME: Final = re.compile(r"([a-z0-9_-]+\.)*(?![0-9]+$|0x[0-9a-f]*$)[a-z0-9_-]+")
"""Browsers treat a host as an IP address if its last label is a number."""


def name_in(host: str) -> str:
    """The name in a Host header: in lower case, without the port and the dot that ends an absolute name."""
    return host.strip().lower().partition(":")[0].removesuffix(".")


def _covers(domain: str, name: str) -> bool:
    return bool(domain) and f".{name}".endswith(f".{domain}")


@dataclass(frozen=True, slots=True)
class Sites:
    """Where a peer serves websites. All names are as `name_in` returns them."""

    domain: str = ""
    """The parent domain of all websites; "" if none are served."""
    own: frozenset[str] = frozenset()
    """The host names of the web UI, the API and S3."""
    s3_domain: str = ""
    """Its subdomains also belong to S3."""
    scheme: str = "http"
    port: int | None = None
    """`scheme` and `port` are those that visitors use; None for the scheme's own port."""

    @property
    def problem(self) -> str:
        """Why `domain` cannot be used for websites; "" if it can."""
        if len(self.domain) > MAX_DOMAIN_LENGTH or not _NAME.fullmatch(self.domain):
            return "it is no DNS name without a port"
        if _covers(self.s3_domain, self.domain):
            return f"the names below --domain {self.s3_domain} are S3's"
        taken = [name for name in (*self.own, self.s3_domain) if _covers(self.domain, name)]
        return f"it covers {min(taken)}, a name of the web UI or of S3" if taken else ""

    def url_of(self, bucket: str) -> str:
        """The address of a bucket's website; "" if this peer serves none."""
        return (
            self.domain and f"{self.scheme}://{bucket}.{self.domain}{f':{self.port}' if self.port else ''}/"
        )

    def bucket_at(self, host: str) -> str | None:
        """The bucket whose website a Host header names; "" for the domain itself, and None for any other host."""
        name = name_in(host)
        return name.removesuffix(self.domain)[:-1] if _covers(self.domain, name) else None

    def refuse_site(self, request: web.BaseRequest) -> None:
        """Raise Denied for an API request to a website's host name, so that no cookie is set there (SITE-1)."""
        if any(
            self.bucket_at(host) is not None
            for host in (request.headers.get(hdrs.HOST, ""), *forwarded_hosts(request))
        ):
            raise Denied(
                f"names below {self.domain} belong to websites, which the S3 port serves;"
                " the web UI and the API have names of their own"
            )

    def refuse_own(self, request: web.BaseRequest) -> None:
        """Raise Denied if a proxy has forwarded from an IP address, or from a name of the web UI or S3 (SITE-2)."""
        for name in map(name_in, forwarded_hosts(request)):
            if name in self.own or _covers(self.s3_domain, name) or not _NAME.fullmatch(name):
                raise Denied(
                    "a website is not served at an IP address, or at a name of the web UI or of S3;"
                    " give it a name of its own in the proxy"
                )


def forwarded_hosts(request: web.BaseRequest) -> list[str]:
    """Return the entries of X-Forwarded-Host, the browser's first. Any client can forge them."""
    listed = header_of(request.headers, hdrs.X_FORWARDED_HOST)
    return [host.strip() for host in listed.split(",")] if listed else []
