"""Generates docs/reference/ from the client's docstrings and from the OpenAPI document."""

from __future__ import annotations

import dataclasses
import inspect
import json
import re
import textwrap
from collections.abc import Iterator
from typing import Any

import atoll
from atoll import testing
from peer.api.description import _field_texts
from peer.api.routes import document
from tests.support.documents import anchor

NOTICE = "<!-- Generated from the code by `python -m tests.repo.test_docs_reference`. Do not edit. -->"
PYTHON = """\
# Python reference

This page lists everything that the package `atoll` exports, and the test server in `atoll.testing`.
[Using Atoll](../use.md) shows how to get started.

The argument `key` is the name of an object. Methods that return "the JSON of the API" return dictionaries and lists, whose
fields are in the [HTTP API reference](http-api.md). Most other results have a method `to_json()` for the same form."""
TOPICS = {
    "Client": "Transfers and listings",
    "ObjectOperations": "Objects and shares",
    "MoveOperations": "Moving folders",
    "BucketOperations": "Buckets",
    "AccountOperations": "Accounts, access keys and webhooks",
    "PolicyOperations": "Policies and groups",
    "ProviderOperations": "Single sign-on",
    "BackupOperations": "Backups",
    "ClusterOperations": "The cluster",
}
"""The class that defines some methods of `Client` -> their heading."""
OMITTED = {"from_json", "from_headers", "to_json", "with_details", "send", "open"}
"""Members that are meant for the client itself, or that the introduction covers."""


def pages() -> dict[str, str]:
    """File name -> content."""
    blocks = {"python.md": _python(), **_HttpPages(document()).pages()}
    return {name: "\n\n".join(filter(None, [NOTICE, *page])) + "\n" for name, page in blocks.items()}


def _table(header: str, rows: list[list[str]]) -> str:
    lines = [header.split(), ["---"] * len(header.split()), *rows]
    cells = [[" ".join(cell.split()).replace("|", r"\|") for cell in line] for line in lines]
    return "\n".join(f"| {' | '.join(line)} |" for line in cells) if rows else ""


def _contents(blocks: list[str]) -> str:
    headings = [block.removeprefix("## ") for block in blocks if block.startswith("## ")]
    return "\n".join(f"- [{heading}](#{anchor(heading)})" for heading in headings)


def _python() -> list[str]:
    public = {name: getattr(atoll, name) for name in atoll.__all__}
    client, async_client = public.pop("Client"), public.pop("AsyncClient")
    blocks = ["## Client", *_class_text(client), *_members(client, "ClientBase")]
    for base, topic in TOPICS.items():
        blocks += [f"## {topic}", *_members(client, base)]
    blocks += ["## AsyncClient", *_class_text(async_client)]
    blocks += ["AsyncClient has the methods of Client as coroutines. Only the following ones differ."]
    blocks += _members(async_client, "AsyncClient")
    errors = [public.pop(name) for name in list(public) if _is_error(public[name])]
    rows = [
        [f"`{error.__name__}`", f"`{error.__mro__[1].__name__}`", _docstring(error)] for error in errors[1:]
    ]
    blocks += [
        "## Errors",
        *_class(errors[0]),
        _table("Error Base Meaning", rows),
        "## Results and other types",
    ]
    for value in filter(inspect.isclass, public.values()):
        blocks += _class(value)
    blocks.append("## Functions")
    for name, value in public.items():
        blocks += _function(name, value) if inspect.isfunction(value) else []
    blocks.append("## atoll.testing")
    for name in testing.__all__:
        blocks += _class(getattr(testing, name))
    return [PYTHON, _contents(blocks), *blocks]


def _is_error(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, Exception)


def _docstring(value: Any) -> str:
    """The docstring in Markdown: indented paragraphs are examples."""
    blocks = []
    for part in re.split(r"(?m)((?:^    .*\n*)+)", inspect.cleandoc(value.__doc__ or "")):
        if part.startswith("    "):
            blocks.append(f"```python\n{textwrap.dedent(part).strip()}\n```")
        else:
            blocks += [" ".join(paragraph.split()) for paragraph in part.strip().split("\n\n")]
    return "\n\n".join(filter(None, blocks))


def _class(cls: type) -> Iterator[str]:
    yield f"### {cls.__name__}"
    yield from _class_text(cls)
    texts = _field_texts(cls)
    fields = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ()
    rows = [[f"`{field.name}`", f"`{field.type}`", texts.get(field.name, "")] for field in fields]
    for name, member in _public_members(cls):
        if isinstance(member, property):
            rows.append([f"`{name}`", f"`{member.fget.__annotations__['return']}`", _docstring(member)])
    yield _table("Attribute Type Description", rows)
    yield from _members(cls, level="####")


