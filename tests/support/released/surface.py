"""The interface that programs may rely on, read from Atoll's code and a running peer, and the record of its released part.

    python -m tests.support.released.surface          adds what this version documents to tests/data/released.json

The interface is a set of plain sentences. Most name something that exists, such as an option, a route or a field, and must
stay true. Others list the most that a caller may have to provide or expect, such as the required arguments of a function,
and may only shrink. A version is compatible if it keeps the first ones and does not extend the second.
"""

import dataclasses
import importlib
import inspect
import json
import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click
from prometheus_client.parser import text_string_to_metric_families

from peer.gateway.api import routes
from tests import ROOT
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until
from tools.cli.root import cli
from tools.clikit import exits
from tools.clikit.config_file import option_keys

RECORD = ROOT / "tests" / "data" / "released.json"
MODULES = ("atoll", "atoll.testing")
OURS = ("peer", "atoll")
METHODS = ("get", "put", "post", "delete", "head", "patch")
PROTOCOLS = ("__enter__", "__aenter__", "__iter__", "__aiter__", "__len__", "__call__")
WHOSE = {"peer", "name", "zone", "cluster", "version", "code"}
"""Labels whose values depend on the cluster, and on what has happened."""
HAPPENED = ("atoll_cluster_conditions", "atoll_http_requests")
"""Metrics whose samples appear only when the events that they count have happened."""
LABORATORY = re.compile(r"(command atoll |settings file \[)(bench|sim|chaos)\b")
"""These commands are not public."""


class Surface:
    """`has`: sentences that must stay true. `most`: for each subject, the most that is required or returned, which may only
    shrink."""

    def __init__(self, has: set[str] | None = None, most: dict[str, set[str]] | None = None) -> None:
        self.has = has if has is not None else set()
        self.most = most if most is not None else {}

    def bound(self, about: str, *what: str) -> None:
        self.most.setdefault(about, set()).update(what)

    def broken_by(self, other: Surface) -> list[str]:
        """A sentence for everything that another version lacks or requires beyond this one."""
        gone = [f"was released and is missing or different: {one}" for one in sorted(self.has - other.has)]
        for about, released in sorted(self.most.items()):
            more = other.most.get(about, set()) - released
            gone += [f"{about}: was released without {one}" for one in sorted(more)]
        return gone

    def with_new(self, other: Surface) -> Surface:
        """This record with the additions of a compatible version."""
        return Surface(self.has | other.has, self.most | other.most)

    def documented(self) -> Surface:
        """The part that the README, the manual, the references, `--help` and the list of metrics show."""
        pages = [ROOT / "README.md", *ROOT.glob("docs/*.md"), *ROOT.glob("docs/reference/*.md")]
        helps = [command.get_help(click.Context(command)) for _, command in _commands(cli, "atoll")]
        words = set(re.findall(r"\w+", " ".join([*helps, *(page.read_text() for page in pages)])))
        in_python = _in_python_reference()

        def is_shown(sentence: str) -> bool:
            if name := re.match(r"python atoll\.(?:testing\.)?([\w.]+)", sentence):
                owner, _, member = name[1].partition(".")
                return (owner if member in PROTOCOLS else name[1]) in in_python
            if sentence.startswith(("environment ", "error code ")):
                return sentence.split()[-1] in words
            return not LABORATORY.match(sentence)

        most = {about: most for about, most in self.most.items() if is_shown(about)}
        return Surface(set(filter(is_shown, self.has)), most)

    def save(self, path: Path) -> None:
        told = {
            "has": sorted(self.has),
            "most": {about: sorted(self.most[about]) for about in sorted(self.most)},
        }
        path.write_text(json.dumps(told, indent=1, ensure_ascii=False) + "\n")

    @staticmethod
    def load(path: Path) -> Surface:
        told = json.loads(path.read_text())
        return Surface(set(told["has"]), {about: set(what) for about, what in told["most"].items()})


def read(page: str) -> Surface:
    """The interface of this version. `page`: the answer of a peer with TLS at /metrics."""
    found = Surface()
    for name, command in _commands(cli, "atoll"):
        add_command(found, name, command)
    for module in MODULES:
        _module(found, module)
    _http(found, routes.document())
    _metrics(found, page)
    found.has.update(
        f"exit code {number}: {name}" for name, number in vars(exits).items() if type(number) is int
    )
    folders = (
        "atoll/base",
        "atoll/client",
        "peer",
        "tools/apply",
        "tools/cli",
        "tools/clikit",
        "tools/serve",
        "tools/setup",
    )
    for path in (ROOT / "atoll/errors.py", *(path for one in folders for path in (ROOT / one).rglob("*.py"))):
        text = path.read_text()
        found.has.update(f"environment {name}" for name in re.findall(r"\bATOLL_[A-Z_]*[A-Z]\b", text))
        found.has.update(f"error code {code}" for code in re.findall(r'\bcode ?= ?"([A-Z]\w*)"', text))
    return found


# --- commands


