"""The command `atoll setup`: its flags, and the sequence of plan, questions, confirmation and changes."""

import os
import stat
import sys
import termios
from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from datetime import date
from functools import partial
from pathlib import Path
from typing import Any

import click

from atoll.base.addresses import is_loopback
from atoll.base.textfile import text_of
from atoll.errors import AtollError, Conflict, Denied, Invalid
from peer.services.backup.target.ciphers import for_identities
from tools.cli.machine.mistakes import refuse_wrong_directories
from tools.clikit import recovery_kit as kits
from tools.clikit.common_options import Folder, confirms, current
from tools.clikit.exits import UnsafeRefusal, sentence
from tools.clikit.moments import PastTime
from tools.clikit.output import clean_lines, note
from tools.clikit.recovery_kit import INVITATION, MASTER, ROOT, Kit, read_input
from tools.clikit.rules import Case, excludes, needs
from tools.clikit.session import can_ask, confirm, store_credentials
from tools.clikit.setup_state import Task
from tools.setup import checks, firewall, system
from tools.setup.environment_file import read_variables
from tools.setup.facts import observe
from tools.setup.host import Host, machine_addresses, observe_host
from tools.setup.messages import INVITE_COMMAND, RESTORE_REFUSED
from tools.setup.options import KEY_COMMAND, PEM_READERS, SHARED, SMTP_PASSWORD, check_files
from tools.setup.plan import Answers, SetupPlan
from tools.setup.plan_answers import apply_answers
from tools.setup.questions import RETRY_HINT, Questions, receivers
from tools.setup.run import SetupRun
from tools.setup.summary import file_previews

_FILE = click.Path(path_type=Path, dir_okay=False)


@click.command()
@excludes(
    "--invite", Case("DIR", lambda given: given["directories"]), "--from", "--dry-run", "--kit", "--identity"
)
@excludes(
    "--invite",
    "--name",
    "--advertise",
    "--zone",
    "--rows",
    "--tls-cert",
    "--tls-key",
    "--encrypt",
    "--operator",
    "--drill",
    "--at",
    "--target-at",
)
@excludes("--invite", "--backup", "--backup-credentials-file", "--backup-ca-file")
@excludes("--invite", "--alert", "--smtp", "--smtp-password-file")
@needs("--tls-cert", "--tls-key")
@needs("--tls-key", "--tls-cert")
@click.argument("directories", nargs=-1, metavar="[DIR]...", type=Folder())
@click.option("--name", metavar="HOST|URL", help="The name under which people reach it.  [its address]")
@click.option("--advertise", metavar="ADDRESS", help="Its IP address for the other machines, as on a VPN.")
@click.option("--zone", metavar="NAME", help="Machines that can fail together share one.  [the host name]")
@click.option("--rows", metavar="DIR", type=Folder(), help="Move the databases to this directory on an SSD.")
@click.option("--tls-cert", metavar="FILE", help="A certificate for that name.  [Atoll's own]")
@click.option("--tls-key", metavar="FILE", help="The certificate's key.")
@click.option("--encrypt/--no-encrypt", default=None, help="Encrypt all that is stored.  [yes]")
@click.option("--backup", metavar="FOLDER|URL", help="Back up to an empty folder, or to https://HOST/BUCKET.")
@click.option(
    "--backup-credentials-file", type=_FILE, help="That store's access_key and secret_key, as JSON."
)
@click.option("--backup-ca-file", metavar="FILE", help="Certificate authorities to trust there, as PEM.")
@click.option(
    "--alert", metavar="TO,...", help="Mail addresses or webhooks; put secret ones into a file, and name it."
)
@click.option("--smtp", metavar="URL", help="The mail server, smtp://USER@HOST.")
@click.option("--smtp-password-file", metavar="FILE", help="File with its password.")
@click.option("--operator", metavar="NAME", help="Create this operator, and print a link to sign in.  [you]")
@click.option("--kit", type=_FILE, help="Write a recovery kit to this new file.  [~/atoll-kit]")
@click.option("--from", "source", metavar="FILE", help="A recovery kit or an invitation; `-` reads stdin.")
@click.option(
    "--identity", metavar="FILE", help="For the kit: the private key of a backup that you added by hand."
)
@click.option("--invite", is_flag=True, help="Print an invitation for a further machine.")
@click.option(
    "--drill/--no-drill", default=None, help="A restored drill only reads the backup, and sends nothing."
)
@click.option("--at", type=PastTime(), help="Restore the state of this time, not the newest.")
@click.option("--target-at", type=PastTime(), help="Read a tampered backup as it was at this time.")
@click.option("-n", "--dry-run", is_flag=True, help="Show the plan and the files, and change nothing.")
@confirms
def setup(
    directories: tuple[Path, ...], source: str | None, invite: bool, dry_run: bool, **flags: Any
) -> int:
    """Make this machine a server: give one directory on each mounted disk. Setup asks, shows its plan, starts the
    service, and tries it. With --yes it asks nothing. You can always run it again.

    \b
    The first machine:    sudo atoll setup /mnt/disk{1..4}
    A further one:        ssh root@nas-1 atoll setup --invite | sudo atoll setup /mnt/disk{1..2} --from -
    After a disaster:     sudo atoll setup /mnt/disk{1..4} --from atoll-kit
    After `make install`: sudo atoll setup
    """
    if os.geteuid():
        raise Denied("setup needs root; run it with sudo")
    return _invite() if invite else _set_up(directories, source, _answers_from_flags(**flags), dry_run)


