"""Classifies the errors of an S3 store that holds a backup: the cause, advice for the user, and whether to retry.

Stores differ in their error codes, and some give the cause only in the message, so both are matched.
"""

import errno
import os
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple
from xml.etree import ElementTree

import aiohttp

from atoll.base.uncoded import STORE_FULL, STORE_KEYS, STORE_LOCKED, STORE_SKEWED, STORE_THROTTLES
from peer.base.throttling import retry_after_s
from peer.services.backup.target.store import Cause

_TRANSIENT_CODES: Final = (
    "BadDigest",
    "IncompleteBody",
    "RequestTimeout",
    "OperationAborted",
    "InternalError",
)
_PATH_STYLE_CODES: Final = ("SecondLevelDomainForbidden", "PathStyleDomainForbidden")
"""The answers of Alibaba OSS and Tencent COS to a request with the bucket in its path."""
NOT_S3: Final = "its answer is not that of an S3 store; check that the address has the store's S3 port"


class Fault(Exception):
    """One attempt at a request failed. If it `is_transient`, a retry may succeed. If it `is_refusal`, the store objects
    to this very request, and would take others."""

    def __init__(
        self, message: str, cause: Cause = "other", *, is_transient: bool = False, is_refusal: bool = False
    ) -> None:
        super().__init__(message)
        self.cause: Cause = cause
        self.is_transient, self.is_refusal = is_transient, is_refusal
        self.code = self.store_text = ""
        """The S3 error code and a quotation of the store's error response, if there was one."""
        self.retry_after_s: float | None = None

    @property
    def asks_for_pause(self) -> bool:
        return self.cause == "throttled" or (self.is_transient and self.retry_after_s is not None)


class Refusal(NamedTuple):
    """A parsed error response."""

    status: int
    code: str
    message: str
    region: str
    """The region for which the store wants requests signed, if it names one."""
    time_s: float | None
    """The store's clock, from the Date header."""
    retry_after_s: float | None = None

    @staticmethod
    def parse(status: int, headers: Mapping[str, str], body: bytes) -> Refusal:
        fields: dict[str, str] = {}
        with suppress(ElementTree.ParseError, LookupError, ValueError):
            fields = {
                child.tag.rpartition("}")[2]: child.text or "" for child in ElementTree.fromstring(body)
            }
        region = headers.get("x-amz-bucket-region") or fields.get("Region", "")
        region = region if re.fullmatch(r"[A-Za-z0-9_-]{1,63}", region) else ""
        return Refusal(
            status,
            fields.get("Code", ""),
            fields.get("Message", ""),
            region,
            server_time_s(headers),
            retry_after_s(headers),
        )

    def to_fault(self, now_s: float) -> Fault:
        fault = self._classify(now_s)
        fault.code = self.code
        if self.status in (429, 503):
            fault.retry_after_s = self.retry_after_s
        fault.store_text = ": ".join(filter(None, (f"{self.status} {self.code}".strip(), self.message)))
        return fault

    def _classify(self, now_s: float) -> Fault:
        """The first rule that matches wins, so specific codes come before general statuses."""
        if self.code == "NoSuchBucket":
            return Fault("the store has no such bucket; create it there, or correct the address", "no-bucket")
        if self.code == "NoSuchKey":
            return Fault("it is missing", "missing")
        if self.code in _PATH_STYLE_CODES:
            return Fault(
                "the store wants the bucket in the host's name, which Atoll cannot do;"
                " have the provider allow path-style requests, or choose another store",
                "forbidden",
            )
        if 300 <= self.status < 400:
            where = (
                f"the endpoint of the region {self.region}" if self.region else "the store's final address"
            )
            return Fault(f"the store redirects, which is not followed; give {where}")
        if self._matches(STORE_SKEWED):
            difference = f" by {abs(now_s - self.time_s) / 60:,.0f} minutes" if self.time_s else ""
            return Fault(f"the clocks of this machine and of the store differ{difference}; set them")
        if self._matches(STORE_KEYS) or self.status == 401:
            return Fault(
                "the store does not accept the access key or its secret; check the credentials", "keys"
            )
        if self._matches(STORE_THROTTLES) or self.status == 429:
            message = "the store keeps asking for fewer requests; try again later, or raise its limits"
            return Fault(message, "throttled", is_transient=True)
        if self._matches(STORE_FULL) or self.status == 507:
            return Fault("the store is full or its quota is reached; make room, or raise the quota", "full")
        if self.code == "InvalidObjectState":
            return Fault("it is in an archive class; have the store bring it back first", "archived")
        if self.status == 403 or self._matches(STORE_LOCKED):
            return Fault(
                "the store does not allow it; check the key's rights and the bucket's locks", "forbidden"
            )
        return self._classify_general_failure()

    def _classify_general_failure(self) -> Fault:
        if self.status in (502, 503, 504):
            message = "the store cannot do this, or is out of service; see its log"
            return Fault(message, "unavailable", is_transient=True)
        if self.code in _TRANSIENT_CODES or self.status in (408, 500):
            return Fault("the store failed; see its log", is_transient=True)
        if self.status == 413:
            message = "the store or a proxy before it refuses requests of this size; raise its limit"
            return Fault(message, is_refusal=True)
        return Fault("the store refuses the request", is_refusal=True) if self.code else Fault(NOT_S3)

    def _matches(self, pattern: re.Pattern[str]) -> bool:
        """Only the start of the message counts, since the rest may quote a user's file name."""
        return bool(pattern.search(self.code) or pattern.match(self.message))


def server_time_s(headers: Mapping[str, str]) -> float | None:
    try:
        return parsedate_to_datetime(headers.get("Date", "")).timestamp()
    except ValueError, OverflowError:
        return None


def fault_of(error: OSError | aiohttp.ClientError, waited_s: float) -> Fault:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        problem = getattr(error.certificate_error, "verify_message", "") or "it cannot be verified"
        remedy = "check the host's name, or give the certificate of its authority as the CA file"
        return Fault(f"the store's certificate is not trusted ({problem.rstrip('.')}); {remedy}", "tls")
    if isinstance(error, aiohttp.ClientSSLError):
        problem = error.os_error.reason if isinstance(error.os_error, ssl.SSLError) else "no reason given"
        return Fault(f"TLS cannot be set up ({problem}); check whether the port speaks https or http", "tls")
    if isinstance(error, aiohttp.ClientConnectorError) and error.os_error.errno == errno.EACCES:
        return Fault(f"its address is not allowed: {error.os_error.strerror}", "forbidden")
    if isinstance(error, aiohttp.ClientConnectorError | aiohttp.ConnectionTimeoutError):
        timed_out = isinstance(error, TimeoutError)
        problem = "no answer" if timed_out else _os_error_text(error)
        remedy = "check the address, the network, and that the store runs"
        return Fault(
            f"the store cannot be reached ({problem}); {remedy}", "unreachable", is_transient=not timed_out
        )
    if isinstance(error, TimeoutError):
        problem = f"the store is too slow: next to nothing moved in {waited_s:g} s; check it and the network"
        return Fault(problem, "slow")
    if isinstance(error, aiohttp.ClientPayloadError):
        return Fault("the store's answer ended early; check it and the network", "damaged", is_transient=True)
    if isinstance(error, aiohttp.ClientResponseError):
        return Fault(NOT_S3)
    problem = "the connection broke before the store answered; check it, the network, and http or https"
    return Fault(problem, "unreachable", is_transient=True)


def _os_error_text(error: OSError) -> str:
    return os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror or "no connection"
