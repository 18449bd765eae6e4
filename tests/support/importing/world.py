"""Two S3 ports on virtual time, as the source and the target of `atoll import`."""

import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from io import BytesIO
from typing import Any
from urllib.parse import urlsplit

import pytest
from botocore.awsrequest import AWSResponse
from urllib3 import HTTPResponse

from peer.base import throttling
from tests.support.s3.inside import ACCESS_KEY, SECRET_KEY, SimS3
from tools.cli.data.import_command import Import, Wanted
from tools.importing.places import Place
from tools.importing.plan import buckets_of, plan

MIB = 1 << 20
RENEWED = ("authorization", "content-length", "expect", "host", "x-amz-date")
"""Headers of boto3 that a new signature replaces."""
Meddle = Callable[[str, str], Any]


class Store:
    """A store with its own S3 port, and the `Place` through which `atoll import` uses it."""

    def __init__(self, place: Place) -> None:
        self.port = SimS3()
        self.place = place
        self.place.lists_by_folder = False  # the tests share their places
        self.ask = self.place.ask
        self.meddle: Meddle = lambda method, path: None
        """Called before each request: may raise what boto3 would, change something, or return (status, XML)."""
        self.copied = 0
        """Requests that stored an object or a part."""
        self._lock = threading.RLock()
        for client in self.place._clients:
            client._endpoint.http_session.send = self._send
        self.place._shortcut._paused_until_s = 0.0

    def close(self) -> None:
        self.port.close()

    def create(self, *buckets: str) -> None:
        for bucket in buckets:
            self.port.run(self.port.objects.buckets.create(bucket, 4))

    def put(self, bucket: str, key: str, body: bytes = b"bytes", **options: Any) -> None:
        self.ask("put_object", Bucket=bucket, Key=key, Body=BytesIO(body), **options)

    def keys(self, bucket: str) -> dict[str, int]:
        """The objects of a bucket: key -> size."""
        found = self.ask("list_objects_v2", Bucket=bucket).get("Contents", ())
        return {one["Key"]: one["Size"] for one in found}

    def _send(self, request: Any, **_: Any) -> AWSResponse:
        """Answer a request of boto3. It is signed again, as the port has its own time."""
        url = urlsplit(request.url)
        target = url.path + (f"?{url.query}" if url.query else "")
        with self._lock:
            answer = self.meddle(request.method, target)
            if answer is None:
                headers = {
                    name: _text(value)
                    for name, value in request.headers.items()
                    if name.lower() not in RENEWED
                }
                body = request.body or b""
                body = body if isinstance(body, bytes | bytearray) else body.read()
                self.copied += request.method == "PUT" and url.path.count("/") > 1
                found = self.port.ask(request.method, target, headers, bytes(body))
                answer = found.status, found.body, found.headers
            status, content, told = (*answer, {})[:3]
        raw = HTTPResponse(
            BytesIO(content),
            told,
            status,
            preload_content=False,
            decode_content=False,
            request_method=request.method,
        )
        return AWSResponse(request.url, status, raw.headers, raw)


def _text(value: Any) -> str:
    return value.decode() if isinstance(value, bytes) else str(value)


@pytest.fixture(scope="module")
def both() -> list[Place]:
    """Two places that all tests share, as creating clients of boto3 is slow."""
    return [Place(["http://inside.invalid"], ACCESS_KEY, SECRET_KEY, jobs=2) for _ in range(2)]


@pytest.fixture
def old(both: list[Place], monkeypatch: pytest.MonkeyPatch) -> Iterator[Store]:
    """The source. Requests to it are repeated without a pause."""
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.0)
    monkeypatch.setattr(throttling, "PAUSES", throttling.PAUSES._replace(first_s=0.0))
    with closing(Store(both[0])) as store:
        yield store


@pytest.fixture
def new(both: list[Place]) -> Iterator[Store]:
    with closing(Store(both[1])) as store:
        yield store


def moved(old: Store, new: Store, *buckets: str, versions: bool | None = None) -> int:
    """Run the import once; return its exit code."""
    wanted: Wanted = [(name, name, "") for name in buckets or buckets_of(old.place)]
    work = Import(old.place, new.place, 2, versions)
    try:
        return work.run(wanted, plan(old.place, new.place, wanted, 2))
    finally:
        work.close()
