"""Goal: docs/settings.md agrees with `atoll peer`: options, variables, defaults, limits, and the examples.

`python -m tests.repo.test_docs_settings` writes the rows that follow from the declarations.
"""

import re
import tomllib
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import click
import pytest

from atoll.errors import Invalid
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.option import parse_size, parse_time
from peer.runtime.settings import OPTIONS, PeerConfig
from tests import ROOT
from tests.support.documents import fences
from tools.cli.machine.peer_command import Choice
from tools.cli.root import cli
from tools.serve import command as serve_command

PAGE = ROOT / "docs" / "settings.md"
SHOWS = {"--print-config", "--output", "--config"}
"""Options that are not settings of a peer."""
FIELDS = {option.flag: name for name, option in OPTIONS.items()}
SWITCHES = {flag.split("/")[0]: flag.split("/")[1:] for flag in FIELDS if OPTIONS[FIELDS[flag]].kind is bool}
"""Options without a value -> the words that set them to false."""


class Row(NamedTuple):
    """A row of the table of options, with the text of its cells."""

    option: str
    default: str
    limits: str


def rows() -> list[Row]:
    """The rows of all tables under "Options"."""
    section = PAGE.read_text().partition("\n## Options\n")[2].partition("\n## ")[0]
    cells = re.findall(r"^\| `(--[a-z0-9-]+)` \|(.*?)\|(.*?)\|", section, re.MULTILINE)
    return [Row(option, default.strip(), limits.strip()) for option, default, limits in cells]


def updated(page: str) -> str:
    """The page with the declared defaults and limits. A new row follows that of the field before it, and has the words of
    --help; the words and places of present rows stay."""
    lines, at = page.split("\n"), 0
    for option in OPTIONS.values():
        if not option.flag:
            continue
        start = f"| `{option.flag.partition('/')[0]}` |"
        if not any(line.startswith(start) for line in lines):
            lines.insert(at + 1, f"{start} – | | {option.help.removesuffix('.')} |")
        at = next(number for number, line in enumerate(lines) if line.startswith(start))
        cells = lines[at].split("|")
        if default := "false" if option.kind is bool else option.default:
            cells[2] = f" `{default}` "
        if limits := "` to `".join(option.bounds) or "`, `".join(option.choices):
            cells[3] = f" `{limits}` "
        lines[at] = "|".join(cells)
    return "\n".join(lines)


def command() -> click.Command:
    found = cli.get_command(click.Context(cli), "peer")
    assert found is not None
    return found


def decided(*words: str, parent: click.Context | None = None) -> PeerConfig:
    """The configuration with which `atoll peer` would run. Raises click.UsageError or Invalid if it refuses the options."""
    words = words if parent else ("--data", "anywhere", *words)
    with command().make_context("peer", list(words), parent=parent) as context:
        told = dict(context.params)
        del told["print_config"]
        return Choice(told, told.pop("more_seeds")).config()


def refused(*words: str) -> bool:
    """Whether `atoll peer` refuses these arguments."""
    try:
        decided(*words)
    except click.UsageError, Invalid:
        return True
    return False


@pytest.fixture(autouse=True)
def _elsewhere(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Keep saved options of this machine out of the tests."""
    monkeypatch.chdir(tmp_path)


def test_the_rows_follow_from_the_declarations() -> None:
    assert PAGE.read_text() == updated(PAGE.read_text()), "run python -m tests.repo.test_docs_settings"


def test_the_table_lists_exactly_the_options_of_atoll_peer() -> None:
    """Goal: each option has one row, and its variable follows from its name."""
    known = {}
    for param in command().params:
        if isinstance(param, click.Option):
            known[param.opts[-1]] = param.envvar
    told = rows()
    assert {row.option: "ATOLL_" + row.option[2:].upper().replace("-", "_") for row in told} == known
    assert len(told) == len(known)


def test_documented_defaults_match_the_code() -> None:
    """Goal: passing a documented default changes nothing. Where the table has none, the setting is empty."""
    bare = decided()
    for row in rows():
        value = re.fullmatch(r"`(.+)`", row.default)
        if row.option in SHOWS | {"--data"}:
            continue
        if row.option in SWITCHES:
            assert row.default == "`false`" and not refused(row.option), row
            assert decided(*SWITCHES[row.option]) == bare != decided(row.option), row
        elif value:
            assert decided(row.option, value[1]) == bare, row
        else:
            assert not getattr(bare, FIELDS[row.option]), row


def test_documented_limits_are_accepted_and_values_beyond_them_refused() -> None:
    """Goal: both ends of a documented range are accepted and values beyond them are refused, also for lengths of texts.
    Documented choices are complete."""
    seen = 0
    for row in rows():
        if row.option in SHOWS:
            continue
        if ends := re.fullmatch(r"`(\S+)` to `(\S+)`", row.limits):
            seen += 1
            step = 1 if re.fullmatch(r"\d+|.*i?B", ends[2]) else 0.01
            read = parse_size if step == 1 else parse_time
            assert not refused(row.option, ends[1]) and not refused(row.option, ends[2]), row
            assert refused(row.option, str(read(ends[1]) - step)), row
            assert refused(row.option, str(read(ends[2]) + step)), row
        elif most := re.fullmatch(r"(\d+) bytes", row.limits):
            seen += 1
            assert not refused(row.option, "x" * int(most[1])), row
            assert refused(row.option, "x" * (int(most[1]) + 1)), row
        elif row.limits.startswith("`"):
            seen += 1
            (choice,) = (param.type for param in command().params if row.option in param.opts)
            assert isinstance(choice, click.Choice)
            assert re.findall(r"`(\w+)`", row.limits) == list(choice.choices), row
    assert seen > 20


def test_the_example_file_is_accepted_and_its_values_are_used(tmp_path: Path) -> None:
    """Goal: `atoll --config FILE peer` accepts the example and uses its values."""
    _, example = fences(PAGE, "toml")
    file = tmp_path / "peer.toml"
    file.write_text(example)
    with cli.make_context("atoll", ["--config", str(file), "peer"]) as root:
        config = decided(parent=root)
    said = tomllib.loads(example)["peer"]
    assert (str(config.data), config.host, config.advertise) == (
        said["data"],
        said["host"],
        said["advertise"],
    )
    assert config.join == (("10.0.0.1", 7402),) and config.tls == said["tls"]
    assert str(config.cluster_key_file) == said["cluster-key-file"]
    assert config.evict_after_s == parse_time(said["evict-after"])


def test_the_example_for_a_machine_is_accepted_and_its_values_are_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    example, _ = fences(PAGE, "toml")
    (file := tmp_path / "atoll.toml").write_text(example)
    served: list[MachineConfig] = []
    supervisor = SimpleNamespace(serve=lambda machine, *_: served.append(machine))
    monkeypatch.setattr(serve_command, "import_server", lambda _: supervisor)
    cli.main(["serve", "--config", str(file)], "atoll", standalone_mode=False)
    (machine,), said = served, tomllib.loads(example)["serve"]
    assert list(map(str, machine.paths)) == said["data"]
    assert machine.join == tuple((host, 7402) for host in said["join"])
    assert machine.given == {
        "cluster_key_file": Path(said["cluster-key-file"]),
        "tls": said["tls"],
        "evict_after_s": parse_time(said["evict-after"]),
    }


if __name__ == "__main__":
    PAGE.write_text(updated(PAGE.read_text()))
