"""Prints records as a table, json, jsonl or names, always to stdout."""

import json
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import click

from atoll.base import display
from peer.base.words import counted, is_one_line
from tools.clikit.common_options import command_name, current

Row = Mapping[str, Any]
JSON_FORMS = ("json", "jsonl")


@dataclass(frozen=True, slots=True)
class Column:
    """One column of a table: its title, and the function that gets its text from a record."""

    title: str
    text: Callable[[Any], str]
    right: bool = False
    wraps: bool = True


def is_for_people() -> bool:
    """Whether a table is printed to a terminal. Only then may the output have more than scripts know."""
    return current().output == "table" and sys.stdout.isatty()


def emit(rows: Iterable[Row], columns: Sequence[Column], name: Callable[[Row], str]) -> None:
    """Print records in the form that `-o` asks for. json, jsonl and names are printed as they come; a table needs all
    records first. `columns` are for the table; `name` gives a record's line for `-o name`."""
    form = current().output
    if form == "table":
        print_table(columns, [[column.text(row) for column in columns] for row in rows])
    elif form == "json":
        emit_json_array(rows)
    else:
        for row in rows:
            write(json_text(row) if form == "jsonl" else shown(name(row)))


def emit_json_array(rows: Iterable[Row]) -> None:
    """Print a JSON array; each record is written as it comes."""
    before = "["
    for row in rows:
        write(before + "\n  " + json_text(row), end="")
        before = ","
    write("[]" if before == "[" else "\n]")


class Records:
    """Prints records of what a command does as they come, in the form that `-o` asks for."""

    def __init__(self, out: Callable[[str], None] | None = None) -> None:
        """`out` writes a line; by default to stdout."""
        self._form = current().output
        self._write = out or write
        self._last: str | None = None  # of an array: held back, as the comma depends on the next one

    def __enter__(self) -> Records:
        return self

    def __exit__(self, *exception: object) -> None:
        self.end()

    def add(self, row: Row, name: str, line: str = "") -> None:
        """Print one record in the form that `-o` asks for. `name` is its line for `-o name`. `line`, if any, is
        for a table. For json, the record appears only with the next `add` or with `end`."""
        if self._form == "name":
            self._write(shown(name))
        elif self._form == "jsonl":
            self._write(json_text(row))
        elif self._form == "json":
            self._write("[" if self._last is None else f"  {self._last},")
            self._last = json_text(row)
        elif line:
            self._write(line)

    def end(self) -> None:
        """Complete a JSON array. Call it also if part of the work has failed."""
        if self._form == "json":
            self._write("[]" if self._last is None else f"  {self._last}\n]")


def emit_one(row: Row, name: str, lines: Sequence[tuple[str, str]]) -> None:
    """Print one record in the form that `-o` asks for: `row` for json and jsonl, `name` for name, and the (title, text)
    pairs in `lines` for a table, which needs at least one."""
    form = current().output
    if form == "table":
        width = max(len(title) for title, _ in lines)
        for title, text in lines:
            write(f"{title:<{width}}  {clean(text)}")
    elif form == "name":
        write(shown(name))
    else:
        write(json_text(row, indent=2 if form == "json" else None))


def emit_done(exit_code: int = 0) -> None:
    """Print the JSON of a command that has no records, if `-o` asks for JSON."""
    if current().output in JSON_FORMS:
        emit_one({"command": command_name(), "exit_code": exit_code}, "", [])


def print_table(columns: Sequence[Column], cells: Sequence[Sequence[str]]) -> None:
    """Print a table without borders. On a terminal, cells wrap to fit its width; otherwise they do not wrap."""
    from rich.console import Console  # imported here: it takes 30 ms, and most commands print no table
    from rich.table import Table
    from rich.text import Text

    console = Console(width=None if sys.stdout.isatty() else 10_000)
    table = Table(box=None, pad_edge=False, header_style="bold")
    for column in columns:
        table.add_column(
            column.title,
            justify="right" if column.right else "left",
            no_wrap=not (column.wraps and sys.stdout.isatty()),
            overflow="fold",
        )
    for row in cells:
        table.add_row(*(Text(clean(text), style=_STYLES.get(text, "")) for text in row))
    with console.capture() as capture:
        console.print(table)
    for line in str(capture.get()).splitlines():
        write(line.rstrip())


_STYLES = {
    "alive": "green",
    "healthy": "green",
    "suspect": "yellow",
    "degraded": "yellow",
    "dead": "red",
    "unavailable": "red",
    "left": "dim",
}


def write(text: str, end: str = "\n") -> None:
    """Write `text` and `end` to stdout's buffer, without flushing it. File names that are not UTF-8 are written as
    their original bytes."""
    sys.stdout.buffer.write((text + end).encode("utf-8", "surrogateescape"))


class Prose(str):
    """A title or label. Unlike in a key, its no-break spaces and composed emoji are shown as they are."""


def clean(text: str) -> str:
    """Make control characters visible, so that a key cannot send commands to the terminal."""
    if isinstance(text, Prose) and is_one_line(text):
        return text
    return display.escape_unprintable(text)


def clean_lines(text: str) -> str:
    """Clean each line, and keep the line breaks."""
    return "\n".join(map(clean, text.split("\n")))


def json_text(row: Any, **options: Any) -> str:
    """A record as JSON, without escaping characters outside ASCII. On a terminal, control characters are escaped, including
    those that JSON allows."""
    text = json.dumps(row, ensure_ascii=False, **options)
    if text.isprintable() or not sys.stdout.isatty():
        return text
    return "".join(c if c.isprintable() or c == "\n" else json.dumps(c)[1:-1] for c in text)


def shown(text: str) -> str:
    """A name for `-o name`: unchanged for programs, with control characters made visible on a terminal."""
    return clean(text) if sys.stdout.isatty() else text


def size_text(size: float | None) -> str:
    """A number of bytes as all commands show it: 186.3 GiB; "?" for None."""
    return display.size_text(size, wide=True)


count_text = counted


def time_text(moment: datetime) -> str:
    """A time as text, in UTC, to the second."""
    return moment.astimezone(UTC).strftime("%Y-%m-%d %H:%M:%SZ")


def note(text: str) -> None:
    """Print a message on stderr, with control characters other than line breaks made visible."""
    click.echo(clean_lines(text), err=True)