def _commands(command: click.Command, name: str) -> Iterator[tuple[str, click.Command]]:
    yield name, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for child in command.list_commands(context):
            found = command.get_command(context, child)
            if found is not None:
                yield from _commands(found, f"{name} {child}")


def add_command(found: Surface, name: str, command: click.Command) -> None:
    """Add a command with its options and arguments."""
    found.has.add(f"command {name}")
    found.bound(f"command {name} needs")
    place = 0
    for param in command.params:
        if isinstance(param, click.Option):
            _option(found, name, param)
        else:
            many = param.nargs == -1
            place += 1
            found.has.add(f"command {name}: argument {place}{' and more' if many else ''}")
            if param.required:
                found.bound(f"command {name} needs", f"argument {place}")
    for key in option_keys(command):
        found.has.add(f"settings file [{name.removeprefix('atoll').strip().replace(' ', '.')}] {key}")


def _option(found: Surface, name: str, option: click.Option) -> None:
    value = "" if option.is_flag or option.count else " VALUE"
    for flag in (*option.opts, *option.secondary_opts):
        found.has.add(f"command {name} {flag}{value}{' ...' if option.multiple else ''}")
    if isinstance(option.type, click.Choice):
        found.has.update(f"command {name} {option.opts[0]} {choice}" for choice in option.type.choices)
    if option.envvar:
        found.has.add(f"command {name}: environment {option.envvar}")
    if option.required:
        found.bound(f"command {name} needs", option.opts[0])


# --- Python


def _in_python_reference() -> set[str]:
    """The headings of the reference, and each word that a section quotes, also as a member of its class."""
    found = set()
    text = (ROOT / "docs/reference/python.md").read_text()
    for heading, body in re.findall(r"^#+ (.*)\n((?:(?!#).*\n)*)", text, re.MULTILINE):
        quoted = re.findall(r"`(\w+)`", body)
        found |= {heading, *quoted, *(f"{heading.partition('.')[0]}.{word}" for word in quoted)}
    return found | {f"Async{name}" for name in found if name.startswith("Client.")}


def _module(found: Surface, module: str) -> None:
    """Add the public names of a module."""
    there = importlib.import_module(module)
    for name in there.__all__:
        value = getattr(there, name)
        full = f"{module}.{name}"
        found.has.add(f"python {full}")
        if inspect.isclass(value):
            _class(found, full, value)
        elif callable(value):
            add_callable(found, full, value, bound=False)


def _class(found: Surface, full: str, value: type) -> None:
    """Add a class with its bases, attributes and methods."""
    ours = [base for base in value.__mro__ if base.__module__.startswith(OURS)]
    found.has.update(f"python {full} is a {base.__name__}" for base in ours[1:])
    found.has.update(f"python {full}.{name}" for name in PROTOCOLS if hasattr(value, name))
    add_callable(found, full, value, bound=False)
    names = {name for base in ours for name in vars(base)}
    names |= {
        name
        for base in ours
        for name in re.findall(r"\bself\.(\w+)(?:: [^=\n]+)? = ", inspect.getsource(base))
    }
    if dataclasses.is_dataclass(value):
        names |= {field.name for field in dataclasses.fields(value)}
    for name in names:
        if name[0] != "_":
            member = inspect.getattr_static(value, name, None)
            found.has.add(f"python {full}.{name}")
            if inspect.isfunction(member) or isinstance(member, classmethod | staticmethod):
                add_callable(found, f"{full}.{name}", getattr(value, name), bound=inspect.isfunction(member))
            elif (
                isinstance(member, str | int | None) and issubclass(value, Exception) and hasattr(value, name)
            ):
                found.has.add(f"python {full}.{name} = {member!r}")


def add_callable(found: Surface, full: str, value: Callable[..., Any], bound: bool) -> None:
    """Add how a function may be called: positional and named arguments, and the required ones."""
    if inspect.iscoroutinefunction(value):
        found.has.add(f"python {full} is awaited")
    found.bound(f"python {full} needs")
    for place, param in enumerate(list(inspect.signature(value).parameters.values())[bound:], 1):
        if param.kind in (param.VAR_POSITIONAL, param.VAR_KEYWORD):
            found.has.add(f"python {full}({'*' * (1 + (param.kind is param.VAR_KEYWORD))})")
            continue
        if param.kind is not param.KEYWORD_ONLY:
            found.has.add(f"python {full}(argument {place}: {param.name})")
        if param.kind is not param.POSITIONAL_ONLY:
            found.has.add(f"python {full}({param.name}=)")
        if param.default is param.empty:
            found.bound(f"python {full} needs", param.name)


# --- HTTP


