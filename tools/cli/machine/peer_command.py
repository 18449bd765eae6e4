"""`atoll peer`: runs one peer in the foreground. This module decides the options; peer/runtime/run.py runs the peer."""

import json
import os
from collections.abc import Callable
from dataclasses import fields
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from atoll.base.addresses import redacted
from peer.base.imports import import_server
from peer.base.rootkey import SECRET_URLS
from peer.base.system import exists, is_file
from peer.runtime import founding, settings
from peer.runtime.local_keys import all_remembered
from peer.runtime.option import Option
from tools.cli.machine.mistakes import check_unread_settings, refuse_wrong_directories
from tools.clikit.common_options import Folder, current, lists, read_secret, to_be_set, warn
from tools.clikit.exits import USAGE
from tools.clikit.output import Column, emit, note
from tools.clikit.rules import needs

_BASE_PORT = Option(
    "--port", "PORT", "The S3 port. The API uses PORT+1, other peers connect to PORT+2.  [7400]"
)
_TYPES = {
    "DIR": Folder(),
    "N": click.INT,
    "PORT": click.IntRange(1, 65535),
    "auto|off": click.Choice(["auto", "off"]),
}
"""By metavar."""
_AFTER = {
    "--port": "--advertise",
    "--cluster-key-file": "--peer-port",
    **dict.fromkeys(
        ("--access-log", "--log-format", "--log-level", "--lifecycle-day"), "--registration-domains"
    ),
}
"""--help has the order of PeerConfig's fields, except that each of these is moved behind another."""
_SECTIONS = {
    "name": "This peer in the ring",
    "replicas": "Only when the cluster is created",
    "tls_cert": "Security",
    "idle_body": "Limits of the API (times as in 90s, 500ms, 2m)",
    "garbage_after": "Other options",
}
"""The sections of --help after "Options": the first option of each, in the order of declaration, and its title."""


def peer_options[F: Callable[..., Any]](*but: str) -> Callable[[F], F]:
    """A decorator that adds the options of a peer to a command, except those named."""
    declared = {option.flag: option for option in (*settings.OPTIONS.values(), _BASE_PORT) if option.flag}
    flags = [flag for flag in declared if flag not in _AFTER]
    for flag, previous in _AFTER.items():
        flags.insert(flags.index(previous) + 1, flag)

    def add(command: F) -> F:
        for flag in reversed(flags):  # --help lists the last one first
            if flag not in but:
                command = _with_option(command, declared[flag])
        return command

    return add


def _with_option[F: Callable[..., Any]](command: F, option: Option) -> F:
    """Click gets no default, since a remembered value comes before it."""
    if option.kind is bool:
        return click.option(option.flag, is_flag=True, default=None, help=option.help)(command)
    kind = click.Path(path_type=Path, dir_okay=False) if option.kind is Path else None
    default = f"  [{option.default}]" if option.default and not option.help.endswith("]") else ""
    return click.option(
        option.flag,
        metavar=option.metavar or None,
        type=click.Choice(option.choices) if option.choices else _TYPES.get(option.metavar, kind),
        multiple=option.multiple,
        help=(option.help + default).lstrip(),
    )(command)


def _parameter(field: str) -> str:
    """Click's name for the option of a field of PeerConfig."""
    return settings.OPTIONS[field].flag.partition("/")[0].removeprefix("--").replace("-", "_")


_FIELD_OF = {_parameter(field): field for field in settings.OPTIONS}


class Sectioned(click.Command):
    """A command that groups its options into sections in --help."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the options under headings. Each option named in `_SECTIONS` starts a section."""
        sections: dict[str, list[tuple[str, str]]] = {}
        title = "Options"
        for param in self.get_params(ctx):
            title = _SECTIONS.get(str(param.name), title)
            record = param.get_help_record(ctx) if isinstance(param, click.Option) else None
            if record is not None:
                sections.setdefault(title, []).append(record)
        for title, rows in sections.items():
            with formatter.section(title):
                formatter.write_dl(rows)


@click.command(cls=Sectioned)
@needs("--output", "--print-config")
@peer_options()
@click.option("--print-config", is_flag=True, help="Show every value and where it came from; run nothing.")
@click.argument("more_seeds", nargs=-1, metavar="")
@lists
def peer(print_config: bool, more_seeds: tuple[str, ...], **options: Any) -> int | None:
    """Run one peer in the foreground, until SIGTERM or Ctrl-C, or until it has left the ring after `atoll node remove`.

    \b
    The first peer of a new cluster:   atoll peer --data DIR --found
    Another peer for a cluster:        atoll peer --data DIR --join HOST:PEERPORT --cluster-key-file F
    Start a peer again:                atoll peer --data DIR
    """
    check_unread_settings()
    choice = Choice(options, more_seeds)
    if print_config:
        choice.show()
        return 0
    data = choice.values["data"]
    if not (choice.values["found"] or choice.values["join"] or settings.is_initialised(data)):
        note(f"atoll: {settings.uninitialised_message(data)}")
        return USAGE
    decided = choice.config()
    need_key(decided)
    # Imported here, so that other commands do not import a peer.
    import_server("peer.runtime.run").run_peer(decided)
    return 0


