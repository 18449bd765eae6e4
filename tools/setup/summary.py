"""The texts that `atoll setup` prints about its plan: a summary for the user to confirm, and hints at the end."""

from collections.abc import Iterator

from atoll import __version__
from atoll.base.addresses import host_of, is_loopback
from peer.runtime.tls_options import links_url
from ring.epoch import Epoch
from ring.space import survives
from tools.clikit.output import size_text
from tools.clikit.recovery_kit import MASTER, toml_assignment
from tools.clikit.setup_state import Task
from tools.setup import checks, from_backup, messages, steps, system
from tools.setup.host import Host
from tools.setup.options import KEY_COMMAND
from tools.setup.plan import SetupPlan

_TITLES = {
    Task.UPDATE: "Run Atoll {version} on {name}",
    Task.CREATE: "Create a new cluster on {name}",
    Task.JOIN: "Add {name} to the cluster",
    Task.REINSTALL: "Start {name} as it was",
    Task.RESTORE: "Restore the backup into a new cluster on {name}",
}
_RENEWAL_ADVICE = """\
Atoll uses a copy of your certificate, so renewing the original is not enough. After each renewal, run as root:
  install -C -o {user} -m 600 NEW-CERTIFICATE {certificate}
  install -C -o {user} -m 600 NEW-KEY {key}
No restart is needed. Status and --alert warn you before it expires. docs/security.md automates this."""
_OWN_CERTIFICATE_NOTICE = """\
Your browser warns, because the certificate is Atoll's own. It warns again when that is renewed, once a year; Chrome
does so every week. A free public certificate avoids this, and most phone apps need one: see docs/security.md."""


def plan_lines(plan: SetupPlan, preflight: checks.Preflight, restart_text: str) -> Iterator[str]:
    """Yield a title, a table and the warnings. Rows without a text are left out."""
    yield _TITLES[plan.task].format(name=plan.host.zone, version=__version__) + ":"
    move_plan = preflight.move_plan
    rows = [
        *_storage_rows(plan, preflight.planned_ring),
        ("databases", plan.options.get("rows")),
        ("moves", move_plan.description if move_plan and move_plan.moves else ""),
        *_protection_rows(plan),
        *_change_rows(plan, has_new_disks=bool(preflight.new_peers)),
        ("restart", restart_text),
    ]
    yield from (f"  {title:<14}{text}" for title, text in rows if text)
    yield from (f"warning: {warning}" for warning in plan.warnings)


def _storage_rows(plan: SetupPlan, ring: Epoch | None) -> Iterator[tuple[str, str]]:
    """`ring` is the ring that is expected after the run, or None if that cannot be predicted."""
    yield "disks", ", ".join(map(str, plan.host.disks))
    yield "advertises", plan.answers.advertise or ""
    if plan.changes_zone:
        yield "zone", f"{plan.facts.host.zone} becomes {plan.host.zone}; data may move"
    if ring:
        copy_count = ring.table.width
        copies = "1 copy" if copy_count == 1 else f"{copy_count} copies"
        layout = f"erasure code {ring.code}" if ring.code else copies
        yield "room", f"about {size_text(checks.usable_capacity(ring))} in all, as {layout}"
        is_mirror = len(ring.members) == copy_count == 2 and len(plan.host.disks) == 2
        yield "may fail", messages.MIRROR_MAY_LOSE if is_mirror else str(survives(ring))


def _protection_rows(plan: SetupPlan) -> Iterator[tuple[str, str]]:
    kit = plan.kit
    if plan.task.creates_cluster:
        yield "encryption", "on" if MASTER in kit.secrets else "off"
    if plan.knows_backups:
        yield "backup", ", ".join(target.to for target in kit.backups.values()) or "none"
    yield "alerts", "on" if "alert" in kit.secrets and not plan.state.drill else "none"
    if plan.state.drill:
        yield "drill", "only reads the backup; no alerts, mails or webhooks"
    if from_backup.takes_over(plan):
        yield "takes over", "the backup; if the old cluster still runs, it loses it"


def _change_rows(plan: SetupPlan, *, has_new_disks: bool) -> Iterator[tuple[str, str]]:
    yield "operator", plan.work.operator
    if plan.writes_kit:
        yield "recovery kit", plan.work.kit
    yield "writes", ", ".join(map(str, steps.changed_files(plan)))
    if plan.task is not Task.UPDATE or has_new_disks:
        yield "owner", f"the user {system.USER} gets the directories above"


def file_previews(plan: SetupPlan) -> Iterator[str]:
    """Show the files that would be written, for --dry-run. Secrets are hidden."""
    for path, text in steps.changed_files(plan).items():
        yield f"\n--- {path}"
        if path == plan.host.config_file:
            for name, value in plan.changes.items():
                # These options hold a URL or a command, which may include a password.
                shown = "(hidden)" if name in ("code-hook", "smtp", KEY_COMMAND) else value
                yield f"# without {name}" if value is None else toml_assignment(name, shown)
        else:
            yield "(hidden)" if path.parent == system.ETC else text.rstrip()  # a secret, or a systemd unit


def closing_lines(plan: SetupPlan, host: Host, sign_in_link: str) -> Iterator[str]:
    """Yield the warnings, what the user should do next, and the address of the web UI.

    `host.peer` is the configuration with which the service now runs.
    """
    yield from (f"warning: {warning}" for warning in plan.warnings)
    if plan.work.task is Task.JOIN and host.peer.tls_cert:
        yield f"Add {host.lan_address(host.peer)} to the DNS records of your certificate, and renew it here, too."
    if "tls-cert" in plan.secret_files:
        yield _RENEWAL_ADVICE.format(user=system.USER, certificate=host.peer.tls_cert, key=host.peer.tls_key)
    if is_loopback(host.peer.host) and not host.peer.public_url:
        yield "Only this machine reaches Atoll. For others, with TLS: sudo atoll setup --name NAME-OR-ADDRESS"
    if host.has_lost_address(public_host := host_of(host.peer.public_url)):
        yield f"Links lead to {public_host}, which this machine no longer has: sudo atoll setup --name NAME-OR-ADDRESS"
    if plan.work.task is Task.REINSTALL and not plan.has_own_kit:  # the disks were started without a kit
        yield "Encryption is as it was. For more, run setup again with --operator, --backup or --alert."
    if plan.state.drill:
        yield messages.DRILL
    url = host.url_for_users(sign_in_link or links_url(host.peer))
    yield f"\nSign in as {plan.work.operator}: {url}" if sign_in_link else f"\nWeb UI: {url}"
    if sign_in_link and host.peer.tls:  # Atoll issues its own certificate
        yield _OWN_CERTIFICATE_NOTICE
