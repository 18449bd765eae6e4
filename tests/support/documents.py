"""Reads the documents: prose, anchors, examples, options."""

import re
from functools import cache
from pathlib import Path

import click

from tests import ROOT
from tools.cli.root import cli

FENCE = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def fences(path: Path, *languages: str) -> list[str]:
    return [body for language, body in FENCE.findall(path.read_text()) if language in languages]


def prose(path: Path) -> str:
    return FENCE.sub("", path.read_text())


def health_codes() -> list[tuple[str, str]]:
    """The codes that internals/health.md explains, each with its meaning."""
    section = (ROOT / "docs" / "internals" / "health.md").read_text().partition("## Health codes")[2]
    return re.findall(r"^\| `(\w+)` \| (.+) \|$", section.partition("\n#")[0], re.MULTILINE)


def anchor(heading: str) -> str:
    """The fragment of a heading, as GitHub and similar sites make it."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


@cache
def anchors(path: Path) -> set[str]:
    return set(map(anchor, re.findall(r"^#+ (.+)$", prose(path), re.MULTILINE)))


def parse(words: list[str]) -> None:
    """Parse a command line with all its options, without running it. Raises click.UsageError."""
    command: click.Command = cli
    parent: click.Context | None = None
    name, rest = "atoll", words
    while True:
        context = command.make_context(name, list(rest), parent=parent)
        rest = [*getattr(context, "_protected_args", []), *context.args]
        if not isinstance(command, click.Group) or not rest:
            return
        found, following, rest = command.resolve_command(context, rest)
        assert found is not None and following is not None
        name, command, parent = found, following, context


@cache
def every_option() -> frozenset[str]:
    """The options of all commands."""
    found = {"--help"}
    todo: list[click.Command] = [cli]
    while todo:
        command = todo.pop()
        for param in command.params:
            found.update((*param.opts, *param.secondary_opts))
        if isinstance(command, click.Group):
            context = click.Context(command)
            children = [command.get_command(context, name) for name in command.list_commands(context)]
            todo.extend(child for child in children if child is not None)
    return frozenset(found)