def need_key(decided: settings.PeerConfig) -> None:
    """Raise UsageError if a new peer is to join and the file with the cluster's key is missing. The key itself is not
    checked. Call it before the peer creates its directory."""
    file = decided.cluster_key_file
    if not decided.join or settings.is_initialised(decided.data):
        return
    if file is not None and not is_file(file):
        raise click.UsageError(f"{file} does not exist; copy DIR/cluster.key of a running peer there")
    if file is None and not exists(decided.data / "cluster.key"):
        raise click.UsageError(
            "joining needs the cluster's key: give --cluster-key-file F with a copy of DIR/cluster.key of a running peer"
        )


class Given:
    """The options that were given for this start: `values` and their `sources`, by field of PeerConfig."""

    def __init__(self, options: dict[str, Any], more_seeds: tuple[str, ...] = ()) -> None:
        """`options`: click's values of `peer_options`; some entries are removed from it. `more_seeds`: further
        addresses after --join. Reads secrets from their files, stdin or the environment."""
        given: dict[str, Any] = {}
        self.values = given
        self.sources: dict[str, str] = {}
        base = options.pop("port")
        if base is not None:
            for step, name in enumerate(("s3_port", "api_port", "peer_port")):
                given[name] = base + step
                self.sources[name] = f"{_source('port')} (--port {base})"
        seeds = (*options.pop("join", ()), *more_seeds)
        if more_seeds and _source("join") == "default":
            raise click.UsageError(
                f"unexpected argument {more_seeds[0]!r}; only --join takes several addresses"
            )
        if seeds:
            addresses = [part for seed in seeds for part in seed.replace(",", " ").split()]
            if not addresses:
                raise click.UsageError("--join is empty; give HOST:PEERPORT of a running peer")
            given["join"] = tuple(settings.parse_address(address) for address in addresses)
            self.sources["join"] = _source("join")
        for name, value in options.items():
            field = _FIELD_OF[name]
            option = settings.OPTIONS[field]
            if value in (None, ()) or option.secret:
                continue
            if option.multiple:
                value = ",".join(value)
            if value == "":
                raise click.UsageError(f"{option.flag} is empty; give a value, or leave it out")
            given[field] = option.value(value) if option.unit else value
            option.refuse_misreading(str(value))
            warn(option.warnings(str(value)))
            self.sources[field] = _source(name)
        for field, variable in reversed(settings.SECRETS.items()):  # the order in which stdin is read
            file = options.get(_parameter(field))
            if secret := read_secret(file) if file else os.environ.get(variable):
                given[field] = to_be_set(
                    secret, f"the secret in {settings.OPTIONS[field].flag if file else variable}"
                )
                self.sources[field] = _source(_parameter(field)) if file else f"environment {variable}"


class Choice:
    """The value of every option. Sources in order of priority: flag, environment, config file, the settings stored in the
    peer's directory, default."""

    def __init__(self, options: dict[str, Any], more_seeds: tuple[str, ...]) -> None:
        """The arguments are those of `Given`. Also reads the stored settings."""
        if options["data"] is None:
            raise click.UsageError("give the peer's directory: --data DIR")
        refuse_wrong_directories([options["data"]])
        now = Given(options, more_seeds)
        given, self.sources = now.values, now.sources
        kept = all_remembered(given["data"], given)
        merged = settings.merged(given, kept)
        declared = [item for item in fields(settings.PeerConfig) if item.name in settings.OPTIONS]
        for item in declared:
            if item.name not in given:
                kept_here = item.name in merged
                self.sources[item.name] = str(given["data"] / settings.PEER_FILE) if kept_here else "default"
        self._arguments: dict[str, Any] = merged | {"founding": founding.given_in(given)}
        self.values: dict[str, Any] = {item.name: merged.get(item.name, item.default) for item in declared}

    def config(self) -> settings.PeerConfig:
        """The settings of the peer. Raises Invalid with the name of an option whose value is not valid."""
        return settings.PeerConfig(**self._arguments)

    def show(self) -> None:
        """Print every value and its source; the root's secret key and passwords are hidden. Then raise Invalid if a
        value is not valid."""
        rows = [
            {"option": name, "value": self._shown(name), "source": self.sources[name]} for name in self.values
        ]
        columns = [
            Column("OPTION", lambda row: row["option"]),
            Column("VALUE", lambda row: _plain(row["value"])),
            Column("SOURCE", lambda row: row["source"]),
        ]
        emit(rows, columns, lambda row: f"{row['option']}={_plain(row['value'])}")
        self.config()

    def _shown(self, name: str) -> Any:
        """The value of an option for printing. The root's secret key, passwords and URLs that may hold a secret
        are hidden."""
        value = self.values[name]
        if name in settings.SECRETS:
            return "(hidden)" if value else ""
        if name == "smtp":
            return redacted(value)
        if name in SECRET_URLS and ":" in value:
            return "(hidden)"
        if name == "join":
            return [f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in value]
        return str(value) if isinstance(value, Path) else value


def _plain(value: Any) -> str:
    """A value as text: a string unchanged, a list joined by spaces, anything else as JSON."""
    if isinstance(value, list):
        return " ".join(value)
    return value if isinstance(value, str) else json.dumps(value)


def _source(name: str) -> str:
    """Where click took the value of the option `name` from: "flag", "environment ATOLL_...", "file PATH" or
    "default"."""
    source = click.get_current_context().get_parameter_source(name)
    if source is ParameterSource.COMMANDLINE:
        return "flag"
    if source is ParameterSource.ENVIRONMENT:
        return "environment ATOLL_" + name.upper()
    if source is ParameterSource.DEFAULT_MAP:
        file = current().config
        return f"file {file.path}" if file is not None else "file"
    return "default"
