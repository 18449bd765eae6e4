"""Goal: no input within the limits gets 500, or keeps the event loop from other work."""

import asyncio
import json
import re
from collections.abc import Iterator
from contextlib import closing
from itertools import groupby
from typing import Any

import pytest

from peer.gateway.api.routes import DECLARED
from peer.identity.access.layers import Layers
from peer.identity.access.policy import Pattern, Policy, RequestedAction, Statement
from peer.services.bucketsettings import cors
from tests.support.dav.drives import api
from tests.support.dav.inside import InsideDav
from tests.support.odd_values import LONG, ODD, of_api, of_dav, of_s3
from tests.support.s3.valid import OPERATIONS, S3Port, valid

VALUES = [
    pytest.param(LONG, False, id="long"),
    *(pytest.param(value, True, id=str(at), marks=pytest.mark.slow) for at, value in enumerate(ODD)),
]


@pytest.fixture
def dav() -> Iterator[InsideDav]:
    with closing(InsideDav()) as dav:
        assert dav.s3.ask("PUT", "/own").status == 200
        yield dav


def is_fault(status: int) -> bool:
    return status >= 500 and status != 501


@pytest.mark.parametrize(("value", "headers"), VALUES)
def test_no_odd_value_fails_an_s3_request(value, headers):
    with S3Port() as place:
        for operation in sorted(OPERATIONS, key=lambda one: one.method != "GET"):
            for sent in of_s3(operation, place.real(valid(operation)), value, headers=headers):
                answer = place.port.ask(sent.method, sent.target, dict(sent.headers), sent.body)
                assert not is_fault(answer.status), sent


@pytest.mark.parametrize(("value", "headers"), VALUES)
def test_no_odd_value_fails_a_request_to_the_api_or_webdav(dav, value, headers):
    api(dav, "PUT", "buckets/box/versioning", versioning="enabled")
    assert dav.ask("PUT", "box/a", b"text").status == 201
    about_data = re.compile(
        r"GET /v1/(buckets|uploads|shares|keys|policies|groups)$|.*/(objects|versions|uploads)"
    )
    routes = [route for route in DECLARED if about_data.match(route.request)]
    requests = [sent for route in routes for sent in of_api(route, value, headers=headers)]
    for sent in [*requests, *(of_dav(value) if headers else ())]:
        assert not is_fault(dav.ask(sent.method, sent.target, **dict(sent.headers)).status), sent


@pytest.mark.parametrize("marker", ["list-type=2&start-after", "versions&key-marker", "uploads&key-marker"])
def test_a_long_marker_sorts_like_a_short_one(dav, marker):
    keys = ["a" * 1024, "b"]
    for key in keys:
        dav.s3.ask("PUT", f"/own/{key}", body=b"text")
        dav.s3.ask("POST", f"/own/{key}?uploads")
    assert re.findall(rb"<Key>(.*?)</Key>", dav.s3.ask("GET", f"/own?{marker}={LONG}").body) == [b"b"]


def test_a_version_id_that_no_header_can_hold_is_deleted_like_any_missing_one(dav):
    assert dav.ask("DELETE", "/v1/buckets/box/objects/a?version=%00%0a").status == 204


