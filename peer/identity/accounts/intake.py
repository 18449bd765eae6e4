"""Enforces the limits of an upload link: counts received files, and reserves space for uploads in progress.

DROP-3  The files that a link stores are never more than its size, nor than MAX_FILES, whichever peers are asked at once.
    An upload holds room in the link's record before its first byte is read, and is counted there before its head is
    committed. A hold that is not renewed lapses, so a dead peer frees it. A count is given back only if it is certain
    that nothing was stored.
"""

import secrets
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from atoll.errors import AtollError, Conflict, Denied, Unavailable
from peer.base.times import SECOND_US
from peer.identity.accounts.links import no_link
from peer.identity.accounts.records import RECEIVE, Link, updated
from peer.identity.accounts.tables import Table
from peer.replication.env import Env

MAX_FILES: Final = 10_000
HOLD_S: Final = 90
RENEW_AFTER_S: Final = 20
MAX_HOLDS: Final = 50
"""Uploads to one link at a time. As many finished ones are remembered."""
HELD, COUNTED, STORED = range(3)


class Hold(NamedTuple):
    """One upload's reservation. Retries of the same file have the same `mark`."""

    id: bytes
    mark: bytes
    size: int
    state: int = HELD
    until_us: int = 0


class Intake(NamedTuple):
    """A link's RECEIVE field. `most` is its byte limit. `size` and `files` exclude uploads that are only HELD."""

    most: int
    size: int = 0
    files: int = 0
    holds: tuple[Hold, ...] = ()

    @classmethod
    def of(cls, link: Link) -> Intake:
        most, size, files, holds = (link.more or {})[RECEIVE][:4]
        return cls(most, size, files, tuple(Hold(*h[: len(Hold._fields)]) for h in holds))

    def noted_in(self, link: Link) -> Link:
        return updated(link, {RECEIVE: (*self[:3], [list(h) for h in self.holds])})

    @property
    def left(self) -> int:
        return self.most - self.size if self.files < MAX_FILES else 0

    def has_stored(self, mark: bytes) -> bool:
        return any(h.mark == mark and h.state == STORED for h in self.holds)

    def taking(self, hold: Hold, now_us: int) -> Intake | AtollError:
        """Add `hold` as HELD or COUNTED, replacing any reservation for the same file."""
        if self.has_stored(hold.mark) or any(h.id == hold.id and h.state != HELD for h in self.holds):
            return self
        if not self.left or hold.size > self.left:
            room = f"only {self.left:,} more bytes" if self.left else "no more files"
            return Denied(
                f"this link takes {room}; ask its sender for a new one", code="LinkFull", status=413
            )
        done = [h for h in self.holds if h.state != HELD][-MAX_HOLDS:]
        held = [h for h in self.holds if h.state == HELD and h.mark != hold.mark and h.until_us > now_us]
        if (
            len(held) >= min(MAX_HOLDS, MAX_FILES - self.files)
            or sum(h.size for h in (*held, hold)) > self.left
        ):
            return Unavailable("other uploads are using this link's room; try again later", code="LinkBusy")
        taken = self._replace(holds=(*done, *held, hold))
        return (
            taken if hold.state == HELD else taken._replace(size=self.size + hold.size, files=self.files + 1)
        )

    def renewing(self, hold: Hold, now_us: int) -> Intake | AtollError:
        """Like `taking`, unless a later request for the same file has taken over the reservation."""
        if any(h.mark == hold.mark and h.id != hold.id and h.state == HELD for h in self.holds):
            return Conflict("a later request is sending this file")
        return self.taking(hold, now_us)

    def without(self, id: bytes) -> Intake:
        counted = [h.size for h in self.holds if h.id == id and h.state == COUNTED]
        others = tuple(h for h in self.holds if h.id != id)
        return Intake(self.most, self.size - sum(counted), self.files - len(counted), others)

    def storing(self, id: bytes) -> Intake:
        return self._replace(holds=tuple(h._replace(state=STORED) if h.id == id else h for h in self.holds))


class AlreadyStored(Exception):
    """An earlier request has stored this file."""


class Reservation:
    """One upload's space in its link. Call `hold`, `renew` while the bytes arrive, `count`, and then `end`."""

    def __init__(self, env: Env, links: Table[Link], link: Link, size: int, mark: bytes) -> None:
        self._env = env
        self._links = links
        self._row = link.user + link.id
        self._hold = Hold(secrets.token_bytes(8), mark, size)
        self._held_s = env.now()
        self.left = 0
        """Bytes that the link had left at the last change."""

    async def hold(self) -> Link:
        """Return the link as it is now. Raises Arrived, Denied (LinkFull), NotFound, Unavailable."""
        return await self._take(HELD)

    async def renew(self) -> None:
        """Raises Conflict if the file is being sent again."""
        if self._env.now() - self._held_s >= RENEW_AFTER_S:
            with suppress(Unavailable):  # `count` decides
                await self._take(HELD, renews=True)

    async def count(self) -> Link:
        """Like `hold`, but permanent."""
        return await self._take(COUNTED)

    async def end(self, *, stored: bool) -> None:
        """Note that the file is stored, or that it certainly is not. Raises nothing: a hold lapses, and a count stays."""
        id = self._hold.id
        with suppress(AtollError):
            await self._change(lambda intake: intake.storing(id) if stored else intake.without(id))

    async def _take(self, state: int, *, renews: bool = False) -> Link:
        self._held_s, now_us = self._env.now(), self._env.wall_us()
        take = Intake.renewing if renews else Intake.taking
        hold = self._hold._replace(state=state, until_us=now_us + HOLD_S * SECOND_US)
        link = await self._change(lambda intake: take(intake, hold, now_us))
        if Intake.of(link).has_stored(hold.mark):
            raise AlreadyStored
        return link

    async def _change(self, change: Callable[[Intake], Intake | AtollError]) -> Link:
        def update(current: Link | None) -> Link | AtollError:
            if current is None:
                return no_link()
            intake = change(Intake.of(current))
            return intake if isinstance(intake, AtollError) else intake.noted_in(current)

        link = await self._links.change(self._row, update)
        assert link is not None
        self.left = Intake.of(link).left
        return link
