"""Derives a machine's options and secrets from the user's answers, and puts them in the plan of `atoll setup`. No I/O."""

from dataclasses import replace

from atoll.base.addresses import address_text, is_loopback
from atoll.errors import Invalid
from peer.runtime.settings import DEFAULT_PORT, parse_address
from tools.clikit.recovery_kit import CERTIFICATE, MASTER
from tools.clikit.setup_state import Task
from tools.setup import drill_rules, key_rules, options, plan_from_kit, rules, system
from tools.setup.options import IN_A_KIT, KEY_COMMAND, NOT_IN_A_DRILL, SECRET_FILES, SMTP_PASSWORD
from tools.setup.plan import Answers, SetupPlan
from tools.setup.rules import Refusal

DEFAULT_API_PORT = DEFAULT_PORT + 1


def apply_answers(plan: SetupPlan, answers: Answers) -> None:
    plan.answers = answers
    state, work = plan.state, plan.work
    _apply_restore_times(plan)
    phase = drill_rules.next_drill_phase(state.drill_phase, answers.drill, plan.input_kit)
    state.set_drill_phase(plan.raise_if_refused(phase))
    default_operator = plan.facts.user if plan.task is Task.CREATE else ""
    work.operator = answers.operator or work.operator or default_operator  # the account to create
    keys = key_rules.choose_keys(
        plan.facts, work, plan.input_kit, answers.encrypt, is_own_kit=plan.has_own_kit
    )
    plan.kit.secrets = plan.raise_if_refused(keys)

    _apply_zone(plan)
    plan.options["data"] = list(map(str, plan.host.disks))
    plan_from_kit.adopt_settings(plan)  # the input kit's options and secrets; the flags below override them
    _apply_address(plan)
    _apply_flags(plan)
    _check_unreadable_secrets(plan)
    _plan_secret_files(plan)
    plan.kit.drop_certificate()  # a recovery kit holds none, because a certificate soon expires

    # The kit gets the options before a drill drops those for alerts, so that ending the drill can bring them back.
    plan.kit.options = {name: plan.options[name] for name in sorted(plan.options.keys() & IN_A_KIT)}
    if state.drill:
        for name in NOT_IN_A_DRILL:
            plan.options.pop(name, None)
    for name, (option, _) in SECRET_FILES.items():
        if option not in plan.options:  # nothing would read the secret's file
            plan.secret_files.pop(name, None)
    if answers.smtp or "alert" in plan.secret_files or SMTP_PASSWORD in plan.secret_files:
        work.tries_alerts = True  # the alert settings change, so the run sends a test alert


def _apply_restore_times(plan: SetupPlan) -> None:
    """Record --at and --target-at. Neither can be changed once the restored cluster exists."""
    state, answers = plan.state, plan.answers
    has_restore_flag = answers.at or answers.target_at or answers.drill is not None
    if has_restore_flag and not state.is_restored_cluster:
        plan.raise_if_refused(Refusal.NOT_RESTORED)
    times = answers.at or state.at, answers.target_at or state.target_at
    # Installing the root key is the last step in creating the new cluster.
    may_change = plan.task is Task.RESTORE and not plan.work.has_root_key
    if times != (state.at, state.target_at) and not may_change:
        plan.raise_if_refused(Refusal.OTHER_TIME_RESTORED)
    state.at, state.target_at = times


# --- options


def _apply_zone(plan: SetupPlan) -> None:
    zone = plan.answers.zone
    plan.explicit_options = plan.raise_if_refused(rules.choose_zone(plan.facts, plan.task, zone))
    if zone:
        plan.state.zone = zone  # for later runs
        plan.host = replace(plan.host, zone=zone)  # for the rest of this run


def _apply_address(plan: SetupPlan) -> None:
    requested = plan.answers.advertise
    if requested:
        _listen_on_all_addresses(plan)
    # "host" can be unset here only on a joining machine. That listens on all addresses by default, not on loopback.
    choice = rules.choose_address(plan.facts, plan.task, requested, plan.options.get("host", "0.0.0.0"))
    address = requested or plan.options.get("advertise", "")
    plan.explicit_options |= plan.raise_if_refused(choice, address)
    plan.options |= plan.explicit_options  # including those for --zone
    if requested and plan.input_kit.is_invitation:  # the other machines may have new addresses too
        plan.options |= plan_from_kit.join_option(plan)


