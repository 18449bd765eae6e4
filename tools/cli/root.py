"""All commands of `atoll`, imported when they are called. Also reads options from flags, environment and config file, and
sets the exit code."""

import copy
import inspect
import io
import os
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import redirect_stdout
from functools import wraps
from importlib import import_module
from itertools import takewhile
from pathlib import Path
from typing import Any, NoReturn

import click
from click.core import ParameterSource

from atoll.errors import AtollError
from peer.base.imports import collector_paused
from tools.clikit import common_options as shared
from tools.clikit.config_file import SERVERS, defaults_for, read_config, refuse_mistakes
from tools.clikit.exits import INTERRUPTED, OTHER, USAGE, code_of, need_linux, remedy, sentence
from tools.clikit.output import JSON_FORMS, clean_lines, emit_done
from tools.clikit.user_files import with_home
from tools.clikit.variables import refuse_near_misses

# name -> module:attribute. The docstring of `cli` describes them.
COMMANDS: dict[str, str] = {
    "setup": "tools.setup.command:setup",
    "serve": "tools.serve.command:serve",
    "peer": "tools.cli.machine.peer_command:peer",
    "init": "tools.cli.machine.init_command:init",
    "dev": "tools.dev.command:dev",
    "demo": "tools.dev.demo:demo",
    "status": "tools.cli.cluster.status:status",
    "health": "tools.cli.cluster.status:health",
    "events": "tools.cli.cluster.events:events",
    "trace": "tools.cli.cluster.trace:trace",
    "top": "tools.cli.cluster.top:top",
    "mb": "tools.cli.data.buckets:mb",
    "rb": "tools.cli.data.buckets:rb",
    "bucket": "tools.cli.data.bucket_settings:bucket",
    "user": "tools.cli.admin.users:user",
    "tenant": "tools.cli.admin.tenants:tenant",
    "key": "tools.cli.admin.keys:key",
    "policy": "tools.cli.admin.policies:policy",
    "group": "tools.cli.admin.policies:group",
    "provider": "tools.cli.admin.providers:provider",
    "apply": "tools.apply.command:apply",
    "target": "tools.cli.admin.targets:target",
    "ls": "tools.cli.data.buckets:ls",
    "put": "tools.cli.data.put:put",
    "uploads": "tools.cli.data.uploads:uploads",
    "get": "tools.cli.data.get:get",
    "cat": "tools.cli.data.objects:cat",
    "stat": "tools.cli.data.objects:stat",
    "cp": "tools.cli.data.copy:cp",
    "mv": "tools.cli.data.copy:mv",
    "versions": "tools.cli.data.versions:versions",
    "restore": "tools.cli.data.versions:restore",
    "rewind": "tools.cli.data.rewind:rewind",
    "backup": "tools.cli.backup.commands:backup",
    "tag": "tools.cli.data.tag:tag",
    "share": "tools.cli.data.share:share",
    "rm": "tools.cli.data.objects:rm",
    "find": "tools.cli.data.find:find",
    "du": "tools.cli.data.du:du",
    "usage": "tools.cli.admin.usage:usage",
    "import": "tools.cli.data.import_command:import_",
    "sync": "tools.cli.data.sync:sync",
    "node": "tools.cli.cluster.commands:node",
    "ring": "tools.cli.cluster.commands:ring",
    "repair": "tools.cli.cluster.repair:repair",
    "cluster": "tools.cli.cluster.commands:cluster",
    "doctor": "tools.cli.cluster.doctor:doctor",
    "encryption": "tools.cli.admin.encryption:encryption",
    "recover": "tools.cli.machine.recover:recover",
    "bench": "tools.lab.bench.command:bench",
    "sim": "tools.lab.simulators:sim",
    "chaos": "tools.lab.chaos.command:chaos",
    "login": "tools.cli.admin.login:login",
    "logout": "tools.cli.admin.login:logout",
    "audit": "tools.cli.admin.audit:audit",
    "profile": "tools.cli.profile_commands:profile",
    "env": "tools.cli.env_command:env",
    "completion": "tools.cli.misc:completion",
    "version": "tools.cli.misc:version",
}
LINUX_ONLY = (
    "setup",
    "serve",
    "peer",
    "init",
    "dev",
    "demo",
    "doctor",
    "recover",
    "apply",
    "bench",
    "sim",
    "chaos",
)
"""They import the code of a peer, which does not load elsewhere."""
_OWN_JSON = ("bucket policy", "bucket cors", "bucket setting")
"""They show JSON with or without `-o`."""
_NO_JSON = ("cat", "setup", "completion", "serve", "top", "demo", "dev", "sim", "init")
"""With their subcommands: scripts read their output, or it is a display. `-o json` was released as accepted."""


