"""`atoll version` and `atoll completion`."""

import json
import platform

import click

from atoll import __version__
from tools.clikit.common_options import COMPLETE, current, lists
from tools.clikit.output import write


@click.command()
@lists
def version() -> None:
    """Print the version of this program."""
    versions = {"version": __version__, "python": platform.python_version()}
    form = current().output
    if form in ("json", "jsonl"):
        write(json.dumps(versions))
    else:
        write(__version__ if form == "name" else f"atoll {__version__} (Python {versions['python']})")


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print the completion script of a shell.

    \b
    bash: eval "$(atoll completion bash)"     in ~/.bashrc
    zsh:  eval "$(atoll completion zsh)"      in ~/.zshrc
    fish: atoll completion fish | source      in ~/.config/fish/config.fish
    """
    from click.shell_completion import ShellComplete

    from tools.cli import completing

    kind = {"bash": completing.Bash, "zsh": completing.Zsh, "fish": completing.Fish}[shell]
    root = click.get_current_context().find_root().command
    # Calls the base class's source(), as that for bash starts a bash to find its version.
    write(ShellComplete.source(kind(root, {}, "atoll", COMPLETE)), end="")