def _class_text(cls: type) -> Iterator[str]:
    """The docstring, and the constructor if users call it."""
    yield _docstring(cls)
    if cls in (atoll.Client, atoll.AsyncClient, testing.Server):
        yield _signature(cls.__name__, cls.__init__, returns=False)
        yield _docstring(cls.__init__)


def _public_members(cls: type, defined_in: str = "") -> Iterator[tuple[str, Any]]:
    own = [base for base in reversed(cls.__mro__) if base.__module__.startswith(("peer.", "atoll."))]
    for name in dict.fromkeys(name for base in own for name in vars(base)):
        first = next(base for base in own if name in vars(base))
        if not name.startswith("_") and name not in OMITTED and defined_in in ("", first.__name__):
            yield name, getattr(cls, name)


def _members(cls: type, defined_in: str = "", level: str = "###") -> Iterator[str]:
    for name, member in _public_members(cls, defined_in):
        if inspect.isroutine(member):
            yield from _function(f"{cls.__name__}.{name}", member, level)


def _function(name: str, function: Any, level: str = "###") -> list[str]:
    return [f"{level} {name}", _signature(name.rpartition(".")[2], function), _docstring(function)]


def _signature(name: str, function: Any, *, returns: bool = True) -> str:
    signature = inspect.signature(function)
    parts = []
    for parameter in signature.parameters.values():
        if parameter.kind is parameter.KEYWORD_ONLY and not any(part.startswith("*") for part in parts):
            parts.append("*")
        stars = {"VAR_POSITIONAL": "*", "VAR_KEYWORD": "**"}.get(parameter.kind.name, "")
        default = getattr(parameter.default, "__name__", repr(parameter.default))
        suffix = "" if parameter.default is parameter.empty else f" = {default}"
        parts += (
            [f"{stars}{parameter.name}: {parameter.annotation}{suffix}"] if parameter.name != "self" else []
        )
    start = f"async {name}(" if inspect.iscoroutinefunction(function) else f"{name}("
    end = f") -> {signature.return_annotation}" if returns else ")"
    line = f"{start}{', '.join(parts)}{end}"
    if len(line) > 90:
        line = "".join([start, *(f"\n    {part}," for part in parts), "\n", end])
    return f"```text\n{line}\n```"


def _prose(part: dict[str, Any]) -> str:
    """A description, with the characters escaped that Markdown would take for emphasis or HTML."""
    pieces = re.split(r"(`[^`]*`|\*\*\w[^*]*\*\*)", part.get("description", ""))
    return "".join(
        piece if odd % 2 else re.sub(r"([*<])", r"\\\1", piece) for odd, piece in enumerate(pieces)
    )


