"""Translates a MinIO export into Atoll's policies, groups, users and access keys. No I/O."""

import hashlib
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final

from atoll.errors import Invalid
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.keys import ID, MAX_LABEL_LENGTH, check_given
from peer.identity.accounts.names import check_name, folded
from peer.identity.accounts.principal import ROOT as ROOT_KEY
from tools.importing.minio_export import Export, ServiceAccount
from tools.importing.minio_policies import DENY_ALL, depends_on_name, for_user, rewrite_policy

CANNED: Final = ("consoleAdmin", "diagnostics", "readonly", "readwrite", "writeonly")
"""MinIO's built-in policies. They are imported only if they are attached to a user or group."""
ROOT: Final = "minio-root"
"""The user for the service accounts of MinIO's root, and its policy. The root's own name is often reserved or taken."""
ALLOW_ALL: Final = {"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
LOCAL_CLAIMS: Final = {"accessKey", "parent", "exp", "sa-policy", "sessionPolicy", "sessionPolicy-extracted"}
"""The claims of a service account whose parent does not come from LDAP or OpenID."""
BLANK: Final = {"Version": "", "Statement": None}
"""MinIO's own import leaves this embedded policy. MinIO ignores it, unless the key expires: then it allows nothing."""
ON: Final = ("enabled", "on")


@dataclass(frozen=True)
class Key:
    id: str
    secret: str = field(repr=False)
    label: str = "from MinIO"
    policy: str | None = None
    expires: datetime | None = None


@dataclass(frozen=True)
class UserSpec:
    policies: list[str]
    groups: list[str]
    enabled: bool
    keys: list[Key]


class Accounts:
    """A translated export. A policy or group that is referred to, but is missing here, could not be translated."""

    def __init__(self, export: Export, now: datetime, differs: Callable[[str, str], None]) -> None:
        """`differs` is called with each record that cannot be imported unchanged, and an explanation."""
        self._export = export
        self._differs = differs
        self._new_names: dict[str, str] = {}
        """User name in MinIO -> user name in Atoll."""
        self._taken = {folded(ROOT_KEY.name)}
        self._exported = set(map(folded, export.users))
        self.notes: list[str] = []
        """Notices for the operator that do not count as differences."""
        self._empty: set[str] = set()
        self.policies: dict[str, str] = {}
        self.groups: dict[str, list[str]] = {}
        self.users: dict[str, UserSpec] = {}
        self._read_policies()
        memberships: dict[str, list[str]] = {}
        for name, group in sorted(export.groups.items()):
            for member in group.members or ():
                memberships.setdefault(member, []).append(name)
            if group.status in ON:
                self.groups[_safe_name(name)] = self._attached(export.of_groups.get(name, []))
            else:
                self._skip(f"group {name}", "it is disabled; as in MinIO, its members may do nothing")
        for name in sorted(export.users):
            self._read_user(name, memberships.get(name, []))
        self._read_service_accounts(now)
        foreign = export.of_sts.keys() | (export.of_users.keys() - export.users.keys())
        for name in sorted(foreign | (export.of_groups.keys() - export.groups.keys())):
            self._skip(
                f"mapping of {name}", "it is for LDAP, OpenID or temporary keys; see `atoll provider set`"
            )
        for name in export.unread:
            self._skip(f"file {name}", "Atoll does not know it")

    def _skip(self, subject: str, why: str) -> None:
        self._differs(subject, f"not imported: {why}")

    def _read_policies(self) -> None:
        export = self._export
        used = {name for names in (*export.of_users.values(), *export.of_groups.values()) for name in names}
        for name in sorted(used - export.policies.keys()):
            self._skip(f"policy {name}", "the export lacks it")
        for name, policy in sorted(export.policies.items()):
            if name in CANNED and name not in used:
                continue
            text = self._rewritten(f"policy {name}", policy)
            if text:
                self.policies[_policy_name(name)] = text
            elif text is not None:
                self._empty.add(name)

    def _rewritten(self, subject: str, policy: dict[str, object]) -> str | None:
        try:
            return rewrite_policy(policy, lambda what: self._differs(subject, what))
        except Invalid as error:
            self._skip(subject, str(error))
            return None

    def _attached(self, names: list[str]) -> list[str]:
        return sorted(_policy_name(name) for name in names if name not in self._empty)

    def _read_user(self, name: str, groups: list[str]) -> None:
        export, user = self._export, self._export.users[name]
        if (new_name := self._choose_name(name)) is None:
            return
        self._new_names[name] = new_name
        self._taken.add(folded(new_name))
        keys = [Key(name, user.secret_key)]
        if not self._is_valid(f"key {name}", lambda: check_given(name, user.secret_key)):
            keys = []
        policies = self._attached(export.of_users.get(name, []))
        if any(export.groups[group].status not in ON for group in groups):
            self._differs(
                f"user {name}", "left out: its policies and groups, as one of its groups is disabled"
            )
            policies, groups = [], []
        groups = sorted(map(_safe_name, groups))
        if new_name != name:
            self.notes.append(
                f"user {name} is called {new_name} here, as Atoll cannot take its name; its keys stay"
            )
            policies, groups = self._new_rights(name, policies, groups)
        self.users[new_name] = UserSpec(policies, groups, user.status in ON, keys)

    def _choose_name(self, name: str) -> str | None:
        """Keep the name if it is valid and free. Otherwise derive a unique one, provided that it is a valid key id."""
        try:
            if folded(check_name(name)) not in self._taken:
                return name
            why = "another user of the export has this name, with other capitals"
        except Invalid as error:
            why = str(error)
        if not ID.fullmatch(name):
            self._skip(f"user {name}", why)
            return None
        stem, digest = re.sub("[+@~]", "-", name)[:55], name
        while True:
            digest = _hash(digest)
            if (
                key := folded(new_name := f"{stem}-{digest[:8]}")
            ) not in self._taken and key not in self._exported:
                return new_name

    def _new_rights(self, name: str, policies: list[str], groups: list[str]) -> tuple[list[str], list[str]]:
        """The policies and groups of a renamed user. A policy that depends on the user name is replaced by a copy with
        the old name filled in. A group with such a policy is replaced by its policies."""

        def depends(policy: str) -> bool:
            return depends_on_name(self.policies.get(policy, ""))

        dissolved = [item for item in groups if any(map(depends, self.groups[item]))]
        own = []
        for policy in sorted({*policies, *(item for group in dissolved for item in self.groups[group])}):
            if not depends(policy):
                own.append(policy)
            elif text := for_user(self.policies[policy], name):
                # Only canned names and those with a hash of 8 digits begin like this one.
                copy = f"minio-{policy[:40]}-{self._new_names[name][:40]}-{_hash(f'{policy}/{name}')[:16]}"
                self.policies[copy] = text
                own.append(copy)
        for group in dissolved:
            self.notes.append(
                f"user {name} gets the policies of group {group} itself, as they depend on its name"
            )
        return sorted(own), [item for item in groups if item not in dissolved]

    def _read_service_accounts(self, now: datetime) -> None:
        root = self._root_name()
        parents = {*self._new_names, root}
        for id, account in sorted(self._export.service_accounts.items()):
            expires = account.expiration if account.expiration and account.expiration.year > 1970 else None
            if expires is not None and expires.tzinfo is not None and expires <= now:
                continue
            if account.status not in ON:
                self._skip(f"key {id}", "it is disabled, and Atoll has no disabled keys")
            elif not _is_local(account):
                self._skip(f"key {id}", "it belongs to a user of LDAP or OpenID")
            elif account.parent not in parents:
                self._skip(f"key {id}", f"its user {account.parent} is not imported")
            elif expires is not None and expires.tzinfo is None:
                self._skip(f"key {id}", "its expiry has no time zone")
            elif (key := self._key(id, account, expires)) is not None:
                if account.parent == root:
                    self._add_to_root(key, account.parent)
                else:
                    new_name = self._new_names[account.parent]
                    self.users[new_name].keys.append(
                        key if new_name == account.parent else _with_user_name(key, account.parent)
                    )

    def _add_to_root(self, key: Key, name: str) -> None:
        if re.fullmatch(r"[\w.@+-]+", name):
            key = _with_user_name(key, name)
        elif depends_on_name(key.policy or ""):
            return self._skip(f"key {key.id}", "its policy depends on the name of MinIO's root")
        if ROOT not in self.users:
            self.notes.append(
                f"{name} is taken for MinIO's root: its service accounts become keys of {ROOT}, who may do everything"
                " in the tenant"
            )
            self.policies[ROOT] = rewrite_policy(ALLOW_ALL, lambda _: None)
            self.users[ROOT] = UserSpec([ROOT], [], True, [])
        self.users[ROOT].keys.append(key)

    def _root_name(self) -> str | None:
        """Infer the name of MinIO's root: it is the only local parent of service accounts that is not a user."""
        export = self._export
        parents = {account.parent for account in export.service_accounts.values() if _is_local(account)}
        parents -= {*export.users, *export.of_users, *export.of_sts}
        return parents.pop() if len(parents) == 1 and ROOT not in export.users else None

    def _key(self, id: str, account: ServiceAccount, expires: datetime | None) -> Key | None:
        if not self._is_valid(f"key {id}", lambda: check_given(id, account.secret_key)):
            return None
        embedded, policy = account.session_policy or {}, None
        is_blank = embedded == BLANK and expires is None
        inherits = is_blank or (account.claims or {}).get("sa-policy") == "inherited-policy"
        if embedded.get("Statement") or not inherits:
            if not embedded.get("Statement"):
                self._differs(f"key {id}", "its own policy is empty, so it may do nothing")
            if (policy := self._rewritten(f"key {id}", embedded)) is None:
                return None
        label = "".join(filter(str.isprintable, account.name or account.description))[:MAX_LABEL_LENGTH]
        return Key(id, account.secret_key, label or Key.label, DENY_ALL if policy == "" else policy, expires)

    def _is_valid(self, subject: str, check: Callable[[], object]) -> bool:
        try:
            check()
        except Invalid as error:
            self._skip(subject, str(error))
            return False
        return True


def _with_user_name(key: Key, name: str) -> Key:
    """Fill the user's name in MinIO into the key's policy, as the user has another name in Atoll."""
    if key.policy is None or not depends_on_name(key.policy):
        return key
    return replace(key, policy=for_user(key.policy, name) or DENY_ALL)


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()


def _is_local(account: ServiceAccount) -> bool:
    return (account.claims or {}).keys() <= LOCAL_CLAIMS


def _policy_name(name: str) -> str:
    return f"minio-{name}" if name in CANNED or name.lower() in BUILT_IN else _safe_name(name)


def _safe_name(name: str) -> str:
    """Append a hash to a policy or group name that is invalid in Atoll, or could collide. No client sees these names."""
    plain = re.sub("[^A-Za-z0-9_+=.@:-]+", "-", name).lstrip("+=.@:-")[:100]
    if plain == name and not name.startswith("minio-"):
        return name
    return f"{plain}-{_hash(name)[:8]}".lstrip("-")
