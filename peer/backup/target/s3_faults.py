"""Says what an S3 store's refusal or silence means, and what to do. Stores differ in their codes, and some tell the cause
only in the text."""

from __future__ import annotations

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

from peer.backup.target.store import Cause
from peer.base.uncoded import STORE_FULL, STORE_KEYS, STORE_LOCKED, STORE_SKEWED, STORE_THROTTLES

_ON_THE_WAY: Final = ("BadDigest", "IncompleteBody", "RequestTimeout", "OperationAborted", "InternalError")
NOT_S3: Final = "its answer is not that of an S3 store; check that the address has the store's S3 port"


class Fault(Exception):
    """One attempt has failed. `passing`: another may succeed. `said`: the store's own words."""

    def __init__(
        self, why: str, cause: Cause = "other", *, passing: bool = False, code: str = "", said: str = ""
    ) -> None:
        super().__init__(why)
        self.cause: Cause = cause
        self.passing = passing
        self.code = code
        self.said = said


class Refusal(NamedTuple):
    """An answer with an error."""

    status: int
    code: str
    message: str
    region: str
    """The region for which the store wants signatures, if it says so."""
    time_s: float | None

    @staticmethod
    def read(status: int, headers: Mapping[str, str], body: bytes) -> Refusal:
        told: dict[str, str] = {}
        with suppress(ElementTree.ParseError, LookupError, ValueError):
            told = {one.tag.rpartition("}")[2]: one.text or "" for one in ElementTree.fromstring(body)}
        region = headers.get("x-amz-bucket-region") or told.get("Region", "")
        region = region if re.fullmatch(r"[A-Za-z0-9_-]{1,63}", region) else ""
        return Refusal(status, told.get("Code", ""), told.get("Message", ""), region, time_of(headers))

    def fault(self, now_s: float) -> Fault:
        cause, why, passing = self._judged(now_s)
        said = ": ".join(part for part in (f"{self.status} {self.code}".strip(), self.message) if part)
        return Fault(why, cause, passing=passing, code=self.code, said=said)

    def _judged(self, now_s: float) -> tuple[Cause, str, bool]:
        def says(pattern: re.Pattern[str]) -> bool:
            return bool(pattern.search(self.code) or pattern.match(self.message))

        if self.code == "NoSuchBucket":
            return "no-bucket", "the store has no such bucket; create it there, or correct the address", False
        if self.code == "NoSuchKey":
            return "missing", "it is missing", False
        if 300 <= self.status < 400:
            where = (
                f"the endpoint of the region {self.region}" if self.region else "the store's final address"
            )
            return "other", f"the store redirects, which is not followed; give {where}", False
        if says(STORE_SKEWED):
            by = f" by {abs(now_s - self.time_s) / 60:,.0f} minutes" if self.time_s else ""
            return "other", f"the clocks of this machine and of the store differ{by}; set them", False
        if says(STORE_KEYS) or self.status == 401:
            return (
                "keys",
                "the store does not accept the access key or its secret; check the credentials",
                False,
            )
        if says(STORE_THROTTLES) or self.status == 429:
            return "throttled", "the store asks for fewer requests; if that lasts, set a lower --limit", True
        if says(STORE_FULL) or self.status == 507:
            return "full", "the store is full or its quota is reached; make room, or raise the quota", False
        if self.code == "InvalidObjectState":
            return "archived", "it is in an archive class; have the store bring it back first", False
        if self.status == 403 or says(STORE_LOCKED):
            return (
                "forbidden",
                "the store does not allow it; check the key's rights and the bucket's locks",
                False,
            )
        if self.status in (502, 503, 504):
            return "unavailable", "the store cannot do this, or is out of service; see its log", True
        if self.code in _ON_THE_WAY or self.status in (408, 500):
            return "other", "the store failed; see its log", True
        if self.status == 413:
            return (
                "other",
                "the store or a proxy before it refuses requests of this size; raise its limit",
                False,
            )
        return "other", "the store refuses the request" if self.code else NOT_S3, False


def time_of(headers: Mapping[str, str]) -> float | None:
    try:
        return parsedate_to_datetime(headers.get("Date", "")).timestamp()
    except (ValueError, OverflowError):
        return None


def fault_of(error: OSError | aiohttp.ClientError, waited_s: float) -> Fault:
    """The meaning of an error of the connection."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        why = getattr(error.certificate_error, "verify_message", "") or "it cannot be verified"
        remedy = "check the host's name, or give the certificate of its authority as the CA file"
        return Fault(f"the store's certificate is not trusted ({why.rstrip('.')}); {remedy}", "tls")
    if isinstance(error, aiohttp.ClientSSLError):
        why = error.os_error.reason if isinstance(error.os_error, ssl.SSLError) else "no reason given"
        return Fault(f"TLS cannot be set up ({why}); check whether the port speaks https or http", "tls")
    if isinstance(error, aiohttp.ClientConnectorError) and error.os_error.errno == errno.EACCES:
        return Fault(f"its address is not allowed: {error.os_error.strerror}", "forbidden")
    if isinstance(error, aiohttp.ClientConnectorError | aiohttp.ConnectionTimeoutError):
        silent = isinstance(error, TimeoutError)
        why = "no answer" if silent else _reason(error)
        remedy = "check the address, the network, and that the store runs"
        return Fault(f"the store cannot be reached ({why}); {remedy}", "unreachable", passing=not silent)
    if isinstance(error, TimeoutError):
        why = f"the store is too slow: next to nothing moved in {waited_s:g} s; check it and the network"
        return Fault(why, "slow")
    if isinstance(error, aiohttp.ClientPayloadError):
        return Fault("the store's answer ended early; check it and the network", "damaged", passing=True)
    if isinstance(error, aiohttp.ClientResponseError):
        return Fault(NOT_S3)
    why = "the connection broke before the store answered; check it, the network, and http or https"
    return Fault(why, "unreachable", passing=True)


def _reason(error: OSError) -> str:
    return os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror or "no connection"