class LazyGroup(click.Group):
    """A group that imports a command only when it is called. Listing the commands needs no import."""

    def __init__(self, *args: Any, lazy: Mapping[str, str], **options: Any) -> None:
        """`lazy`: "module:attribute" for the name of each command."""
        super().__init__(*args, **options)
        self.lazy = lazy

    def list_commands(self, ctx: click.Context) -> list[str]:
        """The names of the lazy commands in their given order, then the others sorted. Imports nothing."""
        return [*self.lazy, *sorted(self.commands)]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """The command, which is imported now if it is lazy; None if there is no such command."""
        if cmd_name not in self.lazy:
            return super().get_command(ctx, cmd_name)
        return load(cmd_name, self.lazy[cmd_name])

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve as click does, but with advice for an unknown command, also one of the group that is named."""
        _refuse_unknown(self, ctx, ctx.command_path.split()[1:], args)
        name, command, rest = super().resolve_command(ctx, args)
        if type(command) is click.Group:
            _refuse_unknown(command, ctx, args[:1], rest)
        return name, command and _with_common_behaviour(command), rest


class Root(LazyGroup):
    """`atoll` itself."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Take --version for the command `version`. As an option it would share its config key with that of objects."""
        if args[:1] in (["--version"], ["-V"]):
            args = ["version", *args[1:]]
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Take `help COMMAND` for `COMMAND --help`."""
        if args == ["help"] and not ctx.resilient_parsing:
            click.echo(ctx.get_help())
            ctx.exit()
        if args[0] == "help":
            args = [*takewhile(lambda word: not word.startswith("-"), args[1:]), "--help"]
        if args[0] in LINUX_ONLY and not ctx.resilient_parsing:
            need_linux(f"`atoll {args[0]}`")
        return super().resolve_command(ctx, args)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name in LINUX_ONLY and sys.platform != "linux":
            return click.Command(cmd_name, hidden=True)  # for completion and config files
        return super().get_command(ctx, cmd_name)

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the docstring as it is. Each command's help lists the shared options."""
        self.format_usage(ctx, formatter)
        formatter.write(f"\n{inspect.cleandoc(self.help or '')}\n")


def _refuse_unknown(group: click.Group, context: click.Context, path: list[str], words: list[str]) -> None:
    """Raise UsageError if `words` begin with a name that is no command of the group at `path`."""
    known = group.list_commands(context)
    if words and words[0] not in known and not words[0].startswith("-") and not context.resilient_parsing:
        from tools.clikit.habits import unknown_command

        context.fail(unknown_command(path, words, known))


def _with_common_behaviour(command: click.Command) -> click.Command:
    """A copy of the command that takes -o, --yes and --no-input, as do its subcommands. Scripts give them to every
    command. The help leaves out those that the command does not declare. The copy also checks the variables."""
    command = copy.copy(command)
    taken = {flag for param in command.params for flag in param.opts}
    if "--output" not in taken and command.callback:
        command.callback = _with_json(command.callback)
    if command.callback:
        command.callback = _with_checked_variables(command.callback)
    spare = shared.lists(shared.confirms(click.Command(None))).params
    for option in spare:
        assert isinstance(option, click.Option)
        option.hidden = True
    command.params = [*command.params, *(option for option in spare if taken.isdisjoint(option.opts))]
    if isinstance(command, click.Group):
        command.commands = {name: _with_common_behaviour(child) for name, child in command.commands.items()}
    return command


def _with_checked_variables(callback: Callable[..., Any]) -> Callable[..., Any]:
    """Make a command refuse a misspelt variable before it begins. Servers have their own check."""

    @wraps(callback)
    def call(**arguments: Any) -> Any:
        context = click.get_current_context()
        if context.invoked_subcommand is None and shared.command_name() not in SERVERS:
            names = (str(param.name) for param in context.command.params)
            flagged = {
                name for name in names if context.get_parameter_source(name) is ParameterSource.COMMANDLINE
            }
            refuse_near_misses(context.command, os.environ, flagged | shared.current().flagged)
        return callback(**arguments)

    return call


def _with_json(callback: Callable[..., Any]) -> Callable[..., Any]:
    """Make a command without records obey `-o json`: its text goes to stderr, and `emit_done` follows."""

    @wraps(callback)
    def call(**arguments: Any) -> Any:
        name, settings = shared.command_name(), shared.current()
        passes_on = click.get_current_context().invoked_subcommand is not None
        if passes_on or settings.output not in JSON_FORMS or name in _OWN_JSON:
            return callback(**arguments)
        if name.split()[0] in _NO_JSON:
            if "output" in settings.flagged:
                click.echo(f"warning: `atoll {name}` has no JSON form, so -o is ignored", err=True)
            return callback(**arguments)
        with redirect_stdout(sys.stderr):
            code = callback(**arguments)
        emit_done(code or 0)
        return code

    return call


