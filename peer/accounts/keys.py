"""Access keys: let programs act for a user, at the HTTP API and at S3."""

from __future__ import annotations

import secrets
import string
from collections.abc import Sequence
from typing import Final, NamedTuple

from peer.accounts.fresh import Fresh
from peer.accounts.records import KEY_BYTES, UNLOCK, AccessKey, Grant, key_in
from peer.accounts.sealing import Sealer
from peer.accounts.tables import Page, Tables
from peer.errors import Conflict, Invalid, NotFound
from peer.replication.env import Env

MOST: Final = 100
"""Keys of one user."""
GRANTS_MOST: Final = 50
LABEL_CHARACTERS: Final = 100
SECRET_CHARACTERS: Final = 40
_LETTERS: Final = string.ascii_letters + string.digits


class Issued(NamedTuple):
    """A new access key with its secret, which is shown only once."""

    key: AccessKey
    secret: str


class AccessKeys:
    """The access keys, as one peer sees and changes them."""

    def __init__(self, env: Env, tables: Tables, sealer: Sealer) -> None:
        self._env = env
        self._table = tables.keys
        self._sealer = sealer
        self.fresh = Fresh(env, self._table.get)

    async def create(
        self, user: bytes, label: str = "", until_us: int = 0, grants: Sequence[Grant] | None = None, *,
        unlock: bool | None = None,
    ) -> Issued:  # fmt: skip
        """Create an access key. `until_us`: when it expires, 0: never; `grants`: all that it may do, None: everything
        that the user may do; `unlock`: see `AccessKey.unlock`. Raises Invalid, Conflict (TooManyKeys; expired keys count
        until the sweep removes them), Unavailable."""
        if len(label) > LABEL_CHARACTERS or not (label.isprintable() or not label):
            raise Invalid(
                f"a label has up to {LABEL_CHARACTERS} printable characters", code="InvalidArgument"
            )
        if grants is not None and not 1 <= len(grants) <= GRANTS_MOST:
            raise Invalid(f"a key can have 1 to {GRANTS_MOST} grants", code="InvalidArgument")
        if grants is None and unlock is False:
            raise Invalid("a key without grants may always unlock; give it grants", code="InvalidArgument")
        if grants is not None and unlock and not any(one.write for one in grants):
            raise Invalid(
                "a key unlocks only where it may write; give it a grant to write", code="InvalidArgument"
            )
        if until_us and until_us <= self._env.wall_us():
            raise Invalid(
                "the key would have expired already; give a time in the future", code="InvalidArgument"
            )
        if len(await self.of(user)) >= MOST:
            raise Conflict(
                f"a user has at most {MOST} access keys; revoke one", code="TooManyKeys", status=409
            )
        number = secrets.token_bytes(KEY_BYTES)
        secret = "".join(secrets.choice(_LETTERS) for _ in range(SECRET_CHARACTERS))
        key = AccessKey(
            user, number, self._sealer.seal(secret.encode(), user + number), label, self._env.wall_us(), until_us,
            None if grants is None else tuple(grants), {UNLOCK: True} if unlock and grants else None,
        )  # fmt: skip
        stands = await self._table.change(user + number, lambda now: now or key)
        if stands != key:  # the number is taken, which happens once in 2^32
            return await self.create(user, label, until_us, grants, unlock=unlock)
        return Issued(key, secret)

    async def of(self, user: bytes) -> list[AccessKey]:
        """Up to 2 * MOST access keys of a user, including expired ones that the sweep has not removed yet."""
        return await self._table.all(user, MOST * 2)

    async def get(self, access_key: str) -> AccessKey:
        """Return an access key by its public id, even if it has expired. Raises NotFound."""
        parts = key_in(access_key)
        found = None if parts is None else await self._table.get(b"".join(parts))
        if found is None:
            raise _no_key(access_key)
        return found

    async def page(self, start: bytes = b"", limit: int = 1000) -> Page[AccessKey]:
        """One page of the keys of all users, in the order of the users' ids. It may be short or empty although more
        follow."""
        return await self._table.page(b"", start, limit)

    async def revoke(self, access_key: str) -> None:
        """Delete an access key of any user. A few seconds later no peer accepts it. Raises NotFound."""
        key = await self.get(access_key)
        await self._table.delete(key.user + key.number)
        self.fresh.forget(key.user + key.number)

    def secret_of(self, key: AccessKey) -> str:
        """Return the secret of a key. Raises Corrupt."""
        return self._sealer.open(key.sealed, key.user + key.number).decode()


def _no_key(access_key: str) -> NotFound:
    """The error for an access key that does not exist."""
    return NotFound(
        f"there is no access key {access_key[:80]!r}; `atoll key list` shows yours", code="NoSuchAccessKey"
    )
