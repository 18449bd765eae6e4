"""Creates the policies, groups, users and access keys of an export of MinIO in one tenant.

The cluster alone holds the state, so a run that was interrupted is finished by the next.

IMPORT-9  A key is created last: once its user is confined, is disabled if it was in MinIO, and has all its policies and
    groups with the imported texts. The key's own policy and expiry are part of the same write.
IMPORT-10  Nothing that exists is changed. A user that exists gets keys only if it is as the import would make it, and
    either has one of its keys from the export, or has no credentials at all.
"""

import shlex
from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Final, NamedTuple

from atoll.client import Client, KeyInfo, UserInfo
from atoll.client.methods.people import GivenKey
from atoll.errors import Conflict, Invalid, NotFound
from peer.identity.accounts.keys import MAX_USER_KEYS
from peer.identity.accounts.named_records import MAX_ATTACHED
from tools.importing.minio_accounts import ON, Accounts, Key, UserSpec
from tools.importing.minio_export import Export

EXPIRY_MARGIN_S: Final = 60
"""A key's lifetime starts at its creation, so it is shortened by more than that request can take."""
PROGRESS_EVERY: Final = 200
NEW, SAME, DIFFERS, SKIPPED = "new", "there already", "differs", "not imported"
PLURAL: Final = {"policy": "policies", "group": "groups"}


class AccountResult(NamedTuple):
    kind: str
    name: str
    state: str


class _Differs(Exception):
    """The record exists in the cluster and stays in force, but differs from the export."""


class UserImport:
    """One run. Errors that concern one record are reported; any other ends the run."""

    def __init__(self, client: Client, tenant: str | None, say: Callable[[str], None], *, dry: bool) -> None:
        self.differs = False
        self._client = client
        self._say = say
        self._dry = dry
        try:
            self._policies = client.policies(tenant=tenant)
        except NotFound as error:
            raise NotFound(str(error).removeprefix("policies: "), code=error.code) from None
        self._tenant = self._policies[0].tenant  # every tenant has the built-in ones
        self._states: dict[tuple[str, str], str] = {}
        self._names: set[str] = set()

    def run(self, export: Export) -> list[AccountResult]:
        client, tenant = self._client, self._tenant
        groups = {info.name: sorted(info.policies) for info in client.groups(tenant=tenant)}
        policies = {info.name: info.text for info in self._policies}
        wanted = Accounts(export, datetime.now(UTC), self._report)
        for line in wanted.notes:
            self._say(line)
        within = ("--tenant", tenant)
        for name, text in wanted.policies.items():
            with self._reporting("policy", name):
                if policies.get(name, text) != text:
                    raise _Differs(
                        f"it has another text here: see {_command('policy', 'show', name, *within)}"
                    )
                self._add("policy", name, policies, partial(client.set_policy, name, text, tenant=tenant))
        for name, attached in wanted.groups.items():
            with self._reporting("group", name):
                if groups.get(name, attached) != attached:
                    raise _Differs(_mismatch("policy", attached, groups[name], "group", "set", name, *within))
                self._require("policy", attached, exists=name in groups)
                self._add("group", name, groups, partial(client.set_group, name, attached, tenant=tenant))
        for number, (name, spec) in enumerate(wanted.users.items(), 1):
            self._import_user(name, spec, export)
            if number % PROGRESS_EVERY == 0:
                self._say(f"{number:,} of {len(wanted.users):,} users")
        return [AccountResult(*subject, state) for subject, state in self._states.items()]

    def summary(self) -> str:
        new = Counter(kind for (kind, _), state in self._states.items() if state == NEW)
        states = Counter(self._states.values())
        counts = f"users {new['user']}, keys {new['key']}, groups {new['group']}, policies {new['policy']}"
        did = "would import" if self._dry else "imported"
        others = (f"; {states[SAME]} there already" if states[SAME] else "") + (
            f"; {states[DIFFERS]} here with differences, and not changed" if states[DIFFERS] else ""
        )
        return f"{did} into tenant {self._tenant}: {counts}{others}"

    def _report(self, subject: str, what: str) -> None:
        self.differs = True
        self._say(f"{subject}: {what}")

    @contextmanager
    def _reporting(self, kind: str, name: str) -> Iterator[None]:
        try:
            yield
        except (_Differs, Conflict, Invalid, NotFound) as error:
            state = self._states[kind, name] = DIFFERS if isinstance(error, _Differs) else SKIPPED
            self._report(f"{kind} {name}", f"{state}: {error}")

    def _done(self, kind: str, name: str, *, new: bool) -> None:
        self._states[kind, name] = NEW if new else SAME

    def _require(self, kind: str, names: list[str], *, exists: bool) -> None:
        """Raise unless all these dependencies match the export. `exists`: the record that needs them is in the cluster."""
        if len(names) > MAX_ATTACHED:
            raise Conflict(f"it has more than {MAX_ATTACHED} {PLURAL[kind]}")
        for name in names:
            if (state := self._states.get((kind, name), SKIPPED)) not in (NEW, SAME):
                why = f"its {kind} {name} {DIFFERS if state == DIFFERS else 'is not imported'}"
                raise _Differs(f"{why}, so it keeps the rights that it has here") if exists else Conflict(why)

    def _add(self, kind: str, name: str, present: Container[str], create: Callable[[], object]) -> None:
        if name not in present and not self._dry:
            create()
        self._done(kind, name, new=name not in present)

    def _import_user(self, name: str, spec: UserSpec, export: Export) -> None:
        present: dict[str, KeyInfo] = {}
        with self._reporting("user", name):
            if name.casefold() in self._names:
                raise Conflict("another user of the export has this name, with other capitals")
            self._names.add(name.casefold())
            try:
                existing = self._client.user(name)
            except NotFound:
                existing = None
            if existing is not None:
                keys = {info.access_key: info for info in self._client.access_keys(user=name)}
                present = keys if (existing.name, existing.tenant) == (name, self._tenant) else {}
                self._check_imported(name, spec, existing, present)
            self._create_user(name, spec, existing)
        for number, key in enumerate(spec.keys):
            with self._reporting("key", key.id):
                if key.id in present:
                    self._check_key(name, key, present[key.id])
                self._require("user", [name], exists=key.id in present)
                if number >= MAX_USER_KEYS:
                    raise Conflict(f"a user has at most {MAX_USER_KEYS} keys")
                if key.id not in present:
                    self._create_key(name, key)
                self._done("key", key.id, new=key.id not in present)
        for id in sorted(present.keys() - {key.id for key in spec.keys}):
            if id in export.service_accounts and export.service_accounts[id].status not in ON:
                with self._reporting("key", id):
                    raise _Differs(
                        f"it is disabled in the export, and exists here: {_command('key', 'revoke', id)}"
                    )

    def _create_user(self, name: str, spec: UserSpec, existing: UserInfo | None) -> None:
        """Create the user, or finish what an earlier run began."""
        self._require("policy", spec.policies, exists=existing is not None)
        self._require("group", spec.groups, exists=existing is not None)
        if not self._dry:
            user = existing or self._client.create_user(
                name, tenant=self._tenant, policies=spec.policies, groups=spec.groups, confined=True
            )
            if not spec.enabled and user.state != "disabled":
                self._client.change_user(name, state="disabled")
        self._done("user", name, new=existing is None)

    def _check_imported(
        self, name: str, spec: UserSpec, existing: UserInfo, keys: Mapping[str, KeyInfo]
    ) -> None:
        """Raise unless an earlier run has made this user, and its rights are still the same (IMPORT-10)."""
        is_bare = not (keys or existing.password or existing.email or existing.signed_in)
        known = [key for key in spec.keys if key.id in keys]
        differences = list(_differences(spec, existing, is_bare=is_bare))
        if (existing.name, existing.tenant) != (name, self._tenant) or not (
            known or (is_bare and not differences)
        ):
            raise Conflict(
                f"tenant {existing.tenant} has a user {existing.name} with none of its keys, who stays as it is. All tenants"
                " share the names of users: delete that user and import again, or create one with another name and the"
                " same policies, and give it the keys (`atoll key create KEY --user NAME --secret-file FILE`)"
            )
        if known and not any(self._has_secret(name, key) for key in known):
            differences.append("none of its keys has the export's secret")
        if differences:
            raise _Differs("; ".join(differences))

    def _has_secret(self, user: str, key: Key) -> bool:
        return not self._plan(user, key).changed

    def _plan(self, user: str, key: Key) -> GivenKey:
        return self._client.give_access_key(key.id, key.secret, user=user, replace=True, plan=True)

    def _check_key(self, user: str, key: Key, present: KeyInfo) -> None:
        differences = []
        if (present.policy or None, present.grants, present.policies) != (key.policy, None, ()):
            differences.append("other limits")
        if not _same_expiry(key, present):
            differences.append("another expiry")
        if not self._has_secret(user, key):
            differences.append("another secret")
        if differences:
            raise _Differs(f"it has {' and '.join(differences)} here; `atoll apply` can change a given key")

    def _create_key(self, user: str, key: Key) -> None:
        if self._dry:
            with suppress(NotFound):  # the id is free, and only the user is missing
                self._plan(user, key)
        else:
            lifetime_s = None
            if key.expires is not None:
                now = self._plan(user, key).key.created  # by the cluster's clock
                if (lifetime_s := (key.expires - now).total_seconds() - EXPIRY_MARGIN_S) < 1:
                    raise Conflict("it expires within a minute")
            self._client.give_access_key(
                key.id, key.secret, user=user, label=key.label, lifetime_s=lifetime_s, policy=key.policy
            )