class _HttpPages:
    """An index, and a page for each tag. A schema is described on the page that first uses it."""

    def __init__(self, openapi: dict[str, Any]) -> None:
        self._openapi = openapi
        self._components = openapi["components"]
        self._page_of_schema: dict[str, str] = {}
        self._page = ""

    def pages(self) -> dict[str, list[str]]:
        self._page = "http-api.md"
        index = [
            "# HTTP API reference",
            "Besides S3, Atoll has an HTTP API of its own, which the command line, the web UI and the"
            " [Python client](python.md) use. Every peer serves this reference as `/openapi.json`.",
        ]
        rows = [
            [f"[{tag['name'].title()}](http-api-{tag['name']}.md)", _prose(tag)]
            for tag in self._openapi["tags"]
        ]
        index += [_table("Topic Operations", rows), "## Conventions", _prose(self._openapi["info"])]
        index += ["## Credentials", *map(_prose, self._components["securitySchemes"].values())]
        errors = sorted(self._components["responses"].items())
        rows = [[name.removeprefix("Error"), _prose(answer)] for name, answer in errors]
        body = self._type({"$ref": "#/components/schemas/Error"})
        index += [
            "## Errors",
            f"These statuses mean the same in every operation that lists them. The body is an {body}.",
        ]
        pages = {self._page: [*index, _table("Status Meaning", rows), *self._schemas()]}
        for tag in self._openapi["tags"]:
            self._page = f"http-api-{tag['name']}.md"
            pages[self._page] = self._topic(tag)
        return pages

    def _topic(self, tag: dict[str, str]) -> list[str]:
        rows, blocks = [], []
        for path, item in self._openapi["paths"].items():
            for method, operation in item.items():
                if operation["tags"] == [tag["name"]]:
                    heading = f"{method.upper()} {path}"
                    summary = _prose({"description": operation["summary"]})
                    rows.append([f"[`{heading}`](#{anchor(heading)})", re.split(r"(?<=\.) ", summary)[0]])
                    blocks += [f"### {heading}", summary, *self._operation(operation)]
        opening = (
            f"{_prose(tag)} The [HTTP API reference](http-api.md) explains credentials, terms and errors."
        )
        head = [f"# HTTP API: {tag['name']}", opening, _table("Operation Purpose", rows), "## Operations"]
        return [*head, *blocks, *self._schemas()]

    def _operation(self, operation: dict[str, Any]) -> Iterator[str]:
        yield _prose(operation)
        is_open = " No credentials are needed." if operation.get("security") == [] else ""
        yield f"The operation's id is `{operation['operationId']}`.{is_open}"
        rows = [
            [_name(part["name"], part.get("required")), part["in"], self._type(part["schema"]), _prose(part)]
            for part in operation.get("parameters", ())
        ]
        yield _table("Parameter In Type Description", rows)
        if body := operation.get("requestBody"):
            optional = "" if body["required"] else " (optional)"
            yield f"Request body{optional}: {self._content(body)}. {_prose(body)}".strip()
        answers = {
            status: answer for status, answer in operation["responses"].items() if "$ref" not in answer
        }
        rows = [[status, self._content(answer), _prose(answer)] for status, answer in answers.items()]
        yield _table("Status Body Description", rows)
        headers = {name: part for answer in answers.values() for name, part in answer["headers"].items()}
        rows = [[f"`{name}`", _prose(part)] for name, part in headers.items() if "$ref" not in part]
        yield _table("Header Description", rows).replace("Header", "Response header", 1)
        if standard := [status for status in operation["responses"] if status not in answers]:
            yield f"[Standard errors](http-api.md#errors): {', '.join(standard)}."

    def _content(self, part: dict[str, Any]) -> str:
        kinds = []
        for media, content in part.get("content", {}).items():
            is_json = media == "application/json"
            kinds.append(self._type(content["schema"]) if is_json else f"`{media}`")
            kinds += [f"`{name}`: {self._type(event)}" for name, event in content.get("x-events", {}).items()]
        return ", ".join(kinds) or "none"

    def _type(self, schema: dict[str, Any]) -> str:
        if "$ref" in schema:
            name = schema["$ref"].rpartition("/")[2]
            page = self._page_of_schema.setdefault(name, self._page)
            return f"[{name}]({'' if page == self._page else page}#{anchor(name)})"
        if "anyOf" in schema:
            return " or ".join(map(self._type, schema["anyOf"]))
        if "enum" in schema:
            return " or ".join(
                f"`{value if value and isinstance(value, str) else json.dumps(value)}`"
                for value in schema["enum"]
            )
        if schema.get("items"):
            return f"list of {self._type(schema['items'])}"
        if schema.get("additionalProperties"):
            return f"map of {self._type(schema['additionalProperties'])}"
        kind = "time" if schema.get("format") == "date-time" else str(schema.get("type", "any"))
        limits = [f"{schema.get('minimum', 'up')} to {schema['maximum']}"] if "maximum" in schema else []
        limits += [f"default `{json.dumps(schema['default'])}`"] if schema.get("default") else []
        return f"{kind} ({', '.join(limits)})" if limits else kind

    def _schemas(self) -> list[str]:
        """The schemas that this page was the first to use, with those that they use in turn."""
        sections: dict[str, list[str]] = {}
        while names := [
            n for n, page in self._page_of_schema.items() if page == self._page and n not in sections
        ]:
            for name in names:
                schema = self._components["schemas"][name]
                rows = [
                    [_name(field, field in schema.get("required", ())), self._type(part), _field_prose(part)]
                    for field, part in schema.get("properties", {}).items()
                ]
                sections[name] = [f"### {name}", _prose(schema), _table("Field Type Description", rows)]
        blocks = [block for name in sorted(sections) for block in sections[name]]
        return (
            [
                "## Schemas",
                "A field in bold is required in a request, and always present in an answer.",
                *blocks,
            ]
            if blocks
            else []
        )


def _name(name: str, required: bool | None) -> str:
    return f"**`{name}`**" if required else f"`{name}`"


def _field_prose(schema: dict[str, Any]) -> str:
    return next(filter(None, map(_prose, [schema, *schema.get("anyOf", ())])), "")
