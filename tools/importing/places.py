"""A thread-safe connection to an S3 store, with retries and failover between its addresses."""

import re
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any
from uuid import uuid4
from xml.etree import ElementTree

import boto3
from botocore.config import Config
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    ConnectionError,
    HTTPClientError,
    ParamValidationError,
)
from botocore.session import get_session
from botocore.utils import parse_timestamp

from atoll.errors import AtollError, Denied, Invalid, KeyNeeded, NotFound, Unavailable
from peer.base.s3_paging import BrokenListing, Pager
from peer.base.throttling import Patience, SharedPause, retry_after_s
from tools.importing.shortcut import Shortcut

Json = dict[str, Any]
CONNECT_S, READ_S = 5, 60
REGION = "us-east-1"
THROTTLED = frozenset(
    ("SlowDown", "SlowDownRead", "SlowDownWrite", "ServiceUnavailable", "Throttling", "ThrottlingException", "503", "429")
)  # fmt: skip
FORBIDDEN = frozenset(("AccessDenied", "403"))
"""The codes for a valid key that lacks a right."""
UNSUPPORTED = frozenset(("NotImplemented", "MethodNotAllowed", "501"))
UNSET = re.compile("NoSuch.*(Configuration|TagSet)|Configuration.*NotFound")
"""The codes by which stores say that a bucket or an object does not have a setting. Their statuses differ."""
MARKERS = {
    "continuation-token": "ContinuationToken",
    "key-marker": "KeyMarker",
    "version-id-marker": "VersionIdMarker",
}
WITH_XML = (
    "ListBuckets",
    "ListObjectsV2",
    "ListObjectVersions",
    "GetBucketLifecycleConfiguration",
    "GetBucketVersioning",
)
"""Operations whose response also has its bytes, as `Xml`: boto3 drops elements that it does not know, and their order."""


