"""Reads and validates the whole file, with its secrets, without contacting a cluster."""

import hashlib
import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from atoll.base.textfile import secret_warnings
from atoll.client.methods.people import Grant
from atoll.errors import Invalid
from peer.gateway.api.arguments import decode
from peer.identity.access.identity import check_policy
from peer.identity.accounts import records
from peer.identity.accounts.applied import MAX_ENTRIES
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.groups import Groups
from peer.identity.accounts.keys import check_given, check_key
from peer.identity.accounts.named_records import MAX_ATTACHED
from peer.identity.accounts.names import check_name, folded
from peer.identity.accounts.policies import Policies
from peer.identity.accounts.principal import ROOT
from peer.identity.accounts.schema import TENANT_FIELDS, USER_FIELDS, Limits, checked
from peer.identity.accounts.signin.passwords import check_password
from peer.objects.names import check_bucket_name
from peer.services.bucketsettings.table import checked_title
from tools.apply import providers, settings
from tools.apply.tables import Table, error_context, heading, read_toml, suggestion, type_name
from tools.cli.admin import keys, policies, tenants, users
from tools.cli.admin.policy_files import names_in, policy_in, read_policy
from tools.cli.admin.providers import set_provider
from tools.cli.data import bucket_settings, buckets
from tools.cli.data.bucket_settings import prefix_warnings
from tools.clikit.config_file import option_keys

TENANTS, USERS, BUCKETS, KEYS = "tenants", "users", "buckets", "keys"
POLICIES, GROUPS, PROVIDERS = "policies", "groups", "providers"
NOUN: Final = {
    kind: kind.removesuffix("s") for kind in (TENANTS, USERS, BUCKETS, KEYS, GROUPS, PROVIDERS)
} | {POLICIES: "policy"}
MAX_ERRORS: Final = 10


@dataclass(frozen=True, slots=True)
class Entry:
    """`values` has only the fields that the file sets, keyed by the parameter names of the commands."""

    kind: str
    name: str
    values: Mapping[str, Any] = field(default_factory=dict)
    secret: str | None = field(default=None, repr=False)
    """A key's or provider's secret, or a user's password."""
    warnings: tuple[str, ...] = ()
    """About values that are valid, but probably not meant."""
    places: tuple[str, ...] = ()
    """A key's `read` and `write`, as they were typed."""

    @property
    def heading(self) -> str:
        return heading(self.kind, self.name)

    @property
    def digest(self) -> str:
        """Excludes a user's password, which is only used to create the user."""
        return _digest([self.values, None if self.kind == USERS else self.secret])


class Spec(NamedTuple):
    """The entries in dependency order. `source` names the file or variable, for messages."""

    source: str
    entries: tuple[Entry, ...]
    buckets: tuple[Entry, ...] = ()
    """Those of `entries` that are buckets of the file, and not just named in ATOLL_BUCKETS."""

    @property
    def digests(self) -> dict[str, str]:
        return {entry.heading: entry.digest for entry in self.entries}

    @property
    def digest(self) -> str:
        return _digest(self.digests)

    @property
    def needs_policies(self) -> bool:
        """Whether an entry is or names a policy, a group or a provider."""
        return any(
            entry.kind in (POLICIES, GROUPS, PROVIDERS)
            or (entry.kind != BUCKETS and any(map(entry.values.get, (*records.NARROWING, records.POLICY))))
            for entry in self.entries
        )

    def find(self, kind: str, name: str) -> Entry | None:
        wanted = _name_key(kind, name)
        return next(
            (entry for entry in self.entries if entry.kind == kind and _name_key(kind, entry.name) == wanted),
            None,
        )


def _name_key(kind: str, name: str) -> bytes:
    """Only the names of keys, policies and groups are case-sensitive."""
    return name.encode() if kind in (KEYS, POLICIES, GROUPS) else folded(name)


def _digest(content: object) -> str:
    return hashlib.sha256(json.dumps(content, sort_keys=True, default=Grant.to_json).encode()).hexdigest()


def _options(command: click.Command, *names: str) -> dict[str, click.Option]:
    return {name: option_keys(command)[name.replace("-", "_")] for name in names}


def _options_of(command: click.Command, fields: Iterable[str]) -> dict[str, click.Option]:
    """The options that set these fields of the schema, by their keys in the file."""
    known = {str(option.name): option for option in option_keys(command).values()}
    options: dict[str, click.Option] = {}
    for name in fields:
        options |= _LIMITS if name == "limits" else {name.replace("_", "-"): known[name]}
    return options


