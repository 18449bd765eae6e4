"""Declared routes: what their types accept, how they refuse the rest, and what the document says of them."""

import inspect
import json
import re
from typing import Annotated, Any, Literal

import pytest
from msgspec import UNSET, Meta, Struct, UnsetType

from atoll.errors import Invalid, UnknownArgument
from peer.gateway.api import description
from peer.gateway.api.arguments import Parameter, decode
from peer.gateway.api.context import OPERATIONS, Call
from peer.gateway.api.declare import DECLARED, Reply, Route, encode
from peer.gateway.api.routes import BUCKETS
from peer.identity.access.actions import Action


class Part(Struct):
    number: Annotated[int, Meta(ge=1, le=9)]
    done: bool = False


class Order(Struct):
    name: str
    size: Literal["small", "large"] = "small"
    parts: Annotated[list[Part], Meta(min_length=1, max_length=2)] | None = None
    main: Part | None = None
    words: list[str] | None = None
    note: str | UnsetType | None = UNSET


class Code(Struct):
    code: str


def test_null_is_a_missing_field_unless_the_type_tells_them_apart() -> None:
    assert decode({"name": "a", "size": None, "parts": None}, Order, "it") == Order("a")
    assert decode({"name": "a", "note": None}, Order, "it").note is None
    assert decode({"name": "a", "parts": [{"number": 2, "done": None}]}, Order, "it").parts == [Part(2)]


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"name": None}, "the order: name is missing"),
        ({"name": 5}, "the order: name is a text, not '5'"),
        ({"name": "\ud800"}, "the order: name is not valid Unicode"),
        ({"words": ["a", "\ud800"]}, "the order: words is not valid Unicode"),
        ({"size": "huge"}, "the order: size is large or small, not 'huge'"),
        ({"parts": []}, "the order: parts is a list of 1 to 2 entries, each an object, not '[]'"),
        ({"parts": [{"number": 1}, {}]}, "parts[1]: number is missing"),
        ({"parts": [{"number": True}]}, "parts[0]: number is a whole number from 1 to 9, not 'True'"),
        ({"main": {"number": 10**30}}, f"main: number is a whole number from 1 to 9, not '{10**30}'"),
        ({"main": {"number": 1, "done": 1}}, "main: done is true or false, not '1'"),
        ({"main": []}, "the order: main is an object, not '[]'"),
    ],
)
def test_a_wrong_field_is_named_with_what_it_should_be(given: dict[str, Any], message: str) -> None:
    with pytest.raises(Invalid) as refused:
        decode({"name": "a"} | given, Order, "the order")
    assert (refused.value.code, str(refused.value)) == ("InvalidArgument", message)


def test_an_unknown_field_is_named_at_any_depth() -> None:
    with pytest.raises(
        UnknownArgument, match=r"parts\[0\]: unknown field 'x'; known here: number, done"
    ) as refused:
        decode({"name": "a", "parts": [{"number": 1, "x": None}]}, Order, "it")
    assert refused.value.argument == "x"


def test_a_union_is_the_first_form_whose_first_field_is_given() -> None:
    assert decode({"code": "c"}, Code | Order, "it") == Code("c")
    assert decode({"name": "a", "code": None}, Code | Order, "it") == Order("a")
    with pytest.raises(UnknownArgument, match="'name'"):
        decode({"code": "c", "name": "a"}, Code | Order, "it")


@pytest.mark.parametrize(
    ("kind", "good", "value", "bad"),
    [
        (Annotated[int, Meta(ge=1, le=9)] | None, "9", 9, ["", "0", "10", "+1", "1.0", "٣"]),
        (bool, "true", True, ["", "1", "True"]),
        (float, "0.5", 0.5, ["", "-1", "nan", "inf"]),
        (Literal["a", "b"], "a", "a", ["", "c"]),
        (bytes, "ä", "ä".encode(), []),
    ],
)
def test_parameters_of_the_query_are_strict(kind: Any, good: str, value: Any, bad: list[str]) -> None:
    parameter = Parameter(inspect.Parameter("from_", inspect.Parameter.KEYWORD_ONLY), kind)
    assert parameter.parse(good) == value
    for text in bad:
        with pytest.raises(Invalid, match="from"):
            parameter.parse(text)


def test_answers_may_hold_any_text() -> None:
    for text in ("ä", "\udcff"):
        assert json.loads(encode(Code(text))) == {"code": text}
    assert encode(Part(1)) == b'{"number": 1, "done": false}'


def test_a_type_that_is_taken_and_given_is_described_for_each() -> None:
    async def set_part(call: Call, body: Part) -> Reply[Part] | None:
        """Set it."""

    route = Route("PUT /v1/part", "other", Action.Operate)
    route.handler = set_part
    told = description.document([route])
    schemas, operation = told["components"]["schemas"], told["paths"]["/v1/part"]["put"]
    assert schemas["Part"]["required"] == ["number", "done"]
    assert schemas["PartRequest"]["required"] == ["number"]
    assert operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].endswith("/PartRequest")
    assert {"200", "204", "401", "403", "413"} <= operation["responses"].keys()


def test_every_declaration_is_whole() -> None:
    """Goal: a mistake in a declaration shows here, and not at the route's first request."""
    assert len({(one.method, one.path) for one in DECLARED}) == len(DECLARED)
    for one in DECLARED:
        assert one.operation in OPERATIONS, one.path
        assert one.summary or one.handler.__doc__, one.path
        assert len(one.signature.path) >= len(re.findall("{", one.path)), one.path
        assert one.path.startswith(BUCKETS) or one.by_handler or not one.action.on_bucket, one.path