class Place:
    def __init__(
        self, urls: Sequence[str], access_key: str | None, secret_key: str | None, *, jobs: int, ca_file: str | None = None,
        name: str = "",
    ) -> None:  # fmt: skip
        """`urls` are tried in order. Without `access_key`, boto3 looks for credentials in its usual places. `jobs`
        sizes the connection pool, and `name` prefixes error messages. Sends no request."""
        self._config = Config(
            connect_timeout=CONNECT_S, read_timeout=READ_S, max_pool_connections=2 * jobs, signature_version="s3v4",
            retries={"mode": "standard", "total_max_attempts": 5}, s3={"addressing_style": "path"},
            response_checksum_validation="when_required",
        )  # fmt: skip
        self.urls = tuple(urls)
        self.when_denied: Callable[[], bool] = lambda: False
        """Called when a request is denied. If it returns True, the request is sent once more."""
        self.lists_by_folder = False
        """Whether the store lists `a/b` before `a-b`, unlike S3. The caller sets it."""
        core = get_session()
        core.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_parse_time)
        self._session = boto3.Session(access_key, secret_key, botocore_session=core)
        self._shortcut = Shortcut(self._session)
        self._ca_file = ca_file
        self._name = name
        self._stopped = threading.Event()
        self._pause = SharedPause()
        self._connecting = threading.Lock()
        self._connect(self._session.region_name or REGION)

    def _connect(self, region: str) -> None:
        with self._connecting:
            clients = [
                self._session.client(
                    "s3", endpoint_url=url, region_name=region, config=self._config, verify=self._ca_file
                )
                for url in self.urls
            ]
            for client in clients:
                client.meta.events.register("provide-client-params.s3.*", _take_headers)
                client.meta.events.register("before-call.s3.*", _add_headers)
                client.meta.events.register_last("request-created.s3", _accept_gzip)
                client.meta.events.register_first("needs-retry.s3", _raise_if_pause_is_asked)
                for operation in WITH_XML:
                    client.meta.events.register(f"after-call.s3.{operation}", _keep_xml)
            self._clients = clients

    def stop(self) -> None:
        """Make `ask` and `check` raise Unavailable until `resume`. Interrupts a back-off, but not a request in flight."""
        self._stopped.set()

    def resume(self) -> None:
        self._stopped.clear()

    def check(self) -> None:
        if self._stopped.is_set():
            raise Unavailable("interrupted")

    def ask(self, operation: str, **arguments: Any) -> Json:
        """Call an operation of boto3's S3 client. The extra argument `Headers` adds headers, which are sent in UTF-8, and
        `AcceptGzip` accepts that encoding."""
        try:
            return self.call(operation, arguments)
        except Denied:
            if not self.when_denied():
                raise
        except Invalid as error:
            region = _region_in(error)
            if not region:
                raise
            self._connect(region)
        return self.call(operation, arguments)

    def find(self, operation: str, bucket: str) -> Json:
        """Read a bucket setting; {} if it is unset or unsupported. A missing bucket is an error."""
        try:
            return self.ask(operation, Bucket=bucket)
        except AtollError as error:
            is_unset = error.status == 404 or error.code in UNSUPPORTED or UNSET.search(error.code)
            if error.code == "NoSuchBucket" or not is_unset:
                raise
        return {}

    def pages(self, operation: str, **arguments: Any) -> Iterator[Json]:
        """Yield the pages of a listing. Each is a request of its own, which another peer can answer if one dies."""
        pager = Pager()
        markers: dict[str, str] = {}
        while True:
            page = self.ask(
                operation, **arguments, **{MARKERS[name]: value for name, value in markers.items()}
            )
            yield page
            try:
                markers = pager.markers_after(ElementTree.fromstring(page["Xml"]))
            except BrokenListing as error:
                raise Invalid(f"{self.urls[0]}/{arguments.get('Bucket', '')}: {error}") from None
            if not markers:
                return

    def call(self, operation: str, arguments: Json) -> Json:
        """Like `ask`, but without a second try after a refusal. All threads pause if the store throttles."""
        patience = Patience(self._pause)
        arguments = {"Invocation": str(uuid4())} | arguments  # so that Atoll recognizes a repeated write
        while True:
            self.check()
            if left_s := self._pause.left_s(time.monotonic()):
                self._stopped.wait(left_s)
                continue
            try:
                return self._ask(operation, arguments)
            except AtollError as error:
                if not isinstance(error.__cause__, ClientError):
                    raise
                asked_s = _asked_pause_s(error.__cause__.response)
                is_throttled = asked_s is not None or error.code in THROTTLED
                if not is_throttled or (pause_s := patience.refused(asked_s, time.monotonic())) is None:
                    raise
            self._stopped.wait(pause_s)

    def clean_up(self, operation: str, **arguments: Any) -> None:
        """Like `ask`, but also works after `stop` (then without back-off), so that interrupted work can be cleaned up."""
        try:
            self.ask(operation, **arguments)
        except Unavailable as error:
            if error.__cause__ is not None:  # it comes from the store, not from `check`
                raise
            self._ask(operation, arguments)

    def _ask(self, operation: str, arguments: Json) -> Json:
        """Call the operation at the first address that answers."""
        for client in self._clients:
            if not hasattr(client, operation):
                raise Denied(
                    f"this boto3 does not have {operation}; upgrade it with `pip install --upgrade boto3`"
                )
            try:
                if quick := self._shortcut.ask(client, operation, arguments):
                    return quick
                if "Body" in arguments:
                    arguments["Body"].seek(0)
                response: Json = getattr(client, operation)(**arguments)
                return response
            except ClientError as error:
                raise _explained(translated(error, self._name), operation, arguments) from error
            except (ConnectionError, HTTPClientError) as error:
                problem = error
                if self._clients[0] is client:
                    self._clients = [*self._clients[1:], client]  # later requests start with the next address
            except ParamValidationError as error:
                raise Invalid(f"{self._name and f'{self._name}: '}{error}") from error
            except BotoCoreError as error:  # such as missing keys
                raise Invalid(f"{self.urls[0]}: {error}") from error
        raise Unavailable(f"{', '.join(self.urls)}: {problem}") from problem


