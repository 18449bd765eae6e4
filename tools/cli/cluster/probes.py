"""The checks of `atoll doctor` that try an address as clients would, to find what a proxy changes.

All requests are reads, except for PUTs without credentials to a place where nothing can be stored. So none commits,
whichever header is lost. Errors of peers quote the request, and thereby show how it arrived.
"""

import base64
import html
import re
import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPMessage, HTTPSConnection, parse_headers
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

from atoll.client.profile import Profile
from atoll.client.protocol.peers import normal_url
from atoll.client.trust import trust
from peer.base.sigv4 import UNSIGNED, V4, signature_of, signing_key, text_to_sign
from peer.runtime.examine import OK, PROBLEM, WARNING, Finding

TIMEOUT_S = 20.0
MAX_ANSWER_BYTES = 1 << 20
MAX_LISTINGS = 8
MIN_FILE_BYTES = 1024
SENT_BYTES = 16 << 20
ANNOUNCED_BYTES = 5 << 30
NO_BUCKET = "_atoll-doctor"
"""No bucket can have this name."""
FILE_NAMES = ("%C3%A9(1)%281%29", "a%20b+%25%3F%23%3B")
KEYS = ("x//y", "x/../y", "x%2Fy", *FILE_NAMES)
REMEDIES = {
    "address": "see that the proxy passes all methods and Authorization to a peer, as the files in deploy/ do",
    "names": "nginx: `proxy_pass` without a path; Apache: `ProxyPass ... nocanon`, `AllowEncodedSlashes NoDecode` and"
    " `MergeSlashes Off`; Traefik: `sanitizePath: false`, and allow all `encodedCharacters`",
    "host": "nginx: `proxy_set_header Host $http_host;`; Apache: `ProxyPreserveHost On`; Caddy: no `header_up Host`;"
    " Traefik: `passHostHeader: true`",
    "metadata": "nginx: `ignore_invalid_headers off;`; Caddy: from 2.11.4 it drops all such headers, and from 2.11.5 it"
    " passes those that you list in `expected_underscore_headers` and `expected_dot_headers` (see deploy/caddy)",
    "HEAD": "Cloudflare: add a cache rule that bypasses the cache for this host name, or set its record to DNS only;"
    " nginx: `proxy_cache off;`",
    "encoding": "Caddy: `compression off` in `transport http`; Traefik: the routers `as-stored` of deploy/traefik",
    "large body": "nginx: `client_max_body_size 0;`; Apache: `LimitRequestBody 0`; Caddy: no `request_body`;"
    " Traefik: no `buffering`",
    "conditions": "let If-Match, If-None-Match and Range pass; nginx: `proxy_cache off;`; Apache: `CacheDisable /`",
    "ETags": "nginx: `gzip off;`; Apache: `SetEnv no-gzip 1`; Caddy: no `encode`; Traefik: no `compress`",
    "prefix": 'nginx: `proxy_set_header X-Forwarded-Prefix "";`; Apache: `RequestHeader unset X-Forwarded-Prefix`;'
    " Caddy: `header_up -X-Forwarded-Prefix`; Traefik: no `forwardedHeaders.insecure`;"
    " HAProxy: `http-request del-header X-Forwarded-Prefix`",
    "clients": "name the proxy in --trusted-proxies; nginx: `proxy_set_header X-Forwarded-For $remote_addr;`",
}


def _fault(check: str, message: str, state: str = PROBLEM) -> Finding:
    return Finding(check, state, message, REMEDIES[check])


class Skipped(Exception):
    """A check cannot be made; the text says why."""


class Unusable(Exception):
    """No check can be made, as the peer refuses the key or is out of service."""


class Answer(NamedTuple):
    status: int
    headers: HTTPMessage
    text: str

    @property
    def from_peer(self) -> bool:
        return "x-request-id" in self.headers

    def all(self, tag: str) -> list[str]:
        """The texts of the XML elements with this tag. The document may be cut off."""
        return [html.unescape(text) for text in re.findall(f"<{tag}>([^<]*)</", self.text)]


