"""`python -m tests.support.s3.operations` writes the table of S3 operations into docs/internals/s3.md, according to the
router of the S3 port, and that of the members which are not served (`s3_members`).

The names come from botocore's description of S3.
"""

from typing import Any

from peer.gateway.s3.routes import BUCKET, OBJECT, SERVICE
from peer.gateway.s3.subresources import unset
from tests import ROOT
from tests.support.s3.members import MODEL, described

PAGE = ROOT / "docs" / "internals" / "s3.md"
BEGIN, END = "<!-- operations: python -m tests.support.s3.operations -->", "<!-- end of operations -->"
OLD = {
    "GetBucketLifecycle", "PutBucketLifecycle", "GetBucketNotification", "PutBucketNotification", "ListDirectoryBuckets",
}  # fmt: skip
"""Former names of other operations, and one for directory buckets whose request looks like ListBuckets."""
STATES = {
    "yes": "work",
    "unset": "answer or accept that nothing is set",
    "no": "answer 501 `NotImplemented`",
}


def by_state() -> dict[str, list[str]]:
    """A key of STATES -> the names of its operations."""
    names: dict[str, list[str]] = {state: [] for state in STATES}
    for name, operation in sorted(MODEL["operations"].items()):
        if name not in OLD:
            names[_state(operation, MODEL["shapes"])].append(name)
    return names


def table() -> str:
    """The tables, with the marks around them."""
    names = by_state()
    rows = [f"| {says} | {', '.join(names[state])} |" for state, says in STATES.items()]
    return "\n".join([BEGIN, "", "| | |", "|---|---|", *rows, "", *described(), "", END])


def smallest_request(operation: dict[str, Any], shapes: dict[str, Any]) -> tuple[str, str, set[str]]:
    """The method of an operation, its path with placeholders, and the parameters and headers that it needs."""
    path, _, query = operation["http"]["requestUri"].partition("?")
    asked = {name.partition("=")[0] for name in query.split("&") if name} - {"x-id"}
    shape = shapes.get(operation.get("input", {}).get("shape"), {})
    for name in shape.get("required", ()):
        member = shape["members"][name]
        if member.get("location") == "querystring" or member.get("locationName") == "x-amz-copy-source":
            asked.add(member["locationName"])
    return operation["http"]["method"], path, asked


def _state(operation: dict[str, Any], shapes: dict[str, Any]) -> str:
    """How the router treats an operation's smallest valid request: a key of STATES."""
    method, path, asked = smallest_request(operation, shapes)
    routes = OBJECT if "{Key+}" in path else BUCKET if "{Bucket}" in path else SERVICE
    found = next((route for route in routes if route.method == method and route.needs <= asked), None)
    if found is None or not asked <= found.takes:
        return "no"
    return "unset" if found.handler.__module__ == unset.__name__ else "yes"


def written(page: str) -> str:
    """The page with the current table."""
    before, _, rest = page.partition(BEGIN)
    return before + table() + rest.partition(END)[2]


if __name__ == "__main__":
    PAGE.write_text(written(PAGE.read_text()))