def _listen_on_all_addresses(plan: SetupPlan) -> None:
    """If an existing cluster listens only on loopback, open it to the network, with TLS."""
    is_in_cluster = bool(plan.host.member_dir)
    if is_in_cluster and is_loopback(plan.options.get("host", "localhost")):
        plan.options = options.overlay({"tls": "auto"}, plan.options | {"host": "0.0.0.0"})


def _apply_flags(plan: SetupPlan) -> None:
    answers, kit = plan.answers, plan.kit
    kit.secrets |= answers.secrets
    backup_private_key = answers.identity
    if backup_private_key and backup_private_key not in kit.backup_keys:
        kit.backup_keys.append(backup_private_key)
    if answers.rows:
        plan.options["rows"] = str(answers.rows)
    if answers.smtp:
        plan.options["smtp"] = answers.smtp
    if answers.name and "://" in answers.name:
        plan.options["public-url"] = answers.name
    elif answers.name:
        _listen_on_all_addresses(plan)
        plan.options["public-url"] = _url_for_host_name(plan, answers.name)


def _url_for_host_name(plan: SetupPlan, name: str) -> str:
    has_tls = plan.options.get("tls") == "auto" or "tls-cert" in plan.kit.secrets
    port = options.peer_config_fields(plan.options).get("api_port", DEFAULT_API_PORT)
    try:
        address = address_text(*parse_address(name, port))
    except Invalid:
        raise Invalid(f"--name {name!r}: give a name such as files.example.org") from None
    return f"{'https' if has_tls else 'http'}://{address}"


# --- secrets
#
# For each secret, SECRET_FILES has the option that names its file, and the name of that file in /etc/atoll. CERTIFICATE
# names two secrets, the user's TLS certificate and its key.


def _check_unreadable_secrets(plan: SetupPlan) -> None:
    """Refuse if the file of a secret is unreadable, and neither the input kit nor a flag supplies the secret."""
    for name in sorted(plan.host.unreadable - plan.kit.secrets.keys()):
        option, _ = SECRET_FILES[name]
        is_certificate_lost_with_system = plan.task is Task.REINSTALL and name in CERTIFICATE
        if not is_certificate_lost_with_system:
            raise Invalid(f"the service cannot read the file of its --{option}; give --{option} anew")
        if plan.options.get("tls") != "auto":  # with "auto", Atoll issues a certificate itself
            plan.options = options.overlay(plan.options, {"tls": "auto"})
            plan.warnings.append("your certificate is gone, so Atoll uses its own; see --tls-cert")
            plan.kit.drop_certificate()


def _plan_secret_files(plan: SetupPlan) -> None:
    """Decide which secrets must be written to files, and point their options to those files."""
    secrets = plan.kit.secrets
    for name, text in secrets.items():
        if name in SECRET_FILES and _needs_file(plan, name, text):
            plan.secret_files[name] = text
    if MASTER in plan.secret_files and KEY_COMMAND in plan.options:  # the command should have printed the key
        plan.warnings.append(f"--{KEY_COMMAND} does not give the master key here, so that goes into a file")
    if plan.secret_files.keys() & CERTIFICATE:  # a certificate and its key are written together
        plan.secret_files |= {name: secrets[name] for name in CERTIFICATE}
    file_options = {}
    for name in plan.secret_files:
        option, file_name = SECRET_FILES[name]
        file_options[option] = str(system.ETC / file_name)
    # The value of --alert is a secret, so the option normally names a file. But "off" goes into the option itself.
    if plan.secret_files.get("alert") == "off":
        file_options["alert"] = plan.secret_files.pop("alert")
        del secrets["alert"]
    plan.options = options.overlay(plan.options, file_options)


def _needs_file(plan: SetupPlan, name: str, text: str) -> bool:
    """Whether setup must write the secret to /etc/atoll. A machine that is being set up gets all its secrets there,
    except for a master key that a command prints."""
    is_new = name in plan.answers.secrets or text != plan.host.secrets.get(name)
    if is_new:
        return True
    if plan.task is Task.UPDATE:  # the service goes on reading the secret where it does now
        return False
    is_printed_by_command = name == MASTER and KEY_COMMAND in plan.options
    return not is_printed_by_command