class Address:
    """Sends requests to a profile's first endpoint, exactly as they are spelled, and follows no redirect."""

    def __init__(self, profile: Profile) -> None:
        self._profile = profile
        self.url = urlsplit(normal_url(profile.endpoints[0]))
        self._tls = trust(profile.ca_file) if self.url.scheme == "https" else None
        self.host = self.url.netloc.removesuffix(":443" if self._tls else ":80")

    def keys(self) -> tuple[str, str]:
        if not (self._profile.access_key and self._profile.secret_key):
            raise Skipped("it needs an access key; give --profile or --credentials-file")
        return self._profile.access_key, self._profile.secret_key

    def _open(self, method: str, target: str, headers: Mapping[str, str]) -> HTTPConnection:
        connection = HTTPConnection(self.url.netloc, timeout=TIMEOUT_S)
        if self._tls:
            connection = HTTPSConnection(self.url.netloc, timeout=TIMEOUT_S, context=self._tls)
        connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
        for name, value in {"host": self.host, "user-agent": "atoll-doctor", **headers}.items():
            if value:
                connection.putheader(name, value)
        connection.endheaders()
        return connection

    def read(self, method: str, target: str, headers: Mapping[str, str] = {}) -> Answer:
        assert method in ("GET", "HEAD", "PROPFIND")
        with closing(self._open(method, target, headers)) as connection, connection.getresponse() as answer:
            if answer.status >= 500 and "x-request-id" not in answer.msg:
                raise HTTPException(f"the proxy answers {answer.status}")
            return Answer(answer.status, answer.msg, answer.read(MAX_ANSWER_BYTES).decode(errors="replace"))

    def try_put(self, target: str, size: int, *, send: bool) -> Answer:
        """The first answer to a PUT without credentials. Without `send`, the body is only announced."""
        headers = {"content-length": str(size), "expect": "" if send else "100-continue"}
        with closing(self._open("PUT", target, headers)) as connection:
            with suppress(OSError):  # a refusal may come before the end
                for _ in range(size >> 16 if send else 0):
                    connection.send(bytes(1 << 16))
            with connection.sock.makefile("rb") as answer:  # getresponse would skip a 100
                if line := re.match(rb"HTTP/\S+ (\d{3})", answer.readline(200)):
                    return Answer(int(line[1]), parse_headers(answer), "")
        raise ConnectionError("the connection was closed without an answer")


Checks = dict[str, Callable[[], Iterator[Finding]]]


class ProtocolChecks(ABC):
    """The checks of one protocol. `root` is a path with a final slash."""

    protocol: str
    if_unusable = WARNING

    def __init__(self, address: Address, root: str) -> None:
        self.address, self.root = address, root

    @abstractmethod
    def checks(self) -> Checks: ...

    @abstractmethod
    def get(self, target: str, headers: Mapping[str, str] = {}) -> Answer: ...

    @abstractmethod
    def files(self) -> Iterator[str]:
        """The targets of a few files that are large enough for a proxy to compress."""

    def findings(self, extra_checks: Checks) -> Iterator[Finding]:
        passed = []
        for name, check in (self.checks() | extra_checks).items():
            try:
                faults = list(check())
            except Skipped as why:
                is_risky = name == "listing" and not self.root.startswith("/dav/")  # a sync may delete files
                faults = [Finding(name, WARNING if is_risky else OK, f"skipped, as {why}")]
            except Unusable as why:
                advice = "check the address, the key, this machine's clock and `atoll status`"
                state = self.if_unusable
                yield Finding(
                    "address", state, f"skipped from {name} on, as {why}", "" if state == OK else advice
                )
                break
            except (OSError, HTTPException) as error:
                faults = [Finding(name, WARNING, f"the request failed: {error}", "see the proxy's log")]
            yield from faults
            if not faults:
                passed.append(name)
        if passed:
            yield Finding(
                "address", OK, f"{self.protocol} at {self.address.host} passes: {', '.join(passed)}"
            )

    def announced_body(self) -> Iterator[Finding]:
        # The address may lead into a bucket that takes uploads from anybody, but no upload has such a part.
        target = f"{self.root}{NO_BUCKET}/?partNumber=0&uploadId={NO_BUCKET}"
        answer = self.address.try_put(target, ANNOUNCED_BYTES, send=False)
        if (status := answer.status) == 413:
            yield _fault("large body", f"the proxy refuses an upload of {ANNOUNCED_BYTES >> 30} GiB")
        elif status >= 500:
            raise HTTPException(f"the answer is {status}")
        elif status != 100 and not answer.from_peer:
            yield _fault("address", f"the proxy answers an upload with {status}")

    def conditions(self) -> Iterator[Finding]:
        for target in self.files():
            if (answer := self.get(target, {"accept-encoding": "gzip"})).status == 200:
                break
        else:
            raise Skipped("no file of 1 KiB or more was found that this key may list and read")
        etag = answer.headers.get("etag", "")
        if not etag or self.get(target, {"if-match": etag}).status == 412:
            yield _fault(
                "ETags", f"the proxy turns an ETag into {etag or 'nothing'}, which fails in If-Match"
            )
        for name, value, wanted in (
            ("if-match", '"0"', 412),
            ("if-none-match", "*", 304),
            ("range", "bytes=0-0", 206),
        ):
            if (status := self.get(target, {name: value}).status) != wanted:
                yield _fault(
                    "conditions", f"a request with {name}: {value} gets {status} instead of {wanted}"
                )