def load(name: str, target: str) -> click.Command:
    """Import a command and give its options their environment variables and the --config option. `target`:
    "module:attribute". Raises ClickException if this installation lacks the module."""
    module, _, attribute = target.partition(":")
    try:
        with collector_paused():
            command = getattr(import_module(module), attribute)
    except ModuleNotFoundError as problem:
        if problem.name is None or not module.startswith(problem.name):
            raise
        raise click.ClickException(f"this installation lacks the command `{name}` ({module})") from None
    assert isinstance(command, click.Command)
    return adopt(command)


def adopt(command: click.Command) -> click.Command:
    """Add --config to a command, an ATOLL_<OPTION> variable to each long option that has no variable, let choices
    ignore the case of letters, take a variable as one value, and expand `~` in paths. Does the same for the commands of a
    group, except lazy ones. The group's help then lists each with its whole first sentence, which click would cut off.
    Idempotent."""
    if not any(param.name == "config" for param in command.params):
        command.params.append(config_option())
    for option in command.params:
        if isinstance(option.type, click.Choice):
            option.type.case_sensitive = False
        is_path = isinstance(option.type, click.Path) or option.metavar == "FILE"
        if isinstance(option, click.Option) and is_path and not (option.multiple or option.callback):
            option.callback = _expand_home
        if option.multiple and not isinstance(option.type, click.Path):  # paths are separated as in PATH
            option.type = copy.copy(option.type)
            option.type.envvar_list_splitter = "\0"  # type: ignore[misc]  # click would split a variable at spaces
        if isinstance(option, click.Option) and option.envvar is None:
            names = [name for name in option.opts if name.startswith("--")]
            option.envvar = "ATOLL_" + names[0][2:].upper().replace("-", "_") if names else None
    if isinstance(command, click.Group):
        for child in command.commands.values():
            child.short_help = child.get_short_help_str(limit=sys.maxsize)
            adopt(child)
    return command


def _expand_home(context: click.Context, param: click.Parameter, value: Any) -> Any:
    """Click callback: no shell has expanded the `~` of a path from a variable or a config file."""
    return type(value)(with_home(Path(value))) if str(value).startswith("~") else value


def _refuse_strangers(context: click.Context) -> None:
    """Raise UsageError if a shared flag was given before the command's name and the command lacks that option."""
    command = context.command
    if isinstance(command, click.Group) and not command.invoke_without_command:
        return  # the command of the group checks it
    strangers = shared.of(context).flagged - _names(command)
    if context.parent is not None and strangers:
        flag = "--" + min(strangers).replace("_", "-")
        raise click.UsageError(
            f"`{context.command_path}` does not have the option {flag}; leave it out", context
        )


def _names(command: click.Command) -> set[str]:
    """The names of the options and arguments of a command and of its loaded subcommands."""
    names = {str(param.name) for param in command.params}
    if isinstance(command, click.Group):
        names = names.union(*map(_names, command.commands.values()))
    return names


def config_option() -> click.Option:
    """A new option --config, which click handles before all others."""
    return click.Option(
        ["--config"],
        type=click.Path(path_type=Path, dir_okay=False),
        is_eager=True,
        expose_value=False,
        callback=_use_config,
        help="A TOML file with options; flags and ATOLL_* override it.",
    )


def _use_config(context: click.Context, param: click.Parameter, value: Path | None) -> None:
    """Click callback: use the config file's values for options that are not given in another way. Raises UsageError if
    the file cannot be read, or has mistakes.

    Every command has this option, and click handles it first. So flags that do not belong to the command are refused here,
    too.
    """
    _refuse_strangers(context)
    state = shared.of(context)
    flagged = context.get_parameter_source("config") is ParameterSource.COMMANDLINE
    if value is not None and (flagged or state.config is None):
        state.config = read_config(with_home(value))
    if state.config is None:
        return
    path: list[str] = []
    step: click.Context | None = context
    while step is not None and step.parent is not None:
        path.insert(0, str(step.info_name))
        step = step.parent
    command = context.command
    context.default_map = defaults_for(state.config, path, command)
    if isinstance(command, click.Group) and not (path and command.invoke_without_command):
        return  # the command of the group checks the file
    refuse_mistakes(state.config, path, command, context.find_root().command)


