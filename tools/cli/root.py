"""All commands of `atoll`, imported when they are called. Also reads options from flags, environment and config file, and
sets the exit code."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

import click
from click.core import ParameterSource

from peer.errors import AtollError
from tools.clikit import common_options as shared
from tools.clikit.config_file import check_tables, defaults_for, has_strangers, option_keys, read_config
from tools.clikit.exits import INTERRUPTED, OTHER, USAGE, code_of, remedy, sentence
from tools.clikit.output import clean_lines

# name -> (module:attribute, short help), in the order of `atoll --help`
COMMANDS: dict[str, tuple[str, str]] = {
    "serve": ("tools.cli.machine.serve_command:serve", "Run this machine, with all its disks."),
    "peer": ("tools.cli.machine.peer_command:peer", "Run one peer in the foreground."),
    "init": ("tools.cli.machine.init_command:init", "Found a cluster once, for containers."),
    "dev": ("tools.dev.command:dev", "Found and run a local cluster."),
    "demo": ("tools.dev.demo:demo", "A tour: found, store, kill, read back, heal."),
    "status": ("tools.cli.cluster.status:status", "The state of the cluster."),
    "health": ("tools.cli.cluster.status:health", "Exit 0 healthy, 10 degraded, 11 unavailable."),
    "events": ("tools.cli.cluster.events:events", "Events, as they happen."),
    "top": ("tools.cli.cluster.top:top", "The terminal UI."),
    "mb": ("tools.cli.data.buckets:mb", "Make a bucket."),
    "rb": ("tools.cli.data.buckets:rb", "Remove an empty bucket."),
    "bucket": ("tools.cli.data.bucket_settings:bucket", "Settings of buckets."),
    "user": ("tools.cli.admin.users:user", "Users who can sign in."),
    "tenant": ("tools.cli.admin.tenants:tenant", "Tenants, which own buckets."),
    "key": ("tools.cli.admin.keys:key", "Access keys for programs."),
    "policy": ("tools.cli.admin.policies:policy", "Policies that narrow users and keys."),
    "group": ("tools.cli.admin.policies:group", "Groups of users with the same policies."),
    "provider": ("tools.cli.admin.providers:provider", "Single sign-on, and the tokens of programs."),
    "apply": ("tools.cli.apply.command:apply", "Buckets, users and keys from a file."),
    "target": ("tools.cli.admin.targets:target", "Webhooks that buckets may notify."),
    "ls": ("tools.cli.data.buckets:ls", "List buckets, or objects."),
    "put": ("tools.cli.data.put:put", "Store files or a tree."),
    "uploads": ("tools.cli.data.uploads:uploads", "Large uploads that were interrupted."),
    "get": ("tools.cli.data.get:get", "Fetch an object or a tree."),
    "cat": ("tools.cli.data.objects:cat", "Write objects to stdout."),
    "stat": ("tools.cli.data.objects:stat", "Describe an object or a bucket."),
    "cp": ("tools.cli.data.copy:cp", "Copy objects within the cluster."),
    "mv": ("tools.cli.data.copy:mv", "Move or rename objects."),
    "versions": ("tools.cli.data.versions:versions", "Old versions of an object."),
    "restore": ("tools.cli.data.versions:restore", "Restore deleted objects or old versions."),
    "rewind": ("tools.cli.data.rewind:rewind", "Go back to an earlier time."),
    "backup": ("tools.cli.backup.commands:backup", "A copy elsewhere, and the way back."),
    "tag": ("tools.cli.data.tag:tag", "Tags of an object."),
    "share": ("tools.cli.data.share:share", "Links for people without an account."),
    "rm": ("tools.cli.data.objects:rm", "Remove objects."),
    "du": ("tools.cli.data.du:du", "Size of buckets and folders."),
    "usage": ("tools.cli.admin.usage:usage", "What is stored, and the limits."),
    "import": ("tools.cli.data.import_command:import_", "Copy buckets from another S3 store."),
    "sync": ("tools.cli.data.sync:sync", "Make a folder like a bucket, or a bucket like a folder."),
    "node": ("tools.cli.cluster.commands:node", "The peers."),
    "ring": ("tools.cli.cluster.commands:ring", "The ring: which peers own what."),
    "repair": ("tools.cli.cluster.repair:repair", "Background repairs."),
    "cluster": ("tools.cli.cluster.commands:cluster", "The cluster as a whole."),
    "doctor": ("tools.cli.cluster.doctor:doctor", "Check machine, directory and cluster; with remedies."),
    "encryption": ("tools.cli.admin.encryption:encryption", "Encryption at rest."),
    "recover": ("tools.cli.machine.recover:recover", "Read stopped peers' disks; override a lost majority."),
    "bench": ("tools.lab.bench.command:bench", "Generate load and measure."),
    "sim": ("tools.lab.simulators:sim", "The deterministic simulator."),
    "chaos": ("tools.lab.chaos.command:chaos", "Fault injection on a local cluster."),
    "login": ("tools.cli.admin.login:login", "Sign in, and keep the session in the profile."),
    "logout": ("tools.cli.admin.login:logout", "End the session of the profile."),
    "audit": ("tools.cli.admin.audit:audit", "Log of sign-ins and changes."),
    "profile": ("tools.cli.profile_commands:profile", "Clusters this machine knows."),
    "env": ("tools.cli.env_command:env", "Variables for S3 clients."),
    "completion": ("tools.cli.misc:completion", "Completion for your shell."),
    "version": ("tools.cli.misc:version", "The version of this program."),
}


class LazyGroup(click.Group):
    """A group that imports a command only when it is called. Listing the commands needs no import."""

    def __init__(self, *args: Any, lazy: Mapping[str, tuple[str, str]], **options: Any) -> None:
        """`lazy`: for the name of each command, "module:attribute" and its short help."""
        super().__init__(*args, **options)
        self.lazy = lazy

    def list_commands(self, ctx: click.Context) -> list[str]:
        """The names of the lazy commands in their given order, then the others sorted. Imports nothing."""
        return [*self.lazy, *sorted(self.commands)]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """The command, which is imported now if it is lazy; None if there is no such command."""
        if cmd_name not in self.lazy:
            return super().get_command(ctx, cmd_name)
        return load(cmd_name, self.lazy[cmd_name][0])

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of commands for the help, without importing the lazy ones."""
        rows = [(name, says) for name, (_, says) in self.lazy.items()]
        rows += [(name, command.get_short_help_str()) for name, command in sorted(self.commands.items())]
        with formatter.section("Commands"):
            formatter.write_dl(rows)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve as click does, but suggest up to two similar names in the error for an unknown command."""
        if args and args[0] not in self.list_commands(ctx) and not args[0].startswith("-"):
            import difflib

            near = difflib.get_close_matches(args[0], self.list_commands(ctx), 2)
            hint = f"; did you mean {' or '.join(near)}?" if near else f"; see `{ctx.command_path} --help`"
            ctx.fail(f"there is no command {args[0]!r}{hint}")
        return super().resolve_command(ctx, args)


def load(name: str, target: str) -> click.Command:
    """Import a command and give its options their environment variables and the --config option. `target`:
    "module:attribute". Raises ClickException if this installation lacks the module."""
    module, _, attribute = target.partition(":")
    try:
        command = getattr(import_module(module), attribute)
    except ModuleNotFoundError as problem:
        if problem.name is None or not module.startswith(problem.name):
            raise
        raise click.ClickException(f"this installation lacks the command `{name}` ({module})") from None
    assert isinstance(command, click.Command)
    return adopt(command)


def adopt(command: click.Command) -> click.Command:
    """Add --config to a command, an ATOLL_<OPTION> variable to each long option that has no variable, and let choices
    ignore the case of letters. Does the same for the commands of a group, except lazy ones. The group's help then lists
    each with its whole first sentence, which click would cut off. Idempotent."""
    if not any(param.name == "config" for param in command.params):
        command.params.append(config_option())
    for option in command.params:
        if isinstance(option.type, click.Choice):
            option.type.case_sensitive = False
        if isinstance(option, click.Option) and option.envvar is None:
            names = [name for name in option.opts if name.startswith("--")]
            option.envvar = "ATOLL_" + names[0][2:].upper().replace("-", "_") if names else None
    if isinstance(command, click.Group):
        for child in command.commands.values():
            child.short_help = child.get_short_help_str(limit=sys.maxsize)
            adopt(child)
    return command


def _refuse_strangers(context: click.Context) -> None:
    """Raise UsageError if a shared flag was given before the command's name and the command lacks that option. --yes
    and --no-input are always accepted."""
    command = context.command
    if isinstance(command, click.Group) and not command.invoke_without_command:
        return  # the command of the group checks it
    strangers = shared.of(context).flagged - _names(command) - _HARMLESS
    if context.parent is not None and strangers:
        flag = "--" + min(strangers).replace("_", "-")
        raise click.UsageError(
            f"`{context.command_path}` does not have the option {flag}; leave it out", context
        )


_HARMLESS = frozenset({"yes", "no_input"})
"""These flags are accepted by all commands: an answer does no harm if no question is asked."""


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
    the file cannot be read, or has unknown keys or tables.

    Every command has this option, and click handles it first. So flags that do not belong to the command are refused here,
    too.
    """
    _refuse_strangers(context)
    state = shared.of(context)
    flagged = context.get_parameter_source("config") is ParameterSource.COMMANDLINE
    if value is not None and (flagged or state.config is None):
        state.config = read_config(value)
        check_tables(state.config, context.find_root().command)
    if state.config is None:
        return
    path: list[str] = []
    step: click.Context | None = context
    while step is not None and step.parent is not None:
        path.insert(0, str(step.info_name))
        step = step.parent
    everyone = set(_all_keys(context)) if has_strangers(state.config, context.command) else None
    context.default_map = defaults_for(state.config, path, context.command, everyone)


