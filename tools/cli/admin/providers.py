"""`atoll provider`: the providers of OpenID Connect."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from atoll.base.pem import read_certificates
from atoll.errors import Invalid
from peer.base.words import seconds_text
from tools.clikit.candidates import providers
from tools.clikit.common_options import DAY_S, Seconds, confirms, connects, lists, to_be_set
from tools.clikit.output import Column, Prose, clean, emit, emit_one
from tools.clikit.session import confirm, connect, note, read_secret

SHOWN_ONLY = ("name", "has_secret", "redirect_urls")
_FIELD = re.compile(r"(?:^|,)\s*(group|subject|tenant|role|policy)=")


def rule_in(text: str) -> dict[str, Any]:
    """Parse `group=staff,tenant=acme,policy=a,policy=b`. A value may have commas, as the groups of LDAP do."""
    before, *parts = _FIELD.split(text)
    pairs = [(name, value.strip()) for name, value in zip(parts[::2], parts[1::2], strict=True)]
    rule: dict[str, Any] = {name: value for name, value in pairs if name != "policy"}
    policies = [value for name, value in pairs if name == "policy"]
    # A misspelled field would become a part of the pattern before it.
    stray = any(
        re.search(r",\s*(?!(cn|ou|dc|o|c|l|st|uid)=)\w+=", value, re.IGNORECASE) for _, value in pairs
    )
    if before or stray or len(rule) + len(policies) != len(pairs) or not all(value for _, value in pairs):
        raise Invalid(
            f"--rule {text[:200]!r}: write it like group=staff,tenant=acme; a rule has group, subject, tenant and role"
            " once at most, and any number of policy"
        )
    return rule | {"policies": policies}


def rule_text(rule: Mapping[str, Any]) -> str:
    fields = [(name, rule[name]) for name in ("group", "subject", "tenant", "role") if rule.get(name)]
    fields += [("policy", name) for name in rule.get("policies", ())]
    return ",".join(f"{name}={value}" for name, value in fields if (name, value) != ("role", "user"))


@click.group()
def provider() -> None:
    """Set up single sign-on with OpenID Connect. People sign in through a provider, and programs exchange its tokens
    for temporary keys.

    \b
      atoll tenant create acme
      atoll provider set company --issuer https://id.example.org --client-id atoll --secret-file secret.txt \\
          --label "Example ID" --rule group=admins,role=operator --rule group=staff,tenant=acme
      atoll doctor
    """


@provider.command("set")
@click.argument("name", shell_complete=providers)
@click.option("--issuer", metavar="URL", help="The issuer URL, exactly as the provider spells it.")
@click.option("--client-id", metavar="ID", help="Atoll's client id at the provider.")
@click.option("--secret-file", metavar="FILE", help="File with the client secret; `-` reads stdin.")
@click.option("--label", metavar="TEXT", help="Show a button with this text on the sign-in page.")
@click.option(
    "--rule", "rules", metavar="RULE", multiple=True,
    help="Who gets what: group=PATTERN or subject=PATTERN, then tenant=NAME, role=ROLE, policy=NAME, with commas.",
)  # fmt: skip
@click.option(
    "--lapse", "lapse_s", metavar="TIME", type=Seconds(0, 100 * 365 * DAY_S),
    help="A person's sessions, keys and links stop working this long after their last sign-in; 0 means never.  [30d]",
)  # fmt: skip
@click.option(
    "--audience",
    "audiences",
    metavar="TEXT",
    multiple=True,
    help="Programs can exchange tokens with this audience for temporary keys.",
)
@click.option(
    "--scope",
    "scopes",
    metavar="WORD",
    multiple=True,
    help="Request this scope instead of the default ones.",
)
@click.option("--name-claim", metavar="CLAIM", help="The claim with the user's name.  [preferred_username]")
@click.option("--groups-claim", metavar="CLAIM", help="The claim with the user's groups.  [groups]")
@click.option(
    "--provider-ca-file", metavar="FILE", help="The CA certificate to trust for the provider, as PEM."
)
@click.option(
    "--local/--no-local", default=None, help="Allow plain HTTP, and an address on a peer's own machine."
)
@lists
@connects
def set_provider(name: str, secret_file: str | None, provider_ca_file: str | None, **given: Any) -> None:
    """Create or change a provider, and print the redirect URI to register with it.

    --rule, --audience and --scope may be repeated, and replace the former list; '' empties it.
    """
    changes = _changes(given, secret_file, provider_ca_file)
    with connect() as client:
        known = next((entry for entry in client.providers() if entry["name"] == name), {})
        if not known and "issuer" not in changes:
            raise Invalid(f"there is no provider {name!r} yet; give its --issuer")
        kept = {field: value for field, value in known.items() if field not in SHOWN_ONLY}
        try:
            saved = client.set_provider(name, **kept | changes)
        except Invalid as problem:
            moved = known.get("has_secret") and changes.get("issuer", known["issuer"]) != known["issuer"]
            if moved and "secret" not in changes and problem.code == "InvalidArgument":
                raise Invalid(f"{problem}, with --secret-file", code=problem.code) from None
            raise
    emit_one(saved, saved["name"], _rows(saved))
    if "warning" in saved:
        note(clean(f"warning: {saved['warning']}"))
    if not saved["rules"]:
        note("it has no --rule yet, so it lets nobody in")
    note(
        f"{'register each redirect URL at the provider; ' * bool(saved['redirect_urls'])}`atoll doctor` tries it"
    )


def _changes(given: dict[str, Any], secret_file: str | None, ca_file: str | None) -> dict[str, Any]:
    changes = {field: value for field, value in given.items() if value not in (None, ())}
    for field in changes.keys() & {"rules", "audiences", "scopes"}:
        changes[field] = [item for item in changes[field] if item]
    if "rules" in changes:
        changes["rules"] = list(map(rule_in, changes["rules"]))
    if "scopes" in changes:
        changes["scopes"] = " ".join(changes["scopes"]).replace(",", " ").split()
    if secret_file is not None:
        changes["secret"] = secret_file and to_be_set(read_secret(secret_file), "the secret")
    if ca_file is not None:
        changes["ca"] = ca_file and read_certificates(Path(ca_file))
    return changes


def _rows(saved: dict[str, Any]) -> list[tuple[str, str]]:
    rows = [
        ("provider", saved["name"]),
        ("issuer", saved["issuer"]),
        ("client id", saved["client_id"] or "none"),
        ("secret", "is set" if saved["has_secret"] else "none"),
        ("label", Prose(saved["label"]) or "none: no button on the sign-in page"),
    ]
    if lapse_s := saved.get("lapse_s"):
        rows.append(("lapse", f"{seconds_text(lapse_s)} after a person's last sign-in"))
    elif saved["label"]:
        rows.append(("lapse", "never, as you have chosen"))
    rows += [("audience", audience) for audience in saved["audiences"]]
    rows += [("rule", rule_text(rule)) for rule in saved["rules"]]
    return rows + [("redirect URL", url) for url in saved["redirect_urls"]]


@provider.command("list")
@lists
@connects
def list_providers() -> None:
    """List the providers. `-o json` has all their settings but the secret."""
    with connect() as client:
        rows = client.providers()
    columns = [
        Column("NAME", lambda row: row["name"]),
        Column("ISSUER", lambda row: row["issuer"]),
        Column("LABEL", lambda row: Prose(row["label"]) or "-"),
        Column("AUDIENCES", lambda row: " ".join(row["audiences"]) or "-"),
        Column("RULES", lambda row: "; ".join(map(rule_text, row["rules"])) or "-"),
    ]
    emit(rows, columns, lambda row: str(row["name"]))


@provider.command()
@click.argument("names", metavar="PROVIDER...", nargs=-1, required=True, shell_complete=providers)
@confirms
@connects
def delete(names: tuple[str, ...]) -> None:
    """Delete providers, and revoke their temporary keys. Their users keep their accounts, and keep their access keys
    until --lapse has passed."""
    with connect() as client:
        for name in names:
            confirm(f"Delete provider {clean(name)}, so that nobody can sign in through it?")
            client.delete_provider(name)
            note(clean(f"provider {name} deleted"))
