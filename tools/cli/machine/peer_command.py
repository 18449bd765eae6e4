"""`atoll peer`: runs one peer in the foreground. This module decides the options; peer/runtime/run.py runs the peer."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from dataclasses import fields
from importlib import import_module
from pathlib import Path
from typing import Any, TypeVar

import click
from click.core import ParameterSource

from peer.base.system import exists, is_file
from peer.runtime import settings
from tools.clikit.common_options import Folder, current, lists
from tools.clikit.exits import USAGE
from tools.clikit.output import Column, emit
from tools.clikit.rules import needs
from tools.clikit.session import note, read_secret

F = TypeVar("F", bound=Callable[..., Any])
_FILE = click.Path(path_type=Path, dir_okay=False)
# option name -> field of PeerConfig, where they differ
_FIELD_OF = {"capacity": "capacity_bytes", "chunk_size": "chunk_bytes"} | {
    option.removeprefix("--").replace("-", "_"): name
    for name, (option, *_) in (settings.LIMITS | settings.HEALING | settings.ACCOUNTS).items()
}
_SIZES = ("capacity", "chunk_size", "json_limit", "scrub_rate")
_TIMES = (
    "idle_body",
    "idle_body_pressed",
    "idle_connection",
    "drain",
    "garbage_after",
    "erase_after",
    "evict_after",
    "scrub_every",
    "upkeep_every",
    "lifecycle_day",
    "session_idle",
    "session_life",
)
_SECTIONS = {
    "name": "This peer in the ring",
    "replicas": "Only when the cluster is created",
    "tls_cert": "Security",
    "idle_body": "Limits of the API (times as in 90s, 500ms, 2m)",
    "garbage_after": "Other options",
}
"""The sections of --help after "Options": the first option of each, in the order of declaration, and its title."""


def peer_options(*but: str) -> Callable[[F], F]:
    """A decorator that adds the options of a peer to a command, except those named."""

    def add(command: F) -> F:
        for name, attributes in reversed(_OPTIONS):  # --help lists the last one first
            if name not in but:
                command = click.option(name, **attributes)(command)
        return command

    return add


def _text(metavar: str, says: str, **more: Any) -> dict[str, Any]:
    """The attributes of an option that takes a text. `says` is its help."""
    return {"metavar": metavar, "help": says} | more


_PORT = click.IntRange(1, 65535)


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


_OPTIONS: tuple[tuple[str, dict[str, Any]], ...] = (
    ("--data", _text("DIR", "The peer's directory.", type=Folder())),
    ("--found", {"is_flag": True, "default": None, "help": "Create a new cluster, if DIR is empty."}),
    ("--join", _text("HOST:PEERPORT...", "Join the cluster of any of these peers.", multiple=True)),
    ("--replace", _text("NODE", "When joining, replace this dead peer (name or id).")),
    ("--host", _text("HOST", "Listen on this address.  [127.0.0.1]")),
    (
        "--advertise",
        _text("HOST", "The address at which others reach this peer; needed with --host 0.0.0.0."),
    ),
    (
        "--port",
        _text("PORT", "The S3 port. The API uses PORT+1, other peers connect to PORT+2.  [7400]", type=_PORT),
    ),
    ("--s3-port", _text("PORT", "Set the S3 port separately.", type=_PORT)),
    ("--api-port", _text("PORT", "Set the API port separately.", type=_PORT)),
    ("--peer-port", _text("PORT", "Set the port for other peers separately.", type=_PORT)),
    ("--cluster-key-file", _text("FILE", "For --join: the cluster.key of the first peer.", type=_FILE)),
    ("--name", _text("NAME", "The name that status shows for this peer.")),
    ("--zone", _text("ZONE", "The failure domain; replicas go to different zones.  [the host name]")),
    (
        "--capacity",
        _text(
            "SIZE", "The most to store here, as in 500GB; also sets its share of the data.  [the file system]"
        ),
    ),
    ("--replicas", _text("N", "How many copies of each object to keep.  [3]", type=int)),
    ("--partition-power", _text("N", "Divide the data into 2^N partitions; 8 to 16.  [12]", type=int)),
    ("--chunk-size", _text("SIZE", "Large objects are stored in chunks of this size.  [4MiB]")),
    ("--root-access-key", _text("KEY", "The root's access key, instead of a random one.")),
    ("--root-secret-key-file", _text("FILE", "File with the root's secret key; `-` reads stdin.")),
    ("--first-user", _text("NAME", "Create this operator if the cluster has none.")),
    ("--first-user-password-file", _text("FILE", "File with that user's password; `-` reads stdin.")),
    ("--tls-cert", _text("FILE", "Serve S3 and API over TLS; with --tls-key.", type=_FILE)),
    ("--tls-key", _text("FILE", "The certificate's key.", type=_FILE)),
    (
        "--tls",
        _text(
            "auto|off",
            "Serve over TLS, with the cluster's own certificates.  [off]",
            type=click.Choice(["auto", "off"]),
        ),
    ),
    ("--domain", _text("DOMAIN", "Also accept S3 requests to BUCKET.DOMAIN.")),
    ("--site-domain", _text("DOMAIN", "Serve the websites of buckets at BUCKET.DOMAIN.  [site.localhost]")),
    ("--public-url", _text("URL", "The address that users open in a browser; links begin with it.")),
    (
        "--trusted-proxies",
        _text(
            "NETWORKS", "Trust X-Forwarded-For and -Proto from these networks, separated by commas.  [off]"
        ),
    ),
    ("--encryption-key-file", _text("FILE", "File with the master key of encrypted buckets.", type=_FILE)),
    ("--encryption-key-command", _text("COMMAND", "A command that prints the master key.")),
    ("--insecure/--secure", {"default": None, "help": "Allow plain HTTP from other machines."}),
    (
        "--metrics-public/--metrics-private",
        {"default": None, "help": "Serve /metrics without credentials.  [private]"},
    ),
    ("--idle-body", _text("TIME", "Abort a transfer that stalls for this long.  [60s]")),
    ("--idle-body-pressed", _text("TIME", "The same, while other requests wait for memory.  [5s]")),
    ("--idle-connection", _text("TIME", "Close a connection that is idle for this long.  [75s]")),
    ("--drain", _text("TIME", "At shutdown, wait this long for running requests.  [10s]")),
    ("--json-limit", _text("SIZE", "The largest JSON body.  [1MiB]")),
    ("--form-fields", _text("N", "The most fields of an uploaded form.  [1000]", type=int)),
    ("--garbage-after", _text("TIME", "Keep deleted data this long, so that downloads can finish.  [5m]")),
    ("--erase-after", _text("TIME", "Then erase deleted data from the disk within this time.  [6h]")),
    (
        "--evict-after",
        _text("TIME", "Remove a peer that was dead for this time, if that is safe; 0: never.  [15m]"),
    ),
    (
        "--scrub-every",
        _text("TIME", "Read and verify all stored data once in this time, if --scrub-rate allows.  [30d]"),
    ),
    ("--scrub-rate", _text("SIZE", "The most bytes per second for the scrub.  [enough to finish in time]")),
    ("--upkeep-every", _text("TIME", "How often lifecycle rules are applied.  [1h]")),
    ("--session-idle", _text("TIME", "Users sign in again after so long without a request.  [7d]")),
    ("--session-life", _text("TIME", "Users sign in again after this time in any case.  [30d]")),
    (
        "--sign-in-tries",
        _text("N", "Wrong passwords per hour for an account from one network.  [10]", type=int),
    ),
    ("--smtp", _text("URL", "The mail server, smtp://USER@HOST; `log` writes mails to the log.")),
    ("--smtp-password-file", _text("FILE", "File with the mail server's password.", type=_FILE)),
    ("--mail-from", _text("ADDRESS", "The sender of mails.")),
    (
        "--alert",
        _text(
            "TO,...",
            "Send alerts to these mail addresses or webhook URLs, or to those listed in /a/file.",
            multiple=True,
        ),
    ),
    ("--code-hook", _text("COMMAND|URL", "Sends sign-in codes by other means than mail, such as SMS.")),
    (
        "--registration",
        {
            "type": click.Choice(settings.REGISTRATION),
            "help": "Who can create an account: only operators, anyone who confirms an e-mail, or anyone.  [off]",
        },
    ),
    (
        "--registration-domains",
        _text("DOMAIN...", "Only e-mail addresses in these domains, separated by commas."),
    ),
    ("--lifecycle-day", _text("TIME", "The length of a day in lifecycle rules; shorter for tests.  [24h]")),
    ("--log-level", {"type": click.Choice(settings.LOG_LEVELS), "help": "[info]"}),
    (
        "--log-format",
        {"type": click.Choice(settings.LOG_FORMATS), "help": "[auto: text on a terminal, else JSON]"},
    ),
)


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
    import_module("peer.runtime.run").run_peer(decided)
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
        secret_file = options.pop("root_secret_key_file")
        password_file = options.pop("first_user_password_file")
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
        options["alert"] = ",".join(options["alert"]) if options["alert"] else None
        for name, value in options.items():
            if value is None:
                continue
            field = _FIELD_OF.get(name, name)
            flag = "--" + name.replace("_", "-")
            if value == "":
                raise click.UsageError(f"{flag} is empty; give a value, or leave it out")
            if name in _SIZES:
                value = settings.parse_size(value, flag)
            elif name in _TIMES:
                value = settings.parse_time(value, flag)
            given[field] = value
            self.sources[field] = _source(name)
        if mail_password := os.environ.get("ATOLL_SMTP_PASSWORD"):
            given["smtp_password"] = mail_password
            self.sources["smtp_password"] = "environment ATOLL_SMTP_PASSWORD"
        password = (
            read_secret(password_file) if password_file else os.environ.get("ATOLL_FIRST_USER_PASSWORD")
        )
        if password:
            given["first_user_password"] = password
            named = "environment ATOLL_FIRST_USER_PASSWORD"
            self.sources["first_user_password"] = (
                _source("first_user_password_file") if password_file else named
            )
        secret = read_secret(secret_file) if secret_file else os.environ.get("ATOLL_ROOT_SECRET_KEY")
        if secret:
            given["root_secret_key"] = secret
            named = "environment ATOLL_ROOT_SECRET_KEY"
            self.sources["root_secret_key"] = _source("root_secret_key_file") if secret_file else named


class Choice:
    """The value of every option. Sources in order of priority: flag, environment, config file, the settings stored in the
    peer's directory, default."""

    def __init__(self, options: dict[str, Any], more_seeds: tuple[str, ...]) -> None:
        """The arguments are those of `Given`. Also reads the stored settings."""
        if options["data"] is None:
            raise click.UsageError("give the peer's directory: --data DIR")
        now = Given(options, more_seeds)
        given, self.sources = now.values, now.sources
        kept = settings.remembered(given["data"])
        merged = settings.merged(given, kept)
        for item in fields(settings.PeerConfig):
            if item.name not in given:
                kept_here = item.name in merged
                self.sources[item.name] = str(given["data"] / settings.PEER_FILE) if kept_here else "default"
        self._arguments = merged
        self.values: dict[str, Any] = {
            item.name: merged.get(item.name, item.default) for item in fields(settings.PeerConfig)
        }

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
        """The value of an option for printing. The root's secret key, passwords and the webhooks of alerts are hidden;
        commands and other URLs are not."""
        value = self.values[name]
        if name in ("root_secret_key", "smtp_password", "first_user_password"):
            return "(hidden)" if value else ""
        if name == "alert" and ":" in value:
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