def _explained(error: AtollError, operation: str, arguments: Json) -> AtollError:
    """Add the likely reason if a store refuses to read an object. Stores have no common code for a missing key of SSE-C,
    and their answer to a HEAD has no text."""
    reads = operation in ("get_object", "head_object") and "PartNumber" not in arguments
    if not reads or error.code not in ("400", "InvalidRequest", "InvalidArgument"):
        return error
    why = "it cannot be read, probably because it is encrypted with a key of its client (SSE-C)"
    return KeyNeeded(f"{why}; copy it with an S3 client that has the key. {error}", code=error.code)


def _parse_time(text: str) -> datetime:
    """boto3's own parser takes most of the time of a listing."""
    with suppress(ValueError):
        if text.endswith("Z"):
            return datetime.fromisoformat(text)
    parsed: datetime = parse_timestamp(text)
    return parsed


def _take_headers(params: Json, context: Json, **_: Any) -> None:
    """Move the arguments `Headers`, `AcceptGzip` and `Invocation`, which boto3 would refuse, to the request's context."""
    context["atoll_headers"] = params.pop("Headers", {})
    context["atoll_gzip"] = params.pop("AcceptGzip", False)
    if "Invocation" in params:
        context["retries"] = {"invocation-id": params.pop("Invocation")}


def _add_headers(params: Json, context: Json, **_: Any) -> None:
    params["headers"].update(context.get("atoll_headers", {}))


def _accept_gzip(request: Any, **_: Any) -> None:
    """Add the header after signing, because Google changes it before it checks the signature."""
    if request.context.get("atoll_gzip"):
        request.headers["Accept-Encoding"] = "gzip"


def _asked_pause_s(response: Json) -> float | None:
    answer = response.get("ResponseMetadata", {})
    return (
        retry_after_s(answer.get("HTTPHeaders", {})) if answer.get("HTTPStatusCode") in (429, 503) else None
    )


def _raise_if_pause_is_asked(response: tuple[Any, Json] | None, operation: Any, **_: Any) -> None:
    """Leave the retry to `Place.call`, because boto3's own retries ignore Retry-After."""
    if response is not None and _asked_pause_s(response[1]) is not None:
        raise ClientError(response[1], operation.name)


def _keep_xml(http_response: Any, parsed: Json, **_: Any) -> None:
    parsed["Xml"] = http_response.content


def _region_in(error: AtollError) -> str:
    """The region that a store names when it refuses a signature for another one; "" for other errors."""
    if error.code != "AuthorizationHeaderMalformed" or not isinstance(error.__cause__, ClientError):
        return ""
    region = str(error.__cause__.response["Error"].get("Region") or "")
    return region if re.fullmatch(r"[A-Za-z][A-Za-z0-9-]{0,61}[A-Za-z0-9]", region) else ""


def translated(error: ClientError, name: str = "") -> AtollError:
    """Convert an S3 error response, and keep its code. 409, 412 and 501 become Invalid. `name` prefixes the message."""
    details = error.response.get("Error", {})
    status = int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode") or 0)
    code, message = str(details.get("Code") or status), str(details.get("Message") or error)
    kind: type[AtollError] = Invalid
    if status >= 500 and status != 501:
        kind = Unavailable
    elif status in (401, 403):
        kind = Denied
    elif status == 404:
        kind = NotFound
    if code in FORBIDDEN:
        message = f"{error.operation_name} is refused: {message}"
    if code == "RequestTimeTooSkewed":
        message = "The clocks of this machine and of the store differ by more than 15 minutes: set them"
    region = error.response.get("ResponseMetadata", {}).get("HTTPHeaders", {}).get("x-amz-bucket-region")
    if 300 <= status < 400 and region:
        message = f"The bucket is in the region {region}: give the endpoint of that region"
    return kind(f"{name and f'{name}: '}{message.rstrip('.')} ({code})", code=code)
