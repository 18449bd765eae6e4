"""Copies options and secrets from a kit into the plan of `atoll setup`. Does no I/O.

As a rule, the kit only supplies what the machine lacks.
"""

from tools.clikit.recovery_kit import KEYS
from tools.clikit.setup_state import DrillPhase, Task
from tools.setup.options import (
    FOUNDING,
    IN_A_KIT,
    KEY_COMMAND,
    ONLY_WHILE_GIVEN,
    PATH_OPTIONS,
    REMEMBERED,
    SHARED,
    SMTP_PASSWORD,
    Options,
    overlay,
)
from tools.setup.plan import SetupPlan


def adopt_settings(plan: SetupPlan) -> None:
    kit_options = _kit_options(plan)
    from_kit = _bootstrap_options(plan, kit_options) | kit_options
    # `overlay(a, b)` is like `a | b`, but also drops the options of `a` that conflict with those of `b`.
    if _is_invited_again(plan):
        kept = {name: value for name, value in plan.options.items() if name not in ONLY_WHILE_GIVEN}
        plan.options = overlay(kept, from_kit)
    else:
        plan.options = overlay(from_kit, plan.options)
    _adopt_secrets(plan)
    # With the option `tls`, Atoll issues the certificates itself, so one from the user is no longer needed.
    if _is_invited_again(plan) and "tls" in from_kit:
        plan.kit.drop_certificate()


def _is_invited_again(plan: SetupPlan) -> bool:
    """The user has changed settings on machine A, and gives A's invitation to machine B, which has long been in the
    cluster. The purpose is to copy those settings, so here the kit overrides the machine."""
    return plan.input_kit.is_invitation and plan.task is Task.UPDATE


def _lacks_settings(plan: SetupPlan) -> bool:
    """A machine that is new to its cluster has no settings yet, and a drill has dropped those for alerts."""
    is_new_machine = plan.task in (Task.CREATE, Task.JOIN, Task.RESTORE)
    return is_new_machine or plan.state.drill_phase is not DrillPhase.NONE


def _adopt_secrets(plan: SetupPlan) -> None:
    """Copy the kit's secrets, such as the alert addresses and the SMTP password. The cluster's KEYS are already chosen."""
    for name in plan.input_kit.secrets.keys() - KEYS:
        is_lost_password = plan.task is Task.REINSTALL and name == SMTP_PASSWORD
        is_wanted = _lacks_settings(plan) or name in plan.host.unreadable or is_lost_password
        if _is_invited_again(plan) or (is_wanted and name not in plan.host.secrets):
            plan.kit.secrets[name] = plan.input_kit.secrets[name]


def _kit_options(plan: SetupPlan) -> Options:
    from_kit = Options()
    if plan.task is Task.REINSTALL:
        from_kit = _options_lost_in_reinstallation(plan)
    elif _lacks_settings(plan) or plan.input_kit.is_invitation:
        # SHARED names the options that are the same on all machines of a cluster.
        from_kit = {name: value for name, value in plan.input_kit.options.items() if name in SHARED}
    if plan.host.member_dir is not None:  # the kit's values may be older than the ring's
        from_kit = {name: value for name, value in from_kit.items() if name not in FOUNDING}
    if plan.state.is_restored_cluster and not plan.has_own_kit:
        # The kit is the old cluster's. The restored one has another master key, and may have another URL.
        from_kit.pop(KEY_COMMAND, None)  # the command that prints the master key
        old_url = from_kit.pop("public-url", None)
        if old_url and not (plan.state.drill or plan.answers.name):
            plan.warnings.append(
                f"the old cluster was at {old_url}; give that as --name if it leads here now"
            )
    return from_kit


def _options_lost_in_reinstallation(plan: SetupPlan) -> Options:
    """Return the kit's options, except for those that the disks remember, whose values are newer."""
    from_kit: Options = {
        name: value for name, value in plan.input_kit.options.items() if name not in REMEMBERED
    }
    for name in sorted(from_kit.keys() - IN_A_KIT):
        plan.warnings.append(f"the kit's option {name} is unknown, and left out; is it mistyped?")
        del from_kit[name]
    for name in sorted(from_kit.keys() & set(ONLY_WHILE_GIVEN)):
        plan.warnings.append(
            f"the kit's option {name} is left out; add it to atoll.toml if you still want it"
        )
        del from_kit[name]
    for name in PATH_OPTIONS:
        if name in from_kit and from_kit[name] not in plan.facts.existing_files:
            plan.warnings.append(f"--{name} is left out, because {from_kit.pop(name)} is not here")
    return from_kit


def _bootstrap_options(plan: SetupPlan, kit_options: Options) -> Options:
    """Return the options that a machine needs to create its cluster, or to find it."""
    if plan.task.creates_cluster:
        tls = {} if kit_options.get("insecure") else {"tls": "auto"}
        return {"host": "0.0.0.0", "code": "auto", **tls}  # `code` is the erasure code
    return join_option(plan) if plan.task is not Task.UPDATE else {}


def join_option(plan: SetupPlan) -> Options:
    """Return the option `join`, which lists the addresses of the cluster's other machines.

    The kit has only one address for each zone, even if --zone has put several machines into it.
    """
    others = []
    for zone, address in plan.input_kit.machines.items():
        is_alone_in_that_zone = zone == plan.host.zone and not plan.has_chosen_zone
        is_this_machine = is_alone_in_that_zone or address in plan.facts.kit_addresses_here
        if not is_this_machine:
            others.append(address)
    return {"join": others} if others else {}
