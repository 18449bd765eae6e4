"""Generates docs/reference/ from the client's docstrings and from the OpenAPI document."""

import ast
import dataclasses
import inspect
import json
import re
import sys
import textwrap
from annotationlib import Format, get_annotations
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Any

import atoll
from atoll import testing
from atoll.base.batches import MSGPACK
from atoll.client.content import bodies
from peer.gateway.api.description import _field_texts
from peer.gateway.api.routes import document
from tests.support.documents import anchor
from tests.support.reference_examples import EXAMPLES, FAILURE, SETUP, Example

NOTICE = "<!-- Generated from the code by `python -m tests.repo.test_docs_reference`. Do not edit. -->"
PYTHON = """\
# Python reference

This page describes the package `atoll`, and the test server in `atoll.testing`. [Using Atoll](../use.md#python) shows how
to install them. Most programs need only a [client](#client), a bucket, and the five methods of this example:"""
PYTHON_TERMS = """\
The argument `key` is the name of an object. Methods that return "the JSON of the API" return dictionaries and lists, whose
fields are in the [HTTP API reference](http-api.md). Most other results have a method `to_json()` for the same form."""
EVERYDAY = ("put", "get", "stat", "list", "delete")
FOR_COMMANDS = (
    "announce_moves",
    "sign_in_providers",
    "sign_in_by_link",
    "note_applied",
    "faults",
    "break_peer",
    "restore_step",
)
"""Methods that serve only Atoll's own commands."""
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
LISTED_WITH = {"close": "ClientBase", "list_page": "Client", "uploads": "Client", "abort_upload": "Client"}
"""Methods that belong to the topic of another class."""
OMITTED = {"from_json", "from_headers", "to_json", "with_details", "send", "AsyncDownload.open"}
"""Members that are meant for the client itself, or that the introduction covers."""
MORE_PAGES = {
    "objects": r"/v1/(moves|buckets/{bucket}/(details|rewind|put|get))",
    "backups": r"/v1/(backups|restore)",
    "webhooks": r"/v1/targets",
}
"""Page -> the paths that it takes from their tags. The tags stay, because generated clients name classes after them."""
PAGE_TEXTS = {
    "objects": "Objects, their versions, uploads in parts, and moves of folders.",
    "accounts": "Users, tenants, access keys, policies and sessions.",
    "backups": "Backups, their checks, and the steps of a restore.",
    "webhooks": "The webhooks to which [the notification rules of a bucket]"
    "(http-api-buckets.md#put-v1bucketsbucketnotifications) can send its changes.",
}
SHARED_PARAMETERS = {"bucket", "key", "version", "preview", "tenant"}
"""These are described once, like headers. Other parameters are short, or mean different things in different places."""
WITH_CREDENTIALS = ("400", "401", "403", "503")
OF_WRITES = ("501", "507")
"""Errors that every operation with credentials has, and every one that is no GET or HEAD."""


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
    example, introduction = _example_and_rest(_docstring(client))
    blocks = ["## Everyday methods", *_methods(EVERYDAY)]
    blocks += ["## Client", introduction, *_constructor(client), *_topic_methods("ClientBase")]
    for base, topic in TOPICS.items():
        blocks += [f"## {topic}", *_topic_methods(base)]
    blocks += ["## AsyncClient", _docstring(async_client), *_constructor(async_client)]
    blocks += _async_methods()
    errors = [public.pop(name) for name in list(public) if _is_error(public[name])]
    rows = [
        [f"`{error.__name__}`", f"`{error.__mro__[1].__name__}`", _docstring(error)] for error in errors[1:]
    ]
    blocks += ["## Errors", *_class(errors[0]), _table("Error Base Meaning", rows)]
    types = {name: list(_class(value)) for name, value in public.items() if inspect.isclass(value)}
    unexported = _unexported_types([*blocks, *_in_order(types)])
    names = ", ".join(f"`{name}`" for name in sorted(unexported))
    blocks += [
        "## Results and other types",
        f"The package `atoll` exports all types of this section but these: {names}.",
    ]
    blocks += [*_in_order(types | unexported), "## Functions"]
    for name, value in public.items():
        blocks += _function(name, value) if inspect.isfunction(value) else []
    blocks.append("## atoll.testing")
    for name in testing.__all__:
        blocks += _class(getattr(testing, name))
    last = _methods(FOR_COMMANDS)
    blocks += [
        "## Methods for Atoll's own commands",
        "The command `atoll` uses the methods and types of this section. Other programs rarely need them.",
        *last,
        *_in_order(_unexported_types(last)),
    ]
    return [PYTHON, example, PYTHON_TERMS, _contents(blocks), *blocks]


