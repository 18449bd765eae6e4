"""What a file of `atoll apply` asks for. It is read and checked whole, with its secrets, without a cluster."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from peer.accounts import records
from peer.accounts.applied import ENTRIES_MOST
from peer.accounts.keys import check_given, check_key
from peer.accounts.names import check_email, check_name, check_phone, folded
from peer.accounts.passwords import check_password
from peer.accounts.principal import ROOT
from peer.api.arguments import decode
from peer.api.limits import Limits
from peer.bucketsettings.table import checked_title
from peer.client.people import Grant
from peer.errors import Invalid
from peer.objects.names import check_bucket_name
from tools.cli import apply_settings, bucket_settings, buckets, keys, tenants, users
from tools.cli.apply_toml import Table, about, heading, read_toml, suggestion
from tools.cli.config_file import option_keys

TENANTS, USERS, BUCKETS, KEYS = "tenants", "users", "buckets", "keys"
MISTAKES_SHOWN: Final = 10


@dataclass(frozen=True, slots=True)
class Wish:
    """One entry. `values` has only what the file gives, by the names of the commands' parameters."""

    kind: str
    name: str
    values: Mapping[str, Any] = field(default_factory=dict)
    secret: str | None = field(default=None, repr=False)
    """A key's secret, or a user's password."""

    @property
    def place(self) -> str:
        return heading(self.kind, self.name)

    @property
    def digest(self) -> str:
        """It does not cover a password, which counts only at the user's creation."""
        return _digest([self.values, self.secret if self.kind == KEYS else None])


class Wishes(NamedTuple):
    """The entries, each after those that it needs. `source` names where they come from."""

    source: str
    entries: tuple[Wish, ...]

    @property
    def digests(self) -> dict[str, str]:
        return {wish.place: wish.digest for wish in self.entries}

    @property
    def digest(self) -> str:
        return _digest(self.digests)

    def find(self, kind: str, name: str) -> Wish | None:
        """The entry of this name, regardless of capitals."""
        return next(
            (one for one in self.entries if one.kind == kind and folded(one.name) == folded(name)), None
        )


def _digest(content: object) -> str:
    return hashlib.sha256(json.dumps(content, sort_keys=True, default=Grant.to_json).encode()).hexdigest()


def _options(command: click.Command, *names: str) -> dict[str, click.Option]:
    return {name: option_keys(command)[name.replace("-", "_")] for name in names}


def _tenant(name: str, table: Table, values: dict[str, Any]) -> Wish:
    if folded(name) == folded(records.FOUNDERS.name) and values.get("enabled") is False:
        raise Invalid("this is the tenant of the root key, which cannot be disabled")
    return Wish(TENANTS, check_name(name), values)


def _user(name: str, table: Table, values: dict[str, Any]) -> Wish:
    if folded(name) == folded(ROOT.name):
        raise Invalid(f"the name {name!r} is the root key's; choose another one")
    for key, check in (("email", check_email), ("phone", check_phone)):
        if key in values:
            values[key] = check(values[key])
    password = table.secret("password")
    if password is not None:
        check_password(password)
    return Wish(USERS, check_name(name), values, password)


def _bucket(name: str, table: Table, values: dict[str, Any]) -> Wish:
    if "title" in values:
        values["title"] = checked_title(values["title"])
    return Wish(BUCKETS, check_bucket_name(name), values | apply_settings.settings_in(table, name))


def _key(name: str, table: Table, values: dict[str, Any]) -> Wish:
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
    stored = [records.Grant(one.bucket or "", one.prefix, one.read, one.write) for one in grants]
    check_key(values.get("label", ""), stored or None, None)
    return Wish(KEYS, name, values, secret)


class Kind(NamedTuple):
    """One of the file's tables: the keys that are options of commands, the other keys, and how an entry is made."""

    options: Mapping[str, click.Option]
    others: tuple[str, ...]
    read: Callable[[str, Table, dict[str, Any]], Wish]


_LIMITS: Final = _options(tenants.set_, "quota", "quota-objects")
_ENABLED: Final = {"enabled": option_keys(tenants.set_)["enable"]}
KINDS: Final = {
    TENANTS: Kind(_LIMITS | _ENABLED, (), _tenant),
    USERS: Kind(
        _options(users.create, "email", "phone", "role", "tenant") | _LIMITS | _ENABLED,
        ("password-file", "password-env"), _user,
    ),
    BUCKETS: Kind(
        _options(bucket_settings.set_, "tenant", "title", "encrypt") | _options(buckets.mb, "shards") | _LIMITS,
        apply_settings.KEYS, _bucket,
    ),
    KEYS: Kind(
        _options(keys.create, "user", "label", "for", "read-only", "read", "write", "unlock"),
        ("secret-file", "secret-env"), _key,
    ),
}  # fmt: skip


def read_wishes(file: Path | None, names: str = "") -> Wishes:
    """Read a file, and add the buckets in `names`, the value of ATOLL_BUCKETS. Raises Invalid with the first mistake of
    each entry."""
    entries = [] if file is None else _entries(file)
    with about("ATOLL_BUCKETS"):
        listed = [check_bucket_name(name) for name in dict.fromkeys(names.replace(",", " ").split())]
    described = {one.name for one in entries if one.kind == BUCKETS}
    entries += [Wish(BUCKETS, name) for name in listed if name not in described]
    entries.sort(key=lambda one: list(KINDS).index(one.kind))
    source = "ATOLL_BUCKETS" if file is None else str(file)
    if len(entries) > ENTRIES_MOST:
        raise Invalid(f"{source} has {len(entries):,} entries; split it into files of up to {ENTRIES_MOST:,}")
    return Wishes(source, tuple(entries))


def _entries(file: Path) -> list[Wish]:
    found: dict[tuple[str, bytes], Wish] = {}
    mistakes: list[str] = []
    for kind, tables in read_toml(file).items():
        if kind not in KINDS:
            mistakes.append(f"{file}: {kind} is unknown; {suggestion(kind, KINDS)}")
            continue
        if not isinstance(tables, dict):
            mistakes.append(f"{file}: {kind} is not a table; write a heading [{kind}.NAME] for each")
            continue
        options, others, read = KINDS[kind]
        for name, given in tables.items():
            try:
                with about(f"{file}: {heading(kind, name)}"):
                    table = Table(kind, name, given, [*options, *others], file.absolute().parent)
                    wish = read(name, table, table.options(options))
                    decode({"bytes": wish.values.get("max_bytes")}, Limits, "quota")
                    first = found.setdefault((kind, name.encode() if kind == KEYS else folded(name)), wish)
                    if first is not wish:
                        raise Invalid(f"this is {first.place} again, as capitals do not count")
            except Invalid as problem:
                mistakes.append(str(problem))
    if mistakes:
        more = [f"and {len(mistakes) - MISTAKES_SHOWN} more"] if len(mistakes) > MISTAKES_SHOWN else []
        raise Invalid("\n".join(mistakes[:MISTAKES_SHOWN] + more))
    return list(found.values())
