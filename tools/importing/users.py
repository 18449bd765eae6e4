"""Creates the policies, groups, users and access keys of an export of MinIO in one tenant.

The cluster alone holds the state, so a run that was interrupted is finished by the next.

IMPORT-9  A key is given last: when its user is confined, is disabled if it was in MinIO, and has all its policies and
    groups with the imported texts. The key's own policy and expiry are part of the same write.
IMPORT-10  Nothing that exists is changed. A user that exists gets keys only if it is as the import would make it, and
    either has one of its keys from the export, or has no way in at all.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Final, NamedTuple, TypeVar

from peer.accounts.keys import MOST as KEYS_MOST
from peer.accounts.shelf import ATTACHED_MOST
from peer.client import Client, KeyInfo, UserInfo
from peer.client.people import GivenKey
from peer.errors import Conflict, Invalid, NotFound
from tools.importing.minio_accounts import Accounts, Key, Person
from tools.importing.minio_export import Export

EARLY_S: Final = 60
"""A key's lifetime counts from its creation, so it is shortened by more than that request can take."""
PROGRESS_EVERY: Final = 200
NEW, SAME, LEFT = "new", "there already", "not imported"
T = TypeVar("T")


class Outcome(NamedTuple):
    kind: str
    name: str
    state: str


class UserImport:
    """One run. Errors that concern one record are reported; any other ends the run."""

    def __init__(self, client: Client, tenant: str | None, say: Callable[[str], None], *, dry: bool) -> None:
        self.differs = False
        self._client = client
        self._say = say
        self._dry = dry
        self._policies = client.policies(tenant=tenant)
        self._tenant = self._policies[0].tenant  # every tenant has the built-in ones
        self._outcomes: list[Outcome] = []
        self._kept: set[tuple[str, str]] = set()
        self._names: set[str] = set()

    def run(self, export: Export) -> list[Outcome]:
        client, tenant = self._client, self._tenant
        groups = {one.name: sorted(one.policies) for one in client.groups(tenant=tenant)}
        policies = {one.name: one.text for one in self._policies}
        wanted = Accounts(export, datetime.now(UTC), self._left)
        for name, text in wanted.policies.items():
            with self._reported("policy", name):
                self._add(
                    "policy", name, text, policies, partial(client.set_policy, name, text, tenant=tenant)
                )
        for name, its in wanted.groups.items():
            with self._reported("group", name):
                self._need("policy", its)
                self._add("group", name, its, groups, partial(client.set_group, name, its, tenant=tenant))
        for number, (name, person) in enumerate(wanted.users.items(), 1):
            self._take(name, person)
            if number % PROGRESS_EVERY == 0:
                self._say(f"{number:,} of {len(wanted.users):,} users")
        return self._outcomes

    def summary(self) -> str:
        new = Counter(one.kind for one in self._outcomes if one.state == NEW)
        same = sum(one.state == SAME for one in self._outcomes)
        counts = f"users {new['user']}, keys {new['key']}, groups {new['group']}, policies {new['policy']}"
        did = "would import" if self._dry else "imported"
        return f"{did} into tenant {self._tenant}: {counts}" + (f"; {same} there already" if same else "")

    def _left(self, about: str, why: str) -> None:
        self.differs = True
        self._say(f"{about}: not imported: {why}")

    @contextmanager
    def _reported(self, kind: str, name: str) -> Iterator[None]:
        try:
            yield
        except (Conflict, Invalid, NotFound) as error:
            self._left(f"{kind} {name}", str(error))
            self._outcomes.append(Outcome(kind, name, LEFT))

    def _done(self, kind: str, name: str, *, new: bool) -> None:
        self._kept.add((kind, name))
        self._outcomes.append(Outcome(kind, name, NEW if new else SAME))

    def _need(self, kind: str, names: list[str]) -> None:
        if len(names) > ATTACHED_MOST:
            raise Conflict(f"it has more than {ATTACHED_MOST} {'policies' if kind == 'policy' else 'groups'}")
        for name in names:
            if (kind, name) not in self._kept:
                raise Conflict(f"its {kind} {name} is not imported")

    def _add(
        self, kind: str, name: str, wanted: T, present: Mapping[str, T], create: Callable[[], object]
    ) -> None:
        if present.get(name, wanted) != wanted:
            raise Conflict(f"tenant {self._tenant} has another {kind} of this name")
        if name not in present and not self._dry:
            create()
        self._done(kind, name, new=name not in present)

    def _take(self, name: str, person: Person) -> None:
        present: dict[str, KeyInfo] = {}
        with self._reported("user", name):
            self._need("policy", person.policies)
            self._need("group", person.groups)
            if name.casefold() in self._names:
                raise Conflict("another user of the export has this name, with other capitals")
            self._names.add(name.casefold())
            present = self._user(name, person)
        for number, key in enumerate(person.keys):
            with self._reported("key", key.id):
                self._need("user", [name])
                if number >= KEYS_MOST:
                    raise Conflict(f"a user has at most {KEYS_MOST} keys")
                self._key(name, key, present.get(key.id))

    def _user(self, name: str, person: Person) -> dict[str, KeyInfo]:
        """Create the user, or find that an earlier run did. Return the keys that it has."""
        client = self._client
        try:
            found = client.user(name)
        except NotFound:
            found = None
        keys = {} if found is None else {one.access_key: one for one in client.access_keys(user=name)}
        if found is not None:
            self._check_imported(name, person, found, keys)
        if not self._dry:
            user = found or client.create_user(
                name, tenant=self._tenant, policies=person.policies, groups=person.groups, confined=True
            )
            if not person.enabled and user.state != "disabled":
                client.change_user(name, state="disabled")
        self._done("user", name, new=found is None)
        return keys

    def _check_imported(
        self, name: str, person: Person, found: UserInfo, keys: Mapping[str, KeyInfo]
    ) -> None:
        """Raise Conflict unless an earlier run has made this user, and its rights are still the same (IMPORT-10)."""
        is_bare = not (keys or found.password or found.email or found.signed_in)
        states = ("active",) if person.enabled else ("disabled", "active") if is_bare else ("disabled",)
        has = (
            found.name,
            found.tenant,
            found.role,
            found.confined,
            sorted(found.policies),
            sorted(found.groups),
        )
        if (
            has != (name, self._tenant, "user", True, person.policies, person.groups)
            or found.state not in states
            or not (is_bare or any(key.id in keys and self._has_secret(name, key) for key in person.keys))
        ):
            raise Conflict(
                f"a user of this name exists in tenant {found.tenant}, and differs; it stays as it is"
            )

    def _has_secret(self, user: str, key: Key) -> bool:
        return not self._plan(user, key).changed

    def _plan(self, user: str, key: Key) -> GivenKey:
        return self._client.give_access_key(key.id, key.secret, user=user, replace=True, plan=True)

    def _key(self, user: str, key: Key, present: KeyInfo | None) -> None:
        if present is not None:
            limits = present.policy or None, present.grants, present.policies
            if (
                limits != (key.policy, None, ())
                or not _end_alike(key, present)
                or not self._has_secret(user, key)
            ):
                raise Conflict("it exists, and differs; it stays as it is")
        elif self._dry:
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
        self._done("key", key.id, new=present is None)


def _end_alike(key: Key, present: KeyInfo) -> bool:
    if key.expires is None or present.expires is None:
        return key.expires is present.expires
    return 0 <= (key.expires - present.expires).total_seconds() <= 2 * EARLY_S