def _example_and_rest(text: str) -> tuple[str, str]:
    before, example, after = re.split(r"(?s)(```python.*?```)\n\n", text)
    return example, before + after


def _in_order(sections: dict[str, list[str]]) -> list[str]:
    return [block for name in sorted(sections) for block in sections[name]]


def _methods(names: Iterable[str]) -> list[str]:
    return [block for name in names for block in _function(f"Client.{name}", getattr(atoll.Client, name))]


def _topic_methods(base: str) -> list[str]:
    return _methods(
        name
        for name, home, _ in _public_members(atoll.Client)
        if LISTED_WITH.get(name, home) == base and name not in (*EVERYDAY, *FOR_COMMANDS)
    )


def _async_methods() -> Iterator[str]:
    yield (
        "AsyncClient has the methods of Client as coroutines. Only the following ones differ. In their signatures,"
        " `...` stands for the keyword arguments that the method has in Client."
    )
    for name, home, method in _public_members(atoll.AsyncClient):
        if home == "AsyncClient":
            is_same = _keywords(method) == _keywords(getattr(atoll.Client, name, method))
            yield f"### AsyncClient.{name}"
            yield _signature(name, method, keywords=not is_same)
            yield _docstring(method)


def _keywords(function: Any) -> list[inspect.Parameter]:
    return [
        part
        for part in inspect.signature(function, annotation_format=Format.STRING).parameters.values()
        if part.kind is part.KEYWORD_ONLY
    ]


def type_names(markdown: str) -> set[str]:
    """The capitalised names in the signatures and in the types of attributes."""
    code = re.findall(r"(?s)```text\n(.*?)```", markdown) + re.findall(r"(?m)^\| `\w+` \| `(.+?)` ", markdown)
    return set(re.findall(r"(?<![\w'])[A-Z]\w+", " ".join(code)))


def _unexported_types(blocks: list[str]) -> dict[str, list[str]]:
    """The entries of the types that these blocks use, even indirectly, and that `atoll` does not export."""
    classes = {
        name: value
        for module in list(sys.modules)
        if module.startswith("atoll.client.methods.")
        for name, value in vars(sys.modules[module]).items()
        if dataclasses.is_dataclass(value) and value.__module__ == module and name not in atoll.__all__
    }
    aliases = _aliases()
    entries: dict[str, list[str]] = {}
    while names := type_names("\n".join(blocks + _in_order(entries))) & {*classes, *aliases} - entries.keys():
        entries |= {name: aliases.get(name) or list(_class(classes[name])) for name in names}
    return entries


def _aliases() -> dict[str, list[str]]:
    """The entries of the documented type aliases, whose docstrings exist only in the source."""
    entries = {}
    for pair in pairwise(ast.parse(inspect.getsource(bodies)).body):
        match pair:
            case ast.Assign(targets=[ast.Name(name)]) as alias, ast.Expr(ast.Constant(str(text))):
                entries[name] = [f"### {name}", f"```text\n{ast.unparse(alias)}\n```", " ".join(text.split())]
    return entries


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
    yield _docstring(cls)
    if cls is testing.Server:
        yield from _constructor(cls)
    texts = _field_texts(cls)
    fields = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ()
    types = {name: text for base in reversed(cls.__mro__) for name, text in _types(base).items()}
    rows = [[f"`{field.name}`", f"`{types[field.name]}`", texts.get(field.name, "")] for field in fields]
    for name, _, member in _public_members(cls):
        if isinstance(member, property):
            rows.append([f"`{name}`", f"`{_types(member.fget)['return']}`", _docstring(member)])
    yield _table("Attribute Type Description", rows)
    for name, _, member in _public_members(cls):
        if inspect.isroutine(member):
            yield from _function(f"{cls.__name__}.{name}", member, "####")


