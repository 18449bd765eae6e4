"""How much a link that receives files has taken, and the uploads that are under way.

DROP-3  The files that a link stores are never more than its size, nor than FILES_MOST, whichever peers are asked at once.
    An upload holds room in the link's record before its first byte is read, and is counted there before its head is
    committed. A hold that is not renewed lapses, so a dead peer frees it. A count is given back only if it is certain
    that nothing was stored.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from peer.accounts.links import no_link
from peer.accounts.records import RECEIVE, Link, updated
from peer.accounts.tables import Table
from peer.base.times import SECOND_US
from peer.errors import AtollError, Conflict, Denied, Unavailable
from peer.replication.env import Env

FILES_MOST: Final = 10_000
HOLD_S: Final = 90
RENEWED_S: Final = 20
HOLDS_MOST: Final = 50
"""Uploads to one link at a time. As many finished ones are remembered."""
HELD, COUNTED, STORED = range(3)


class Hold(NamedTuple):
    """One request's upload. `mark` is the same in the requests that send one file again."""

    id: bytes
    mark: bytes
    size: int
    state: int = HELD
    until_us: int = 0


class Intake(NamedTuple):
    """The field RECEIVE of a link. `size` and `files` are what is counted, without the uploads that only hold room."""

    most: int
    size: int = 0
    files: int = 0
    holds: tuple[Hold, ...] = ()

    @classmethod
    def of(cls, link: Link) -> Intake:
        most, size, files, holds = (link.more or {})[RECEIVE][:4]
        return cls(most, size, files, tuple(Hold(*one[: len(Hold._fields)]) for one in holds))

    def noted_in(self, link: Link) -> Link:
        return updated(link, {RECEIVE: (*self[:3], [list(one) for one in self.holds])})

    @property
    def left(self) -> int:
        return self.most - self.size if self.files < FILES_MOST else 0

    def has_stored(self, mark: bytes) -> bool:
        return any(one.mark == mark and one.state == STORED for one in self.holds)

    def taking(self, hold: Hold, now_us: int) -> Intake | AtollError:
        """With `hold` as HELD or COUNTED. It replaces the room that is held for the same file."""
        if self.has_stored(hold.mark) or any(one.id == hold.id and one.state != HELD for one in self.holds):
            return self
        if not self.left or hold.size > self.left:
            room = f"only {self.left:,} more bytes" if self.left else "no more files"
            return Denied(
                f"this link takes {room}; ask its sender for a new one", code="LinkFull", status=413
            )
        done = [one for one in self.holds if one.state != HELD][-HOLDS_MOST:]
        held = [
            one for one in self.holds if one.state == HELD and one.mark != hold.mark and one.until_us > now_us
        ]
        if (
            len(held) >= min(HOLDS_MOST, FILES_MOST - self.files)
            or sum(one.size for one in (*held, hold)) > self.left
        ):
            return Unavailable("other uploads are using this link's room; try again later", code="LinkBusy")
        taken = self._replace(holds=(*done, *held, hold))
        return (
            taken if hold.state == HELD else taken._replace(size=self.size + hold.size, files=self.files + 1)
        )

    def renewing(self, hold: Hold, now_us: int) -> Intake | AtollError:
        """As `taking`, unless a later request for the same file has got the room."""
        if any(one.mark == hold.mark and one.id != hold.id and one.state == HELD for one in self.holds):
            return Conflict("a later request is sending this file")
        return self.taking(hold, now_us)

    def without(self, id: bytes) -> Intake:
        counted = [one.size for one in self.holds if one.id == id and one.state == COUNTED]
        others = tuple(one for one in self.holds if one.id != id)
        return Intake(self.most, self.size - sum(counted), self.files - len(counted), others)

    def storing(self, id: bytes) -> Intake:
        return self._replace(
            holds=tuple(one._replace(state=STORED) if one.id == id else one for one in self.holds)
        )


class Arrived(Exception):
    """An earlier request has stored this file."""


class Room:
    """The room of one upload in its link: `hold`, `renew` while the bytes come, `count`, and then `end`."""

    def __init__(self, env: Env, links: Table[Link], link: Link, size: int, mark: bytes) -> None:
        self._env = env
        self._links = links
        self._row = link.user + link.id
        self._hold = Hold(secrets.token_bytes(8), mark, size)
        self._held_s = env.now()
        self.left = 0
        """What the link still took at the last change."""

    async def hold(self) -> Link:
        """Return the link as it is now. Raises Arrived, Denied (LinkFull), NotFound, Unavailable."""
        return await self._take(HELD)

    async def renew(self) -> None:
        """Raises Conflict if the file is being sent again."""
        if self._env.now() - self._held_s >= RENEWED_S:
            with suppress(Unavailable):  # `count` decides
                await self._take(HELD, renews=True)

    async def count(self) -> Link:
        """As `hold`, but for good."""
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
            raise Arrived
        return link

    async def _change(self, change: Callable[[Intake], Intake | AtollError]) -> Link:
        def judge(now: Link | None) -> Link | AtollError:
            if now is None:
                return no_link()
            intake = change(Intake.of(now))
            return intake if isinstance(intake, AtollError) else intake.noted_in(now)

        link = await self._links.change(self._row, judge)
        assert link is not None
        self.left = Intake.of(link).left
        return link
