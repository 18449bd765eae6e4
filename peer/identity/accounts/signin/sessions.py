"""Sign-in sessions. A token consists of the user's id and random bytes (`tokens`).

SESSION-1  A session is invalid if it was ended, was idle for `idle_s`, or is older than `lifetime_s`. It is also invalid
    if the user's generation has changed since the password was checked (USER-2).
"""

import secrets
from typing import Final, NamedTuple

from atoll.errors import AtollError, NotFound
from peer.base.times import SECOND_US
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.records import ISSUER, TOKEN_BYTES, Issuer, Session, User, updated
from peer.identity.accounts.sealing import url_text
from peer.identity.accounts.tables import Tables, in_batches
from peer.identity.accounts.tokens import secret_row_key
from peer.objects.callers import ID_BYTES
from peer.replication.env import Env

TOUCH_INTERVAL_S: Final = 600.0
MAX_SESSIONS: Final = 200
"""Per user; the least recently used are evicted. Only one sign-in in 16 checks this, so there may be a few more."""


class NewSession(NamedTuple):
    """A new session and its token, which cannot be shown again."""

    session: Session
    token: str
    user_name: str = ""


class Sessions:
    def __init__(self, env: Env, tables: Tables, *, idle_s: float, lifetime_s: float) -> None:
        self._env = env
        self._table = tables.sessions
        self._idle_us = int(idle_s * SECOND_US)
        self.lifetime_s = lifetime_s
        self._lifetime_us = int(lifetime_s * SECOND_US)
        self.fresh = RecordCache(env, self._table.get)
        self._touching: set[bytes] = set()

    async def begin(self, user: User, client: str = "", issuer: Issuer | None = None) -> NewSession:
        """`user` must be the record that the password was checked against. `client`: User-Agent and network, for display."""
        secret = user.id + secrets.token_bytes(TOKEN_BYTES)
        now_us = self._env.wall_us()
        key = secret_row_key(secret)
        session = Session(
            user.id, key[ID_BYTES:], user.generation, now_us, now_us + self._lifetime_us, now_us, client[:300]
        )
        session = updated(session, {ISSUER: issuer})
        if not self._env.rng.getrandbits(4):
            await self._evict_oldest(user.id)
        await self._table.change(key, lambda _: session)
        return NewSession(session, url_text(secret), user.name)

    async def _evict_oldest(self, user: bytes) -> None:
        stored = await self.of(user)
        for old in sorted(stored, key=lambda other: other.used_us)[: max(0, len(stored) + 1 - MAX_SESSIONS)]:
            await self._table.delete(old.user + old.id)

    async def of(self, user: bytes) -> list[Session]:
        """A user's sessions, invalid ones included."""
        return await self._table.all(user, 2 * MAX_SESSIONS)

    async def end(self, user: bytes, session: bytes) -> None:
        """Other peers may accept the session for a few more seconds (FRESH-1). Raises NotFound."""
        if await self._table.get(user + session) is None:
            self.fresh.forget(user + session)
            raise NotFound("there is no such session; it may have ended already", code="NoSuchSession")
        await self._table.delete(user + session)
        self.fresh.forget(user + session)

    async def end_others(self, user: bytes, session: bytes) -> None:
        rows = [other.user + other.id for other in await self.of(user) if other.id != session]
        await in_batches(self._table.delete, rows)
        for row in rows:
            self.fresh.forget(row)

    async def keep(self, user: bytes, session: bytes, generation: int) -> None:
        """Let one session survive the change that raised its user's generation. An invalid one stays invalid."""

        def update(current: Session | None) -> Session | None:
            if current is None or current.generation != generation - 1:
                return current
            return current._replace(generation=generation)

        await self._table.change(user + session, update)
        self.fresh.forget(user + session)

    def is_invalid(self, session: Session, user: User) -> bool:
        """See SESSION-1."""
        return session.generation != user.generation or self.is_expired(session)

    def is_expired(self, session: Session, now_us: int | None = None) -> bool:
        now_us = self._env.wall_us() if now_us is None else now_us
        return now_us >= min(session.until_us, session.used_us + self._idle_us)

    def touch(self, session: Session) -> None:
        """Update the session's last use in the background, unless it was updated recently."""
        now_us = self._env.wall_us()
        every_us = min(int(TOUCH_INTERVAL_S * SECOND_US), self._idle_us // 10)
        if now_us - session.used_us >= every_us and session.id not in self._touching:
            self._touching.add(session.id)
            self._env.spawn(self._store_last_use(session, now_us), "session use")

    async def _store_last_use(self, session: Session, now_us: int) -> None:
        def update(current: Session | None) -> Session | None:
            return None if current is None else current._replace(used_us=max(current.used_us, now_us))

        key = session.user + session.id
        try:
            await self._table.change(key, update)
            self.fresh.forget(key)
        except AtollError:
            pass  # a later request stores it
        finally:
            self._touching.discard(session.id)
