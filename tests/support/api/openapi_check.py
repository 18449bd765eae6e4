"""Holds real answers against the description of the API."""

import json
import re
from typing import Any

from jsonschema import Draft202012Validator

from peer.gateway.api import routes
from peer.objects.metadata import HEADERS as KEPT
from tests.support.cluster.world import Answer

DOCUMENT: dict[str, Any] = json.loads(json.dumps(routes.document()))


def strict(node: Any) -> Any:
    """Return a copy in which schemas of objects allow no further fields, so that undocumented fields are found."""
    if isinstance(node, list):
        return [strict(part) for part in node]
    if not isinstance(node, dict):
        return node
    closed = {name: strict(part) for name, part in node.items()}
    if "properties" in closed and isinstance(closed["properties"], dict):
        closed.setdefault("additionalProperties", False)
    return closed


STRICT = strict(DOCUMENT)


def operation(method: str, route: str) -> dict[str, Any]:
    return dict(STRICT["paths"][route][method.lower()])


def resolved(part: dict[str, Any]) -> dict[str, Any]:
    """The part itself, or the one to which it refers."""
    while "$ref" in part:
        found: Any = STRICT
        for step in part["$ref"].removeprefix("#/").split("/"):
            found = found[step]
        part = found
    return part


def check(answer: Answer, method: str, route: str) -> None:
    """Fail unless status, headers and body of a live answer match openapi.json."""
    responses = operation(method, route)["responses"]
    assert str(answer.status) in responses, (
        f"{method} {route} answered {answer.status}: {answer.body[:300]!r}"
    )
    response = resolved(responses[str(answer.status)])
    for name, header in response["headers"].items():
        value = answer.headers.get(name.lower())
        if value is None:
            assert name in (*KEPT.values(), "Retry-After") or name.startswith("x-atoll-"), (
                f"{name} is missing"
            )
            continue
        pattern = resolved(header)["schema"].get("pattern")
        assert pattern is None or re.search(pattern, value), (name, value)
    if "application/json" in response.get("content", {}):
        if method == "HEAD":
            assert answer.body == b""
            return
        assert answer.headers["content-type"].startswith("application/json")
        schema = {**response["content"]["application/json"]["schema"], "components": STRICT["components"]}
        errors = list(Draft202012Validator(schema).iter_errors(answer.json))
        assert not errors, [f"{'/'.join(map(str, e.absolute_path))}: {e.message}" for e in errors[:5]]
    elif "content" not in response:
        assert answer.body == b""
