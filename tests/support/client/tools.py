"""Clients and clocks for tests of the client."""

import random
from typing import Any

from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, FakeCluster

BIG = random.Random(1).randbytes(3_000_000)


def open_client(kind: Any, cluster: FakeCluster, **options: Any) -> Any:
    """A client that soon gives up. A test that needs a second round of attempts must give it a long `patience_s`."""
    options = {"patience_s": 0.3} | options
    return kind(options.pop("urls", cluster.urls), access_key=ACCESS_KEY, secret_key=SECRET_KEY, **options)


class Clock:
    """Virtual time."""

    def __init__(self) -> None:
        self.now = 0.0

    def __call__(self) -> float:
        return self.now