def _http(found: Surface, document: dict[str, Any]) -> None:
    """Add all routes of an OpenAPI document, with the fields of requests and answers."""

    def resolved(part: Any) -> Any:
        while "$ref" in part:
            steps, part = part["$ref"].removeprefix("#/").split("/"), document
            for step in steps:
                part = part[step]
        return part

    def fields(schema: Any, at: str = "", always: bool = True) -> Iterator[tuple[str, bool, set[str]]]:
        """Yield (path, whether it is always present, its types) for every field of a schema."""
        schema = resolved(schema)
        yield at, always, _types(schema)
        for kind in ("allOf", "anyOf", "oneOf"):
            for part in schema.get(kind, ()):
                yield from fields(part, at, always and kind == "allOf")
        for name, part in schema.get("properties", {}).items():
            yield from fields(part, f"{at}.{name}", name in schema.get("required", ()))
        if "items" in schema:
            yield from fields(schema["items"], f"{at}[]")
        if isinstance(schema.get("additionalProperties"), dict):
            yield from fields(schema["additionalProperties"], f"{at}.*")

    for route, item in document["paths"].items():
        for method in METHODS:
            if method in item:
                operation, name = item[method], f"{method.upper()} {route}"
                found.has.add(f"route {name}")
                found.bound(f"route {name} needs")
                for param in map(resolved, (*item.get("parameters", ()), *operation.get("parameters", ()))):
                    found.has.add(f"route {name}: {param['in']} {param['name']}")
                    if param.get("required"):
                        found.bound(f"route {name} needs", param["name"])
                _request(found, name, operation.get("requestBody", {}), fields)
                for status, response in operation["responses"].items():
                    _response(found, f"{name} answers {status}", resolved(response), fields)


def _types(schema: dict[str, Any]) -> set[str]:
    """The JSON types of a value. A number may also be an integer."""
    told = schema.get("type", [])
    types = {told} if isinstance(told, str) else set(told)
    values = [*schema.get("enum", ()), *([schema["const"]] if "const" in schema else ())]
    types |= {
        {str: "string", bool: "boolean", int: "integer", type(None): "null"}[type(one)] for one in values
    }
    return types | ({"integer"} if "number" in types else set())


def _request(found: Surface, name: str, body: dict[str, Any], fields: Callable[..., Any]) -> None:
    for kind, content in body.get("content", {}).items():
        found.has.add(f"route {name} takes {kind}")
        needed = []
        for form in content["schema"].get("anyOf", [content["schema"]]):
            told = list(fields(form))
            for path, _, types in told:
                found.has.update(f"route {name} takes {path or 'a body'} as {one}" for one in types)
            # A map or a list may be empty.
            needed.append({at for at, always, _ in told if at and always and not at.endswith((".*", "[]"))})
        found.bound(f"route {name} needs", *set.intersection(*needed))


def _response(found: Surface, name: str, response: dict[str, Any], fields: Callable[..., Any]) -> None:
    found.has.add(f"route {name}")
    if not name.endswith(tuple(f" {status}" for status in range(200, 400))):
        return  # all errors have the same body
    found.has.update(f"route {name} with {header}" for header in response.get("headers", ()))
    for kind, content in response.get("content", {}).items():
        found.has.add(f"route {name} as {kind}")
        events = {f" event {event}": schema for event, schema in content.get("x-events", {}).items()}
        for event, schema in {"": content.get("schema", {}), **events}.items():
            for path, always, types in fields(schema):
                found.has.add(f"route {name}{event} {path}")
                if always:
                    found.has.add(f"route {name}{event} {path} always")
                found.bound(f"route {name}{event} {path} is", *types)


# --- metrics


def _metrics(found: Surface, page: str) -> None:
    """Add the metrics of a page, with their labels."""
    for family in text_string_to_metric_families(page):
        suffixes = {"counter": ["_total"], "histogram": ["_bucket", "_sum", "_count"]}.get(family.type, [""])
        found.has.update(f"metric {family.name}{suffix} {family.type}" for suffix in suffixes)
        for sample in family.samples:
            for label, value in sample.labels.items():
                closed = (
                    label not in WHOSE and family.name.startswith("atoll_") and family.name not in HAPPENED
                )
                found.has.add(f"metric {sample.name} {label}" + (f"={value}" if closed else ""))


def live_page() -> str:
    """Start a peer with TLS; return its /metrics."""
    with (
        tempfile.TemporaryDirectory(prefix="atoll-") as directory,
        ClusterWorld(Path(directory), 1, replicas=1, tls="auto") as world,
    ):

        def has_all_workers() -> bool:  # some start only after the peer is ready
            _metrics(present := Surface(), world.call("GET", "/metrics").body.decode())
            return workers <= present.has

        workers = {line for line in Surface.load(RECORD).has if "atoll_worker_queue_items worker=" in line}
        wait_until(has_all_workers, "the released workers run")
        return world.call("GET", "/metrics").body.decode()


def main() -> None:
    released, present = Surface.load(RECORD) if RECORD.exists() else Surface(), read(live_page())
    problems = released.broken_by(present)
    if problems:
        sys.exit("\n".join(["nothing recorded: this version breaks what was released", *problems]))
    present = present.documented()
    released.with_new(present).save(RECORD)
    print(f"{RECORD.relative_to(ROOT)}: {len(present.has - released.has)} sentences added")


if __name__ == "__main__":
    main()