def _differences(spec: UserSpec, existing: UserInfo, *, is_bare: bool) -> Iterator[str]:
    """Yield each difference between an existing user and the export, with the command that would fix it."""
    name = existing.name
    state, verb = ("active", "enable") if spec.enabled else ("disabled", "disable")
    if existing.state != state and not (is_bare and existing.state == "active"):
        yield f"it is {state} in the export, and {existing.state} here: {_command('user', verb, name)}"
    if existing.role != "user":
        yield f"it has the role {existing.role} here: {_command('user', 'set', name, '--role', 'user')}"
    if not existing.confined:
        yield f"it is not confined here: {_command('user', 'set', name, '--confined')}"
    for kind, exported, actual in (
        ("policy", spec.policies, existing.policies),
        ("group", spec.groups, existing.groups),
    ):
        if exported != sorted(actual):
            yield _mismatch(kind, exported, sorted(actual), "user", "set", name)


def _mismatch(kind: str, exported: list[str], actual: list[str], *command: str) -> str:
    options = [word for name in exported or [""] for word in (f"--{kind}", name)]
    return (
        f"its {PLURAL[kind]} are {', '.join(exported) or 'none'} in the export, and {', '.join(actual) or 'none'} here:"
        f" {_command(*command, *options)}"
    )


def _command(*words: str) -> str:
    return f"`atoll {shlex.join(words)}`"


def _same_expiry(key: Key, present: KeyInfo) -> bool:
    if key.expires is None or present.expires is None:
        return key.expires is present.expires
    return 0 <= (key.expires - present.expires).total_seconds() <= 2 * EXPIRY_MARGIN_S