def _tenant(name: str, table: Table, values: dict[str, Any]) -> Entry:
    if folded(name) == folded(records.OPERATORS_TENANT.name) and values.get("enabled") is False:
        raise Invalid("this is the tenant of the root key, which cannot be disabled")
    return Entry(TENANTS, check_name(name), checked(values))


def _policy(name: str, table: Table, values: dict[str, Any]) -> Entry:
    if name.lower() in BUILT_IN:
        raise Invalid("this policy is built in, and cannot be changed; choose another name")
    if not (text := _policy_text(table, "text", "file")):
        raise Invalid('a policy needs file = "NAME.json", or its JSON as text')
    return Entry(
        POLICIES, Policies.check_name(name), {"tenant": records.OPERATORS_TENANT.name, "text": text} | values
    )


def _policy_text(table: Table, inline: str, file: str) -> str | None:
    """The policy under the key `inline`, or in the file that the key `file` names; "" for `false`."""
    table.at_most_one(inline, file)
    if file in table.values:
        with error_context(file):
            document = read_policy(str(table.path(file)))
    elif (given := table.values.get(inline)) is None or given is False:
        return None if given is None else ""
    elif isinstance(given, dict):
        document = policy_in(json.dumps(given, indent=2, default=str), inline)._replace(lines_before=None)
    elif isinstance(given, str) and "{" in given:
        document = policy_in(given, inline)
    else:
        named = '; names go into policies = ["NAME"]' if inline == "policy" else ""
        raise Invalid(
            f"{inline}: give the JSON of a policy, as a text or a table, not just {type_name(given)}{named}"
        )
    with document.located():
        check_policy(document.text, new=False)
    return document.text


def _group(name: str, table: Table, values: dict[str, Any]) -> Entry:
    if "policies" not in values:
        raise Invalid('a group needs policies, as in policies = ["readonly"]')
    return Entry(GROUPS, Groups.check_name(name), {"tenant": records.OPERATORS_TENANT.name} | values)


def _provider(name: str, table: Table, values: dict[str, Any]) -> Entry:
    return Entry(PROVIDERS, name, providers.parse_provider(table) | values, table.secret("secret"))


def _split_names(values: dict[str, Any]) -> dict[str, Any]:
    """Split the lists of policies and groups. An empty name is refused, as it may come from a template."""
    for key in values.keys() & {"policies", "groups"}:
        if not all(names_in([name]) for name in values[key]):
            raise Invalid(f"{key} has an empty name; for none, write {key} = []")
        values[key] = sorted(names_in(values[key]))
        if len(values[key]) > MAX_ATTACHED:
            raise Invalid(f"{key} can have up to {MAX_ATTACHED} names")
    return values


def _user(name: str, table: Table, values: dict[str, Any]) -> Entry:
    if folded(name) == folded(ROOT.name):
        raise Invalid(f"the name {name!r} is the root key's; choose another one")
    values = checked(values)
    password = table.secret("password")
    if password is not None:
        check_password(password)
    return Entry(USERS, check_name(name), values, password)


def _bucket(name: str, table: Table, values: dict[str, Any]) -> Entry:
    if "title" in values:
        values["title"] = checked_title(values["title"])
    return Entry(BUCKETS, check_bucket_name(name), values | settings.parse_settings(table, name))


def _key(name: str, table: Table, values: dict[str, Any]) -> Entry:
    secret = table.secret("secret")
    if "user" not in values or secret is None:
        raise Invalid("a key needs a user, and secret-file or secret-env")
    check_given(name, secret)
    read_only, read, write = values.pop("read_only", False), values.pop("read", []), values.pop("write", [])
    if read_only and (read or write):
        raise Invalid("read-only is for all buckets, and excludes read and write; keep one")
    if values.get("unlock") and not write:
        raise Invalid("unlock needs write: a key unlocks only where it may write")
    grants = keys.grants_of(read_only, read, write)
    if not grants and table.values.keys() & {"read", "write"}:
        raise Invalid(
            "read and write are empty; name a bucket, or leave them out to allow all that the user may"
        )
    if grants or "read-only" in table.values:
        values["grants"] = grants
    stored = [records.Grant(grant.bucket or "", grant.prefix, grant.read, grant.write) for grant in grants]
    check_key(values.get("label", ""), stored or None, None)
    if (text := _policy_text(table, "policy", "policy-file")) is not None:
        values["policy"] = text
    return Entry(KEYS, name, values, secret, places=(*read, *write))