def _types(owner: Any) -> dict[str, str]:
    return get_annotations(owner, format=Format.STRING)


def _constructor(cls: type) -> list[str]:
    return [_signature(cls.__name__, cls.__init__, returns=False), _docstring(cls.__init__)]


def _public_members(cls: type) -> Iterator[tuple[str, str, Any]]:
    """The name of each member, the name of the class that first defines it, and the member."""
    own = [base for base in reversed(cls.__mro__) if base.__module__.startswith(("peer.", "atoll."))]
    for name in dict.fromkeys(name for base in own for name in vars(base)):
        first = next(base for base in own if name in vars(base))
        if not name.startswith("_") and OMITTED.isdisjoint((name, f"{first.__name__}.{name}")):
            yield name, first.__name__, getattr(cls, name)


def _function(name: str, function: Any, level: str = "###") -> list[str]:
    return [f"{level} {name}", _signature(name.rpartition(".")[2], function), _docstring(function)]


def _signature(name: str, function: Any, *, returns: bool = True, keywords: bool = True) -> str:
    signature = inspect.signature(function, annotation_format=Format.STRING)
    parts = []
    for parameter in signature.parameters.values():
        if parameter.kind is parameter.KEYWORD_ONLY and not keywords:
            parts.append("...")
            break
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


def _link(heading: str, page: str = "") -> str:
    return f"[`{heading}`]({page}#{anchor(heading)})"


def _example(example: Example) -> list[str]:
    return [f"```sh\n{example.command}\n```", f"```text\n{example.answer}\n```"]


def _headers(operation: dict[str, Any]) -> list[dict[str, Any]]:
    """The headers of an operation's successful answers, in the form of parameters."""
    headers = {
        name: part
        for status, answer in operation["responses"].items()
        for name, part in answer.get("headers", {}).items()
        if status < "400" and "$ref" not in part
    }
    return [{"name": name, "in": "header", **part} for name, part in headers.items()]


