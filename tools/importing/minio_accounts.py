"""Which policies, groups, users and access keys an export of MinIO stands for. No I/O."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final

from peer.accounts.builtin import BUILT_IN
from peer.accounts.keys import ID, LABEL_CHARACTERS, check_given
from peer.accounts.names import check_name, folded
from peer.accounts.principal import ROOT as ROOT_KEY
from peer.errors import Invalid
from tools.importing.minio_export import Export, ServiceAccount
from tools.importing.minio_policies import NOTHING, depends_on_name, for_user, rewritten

CANNED: Final = ("consoleAdmin", "diagnostics", "readonly", "readwrite", "writeonly")
"""The policies that every MinIO has. They are imported only if somebody has them."""
ROOT: Final = "minio-root"
"""The user for the service accounts of MinIO's root, and its policy. The root's own name is often reserved or taken."""
EVERYTHING: Final = {"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
OWN_CLAIMS: Final = {"accessKey", "parent", "exp", "sa-policy", "sessionPolicy", "sessionPolicy-extracted"}
"""The claims of a service account whose parent is not of LDAP or OpenID."""
BLANK: Final = {"Version": "", "Statement": None}
"""MinIO takes this embedded policy for none, unless the key expires: then it allows nothing. Its own import of an export
leaves it."""
ON: Final = ("enabled", "on")


@dataclass(frozen=True)
class Key:
    id: str
    secret: str = field(repr=False)
    label: str = "from MinIO"
    policy: str | None = None
    expires: datetime | None = None


@dataclass(frozen=True)
class Person:
    policies: list[str]
    groups: list[str]
    enabled: bool
    keys: list[Key]


class Accounts:
    """Translates an export. A policy or group that is named, but is not in `policies` or `groups`, could not be kept."""

    def __init__(self, export: Export, now: datetime, differs: Callable[[str, str], None]) -> None:
        """`differs` gets what cannot be kept as it is, and what becomes of it."""
        self._export = export
        self._differs = differs
        self._here: dict[str, str] = {}
        """A user's name in MinIO -> its name here."""
        self._taken = {folded(ROOT_KEY.name)}
        self._exported = set(map(folded, export.users))
        self.notes: list[str] = []
        """Choices that the operator should know of, and that lose nothing."""
        self._empty: set[str] = set()
        self.policies: dict[str, str] = {}
        self.groups: dict[str, list[str]] = {}
        self.users: dict[str, Person] = {}
        self._read_policies()
        memberships: dict[str, list[str]] = {}
        for name, group in sorted(export.groups.items()):
            for member in group.members or ():
                memberships.setdefault(member, []).append(name)
            if group.status in ON:
                self.groups[_name_here(name)] = self._attached(export.of_groups.get(name, []))
            else:
                self._left(f"group {name}", "it is disabled; as in MinIO, its members may do nothing")
        for name in sorted(export.users):
            self._read_user(name, memberships.get(name, []))
        self._read_service_accounts(now)
        foreign = export.of_sts.keys() | (export.of_users.keys() - export.users.keys())
        for name in sorted(foreign | (export.of_groups.keys() - export.groups.keys())):
            self._left(
                f"mapping of {name}", "it is for LDAP, OpenID or temporary keys; see `atoll provider set`"
            )
        for name in export.unread:
            self._left(f"file {name}", "Atoll does not know it")

    def _left(self, about: str, why: str) -> None:
        self._differs(about, f"not imported: {why}")

    def _read_policies(self) -> None:
        export = self._export
        used = {name for names in (*export.of_users.values(), *export.of_groups.values()) for name in names}
        for name in sorted(used - export.policies.keys()):
            self._left(f"policy {name}", "the export lacks it")
        for name, policy in sorted(export.policies.items()):
            if name in CANNED and name not in used:
                continue
            text = self._rewritten(f"policy {name}", policy)
            if text:
                self.policies[_policy_here(name)] = text
            elif text is not None:
                self._empty.add(name)

    def _rewritten(self, about: str, policy: dict[str, object]) -> str | None:
        try:
            return rewritten(policy, lambda what: self._differs(about, what))
        except Invalid as error:
            self._left(about, str(error))
            return None

    def _attached(self, names: list[str]) -> list[str]:
        return sorted(_policy_here(name) for name in names if name not in self._empty)

    def _read_user(self, name: str, groups: list[str]) -> None:
        export, user = self._export, self._export.users[name]
        if (here := self._user_here(name)) is None:
            return
        self._here[name] = here
        self._taken.add(folded(here))
        keys = [Key(name, user.secret_key)]
        if not self._can_be(f"key {name}", lambda: check_given(name, user.secret_key)):
            keys = []
        policies = self._attached(export.of_users.get(name, []))
        if any(export.groups[one].status not in ON for one in groups):
            self._differs(
                f"user {name}", "left out: its policies and groups, as one of its groups is disabled"
            )
            policies, groups = [], []
        groups = sorted(map(_name_here, groups))
        if here != name:
            self.notes.append(
                f"user {name} is called {here} here, as Atoll cannot take its name; its keys stay"
            )
            policies, groups = self._own_rights(name, policies, groups)
        self.users[here] = Person(policies, groups, user.status in ON, keys)

    def _user_here(self, name: str) -> str | None:
        """Its own name if that is possible and free; else, if it can be the id of a key, one that no other user gets."""
        try:
            if folded(check_name(name)) not in self._taken:
                return name
            why = "another user of the export has this name, with other capitals"
        except Invalid as error:
            why = str(error)
        if not ID.fullmatch(name):
            self._left(f"user {name}", why)
            return None
        stem, mark = re.sub("[+@~]", "-", name)[:55], name
        while True:
            mark = _hash(mark)
            if (
                found := folded(here := f"{stem}-{mark[:8]}")
            ) not in self._taken and found not in self._exported:
                return here

    def _own_rights(self, name: str, policies: list[str], groups: list[str]) -> tuple[list[str], list[str]]:
        """The policies and groups of a renamed user. It gets a copy, for its old name, of each policy that depends on the
        name, and in place of a group with such a policy, the group's policies."""

        def depends(policy: str) -> bool:
            return depends_on_name(self.policies.get(policy, ""))

        dissolved = [one for one in groups if any(map(depends, self.groups[one]))]
        own = []
        for policy in sorted({*policies, *(one for group in dissolved for one in self.groups[group])}):
            if not depends(policy):
                own.append(policy)
            elif text := for_user(self.policies[policy], name):
                # Only canned names and those with a hash of 8 digits begin like this one.
                copy = f"minio-{policy[:40]}-{self._here[name][:40]}-{_hash(f'{policy}/{name}')[:16]}"
                self.policies[copy] = text
                own.append(copy)
        for group in dissolved:
            self.notes.append(
                f"user {name} gets the policies of group {group} itself, as they depend on its name"
            )
        return sorted(own), [one for one in groups if one not in dissolved]

    def _read_service_accounts(self, now: datetime) -> None:
        root = self._root()
        parents = {*self._here, root}
        for id, account in sorted(self._export.service_accounts.items()):
            ends = account.expiration if account.expiration and account.expiration.year > 1970 else None
            if ends is not None and ends.tzinfo is not None and ends <= now:
                continue
            if account.status not in ON:
                self._left(f"key {id}", "it is disabled, and Atoll has no disabled keys")
            elif not _is_local(account):
                self._left(f"key {id}", "it belongs to a user of LDAP or OpenID")
            elif account.parent not in parents:
                self._left(f"key {id}", f"its user {account.parent} is not imported")
            elif ends is not None and ends.tzinfo is None:
                self._left(f"key {id}", "its expiry has no time zone")
            elif (key := self._key(id, account, ends)) is not None:
                if account.parent == root:
                    self._add_to_root(key, account.parent)
                else:
                    here = self._here[account.parent]
                    self.users[here].keys.append(key if here == account.parent else _of(key, account.parent))

    def _add_to_root(self, key: Key, name: str) -> None:
        if re.fullmatch(r"[\w.@+-]+", name):
            key = _of(key, name)
        elif depends_on_name(key.policy or ""):
            return self._left(f"key {key.id}", "its policy depends on the name of MinIO's root")
        if ROOT not in self.users:
            self.notes.append(
                f"{name} is taken for MinIO's root: its service accounts become keys of {ROOT}, who may do everything"
                " in the tenant"
            )
            self.policies[ROOT] = rewritten(EVERYTHING, lambda _: None)
            self.users[ROOT] = Person([ROOT], [], True, [])
        self.users[ROOT].keys.append(key)

    def _root(self) -> str | None:
        """The name of MinIO's root, which an export shows only as the one local parent that is no user."""
        export = self._export
        parents = {one.parent for one in export.service_accounts.values() if _is_local(one)}
        parents -= {*export.users, *export.of_users, *export.of_sts}
        return parents.pop() if len(parents) == 1 and ROOT not in export.users else None

    def _key(self, id: str, account: ServiceAccount, ends: datetime | None) -> Key | None:
        if not self._can_be(f"key {id}", lambda: check_given(id, account.secret_key)):
            return None
        embedded, policy = account.session_policy or {}, None
        is_blank = embedded == BLANK and ends is None
        inherits = is_blank or (account.claims or {}).get("sa-policy") == "inherited-policy"
        if embedded.get("Statement") or not inherits:
            if not embedded.get("Statement"):
                self._differs(f"key {id}", "its own policy is empty, so it may do nothing")
            if (policy := self._rewritten(f"key {id}", embedded)) is None:
                return None
        label = "".join(filter(str.isprintable, account.name or account.description))[:LABEL_CHARACTERS]
        return Key(id, account.secret_key, label or Key.label, NOTHING if policy == "" else policy, ends)

    def _can_be(self, about: str, check: Callable[[], object]) -> bool:
        try:
            check()
        except Invalid as error:
            self._left(about, str(error))
            return False
        return True


def _of(key: Key, name: str) -> Key:
    """The key for a user who was called `name` in MinIO, and has another name here."""
    if key.policy is None or not depends_on_name(key.policy):
        return key
    return replace(key, policy=for_user(key.policy, name) or NOTHING)


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()


def _is_local(account: ServiceAccount) -> bool:
    return (account.claims or {}).keys() <= OWN_CLAIMS


def _policy_here(name: str) -> str:
    return f"minio-{name}" if name in CANNED or name.lower() in BUILT_IN else _name_here(name)


def _name_here(name: str) -> str:
    """The name of a policy or group. One that Atoll cannot take, or that another could get, gains a hash. No client sees
    these names."""
    plain = re.sub("[^A-Za-z0-9_+=.@:-]+", "-", name).lstrip("+=.@:-")[:100]
    if plain == name and not name.startswith("minio-"):
        return name
    return f"{plain}-{_hash(name)[:8]}".lstrip("-")