class S3Checks(ProtocolChecks):
    protocol = "S3"

    def checks(self) -> Checks:
        return {
            "names": self.names,
            "headers": self.headers,
            "HEAD": self.head,
            "large body": self.announced_body,
            "conditions": self.conditions,
        }

    def get(self, target: str, headers: Mapping[str, str] = {}, method: str = "GET") -> Answer:
        """A header with an empty value is signed as absent. The query must be in canonical form."""
        access_key, secret = self.address.keys()
        path, _, query = target.partition("?")
        date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        signed = {"host": self.address.host, "x-amz-content-sha256": UNSIGNED, "x-amz-date": date, **headers}
        names, scope = ";".join(sorted(signed)), f"{date[:8]}/us-east-1/s3/aws4_request"
        lines = "".join(f"{name}:{signed[name]}\n" for name in sorted(signed))
        text = text_to_sign(date, scope, f"{method}\n{path}\n{query}\n{lines}\n{names}\n{UNSIGNED}")
        signature = signature_of(signing_key(secret, date[:8], "us-east-1"), text)
        proof = f"{V4} Credential={access_key}/{scope}, SignedHeaders={names}, Signature={signature}"
        answer = self.address.read(method, target, signed | {"authorization": proof})
        codes = answer.all("Code") if answer.status >= 400 else []
        if {"InvalidAccessKeyId", "RequestTimeTooSkewed", "SlowDown"}.intersection(codes):
            raise Unusable(f"the peer answers {codes[0]}")
        if answer.all("StringToSign") == [text]:
            raise Unusable("the secret key is wrong")
        return answer

    def names(self) -> Iterator[Finding]:
        changes = []
        for key in KEYS:
            answer = self.get(path := f"{self.root}{NO_BUCKET}/{key}")
            if not answer.from_peer:
                changes.append(f"answers {key} with {answer.status}")
            for request in answer.all("CanonicalRequest"):
                if (arrived := request.split("\n")[1]) != path:
                    changes.append(f"turns {key} into {arrived.removeprefix(f'{self.root}{NO_BUCKET}/')}")
        if changes:
            yield _fault("names", f"the proxy {', '.join(changes)}")

    def headers(self) -> Iterator[Finding]:
        sent = {
            "host": ("host", self.address.host),
            "x-amz-meta-a_b.c": ("metadata", "1"),
            "if-match": ("conditions", '"0"'),
            "if-none-match": ("conditions", "*"),
            "accept-encoding": ("encoding", ""),
        }
        answer = self.get(f"{self.root}{NO_BUCKET}/x", {name: value for name, (_, value) in sent.items()})
        if not answer.from_peer:
            yield _fault("address", f"the proxy answers a signed request with {answer.status}")
        for line in "".join(answer.all("CanonicalRequest")).split("\n"):
            name, _, arrived = line.partition(":")
            check, value = sent.get(name, ("", arrived))
            if check == "encoding":
                if "gzip" in arrived:
                    yield _fault(
                        check, "the proxy asks for gzip itself, and so unpacks objects stored with it"
                    )
            elif check == "metadata" and not arrived:
                # Caddy passes only names that are listed, so no setting of it passes this one.
                is_caddy = "Caddy" in f"{answer.headers.get_all('server')} {answer.headers.get_all('via')}"
                message = (
                    "the proxy drops headers with _ or . in their names, so uploads with such metadata fail"
                )
                yield _fault(check, message, WARNING if is_caddy else PROBLEM)
            elif arrived != value:
                change = f"turns {name}: {value} into {arrived}" if arrived else f"drops the header {name}"
                yield _fault(check, f"the proxy {change}, so signatures fail")

    def head(self) -> Iterator[Finding]:
        """A cache may fetch what looks like a static file with GET. The name is new, so that no cache has it."""
        target = f"{self.root}{NO_BUCKET}/{secrets.token_hex(8)}.jpg"
        status = self.get(target, method="HEAD").status
        if status in (403, 405) and self.get(target).status != status:
            yield _fault(
                "HEAD",
                f"HEAD of a .jpg gets {status}, unlike GET: the proxy refuses it, or turns it into GET, so signatures fail",
            )

    def files(self) -> Iterator[str]:
        for bucket in self.get(self.root).all("Name")[:MAX_LISTINGS]:
            listing = self.get(f"{self.root}{quote(bucket)}?max-keys=20")
            size, key = max(
                zip(map(int, listing.all("Size")), listing.all("Key"), strict=False), default=(0, "")
            )
            if size >= MIN_FILE_BYTES:  # proxies compress HTML, if anything
                yield f"{self.root}{quote(f'{bucket}/{key}')}?response-content-type=text%2Fhtml"


