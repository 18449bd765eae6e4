"""Creates the policies, groups, users and access keys of an export of MinIO in one tenant.

The cluster alone holds the state, so a run that was interrupted is finished by the next.

IMPORT-9  A key is given last: when its user is confined, is disabled if it was in MinIO, and has all its policies and
    groups with the imported texts. The key's own policy and expiry are part of the same write.
IMPORT-10  Nothing that exists is changed. A user that exists gets keys only if it is as the import would make it, and
    either has one of its keys from the export, or has no way in at all.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Final, NamedTuple

from peer.accounts.keys import MOST as KEYS_MOST
from peer.accounts.shelf import MAX_ATTACHED
from peer.client import Client, KeyInfo, UserInfo
from peer.client.methods.people import GivenKey
from peer.errors import Conflict, Invalid, NotFound
from tools.importing.minio_accounts import ON, Accounts, Key, Person
from tools.importing.minio_export import Export

EARLY_S: Final = 60
"""A key's lifetime counts from its creation, so it is shortened by more than that request can take."""
PROGRESS_EVERY: Final = 200
NEW, SAME, DIFFERS, LEFT = "new", "there already", "differs", "not imported"
PLURAL: Final = {"policy": "policies", "group": "groups"}


class AccountResult(NamedTuple):
    kind: str
    name: str
    state: str


class _Differs(Exception):
    """A record is here, and stays in force, but is not as the export has it."""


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
        groups = {one.name: sorted(one.policies) for one in client.groups(tenant=tenant)}
        policies = {one.name: one.text for one in self._policies}
        wanted = Accounts(export, datetime.now(UTC), self._tell)
        for line in wanted.notes:
            self._say(line)
        within = ("--tenant", tenant)
        for name, text in wanted.policies.items():
            with self._reported("policy", name):
                if policies.get(name, text) != text:
                    raise _Differs(
                        f"it has another text here: see {_command('policy', 'show', name, *within)}"
                    )
                self._add("policy", name, policies, partial(client.set_policy, name, text, tenant=tenant))
        for name, its in wanted.groups.items():
            with self._reported("group", name):
                if groups.get(name, its) != its:
                    raise _Differs(_unlike("policy", its, groups[name], "group", "set", name, *within))
                self._need("policy", its, exists=name in groups)
                self._add("group", name, groups, partial(client.set_group, name, its, tenant=tenant))
        for number, (name, person) in enumerate(wanted.users.items(), 1):
            self._take(name, person, export)
            if number % PROGRESS_EVERY == 0:
                self._say(f"{number:,} of {len(wanted.users):,} users")
        return [AccountResult(*about, state) for about, state in self._states.items()]

    def summary(self) -> str:
        new = Counter(kind for (kind, _), state in self._states.items() if state == NEW)
        states = Counter(self._states.values())
        counts = f"users {new['user']}, keys {new['key']}, groups {new['group']}, policies {new['policy']}"
        did = "would import" if self._dry else "imported"
        others = (f"; {states[SAME]} there already" if states[SAME] else "") + (
            f"; {states[DIFFERS]} here with differences, and not changed" if states[DIFFERS] else ""
        )
        return f"{did} into tenant {self._tenant}: {counts}{others}"

    def _tell(self, about: str, what: str) -> None:
        self.differs = True
        self._say(f"{about}: {what}")

    @contextmanager
    def _reported(self, kind: str, name: str) -> Iterator[None]:
        try:
            yield
        except (_Differs, Conflict, Invalid, NotFound) as error:
            state = self._states[kind, name] = DIFFERS if isinstance(error, _Differs) else LEFT
            self._tell(f"{kind} {name}", f"{state}: {error}")

    def _done(self, kind: str, name: str, *, new: bool) -> None:
        self._states[kind, name] = NEW if new else SAME

    def _need(self, kind: str, names: list[str], *, exists: bool) -> None:
        """Raise unless all these are as the export has them. `exists`: whether their holder is here already."""
        if len(names) > MAX_ATTACHED:
            raise Conflict(f"it has more than {MAX_ATTACHED} {PLURAL[kind]}")
        for name in names:
            if (state := self._states.get((kind, name), LEFT)) not in (NEW, SAME):
                why = f"its {kind} {name} {DIFFERS if state == DIFFERS else 'is not imported'}"
                raise _Differs(f"{why}, so it keeps the rights that it has here") if exists else Conflict(why)

    def _add(self, kind: str, name: str, present: Container[str], create: Callable[[], object]) -> None:
        if name not in present and not self._dry:
            create()
        self._done(kind, name, new=name not in present)

    def _take(self, name: str, person: Person, export: Export) -> None:
        present: dict[str, KeyInfo] = {}
        with self._reported("user", name):
            if name.casefold() in self._names:
                raise Conflict("another user of the export has this name, with other capitals")
            self._names.add(name.casefold())
            try:
                found = self._client.user(name)
            except NotFound:
                found = None
            if found is not None:
                keys = {one.access_key: one for one in self._client.access_keys(user=name)}
                present = keys if (found.name, found.tenant) == (name, self._tenant) else {}
                self._check_imported(name, person, found, present)
            self._user(name, person, found)
        for number, key in enumerate(person.keys):
            with self._reported("key", key.id):
                if key.id in present:
                    self._check_key(name, key, present[key.id])
                self._need("user", [name], exists=key.id in present)
                if number >= KEYS_MOST:
                    raise Conflict(f"a user has at most {KEYS_MOST} keys")
                if key.id not in present:
                    self._give(name, key)
                self._done("key", key.id, new=key.id not in present)
        for id in sorted(present.keys() - {key.id for key in person.keys}):
            if id in export.service_accounts and export.service_accounts[id].status not in ON:
                with self._reported("key", id):
                    raise _Differs(
                        f"it is disabled in the export, and exists here: {_command('key', 'revoke', id)}"
                    )

    def _user(self, name: str, person: Person, found: UserInfo | None) -> None:
        """Create the user, or finish what an earlier run began."""
        self._need("policy", person.policies, exists=found is not None)
        self._need("group", person.groups, exists=found is not None)
        if not self._dry:
            user = found or self._client.create_user(
                name, tenant=self._tenant, policies=person.policies, groups=person.groups, confined=True
            )
            if not person.enabled and user.state != "disabled":
                self._client.change_user(name, state="disabled")
        self._done("user", name, new=found is None)

    def _check_imported(
        self, name: str, person: Person, found: UserInfo, keys: Mapping[str, KeyInfo]
    ) -> None:
        """Raise unless an earlier run has made this user, and its rights are still the same (IMPORT-10)."""
        is_bare = not (keys or found.password or found.email or found.signed_in)
        known = [key for key in person.keys if key.id in keys]
        unlike = list(_differences(person, found, is_bare=is_bare))
        if (found.name, found.tenant) != (name, self._tenant) or not (known or (is_bare and not unlike)):
            raise Conflict(
                f"tenant {found.tenant} has a user {found.name} with none of its keys, who stays as it is. All tenants"
                " share the names of users: delete that user and import again, or create one with another name and the"
                " same policies, and give it the keys (`atoll key create KEY --user NAME --secret-file FILE`)"
            )
        if known and not any(self._has_secret(name, key) for key in known):
            unlike.append("none of its keys has the export's secret")
        if unlike:
            raise _Differs("; ".join(unlike))

    def _has_secret(self, user: str, key: Key) -> bool:
        return not self._plan(user, key).changed

    def _plan(self, user: str, key: Key) -> GivenKey:
        return self._client.give_access_key(key.id, key.secret, user=user, replace=True, plan=True)

    def _check_key(self, user: str, key: Key, present: KeyInfo) -> None:
        unlike = []
        if (present.policy or None, present.grants, present.policies) != (key.policy, None, ()):
            unlike.append("other limits")
        if not _end_alike(key, present):
            unlike.append("another expiry")
        if not self._has_secret(user, key):
            unlike.append("another secret")
        if unlike:
            raise _Differs(f"it has {' and '.join(unlike)} here; `atoll apply` can change a given key")

    def _give(self, user: str, key: Key) -> None:
        if self._dry:
            with suppress(NotFound):  # the id is free, and only the user is missing
                self._plan(user, key)
        else:
            lifetime_s = None
            if key.expires is not None:
                now = self._plan(user, key).key.created  # by the cluster's clock
                if (lifetime_s := (key.expires - now).total_seconds() - EARLY_S) < 1:
                    raise Conflict("it expires within a minute")
            self._client.give_access_key(
                key.id, key.secret, user=user, label=key.label, lifetime_s=lifetime_s, policy=key.policy
            )