def _set_up(directories: tuple[Path, ...], source: str | None, answers: Answers, dry_run: bool) -> int:
    if not dry_run:
        if not system.has_systemd():
            raise Invalid(
                "setup needs systemd, which does not run here; see `atoll serve`, or docs/containers.md"
            )
        system.refuse_hidden_program()  # the service's sandbox must be able to reach this program
    os.umask(0o022)
    given_kit = None if source is None else kits.read(source)
    with nullcontext() if dry_run else system.lock():
        start_plan = partial(_start_plan, directories, source, given_kit)
        plan = start_plan(answers)
        if source == "-" and can_ask():
            # An extra Enter after the pasted kit must not answer a question.
            termios.tcflush(sys.stdin, termios.TCIFLUSH)
        is_interactive = can_ask() and not (current().yes or plan.continues_interrupted_run)
        if is_interactive and plan.task is Task.RESTORE and answers.drill is None:
            question = "Is the old cluster gone for good? Then this one takes over its backup and alerts"
            answers.drill = not click.confirm(question, err=True)
        if is_interactive and plan.task is Task.CREATE:
            run = _interview(start_plan, answers, plan.facts.user, dry_run)
        else:
            run = _prepare(plan, answers, dry_run)
        with run:
            return 0 if dry_run else _apply(run)


def _checked_host(directories: tuple[Path, ...], kit: Kit | None) -> Host:
    """Read the machine, and refuse the settings that the service would refuse at its start."""
    check_files(system.ETC / "atoll.toml", read_variables(system.ETC / "environment"))
    host = observe_host(directories, kit)
    refuse_wrong_directories(host.disks)
    return host


def _interview(
    start_plan: Callable[[Answers], SetupPlan], flags: Answers, user: str, dry_run: bool
) -> SetupRun:
    """Ask the questions for a new cluster, and repeat them until the plan is valid and confirmed, or the user gives
    up."""

    def check(answers: Answers) -> None:
        plan = start_plan(answers)
        apply_answers(plan, answers)
        with SetupRun(plan) as run:
            run.check()

    questions = Questions(flags, user, check)
    while True:
        answers = questions.ask()
        try:
            return _prepare(start_plan(answers), answers, dry_run)
        except UnsafeRefusal:  # the user did not confirm the plan
            if not click.confirm("Change an answer?", err=True):
                raise
        except (AtollError, OSError) as error:  # such as a wrong password, which only a live check reveals
            if not click.confirm(clean_lines(f"{sentence(error)}\nTry again?"), default=True, err=True):
                raise
        note(RETRY_HINT)


def _prepare(plan: SetupPlan, answers: Answers, dry_run: bool) -> SetupRun:
    """Check the plan, show it, and ask for confirmation. The caller must close the returned run."""
    apply_answers(plan, answers)
    with ExitStack() as on_failure:
        run = on_failure.enter_context(SetupRun(plan))
        run.check()
        click.echo(clean_lines("\n".join([*run.summary_lines(), *(file_previews(plan) if dry_run else ())])))
        if not dry_run:
            confirm("Go on?")
            run.run_live_checks()
        on_failure.pop_all()
    return run


def _apply(run: SetupRun) -> int:
    try:
        return run.apply()
    except (AtollError, OSError, KeyboardInterrupt) as error:
        if not (isinstance(error, AtollError) and error.code == RESTORE_REFUSED):
            note("setup is not finished; fix the cause below, and run the command again")
        raise