class _HttpPages:
    """An index with all that operations share, and a page for each topic. A schema is on the page that first uses it."""

    def __init__(self, openapi: dict[str, Any]) -> None:
        self._openapi = openapi
        self._components = openapi["components"]
        self._operations = {
            f"{method.upper()} {path}": operation
            for path, item in openapi["paths"].items()
            for method, operation in item.items()
        }
        self._shared = self._shared_parameters()
        self._page_of_schema: dict[str, str] = {}
        self._page = ""
        self._first_use: dict[tuple[str, str], str] = {}
        """A page and a text -> the first operation on that page that has the text."""

    def _shared_parameters(self) -> dict[str, dict[str, Any]]:
        """Name -> its most common description, if at least three operations have that one."""
        counts = Counter(
            json.dumps(part, sort_keys=True)
            for operation in self._operations.values()
            for part in [*operation.get("parameters", ()), *_headers(operation)]
            if part["in"] == "header" or part["name"] in SHARED_PARAMETERS
        )
        shared: dict[str, dict[str, Any]] = {}
        for part in (json.loads(text) for text, count in counts.most_common() if count > 2):
            shared.setdefault(part["name"], part)
        return shared

    def _is_shared(self, part: dict[str, Any]) -> bool:
        return self._shared.get(part["name"]) == part

    def _topic_of(self, heading: str) -> str:
        taken = (topic for topic, start in MORE_PAGES.items() if re.match(start, heading.split()[1]))
        return next(taken, self._operations[heading]["tags"][0])

    def pages(self) -> dict[str, list[str]]:
        topics = {tag["name"]: _prose(tag) for tag in self._openapi["tags"]} | PAGE_TEXTS
        topics["meta"] = topics.pop("meta")  # comes last
        self._page = "http-api.md"
        pages = {self._page: self._index(topics)}
        for topic, text in topics.items():
            self._page = f"http-api-{topic}.md"
            pages[self._page] = self._topic(topic, text)
        return pages

    def _index(self, topics: dict[str, str]) -> list[str]:
        rows = [[f"[{topic.title()}](http-api-{topic}.md)", text] for topic, text in topics.items()]
        return [
            "# HTTP API reference",
            "Besides S3, Atoll has an HTTP API of its own, which the command line, the web UI and the"
            " [Python client](python.md) use. Every peer serves this reference as `/openapi.json`.",
            _table("Topic Operations", rows),
            *self._everyday(),
            "## Conventions",
            _prose(self._openapi["info"]),
            "## Credentials",
            *map(_prose, self._components["securitySchemes"].values()),
            *self._shared_sections(),
            *self._errors(),
            *self._schemas([]),
        ]

    def _everyday(self) -> list[str]:
        links = [
            f"{number}. [{example.title}](http-api-{self._topic_of(heading)}.md#{anchor(heading)})"
            for number, (heading, example) in enumerate(EXAMPLES.items(), 1)
        ]
        return [
            "## Examples",
            "The everyday operations each have an example with curl. To try them, first set the address of a peer"
            " and your [credentials](#credentials), and make a small file:",
            f"```sh\n{SETUP}\n```",
            "Then run the examples in this order. A peer sends its JSON on one line, but the examples break long lines.",
            "\n".join(links),
        ]

    def _shared_sections(self) -> list[str]:
        parts = sorted(self._shared.values(), key=lambda part: part["name"].lower())
        headers = [[f"`{part['name']}`", _prose(part)] for part in parts if part["in"] == "header"]
        return [
            "## Shared parameters",
            "These parameters mean the same in every operation that lists them. Here and in the operations, a"
            " parameter in bold is required.",
            self._parameter_table([part for part in parts if part["in"] != "header"]),
            "## Shared headers",
            "These headers mean the same in every request and answer that lists them.",
            _table("Header Description", headers),
        ]

    def _errors(self) -> list[str]:
        errors = {
            name.removeprefix("Error"): part for name, part in sorted(self._components["responses"].items())
        }
        statuses: dict[tuple[str, str], list[str]] = {}
        for status, answer in errors.items():
            for name, part in answer["headers"].items():
                if "$ref" not in part:
                    statuses.setdefault((f"`{name}`", _prose(part)), []).append(status)
        return [
            "## Errors",
            f"The body of an error is an {self._type({'$ref': '#/components/schemas/Error'})}:",
            *_example(FAILURE),
            f"Every operation that needs credentials can answer with {', '.join(WITH_CREDENTIALS[:-1])} or"
            f" {WITH_CREDENTIALS[-1]}. Every PUT, POST, PATCH and DELETE can also answer with"
            f" {' or '.join(OF_WRITES)}. Each operation lists its other errors. A status has the following meaning,"
            " unless the operation explains it.",
            _table("Status Meaning", [[status, _prose(answer)] for status, answer in errors.items()]),
            "Some errors come with a header.",
            _table(
                "Header Status Description",
                [[name, ", ".join(found), text] for (name, text), found in statuses.items()],
            ),
        ]

    def _topic(self, topic: str, text: str) -> list[str]:
        rows, blocks = [], []
        for heading, operation in self._operations.items():
            if self._topic_of(heading) == topic:
                summary = _prose({"description": operation["summary"]})
                rows.append([_link(heading), re.split(r"(?<=\.) ", summary)[0]])
                blocks += [f"### {heading}", summary, *self._operation(heading, operation)]
        opening = (
            f"{text} The [HTTP API reference](http-api.md) explains what all operations share: credentials, terms,"
            " headers and errors."
        )
        head = [f"# HTTP API: {topic}", opening, _table("Operation Purpose", rows), "## Operations"]
        return [*head, *blocks, *self._schemas(blocks)]

    def _operation(self, heading: str, operation: dict[str, Any]) -> Iterator[str]:
        yield _prose(operation)
        if heading in EXAMPLES:
            yield "For example, after [this setup](http-api.md#examples):"
            yield from _example(EXAMPLES[heading])
        is_open = operation.get("security") == []
        remark = " No credentials are needed." if is_open else ""
        yield f"The operation's id is `{operation['operationId']}`.{remark}"
        parameters = operation.get("parameters", [])
        yield from self._own_parameters(heading, [part for part in parameters if not self._is_shared(part)])
        if body := operation.get("requestBody"):
            optional = "" if body["required"] else " (optional)"
            yield f"Request body{optional}: {self._content(body)}. {_prose(body)}".strip()
        answers = {status: part for status, part in operation["responses"].items() if "$ref" not in part}
        yield self._answers(heading, answers)
        headers = _headers(operation)
        rows = [[f"`{part['name']}`", _prose(part)] for part in headers if not self._is_shared(part)]
        yield _table("Header Description", rows).replace("Header", "Response header", 1)

        usual = set() if is_open else set(WITH_CREDENTIALS)
        if not heading.startswith(("GET", "HEAD")):
            usual.update(OF_WRITES)
        assert usual <= operation["responses"].keys(), f"the index promises other errors for {heading}"
        lists = {
            "[Shared parameters](http-api.md#shared-parameters)": self._shared_names(
                parameters, "path", "query"
            ),
            "[Request headers](http-api.md#shared-headers)": self._shared_names(parameters, "header"),
            "[Response headers](http-api.md#shared-headers)": self._shared_names(headers, "header"),
            "[Other errors](http-api.md#errors)": sorted(
                operation["responses"].keys() - answers.keys() - usual
            ),
        }
        yield "\n".join(f"- {label}: {', '.join(names)}" for label, names in lists.items() if names)

    def _shared_names(self, parts: list[dict[str, Any]], *places: str) -> list[str]:
        return [f"`{part['name']}`" for part in parts if part["in"] in places and self._is_shared(part)]

    def _earlier(self, heading: str, text: str) -> str:
        """A link to an earlier operation on this page that has the same text, if there is one."""
        first = self._first_use.setdefault((self._page, text), heading)
        return "" if first == heading else _link(first)

    def _own_parameters(self, heading: str, parts: list[dict[str, Any]]) -> list[str]:
        query = [part for part in parts if part["in"] == "query"]
        if len(query) > 3 and (earlier := self._earlier(heading, json.dumps(query))):
            others = [part for part in parts if part not in query]
            return [self._parameter_table(others), f"The query parameters are those of {earlier}."]
        return [self._parameter_table(parts)]

    def _parameter_table(self, parts: list[dict[str, Any]]) -> str:
        rows = [
            [_name(part["name"], part.get("required")), part["in"], self._type(part["schema"]), _prose(part)]
            for part in parts
        ]
        return _table("Parameter In Type Description", rows)

    def _answers(self, heading: str, answers: dict[str, Any]) -> str:
        rows = []
        for status, answer in answers.items():
            text = _prose(answer)
            if status >= "400" and len(text) > 100 and (earlier := self._earlier(heading, status + text)):
                text = f"This status means the same as in {earlier}."
            rows.append([status, "none" if heading.startswith("HEAD") else self._content(answer), text])
        if len(rows) != 1:
            return _table("Status Body Description", rows)
        status, body, text = rows[0]
        body = "no body" if body == "none" else body
        return f"Answer: {status} with {body}. {text.removesuffix('No Content.')}".strip()

    def _content(self, part: dict[str, Any]) -> str:
        kinds = []
        for media, content in part.get("content", {}).items():
            if media == MSGPACK:
                kinds.append(f"{self._type(content['schema'])} as `{media}`")
            else:
                kinds.append(self._type(content["schema"]) if media == "application/json" else f"`{media}`")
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

    def _schemas(self, operations: list[str]) -> list[str]:
        """The schemas that this page was the first to use, with those that they use in turn. Remarks that the page's
        `operations` have made are left out."""
        said = "\n".join(operations)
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
                summary, *remarks = _prose(schema).split("\n\n")
                remarks = [remark for remark in remarks if remark not in said]
                sections[name] = [f"### {name}", summary, *remarks, _table("Field Type Description", rows)]
        blocks = _in_order(sections)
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