class DavChecks(ProtocolChecks):
    protocol = "WebDAV"

    def checks(self) -> Checks:
        return {
            "listing": self.listing,
            "names": self.names,
            "large body": self.large_body,
            "conditions": self.conditions,
        }

    def get(self, target: str, headers: Mapping[str, str] = {}, method: str = "GET") -> Answer:
        basic = base64.b64encode(":".join(self.address.keys()).encode()).decode()
        answer = self.address.read(method, target, {"authorization": f"Basic {basic}", **headers})
        if answer.status >= 400 and "InvalidCredentials" in answer.text:
            raise Unusable("the key is wrong")
        if answer.status >= 500 and answer.from_peer:
            raise Unusable(f"the peer answers {answer.status}")
        return answer

    def listing(self) -> Iterator[Finding]:
        answer = self.get(self.root, {"depth": "0"}, "PROPFIND")
        if answer.status == 403 and answer.from_peer:
            raise Skipped(f"this key may not list {self.root}")
        if answer.status == 404 and "urn:atoll" in answer.text:
            raise Unusable(f"this key finds no drive or folder at {self.root}")
        if not (hrefs := answer.all("D:href")):
            yield _fault("address", f"PROPFIND of {self.root} gets {answer.status}")
        elif unquote(hrefs[0]).rstrip("/") != unquote(self.root).rstrip("/"):
            prefix = self.root.removesuffix(hrefs[0].partition("/dav/")[2]) + "*"
            yield Finding(
                "listing",
                PROBLEM,
                f"the listing of {self.root} names {hrefs[0]}: clients see empty folders, and a sync deletes local files",
                f"name the proxy in --trusted-proxies; nginx: `proxy_set_header X-Forwarded-Prefix {prefix};`; Apache:"
                f" `RequestHeader set X-Forwarded-Prefix {prefix}`; Caddy: `header_up X-Forwarded-Prefix {prefix}`;"
                " Traefik: the same in `customRequestHeaders`",
            )

    def prefix(self) -> Iterator[Finding]:
        answer = self.get(self.root, {"depth": "0", "x-forwarded-prefix": f"/{NO_BUCKET}"}, "PROPFIND")
        if NO_BUCKET in answer.text and self.root.startswith("/dav/"):  # elsewhere, `listing` requires it
            yield _fault(
                "prefix", "the proxy passes on a client's X-Forwarded-Prefix, which peers believe", WARNING
            )

    def names(self, keys: tuple[str, ...] = FILE_NAMES, root: str = "") -> Iterator[Finding]:
        """WebDAV requests are not signed, so a proxy may change a name's encoding as long as it means the same."""
        changes = []
        for key in keys:
            answer = self.get(f"{root or self.root}{NO_BUCKET}{key}")
            if not answer.from_peer:
                changes.append(f"answers {key} with {answer.status}")
            elif answer.status != 404:
                raise Skipped(f"the peer answers {answer.status}")
            elif NO_BUCKET + unquote(key) not in (unquote(answer.text) if root else answer.text):
                changes.append(f"turns {key} into another name")
        if changes:
            yield _fault("names", f"the proxy {', '.join(changes)}")

    def large_body(self) -> Iterator[Finding]:
        """A peer reads the whole body before it asks for credentials."""
        if (status := self.address.try_put(f"{self.root}{NO_BUCKET}/", SENT_BYTES, send=True).status) != 401:
            yield _fault("large body", f"the proxy answers an upload of {SENT_BYTES >> 20} MiB with {status}")
        else:
            yield from self.announced_body()

    def files(self) -> Iterator[str]:
        folders = [self.root]
        for _ in range(MAX_LISTINGS):
            if not folders:
                return
            listing = self.get(folders.pop(), {"depth": "1"}, "PROPFIND")
            hrefs = [href for href in listing.all("D:response><D:href")[1:] if href.startswith(self.root)]
            folders += [href for href in hrefs if href.endswith("/")]
            sizes = zip(
                (href for href in hrefs if href[-1] != "/"), listing.all("D:getcontentlength"), strict=False
            )
            if files := [href for href, size in sizes if size.isdecimal() and int(size) >= MIN_FILE_BYTES]:
                yield max(files, key=lambda href: href.endswith(".html"))


