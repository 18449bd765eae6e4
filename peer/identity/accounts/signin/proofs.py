"""Stores and verifies one-time codes, TOTP secrets and recovery codes. Each row is a `Proof`.

PROOF-1  A code works once. The register change that removes or marks its row decides, even if several peers get the code
    at the same moment.
PROOF-2  A row holds an HMAC of its code under a key of the cluster. So disks reveal no code, and the possible
    codes of six digits cannot be tried against the HMAC.

A *ticket* names a row for a client. Its 32 letters and digits contain the user's id and random bytes.
"""

import base64
import binascii
import hashlib
import hmac
import secrets
from typing import Final

from atoll.errors import Denied
from peer.base.times import SECOND_US
from peer.identity.accounts.records import ACTIVE, ISSUER, Issuer, Proof, User, updated
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.tables import Tables
from peer.objects.callers import ID_BYTES
from peer.replication.env import Env

SIGN_IN, SETUP, RESET, CONFIRM, LINK = "sign-in", "setup", "reset", "confirm", "link"
"""Kinds that expire: pending sign-in, factor setup, password reset, e-mail confirmation, sign-in link."""
APP, RECOVERY = "app", "recovery"
"""Kinds that stay: the secret shared with an authenticator app, and the recovery codes."""
MARKING: Final = "marking"
"""In `Proof.more` of codes that were restored, or made under a later cluster key: the key of their HMACs, sealed."""
TICKET_BYTES: Final = 20
MAX_PENDING: Final = 1000
TRIES: Final = 5
"""Codes that may be tried for one row."""


