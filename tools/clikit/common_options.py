"""Options that many commands share, accepted before and after the command's name.

A decorator adds them to a command. Their values are collected in one `Settings`, which `current()` returns.
"""

import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click
from click.core import ParameterSource

from atoll.base.textfile import read_text, secret_warnings, text_of
from atoll.errors import Invalid
from tools.clikit.config_file import ConfigFile
from tools.clikit.rules import excludes
from tools.clikit.user_files import with_home

if TYPE_CHECKING:
    from atoll.client.profile import Profile

COMPLETE = "_ATOLL_COMPLETE"
"""The environment variable by which a shell's completion script asks for candidates."""

F = TypeVar("F", bound=Callable[..., Any])


class Folder(click.Path):
    """The path of a directory. An empty path, as from `--data "$UNSET"`, is refused, as it would mean the current
    directory."""

    def __init__(self) -> None:
        """Refuse the path of an existing file, and convert to `Path`. The directory need not exist."""
        super().__init__(path_type=Path, file_okay=False)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert the path as click does, but refuse an empty name."""
        if value == "":
            self.fail("the name of a directory is empty", param, ctx)
        return super().convert(value, param, ctx)


def warn(warnings: Iterable[str]) -> None:
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)


class Seconds(click.FloatRange):
    """A time within bounds, in seconds or with a unit, as in 2m. `nan` is refused explicitly, as it passes the comparison
    with the bounds."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse a number, or a duration with a unit, into seconds. NaN is refused."""
        if isinstance(value, str):
            try:
                value = float(value)
            except ValueError:
                from peer.runtime.option import parse_time  # imported here, as few commands get a time

                try:
                    value = parse_time(value)
                except Invalid as problem:
                    self.fail(str(problem), param, ctx)
        number = super().convert(value, param, ctx)
        if number != number:
            self.fail(f"{value!r} is not a number of seconds", param, ctx)
        return number


DAY_S = 86_400
LIFETIME = Seconds(1, 100 * 365 * DAY_S)
"""How long an access key or a share link works."""


@dataclass(slots=True)
class Settings:
    """The values of the options that all commands share."""

    config: ConfigFile | None = None
    endpoint: str | None = None
    profile: str | None = None
    access_key: str | None = None
    secret_key_file: str | None = None
    credentials_file: Path | None = None
    ca_file: str | None = None
    patience: float | None = None
    """How long to retry, in seconds. None: the client's default."""
    limit: int = 0
    """The bandwidth limit in bytes a second. 0: none."""
    output: str = "table"
    yes: bool = False
    no_input: bool = False
    resolved: Profile | None = None
    """Set by a command that connects twice, as keys from stdin or a pipe can be read only once."""
    flagged: set[str] = field(default_factory=set)
    """Names of options that were given as flags. Only another flag overrides them."""


def of(context: click.Context) -> Settings:
    """The settings of the command line that `context` belongs to. They are created on first use."""
    root = context.find_root()
    if not isinstance(root.obj, Settings):
        root.obj = Settings()
    return root.obj


def current() -> Settings:
    """The settings of the running command."""
    return of(click.get_current_context())


def command_name() -> str:
    """The name of the running command, as in "user delete"."""
    return click.get_current_context().command_path.partition(" ")[2]


def remember(context: click.Context, param: click.Parameter, value: Any) -> Any:
    """Click callback: store the value of a shared option. A flag after the command's name overrides one before it. The
    environment and the config file never override a flag, and None is not stored."""
    settings, name = of(context), str(param.name)
    if context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
        settings.flagged.add(name)
    elif name in settings.flagged:
        return getattr(settings, name)
    if value is not None:
        setattr(settings, name, value)
    return value


def profile_names(context: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Completion: the profile names that begin with `incomplete`; [] if the profile file is not valid. Broken profiles
    are included, as they can still be removed."""
    from atoll.client.profile import read_profiles

    try:
        found = read_profiles()
    except Invalid:
        return []
    return sorted(name for name in (*found.usable, *found.broken) if name.startswith(incomplete))


def _shared[F: Callable[..., Any]](*names: str, **attributes: Any) -> Callable[[F], F]:
    """A click option whose value is stored in `Settings` instead of being passed to the command."""
    return click.option(*names, expose_value=False, callback=remember, **attributes)


KEYS = ("--access-key", "--secret-key-file", "--credentials-file")
CLUSTER = ("--endpoint", "--profile", *KEYS, "--ca-file", "--patience")
"""The options that `connects` adds."""


def cluster_options() -> list[str]:
    """Those that have a value now, so that a printed command reaches the same cluster."""
    values = {option: getattr(current(), option[2:].replace("-", "_")) for option in CLUSTER}
    return [word for option, value in values.items() if value is not None for word in (option, str(value))]


def connects[F: Callable[..., Any]](command: F) -> F:
    """Add the options that say which cluster a command uses, and with which keys."""
    command = excludes("--credentials-file", "--access-key", "--secret-key-file")(command)
    for option in reversed(
        (
            _shared("--endpoint", metavar="URL", help="Talk only to this peer, as in https://HOST:7401."),
            _shared(
                "--profile",
                metavar="NAME",
                help="The cluster to use; see `atoll profile list`.",
                shell_complete=profile_names,
            ),
            _shared(
                "--access-key",
                metavar="KEY",
                help="Its secret comes from --secret-key-file or ATOLL_SECRET_KEY.",
            ),
            _shared("--secret-key-file", metavar="FILE", help="File with the secret key; `-` reads stdin."),
            _shared(
                "--credentials-file",
                metavar="FILE",
                type=click.Path(path_type=Path),
                help="File with both keys as JSON, like a peer's root.json.",
            ),
            _shared("--ca-file", metavar="FILE", help="Certificate authorities to trust for https, as PEM."),
            _shared(
                "--patience",
                metavar="SECONDS",
                type=Seconds(0, 3600),
                help="How long to retry while peers answer 503.  [5]",
            ),
        )
    ):
        command = option(command)
    return command


def lists[F: Callable[..., Any]](command: F) -> F:
    """Add the option for the form in which a command prints records."""
    forms = click.Choice(["table", "json", "jsonl", "name"])
    return _shared("-o", "--output", type=forms, default=None, help="The output format.  [table]")(command)


def confirms[F: Callable[..., Any]](command: F) -> F:
    """Add --yes and --no-input, for commands that ask for confirmation."""
    command = _shared(
        "--no-input", is_flag=True, default=None, help="Never ask; fail if a confirmation is needed."
    )(command)
    return _shared(
        "--yes",
        "-y",
        is_flag=True,
        default=None,
        help="Answer yes to all yes/no questions.",
    )(command)


def read_secret(name: str) -> str:
    """Read the secret from the file `name`, or one line from stdin for `-`. White space around it is removed. Raises
    Invalid if it is empty or cannot be read."""
    try:
        text = (
            text_of(sys.stdin.buffer.readline(), "stdin") if name == "-" else read_text(with_home(Path(name)))
        )
    except OSError as problem:
        raise Invalid(f"{name} cannot be read: {problem.strerror}") from None
    if not text.strip():
        raise Invalid(f"{name} is empty; it should hold a secret key")
    return text.strip()


def to_be_set(secret: str, what: str = "the password") -> str:
    """Return a secret that is about to be set, after a warning if it has several lines."""
    warn(secret_warnings(secret, what))
    return secret