def _all_keys(context: click.Context) -> Iterator[str]:
    """The options of all commands. Slow, as it imports all of them, so it is called only for a config key that the
    current command lacks."""
    todo: list[click.Command] = [context.find_root().command]
    while todo:
        command = todo.pop()
        yield from option_keys(command)
        if isinstance(command, click.Group):
            for name in command.list_commands(context):
                try:
                    child = command.get_command(context, name)
                except (ImportError, click.ClickException):
                    continue  # this installation lacks the command
                if child is not None:
                    todo.append(child)


@click.group(cls=LazyGroup, lazy=COMMANDS, context_settings={"help_option_names": ["-h", "--help"]})
@shared.connects
@shared.lists
@shared.confirms
def cli() -> None:
    """Atoll: a leaderless, self-healing object store.

    Start with `atoll dev`. Every option can also be given as ATOLL_<OPTION>, or in the TOML file that --config names.
    The variable for an object's --version is ATOLL_OBJECT_VERSION.
    """


adopt(cli)


def main(arguments: Sequence[str] | None = None) -> NoReturn:
    """The console script. Ends the process with an exit code of docs/troubleshoot.md."""
    code = run(arguments)
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        _silence_stdout()
        code = code or OTHER
    sys.exit(code)


def run(arguments: Sequence[str] | None = None) -> int:
    """Run one command line and return its exit code. Errors go to stderr, data to stdout. Exceptions other than
    click's, AtollError, OSError and KeyboardInterrupt are raised."""
    if shared.COMPLETE in os.environ:
        import_module("tools.cli.completing")  # replaces click's own completion classes
    try:
        result = cli.main(arguments, prog_name="atoll", complete_var=shared.COMPLETE, standalone_mode=False)
    except click.exceptions.Exit as ended:
        return ended.exit_code
    except click.UsageError as problem:
        problem.show()
        return USAGE
    except click.ClickException as problem:
        click.echo(f"atoll: {problem.format_message()}", err=True)
        return problem.exit_code
    except (click.Abort, KeyboardInterrupt):
        click.echo("atoll: interrupted", err=True)
        return INTERRUPTED
    except BrokenPipeError:
        _silence_stdout()
        return OTHER
    except (AtollError, OSError) as problem:
        return tell(problem)
    return result if isinstance(result, int) else 0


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