def test_a_policy_compiles_nothing_when_it_judges(monkeypatch):
    condition = {"StringLike": {"aws:Referer": [f"{number}?*" for number in range(1200)]}}
    statement = {"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "arn:aws:s3:::box/*"}
    policy = Policy.parse(json.dumps({"Statement": statement | {"Condition": condition}}), "box", {})
    monkeypatch.delattr(Pattern, "__init__")
    for referer, effect in (("1199x", "Deny"), ("x", None)):
        assert (
            policy.judge(RequestedAction("s3:GetObject", "box/a", frozenset(), {"aws:referer": referer}.get))
            == effect
        )


class Calls:
    """Counts the calls of a function that happen without the event loop running anything else in between."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, owner: Any, name: str) -> None:
        self._turn = 0
        self._turns: list[int] = []
        function = getattr(owner, name)

        def counted(*arguments: Any) -> Any:
            self._turns.append(self._turn)
            asyncio.get_running_loop().call_soon(self._advance)
            return function(*arguments)

        monkeypatch.setattr(owner, name, counted)

    def _advance(self) -> None:
        self._turn += 1

    @property
    def most_in_a_row(self) -> int:
        return max(len(list(calls)) for _, calls in groupby(self._turns))


def key_with_policy(dav: InsideDav, resource: str = "box/home/*") -> str:
    statement = {"Effect": "Allow", "Action": "s3:*", "Resource": f"arn:aws:s3:::{resource}"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    return "{access_key}:{secret_key}".format(**api(dav, "POST", "keys", policy=policy))


@pytest.mark.parametrize("judge", ["bucket", "key"])
def test_other_work_runs_while_many_deletions_are_judged(dav, judge, monkeypatch):
    key = key_with_policy(dav) if judge == "key" else None
    if judge == "bucket":
        denial = {
            "Effect": "Deny",
            "Principal": "*",
            "Action": "s3:DeleteObject",
            "Resource": "arn:aws:s3:::box/*",
        }
        api(dav, "PUT", "buckets/box/policy", policy=json.dumps({"Statement": [denial]}))
    calls = Calls(monkeypatch, Statement, "is_on")
    body = json.dumps({"objects": [{"key": str(number)} for number in range(200)]}).encode()
    answer = dav.ask("POST", "/v1/buckets/box/delete", body, key=key, content_type="application/json")
    assert answer.status == 200, answer
    assert calls.most_in_a_row < 50


def test_other_work_runs_while_many_buckets_are_judged(dav, monkeypatch):
    for number in range(30):
        dav.bucket(f"box-{number}")
    key, calls = key_with_policy(dav), Calls(monkeypatch, Layers, "sees_bucket")
    api(dav, "GET", "buckets", key)
    assert calls.most_in_a_row < 15


def test_other_work_runs_while_the_grants_of_a_new_policy_are_judged(dav, monkeypatch):
    key, calls = key_with_policy(dav, "box*"), Calls(monkeypatch, Layers, "withheld")
    resources = [f"arn:aws:s3:::box/{number}" for number in range(50)]
    grant = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resources}
    api(dav, "PUT", "buckets/box/policy", key, policy=json.dumps({"Statement": [grant]}))
    assert calls.most_in_a_row < 15


@pytest.mark.parametrize(("names", "status"), [(100, 200), (101, 400)])
def test_a_preflight_names_at_most_100_headers_and_lets_other_work_run(dav, names, status, monkeypatch):
    allowed = [f"h{number}" for number in range(2000)]
    api(dav, "PUT", "buckets/box/cors", rules=[{"origins": ["*"], "methods": ["GET"], "headers": allowed}])
    calls = Calls(monkeypatch, cors, "_matches")
    headers = {"origin": "http://a.test", "access-control-request-method": "GET"}
    headers["access-control-request-headers"] = ",".join(allowed[:names])
    assert dav.s3.ask("OPTIONS", "/box/a", headers).status == status
    assert status == 400 or calls.most_in_a_row == 1


FIELD = '--form\r\nContent-Disposition: form-data; name="{}"; filename="a"\r\n\r\n{}\r\n'
NESTED = "--form\r\nContent-Type: multipart/mixed; boundary=form\r\n\r\n"


@pytest.mark.parametrize(
    "start", ["\r\n" * 198, NESTED * 1000, FIELD.format("_charset_", "a" * 100)], ids=len
)
def test_a_form_with_too_much_before_a_field_is_refused(dav, start):
    kind = "multipart/form-data; boundary=form"
    dav.s3.ask("PUT", "/own?acl", {"x-amz-acl": "public-read-write"})
    for before, is_refused in (("\r\n" * 197, False), (start, True)):  # with the field's own: 200 lines
        body = (before + FIELD.format("key", "a") + FIELD.format("file", "text") + "--form--\r\n").encode()
        assert dav.s3.ask("POST", "/own", {"content-type": kind}, body).status == (400 if is_refused else 204)
        answer = dav.ask("POST", "/v1/buckets/box/upload", body, content_type=kind)
        assert answer.status == (400 if is_refused else 200)