def _start_plan(
    directories: tuple[Path, ...], source: str | None, given_kit: Kit | None, answers: Answers
) -> SetupPlan:
    """Observe the machine, choose the task, and run the checks that come before any question."""
    state = system.read_state()
    plan = SetupPlan(
        observe(_checked_host(directories, given_kit), state, given_kit, answers.kit, answers.advertise),
        state,
    )
    if source and os.path.isfile(source):
        _remember_kit(plan, Path(source).resolve())
    # Two clusters must not write one backup. So the old cluster has to be down for a real restore, or to end a drill.
    starts_restore = plan.task is Task.RESTORE and not plan.continues_interrupted_run
    ends_drill = plan.state.drill and answers.drill is False  # None means that neither flag was given
    was_ending_drill = plan.state.is_drill_ending  # an interrupted run began to end it
    if starts_restore or ends_drill or was_ending_drill:
        checks.refuse_if_old_cluster_runs(plan, answers.drill)
    # A drill's kit does not list the old cluster's machines. The saved state does, unless a reinstallation erased it.
    is_kit_of_drill, old_machines = plan.input_kit.drill, plan.state.former
    if is_kit_of_drill and (starts_restore or (ends_drill and not old_machines)):
        plan.warnings.append(
            "this is the kit of a drill, so setup cannot see whether the real cluster still runs, or has a newer backup"
            " elsewhere; the real kit names all its backups"
        )
    return plan


def _remember_kit(plan: SetupPlan, path: Path) -> None:
    """Record the kit's path, so that setup can later remind the user to move it off this machine."""
    plan.state.kits = list(dict.fromkeys((*plan.state.kits, str(path))))
    if path.stat().st_mode & (stat.S_IRGRP | stat.S_IROTH):
        plan.warnings.append(f"others may be able to read the keys in {path}; run `chmod 600` on it")


def _answers_from_flags(
    tls_cert: str | None,
    tls_key: str | None,
    alert: str | None,
    smtp_password_file: str | None,
    backup_credentials_file: Path | None,
    backup_ca_file: str | None,
    **other_flags: Any,
) -> Answers:
    if "" in (tls_cert, tls_key, alert, smtp_password_file, *other_flags.values()):
        raise click.UsageError("an option is empty; give a value, or leave it out")
    files = {"tls-cert": tls_cert, "tls-key": tls_key, SMTP_PASSWORD: smtp_password_file}
    secrets = {
        name: read_input(file, PEM_READERS.get(name, text_of)).strip() for name, file in files.items() if file
    }
    answers = Answers(
        secrets, credentials=store_credentials(backup_credentials_file, backup_ca_file), **other_flags
    )
    answers.kit = answers.kit and answers.kit.expanduser().absolute()
    answers.rows = answers.rows and Path(os.path.abspath(answers.rows))
    if alert:
        answers.secrets["alert"] = receivers(alert)
    if answers.identity:  # so far the name of a file
        answers.identity = _read_private_key(answers.identity)
    return answers


def _read_private_key(file: str) -> str:
    """Return the private key of a backup, without the file's comments."""
    text = read_input(file)
    for_identities(text)  # raises unless it is a valid key
    return "\n".join(line for line in text.strip().splitlines() if not line.startswith("#"))


def _invite() -> int:
    """Print an invitation: the addresses, shared options and secrets that a further machine needs to join."""
    host = observe_host()
    if not host.ring():
        raise Conflict(
            "the service atoll does not run here; start it with `atoll setup`, or ask another machine"
        )
    if system.read_state().drill:
        raise Conflict("a drill takes no further machines; end it with `atoll setup --from KIT --no-drill`")
    if is_loopback(host.peer.advertised_host):
        raise Conflict("other machines cannot reach this one; change that with `atoll setup --name ITS-NAME`")
    if host.unreadable:
        secret_name = min(host.unreadable)
        raise Conflict(f"this machine cannot read its {secret_name}; run `atoll setup` here first")
    if sys.stdout.isatty():
        raise Invalid(
            f"an invitation holds keys, and is not shown. On the new machine, run:\n{INVITE_COMMAND.format(host.zone)}"
        )
    if stat.S_ISREG(os.fstat(1).st_mode):  # standard output is redirected to a file
        os.fchmod(1, 0o600)
    # ROOT is the key of the cluster's administrator, which a machine does not need in order to join. MASTER encrypts
    # the data; if a command supplies it, the new machine gets that command instead.
    withheld = (ROOT, MASTER) if KEY_COMMAND in host.options else (ROOT,)
    with host.client() as client:
        invitation = Kit(INVITATION, str(date.today()), host.cluster, machine_addresses(client))
    invitation.options = {name: value for name, value in host.options.items() if name in SHARED}
    invitation.secrets = {name: text for name, text in host.secrets.items() if name not in withheld}
    for warning in firewall.warnings(host, host.first_peer, has_other_machines=True):
        note(f"warning: {warning}")
    click.echo(invitation.text(), nl=False)
    return 0
