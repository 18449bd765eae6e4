"""Requests that several tests of the API send."""

import json
import re
import secrets
import time
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock
from urllib.parse import quote

from peer.gateway.api.context import ApiContext
from peer.gateway.http.limits import HttpLimits
from tests.support.api.openapi_check import check
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.waiting import wait_until

PASSWORD = "correct horse"


def post(
    cluster: ClusterWorld, route: str, body: dict[str, Any], *, peer: int = 0, token: str = ""
) -> Answer:
    """Send a JSON body. Fail unless openapi.json describes the answer."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    answer = cluster.call("POST", route, json.dumps(body).encode(), headers, peer=peer, authorised=False)
    check(answer, "POST", route)
    return answer


def get(cluster: ClusterWorld, route: str, token: str, *, peer: int = 0) -> Answer:
    answer = cluster.call("GET", route, headers={"Authorization": f"Bearer {token}"}, peer=peer)
    check(answer, "GET", route)
    return answer


def mailed(cluster: ClusterWorld, address: str, pattern: str = r"\b[a-z2-7]{32}\b", number: int = 1) -> str:
    """Wait until `number` mails to an address match the pattern; return the last match. These peers write mails to the
    log."""
    found: list[str] = []

    def arrived() -> bool:
        events = cluster.json_of("/v1/cluster/log?limit=1000")["events"]
        mails = [event["message"] for event in events if f"mail to {address}:" in event["message"]]
        found[:] = [match[0] for mail in mails if (match := re.search(pattern, mail))]
        return len(found) >= number

    wait_until(arrived, f"a mail to {address} is written")
    return found[number - 1]


class Api:
    """Sends each request to the next peer, and checks the answer against openapi.json."""

    def __init__(self, cluster: ClusterWorld) -> None:
        self._cluster = cluster
        self._calls = 0

    def call(
        self, method: str, route: str, body: Mapping[str, Any] | None = None, *, one: str = "", by: str = "", query: str = ""
    ) -> Answer:  # fmt: skip
        """`one` replaces the route's parameter. `by` is the sender's ACCESS:SECRET, "" for the root key."""
        self._calls += 1
        path = "/".join(quote(one) if part.startswith("{") else part for part in route.split("/"))
        sent = None if body is None else json.dumps(body).encode()
        headers = {"Authorization": f"Bearer {by}"} if by else {}
        answer = self._cluster.call(method, path + query, sent, headers, peer=self._calls % 3)
        check(answer, method, route)
        return answer

    def made(self, route: str, body: Mapping[str, Any], *, by: str = "") -> Any:
        """Send a request that must create something, and return it."""
        answer = self.call("POST", route, body, by=by)
        assert answer.status == 201, answer
        return answer.json

    def user(self, **more: Any) -> tuple[str, str]:
        """Create a user and a key. Return the name and ACCESS:SECRET."""
        name = more.setdefault("name", f"u-{secrets.token_hex(4)}")
        self.made("/v1/users", more)
        key = self.made("/v1/keys", {"user": name})
        return name, f"{key['access_key']}:{key['secret_key']}"


def put(cluster: ClusterWorld, bucket: str, key: str, body: bytes, **headers: str) -> None:
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    assert cluster.call("PUT", f"/v1/buckets/{bucket}/objects/{key}", body, sent).status == 200


def no_objects() -> Any:
    """As much of `Objects` as a context needs to be created."""
    return SimpleNamespace(uploads=SimpleNamespace(env=SimpleNamespace(now=time.monotonic)))


def context_of(replica: Any, objects: Any, limits: HttpLimits) -> ApiContext:
    """An ApiContext without the parts for views and commands."""
    absent: Any = SimpleNamespace()
    credentials = SimpleNamespace(
        root_secret="", is_root=lambda header: True, has_same_rights=AsyncMock(return_value=True)
    )
    return ApiContext(
        objects=objects, replica=replica, targets=absent, endpoints=absent, limits=limits,
        accounts=SimpleNamespace(credentials=credentials),  # type: ignore[arg-type]
        cluster=absent, workers=absent, ring=absent, rotation=absent, events=absent,
        lookup=absent, journal=absent, cluster_journal=absent, history=absent, metrics=absent,
        backups=absent, backup_setup=absent, alerts=absent, mover=absent,
    )  # fmt: skip
