"""`atoll sim`: one group for all simulators. Each simulator is in the package of the code it runs."""

from importlib import import_module
from typing import Any

import click
from click.core import ParameterSource

from tools.cli.root import LazyGroup, adopt
from tools.clikit.common_options import of

_SIMULATORS = {
    "gossip": (
        "tools.lab.sim.gossip.experiments:gossip_sim",
        "Membership: detection, false deaths, traffic.",
    ),
    "ring-churn": (
        "tools.lab.churn.command:ring_churn",
        "Hundreds of members that come and go: gossip and ring.",
    ),
    "ring": ("tools.lab.sim.ring_table:ring_table", "Placement: balance and movement."),
}


class SimGroup(LazyGroup):
    """The simulators in `_SIMULATORS`, and those of tools.lab.sim.command, whose own options are also options of this
    group."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Give the group the options of `registers`, so that `atoll sim --seeds 5` means `atoll sim registers --seeds 5`.

        They are left out before a command, whose variables they would misread, unless a config file may have them.
        """
        self.params = [param for param in self.params if not param.expose_value]
        if not args or args[0].startswith("-") or of(ctx).config is not None:
            self.params[:0] = (param for param in _replication().params if param.name != "config")
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        """The group's own commands, then those of the replication simulator."""
        return [*super().list_commands(ctx), *_replication().list_commands(ctx)]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """The lazy command of this name, else the replication simulator's; None if there is neither."""
        if cmd_name in self.lazy:
            return super().get_command(ctx, cmd_name)
        return _replication().get_command(ctx, cmd_name)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of all simulators for the help, without importing the lazy ones."""
        rows = []
        for name in self.list_commands(ctx):
            command = None if name in self.lazy else self.get_command(ctx, name)
            rows.append((name, command.get_short_help_str() if command else _SIMULATORS[name][1]))
        with formatter.section("Commands"):
            formatter.write_dl(rows)


def _replication() -> click.Group:
    """The simulators of replication, imported when needed."""
    group = adopt(import_module("tools.lab.sim.command").sim)
    assert isinstance(group, click.Group)
    return group


@click.group(
    cls=SimGroup,
    lazy={name: target for name, (target, _) in _SIMULATORS.items()},
    invoke_without_command=True,
)
@click.pass_context
def sim(ctx: click.Context, /, **options: Any) -> None:
    """Simulate parts of Atoll under virtual time. The same seed gives the same run.

    Without a command, `registers` is run.
    """
    if ctx.invoked_subcommand is None:
        ctx.invoke(_replication().commands["registers"], **options)
        return
    for name in options:
        if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            flag = "--" + name.replace("_", "-")
            ctx.fail(
                f"{flag} belongs after the command: {ctx.command_path} {ctx.invoked_subcommand} {flag} ..."
            )