class Proofs:
    def __init__(self, env: Env, tables: Tables, sealer: Sealer) -> None:
        self._env = env
        self._table = tables.proofs
        self._users = tables.users
        self._sealer = sealer

    async def begin(
        self,
        user: User,
        kind: str,
        life_s: float,
        *,
        code: str = "",
        about: str = "",
        issuer: Issuer | None = None,
    ) -> str:
        """Store an expiring row, and return its ticket. `code`: what the user must enter besides the ticket, if anything."""
        secret = user.id + secrets.token_bytes(TICKET_BYTES - ID_BYTES)
        proof = Proof(
            user.id, kind, _id(secret), until_us=self._env.wall_us() + int(life_s * SECOND_US),
            generation=user.generation, about=about,
        )  # fmt: skip
        proof = updated(proof, {ISSUER: issuer})
        await self.put(self.with_code(proof, code) if code else proof)
        return base64.b32encode(secret).decode().lower()

    def with_code(self, proof: Proof, *codes: str) -> Proof:
        """Return a copy of the row that accepts only these codes. Nothing is stored."""
        sealer = self._sealer
        if sealer.marking != sealer.first_marking:
            proof = updated(proof, {MARKING: sealer.seal(sealer.marking, proof.key)})
        return proof._replace(marks=tuple(self.mark(proof, code) for code in codes))

    def mark(self, proof: Proof, code: str) -> bytes:
        """Return the HMAC that stands for this code in this row (PROOF-2). Nothing is stored."""
        return self._sealer.mark(code, proof.key, marking_of(proof, self._sealer))

    def matches(self, proof: Proof, code: str) -> bool:
        """Whether this is one of a row's codes. Expiry and tries are not checked (`count`)."""
        candidate = self.mark(proof, code)
        return any(hmac.compare_digest(candidate, mark) for mark in proof.marks)

    async def put(self, proof: Proof) -> None:
        await self._table.change(proof.key, lambda _: proof)

    async def get(self, user: bytes, kind: str, id: bytes = b"") -> Proof | None:
        """Return a row, even if it has expired; None if there is none."""
        return await self._table.get(Proof(user, kind, id).key)

    async def find(self, kind: str, ticket: str) -> Proof:
        """Return the row that a ticket names. Raises Denied if there is none, or it has expired."""
        try:
            secret = base64.b32decode(ticket.strip().upper())
        except binascii.Error, ValueError:
            secret = b""
        proof = await self.get(secret[:ID_BYTES], kind, _id(secret)) if len(secret) == TICKET_BYTES else None
        if proof is None:
            raise _unknown(kind)
        if self._env.wall_us() >= proof.until_us:
            raise expired()
        return proof

    async def owner(self, proof: Proof) -> User:
        """Return the user to whom a row belongs. Raises Denied if the user is gone, or if all its sessions were ended
        since, as by a new password (USER-2). The latter does not void a CONFIRM of a user who is not ACTIVE."""
        user = await self._users.get(proof.user)
        if user is None or (
            user.generation != proof.generation and (proof.kind != CONFIRM or user.state == ACTIVE)
        ):
            raise expired()
        return user

    async def pending(self, user: User, kind: str) -> list[Proof]:
        """Return the user's rows of an expiring kind that are still valid."""
        rows = await self._table.all(Proof(user.id, kind, b"").key, MAX_PENDING)
        now_us = self._env.wall_us()
        return [row for row in rows if now_us < row.until_us and row.generation == user.generation]

    async def withdraw(self, user: User, kind: str) -> None:
        for proof in await self.pending(user, kind):
            await self._table.delete(proof.key)

    async def change_code(self, proof: Proof, code: str) -> None:
        """Replace the stored row's codes by this one. Its tries and its expiry stay."""
        await self._table.change(
            proof.key, lambda current: expired() if current is None else self.with_code(current, code)
        )

    async def count(self, proof: Proof) -> Proof:
        """Count a try before its code is checked, and return the updated row. Raises Denied after TRIES, or once expired."""

        def update(current: Proof | None) -> Proof | Denied:
            if current is None or self._env.wall_us() >= current.until_us:
                return expired()
            if current.tries >= TRIES:
                return Denied("too many wrong codes were entered; begin again", code="CodeExpired")
            return current._replace(tries=current.tries + 1)

        counted = await self._table.change(proof.key, update)
        assert counted is not None
        return counted

    async def use(self, proof: Proof) -> None:
        """Consume a row. Raises Denied if it is already gone (PROOF-1)."""
        await self._table.change(proof.key, lambda current: expired() if current is None else None)

    async def use_code(self, proof: Proof, code: str) -> None:
        """Remove one of a row's several codes. Raises Denied if the row does not accept it, or no longer does (PROOF-1)."""
        mark = self.mark(proof, code)

        def update(current: Proof | None) -> Proof | Denied:
            if current is None or mark not in current.marks:
                return wrong_code("this recovery code is wrong, or was used before; try another one")
            return current._replace(marks=tuple(other for other in current.marks if other != mark))

        await self._table.change(proof.key, update)

    async def use_step(self, proof: Proof, step: int) -> None:
        """Consume a TOTP time step. Raises Denied if it or a later one was already used (PROOF-1)."""

        def update(current: Proof | None) -> Proof | Denied:
            if current is None or current.step >= step:
                return wrong_code("this code was used already; wait until the app shows the next one")
            return current._replace(step=step)

        await self._table.change(proof.key, update)

    async def remove(self, user: bytes, kind: str, id: bytes = b"") -> None:
        """Delete a row. Unlike `use`, it is no error if there is none."""
        await self._table.delete(Proof(user, kind, id).key)


def marking_of(proof: Proof, sealer: Sealer) -> bytes:
    """The key of a row's HMACs."""
    sealed = (proof.more or {}).get(MARKING)
    return sealer.first_marking if sealed is None else sealer.open(sealed, proof.key)


def expired() -> Denied:
    return Denied("this code is too old, or was used already; begin again", code="CodeExpired")


def wrong_code(message: str = "this code is wrong; type the newest one") -> Denied:
    return Denied(message, code="InvalidCode")


def _unknown(kind: str) -> Denied:
    """People may miscopy a ticket from a mail, so the error says so. A SIGN_IN ticket is kept by the page, never typed."""
    if kind == SIGN_IN:
        return expired()
    return Denied(
        "there is no such code: copy all of it from the newest mail, or ask for another one if it was used already",
        code="CodeExpired",
    )


def _id(secret: bytes) -> bytes:
    return hashlib.sha256(secret).digest()[:16]