class Kind(NamedTuple):
    """A kind of entry: its keys that are command options, its other keys, and its parser."""

    options: Mapping[str, click.Option]
    others: tuple[str, ...]
    read: Callable[[str, Table, dict[str, Any]], Entry]


_LIMITS: Final = _options(tenants.set_, "quota", "quota-objects")
_ENABLED: Final = {"enabled": option_keys(tenants.set_)["enable"]}
_POLICIES: Final = _options_of(policies.set_group, ["policies"])
KINDS: Final = {
    TENANTS: Kind(_options_of(tenants.set_, TENANT_FIELDS) | _ENABLED, (), _tenant),
    POLICIES: Kind(_options(policies.set_policy, "tenant"), ("file", "text"), _policy),
    GROUPS: Kind(_options(policies.set_group, "tenant") | _POLICIES, (), _group),
    USERS: Kind(_options_of(users.set_, USER_FIELDS) | _ENABLED, ("password-file", "password-env"), _user),
    PROVIDERS: Kind(_options(set_provider, "lapse"), providers.KEYS, _provider),
    BUCKETS: Kind(
        _options(bucket_settings.set_, "tenant", "title", "encrypt", "compress") | _options(buckets.mb, "shards")
        | _LIMITS,
        settings.KEYS, _bucket,
    ),
    KEYS: Kind(
        _options(keys.create, "user", "label", "for", "read-only", "read", "write", "unlock") | _POLICIES,
        ("secret-file", "secret-env", "policy", "policy-file"), _key,
    ),
}  # fmt: skip


def read_spec(file: Path | None, names: str = "") -> Spec:
    """Read a file, and add the buckets in `names` (ATOLL_BUCKETS). Raises Invalid with each entry's first error."""
    entries = [] if file is None else _entries(file)
    with error_context("ATOLL_BUCKETS"):
        listed = [check_bucket_name(name) for name in dict.fromkeys(names.replace(",", " ").split())]
    described = {entry.name: entry for entry in entries if entry.kind == BUCKETS}
    entries += [Entry(BUCKETS, name) for name in listed if name not in described]
    entries.sort(key=lambda entry: list(KINDS).index(entry.kind))
    source = "ATOLL_BUCKETS" if file is None else str(file)
    if len(entries) > MAX_ENTRIES:
        raise Invalid(f"{source} has {len(entries):,} entries; split it into files of up to {MAX_ENTRIES:,}")
    return Spec(source, tuple(entries), tuple(described.values()))


def _entries(file: Path) -> list[Entry]:
    entries: dict[tuple[str, bytes], Entry] = {}
    errors: list[str] = []
    for kind, tables in read_toml(file).items():
        if kind not in KINDS:
            errors.append(f"{file}: {kind} is unknown; {suggestion(kind, KINDS)}")
            continue
        if not isinstance(tables, dict):
            errors.append(f"{file}: {kind} is not a table; write a heading [{kind}.NAME] for each")
            continue
        options, others, read = KINDS[kind]
        for name, given in tables.items():
            try:
                with error_context(f"{file}: {heading(kind, name)}"):
                    table = Table(kind, name, given, [*options, *others], file.absolute().parent)
                    entry = read(name, table, _split_names(table.options(options)))
                    of_secret = secret_warnings(
                        entry.secret or "", "the password" if kind == USERS else "the secret"
                    )
                    of_public = prefix_warnings(name, table.values.get("public"))
                    entry = replace(entry, warnings=(*of_secret, *of_public))
                    decode({"bytes": entry.values.get("max_bytes")}, Limits, "quota")
                    first = entries.setdefault((kind, _name_key(kind, entry.name)), entry)
                    if first is not entry:
                        raise Invalid(f"this is {first.heading} again, as capitals do not count")
            except Invalid as problem:
                errors.append(str(problem))
    if errors:
        more = [f"and {len(errors) - MAX_ERRORS} more"] if len(errors) > MAX_ERRORS else []
        raise Invalid("\n".join(errors[:MAX_ERRORS] + more))
    return list(entries.values())