class ApiChecks(DavChecks):
    protocol = "the API with WebDAV"
    if_unusable = OK  # the cluster's checks report that

    def checks(self) -> Checks:
        return super().checks() | {"names": lambda: self.names(KEYS, "/v1/"), "host": self.host}

    def host(self) -> Iterator[Finding]:
        origin = f"{self.address.url.scheme}://{self.address.host}"
        if "other sites" in self.get(f"/v1/{NO_BUCKET}", {"origin": origin}).text:
            yield _fault("host", "the proxy changes the header Host, so the web UI forgets who is signed in")


def of_address(profile: Profile, path: str, *, named: bool) -> tuple[list[Finding], bool]:
    """Check an endpoint and its `path`. Returns the findings, and whether it may be the API, which the cluster's checks
    need. An endpoint that the user has not `named` is checked only if it looks like a proxy of the API.
    """
    address, root = Address(profile), quote(unquote(path)).rstrip("/") + "/"
    try:
        # Each port refuses this in its own way. The API's error also shows whether it has seen a trusted proxy.
        first = address.read("GET", root, {"authorization": V4})
    except (OSError, HTTPException) as error:
        if isinstance(error, OSError) and not path:
            return [], True  # the checks of the cluster explain it better
        return [_fault("address", f"no peer is reached at {address.host}: {error}")], not path
    is_s3, is_trusted = "x-amz-request-id" in first.headers, "proxy" in "".join(first.all("Message"))
    is_proxy = (
        is_trusted or "via" in first.headers or bool(re.match("nginx|Caddy", first.headers.get("server", "")))
    )
    if not named and (is_s3 or not is_proxy):
        return [], True
    if first.all("Code") not in (["WrongPort"], ["AuthorizationHeaderMalformed"]):
        what = (
            "without its header Authorization" if first.from_peer else f"at no peer (status {first.status})"
        )
        findings = [_fault("address", f"a request for {root} arrives {what}")]
        is_api = not (path or is_s3)
        return [] if is_api and first.from_peer and not is_proxy else findings, is_api
    if is_s3:
        return list(S3Checks(address, root).findings({})), False
    checks = DavChecks(address, root) if path else ApiChecks(address, "/dav/")
    findings = list(checks.findings({"prefix": checks.prefix} if is_proxy else {}))
    if is_proxy and not is_trusted:
        findings.append(_fault("clients", "peers take the proxy's address for that of every client", WARNING))
    return findings, not path