def _differences(person: Person, found: UserInfo, *, is_bare: bool) -> Iterator[str]:
    """How a user here is unlike the export's, each with the command that would make it alike."""
    name = found.name
    state, verb = ("active", "enable") if person.enabled else ("disabled", "disable")
    if found.state != state and not (is_bare and found.state == "active"):
        yield f"it is {state} in the export, and {found.state} here: {_command('user', verb, name)}"
    if found.role != "user":
        yield f"it has the role {found.role} here: {_command('user', 'set', name, '--role', 'user')}"
    if not found.confined:
        yield f"it is not confined here: {_command('user', 'set', name, '--confined')}"
    for kind, there, here in (
        ("policy", person.policies, found.policies),
        ("group", person.groups, found.groups),
    ):
        if there != sorted(here):
            yield _unlike(kind, there, sorted(here), "user", "set", name)


def _unlike(kind: str, there: list[str], here: list[str], *command: str) -> str:
    options = [word for one in there or [""] for word in (f"--{kind}", one)]
    return (
        f"its {PLURAL[kind]} are {', '.join(there) or 'none'} in the export, and {', '.join(here) or 'none'} here:"
        f" {_command(*command, *options)}"
    )


def _command(*words: str) -> str:
    return f"`atoll {shlex.join(words)}`"


def _end_alike(key: Key, present: KeyInfo) -> bool:
    if key.expires is None or present.expires is None:
        return key.expires is present.expires
    return 0 <= (key.expires - present.expires).total_seconds() <= 2 * EARLY_S