@click.group(cls=Root, lazy=COMMANDS, context_settings={"help_option_names": ["-h", "--help"]})
@shared.connects
@shared.lists
@shared.confirms
def cli() -> None:
    """Atoll is a self-healing object store that speaks S3.

      atoll dev                        # a test cluster; then, in another terminal:
      atoll mb s3://demo               # create a bucket
      atoll cp a.txt s3://demo/        # upload a file

    Files and buckets:
      ls, find, du, stat, cat    List and find objects; their size, details, content
      cp, put, get               Copy, upload and download; -r for folders
      sync                       Mirror a folder to a bucket, or the reverse
      mv, rm                     Move and delete objects
      mb, rb, bucket             Create, remove and configure buckets
      share                      Share with people, or by link like a presigned URL
      versions, restore, rewind  List old versions; undelete; go back in time
      tag, uploads               Tags of an object; incomplete uploads
      import                     Copy buckets from MinIO or another S3 store

    Connect:
      profile                    Save a cluster's address and keys, like an alias
      login, logout              Sign in as a user, and out
      env                        Print the variables for aws and other S3 clients
      completion, version        Set up shell completion; print Atoll's version

    Users and access:
      user, group, tenant        Users, their groups, and who owns the buckets
      key, policy, provider      Access keys, IAM policies, single sign-on
      usage, audit, target       Quotas, the audit log, webhooks
      apply                      Create buckets, users and keys from a file

    Run a cluster:
      setup, serve               Make this machine a server; run one by hand
      status, health, doctor     Is it healthy? If not, why, and what to do
      top, events                Watch the cluster live
      trace                      Watch requests live; see why a program is refused
      backup                     Back up and restore
      node, ring, cluster        Manage disks, machines and redundancy
      repair, encryption         Scrub and healing; encryption at rest
      recover                    Last resorts after lost machines or a lost root key
      peer, init                 Run a single peer; create a cluster for containers

    Try and test:
      dev, demo                  Start a test cluster on this machine; watch a tour
      bench, chaos, sim          Benchmark; inject faults; simulate

    Common options: --profile NAME, --endpoint URL, -o json, -y, --config FILE.
    Options can also be set as ATOLL_<OPTION>. For more: atoll help COMMAND
    """


adopt(cli)


def main(arguments: Sequence[str] | None = None) -> NoReturn:
    """The console script. Ends the process with an exit code of docs/troubleshoot.md."""
    for stream in (sys.stdout, sys.stderr):
        if sys.platform == "win32" and isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors)  # pipes would use a code page
    if sys.platform == "linux" and sys.argv[1:2] == ["serve"] and not os.isatty(2):
        # A reload must not end a server that is starting. The supervisor unblocks the signal, and then handles it.
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])
    code = run(arguments)
    try:
        sys.stdout.flush()
    except OSError as problem:  # on Windows a closed pipe is EINVAL
        _silence_stdout()
        code = code or (OTHER if isinstance(problem, BrokenPipeError) else tell(problem))
    sys.exit(code)


def run(arguments: Sequence[str] | None = None) -> int:
    """Run one command line and return its exit code. Errors go to stderr, data to stdout. Exceptions other than
    click's, AtollError, OSError and KeyboardInterrupt are raised."""
    if shared.COMPLETE in os.environ:
        import_module("tools.cli.completing")  # replaces click's own completion classes
    try:
        result = cli.main(
            arguments,
            prog_name="atoll",
            complete_var=shared.COMPLETE,
            standalone_mode=False,
            windows_expand_args=False,  # click would replace *, ~ and %X% in keys and patterns, too
        )
    except click.exceptions.Exit as ended:
        return ended.exit_code
    except click.UsageError as problem:
        _advised(problem, sys.argv[1:] if arguments is None else arguments).show()
        return USAGE
    except click.ClickException as problem:
        click.echo(f"atoll: {problem.format_message()}", err=True)
        return problem.exit_code
    except click.Abort, KeyboardInterrupt:
        click.echo("atoll: interrupted", err=True)
        return INTERRUPTED
    except BrokenPipeError:
        _silence_stdout()
        return OTHER
    except (AtollError, OSError) as problem:
        return tell(problem)
    return result if isinstance(result, int) else 0


def _advised(problem: click.UsageError, arguments: Sequence[str]) -> click.UsageError:
    """The error, with Atoll's way if it is about an option that other programs have."""
    from tools.clikit.habits import OPTIONS, way

    if not isinstance(problem, click.NoSuchOption) or problem.ctx is None:
        return problem
    own = {name for parameter in problem.ctx.command.params for name in parameter.opts}
    for word in arguments:  # click takes `-name` for `-n`
        if word.startswith(problem.option_name) and f"-{word}" in own:
            return click.UsageError(f"No such option {word}: write -{word}", problem.ctx)
    if advice := way(OPTIONS, problem.option_name):
        return click.UsageError(f"No such option {problem.option_name}: {advice}", problem.ctx)
    return problem


def tell(problem: BaseException) -> int:
    """Print an error on stderr, with its `remedy` if there is one, and return the exit code."""
    click.echo(f"atoll: {clean_lines(sentence(problem))}", err=True)
    advice = remedy(problem)
    if advice is not None:
        click.echo(f"  {advice}", err=True)
    return code_of(problem)


def _silence_stdout() -> None:
    """Send further output to /dev/null, as the reader of stdout is gone. Otherwise the flush at exit would fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
