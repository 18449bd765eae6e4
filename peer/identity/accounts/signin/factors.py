"""Second factors: a code by mail, from an authenticator app (TOTP, RFC 6238), or by the operators' hook, such as SMS.

A user can have several factors; a code of one of them is enough to sign in. With the first factor, the user gets recovery
codes, each of which works once.

FACTOR-1  Each ticket accepts TRIES codes. Within an hour, a user can try MAX_CODES codes from each network from which
    the user has signed in before, and MAX_CODES from all other networks together. So strangers cannot lock out a user
    who is at a known network.
"""

import hmac
import secrets
from collections.abc import Sequence
from typing import Final, NamedTuple

import pyotp

from atoll.errors import Conflict, Denied, invalid_argument
from peer.base.times import SECOND_US
from peer.identity.accounts.mail.outbox import Outbox
from peer.identity.accounts.mail.texts import Mails
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.records import Issuer, Proof, User
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.signin.proofs import APP, RECOVERY, SETUP, SIGN_IN, Proofs, expired, wrong_code
from peer.identity.accounts.signin.throttles import Throttles, knows
from peer.identity.accounts.users import Users
from peer.replication.env import Env

EMAIL, TOTP, HOOK = "email", "totp", "hook"
KINDS: Final = (EMAIL, TOTP, HOOK)
CODE_S: Final = 300
"""A sign-in waits this long for its code. Sending another code does not extend that."""
SETUP_S: Final = 600
"""A factor that is being switched on waits this long for its code."""
STEP_S: Final = 30
STEPS: Final = (0, -1, 1)
"""Time steps whose codes are accepted, relative to the present one: clocks differ, and typing takes time."""
MAX_CODES: Final = 30
MAX_SENT: Final = 10
"""Codes that are sent within an hour, counted as in FACTOR-1."""
RECOVERY_CODES: Final = 10
RECOVERY_CHARACTERS: Final = 10
_LETTERS: Final = "abcdefghjkmnpqrstuvwxyz23456789"
_UNSENT: Final = (
    "no one-time code can be sent, because the account's address or number is missing, or this server cannot send codes;"
    " enter a recovery code, or ask an operator"
)


class SecondFactorRequired(Denied):
    """The password is right, but a code from one of `factors` is needed too. `challenge` is the pending sign-in's ticket.

    Without `factors`, no code can reach the user, and only a recovery code helps.
    """

    code = "SecondFactorRequired"
    status = 401

    def __init__(self, challenge: str, factors: Sequence[str]) -> None:
        super().__init__(f"a one-time code is needed as well: {' or '.join(factors)}" if factors else _UNSENT)
        self.challenge = challenge
        self.factors = tuple(factors)


class AppSecret(NamedTuple):
    """The secret for an authenticator app, and the URI for its QR code. They cannot be shown again."""

    secret: str
    uri: str


class Factors:
    def __init__(
        self, env: Env, users: Users, proofs: Proofs, sealer: Sealer, throttles: Throttles, outbox: Outbox, mails: Mails
    ) -> None:  # fmt: skip
        self._env = env
        self._users = users
        self._proofs = proofs
        self._sealer = sealer
        self._throttles = throttles
        self._outbox = outbox
        self._mails = mails

    # --- signing in

    async def ask(
        self, user: User, kinds: Sequence[str], origin: Origin, issuer: Issuer | None = None
    ) -> SecondFactorRequired:
        """Start a pending sign-in, and return the error for the client. Sends a code at once unless TOTP is accepted."""
        usable = [kind for kind in kinds if self._reaches(user, kind)]
        sent = () if TOTP in usable else usable
        code = await self._new_code(user, origin) if sent else ""
        ticket = await self._proofs.begin(
            user, SIGN_IN, CODE_S, code=code, about=" ".join(kinds), issuer=issuer
        )
        self._send(user, sent, code, CODE_S)
        return SecondFactorRequired(ticket, usable)

    async def send(self, ticket: str, kind: str, origin: Origin) -> None:
        """Send a new code for a pending sign-in. It replaces the previous one."""
        proof, user = await self.waiting(ticket)
        if kind == TOTP or kind not in proof.about.split():
            raise invalid_argument(f"no one-time code can be sent by {kind[:20]!r} here")
        if not self._reaches(user, kind):
            raise invalid_argument(_UNSENT)
        code = await self._new_code(user, origin)
        await self._proofs.change_code(proof, code)
        self._send(user, [kind], code, (proof.until_us - self._env.wall_us()) / SECOND_US)

    async def waiting(self, ticket: str) -> tuple[Proof, User]:
        """Return a pending sign-in and its user. Raises Denied if it has expired or is void (USER-2)."""
        proof = await self._proofs.find(SIGN_IN, ticket)
        return proof, await self._proofs.owner(proof)

    async def check(self, proof: Proof, user: User, code: str, origin: Origin) -> None:
        """Verify a sent, TOTP or recovery code, and consume the ticket; or raise Denied. Counts as a try (FACTOR-1)."""
        await self._throttles.take("codes", _throttle_key(user, origin), MAX_CODES)
        proof = await self._proofs.count(proof)
        code = _normalized(code)
        if not self._proofs.matches(proof, code):
            await self._use(user, code)
        await self._proofs.use(proof)

    async def _use(self, user: User, code: str) -> None:
        """Consume a recovery or TOTP code. Raises Denied if it is wrong or already used."""
        if len(code) not in (6, RECOVERY_CHARACTERS):
            raise wrong_code(
                f"a code has 6 digits, a recovery code {RECOVERY_CHARACTERS} letters and digits; type all of it"
            )
        if len(code) != 6:
            recovery = await self._proofs.get(user.id, RECOVERY)
            if recovery is None or not user.factors:
                raise wrong_code()
            return await self._proofs.use_code(recovery, code)
        app = await self._proofs.get(user.id, APP) if TOTP in user.factors else None
        step = None if app is None else self._step(app, code)
        if app is None or step is None:
            raise wrong_code()
        return await self._proofs.use_step(app, step)

    def _step(self, proof: Proof, code: str) -> int | None:
        """The time step that a TOTP code matches, or None. Does not check whether the step was already used."""
        totp = pyotp.TOTP(self._sealer.open(proof.sealed, proof.key).decode())
        present = self._env.wall_us() // SECOND_US // STEP_S
        for step in STEPS:
            if code.isascii() and hmac.compare_digest(totp.generate_otp(present + step), code):
                return present + step
        return None

    async def _new_code(self, user: User, origin: Origin) -> str:
        await self._throttles.take("sent", _throttle_key(user, origin), MAX_SENT)
        return f"{secrets.randbelow(1_000_000):06d}"

    def _reaches(self, user: User, kind: str) -> bool:
        """Whether the user can get a code of this kind through this peer."""
        has_channel = {EMAIL: self._outbox.can_mail, HOOK: self._outbox.has_hook}.get(kind, True)
        return has_channel and _has_address(user, kind)

    def _send(self, user: User, kinds: Sequence[str], code: str, life_s: float) -> None:
        if EMAIL in kinds:
            self._outbox.mail(user.email, self._mails.code(code, life_s))
        if HOOK in kinds:
            self._outbox.code(user, code)

    # --- switching on and off; callers check the password first

    async def begin(self, user: User, kind: str, origin: Origin) -> AppSecret | None:
        """Start enabling a factor, which `confirm` completes. Returns the secret for TOTP; otherwise sends a code."""
        self._check_kind(user, kind)
        proof = Proof(
            user.id, SETUP, kind.encode(), until_us=self._env.wall_us() + SETUP_S * SECOND_US, generation=user.generation
        )  # fmt: skip
        if kind != TOTP:
            code = await self._new_code(user, origin)
            await self._proofs.put(self._proofs.with_code(proof, code))
            self._send(user, [kind], code, SETUP_S)
            return None
        secret = pyotp.random_base32()
        await self._proofs.put(proof._replace(sealed=self._sealer.seal(secret.encode(), proof.key)))
        return AppSecret(secret, pyotp.TOTP(secret).provisioning_uri(user.name, issuer_name="Atoll"))

    async def confirm(self, user: User, kind: str, code: str) -> list[str]:
        """Enable a factor if the code is right. A new app replaces the old one. A first factor yields recovery codes."""
        proof = await self._proofs.get(user.id, SETUP, kind.encode()) if kind in KINDS else None
        if proof is None:
            raise expired()
        proof, code = await self._proofs.count(proof), _normalized(code)
        if kind == TOTP:
            step = self._step(proof, code)
            if step is None:
                raise wrong_code()
            app = Proof(user.id, APP, b"", step=step)
            secret = self._sealer.open(proof.sealed, proof.key)
            await self._proofs.put(app._replace(sealed=self._sealer.seal(secret, app.key)))
        elif not self._proofs.matches(proof, code):
            raise wrong_code()
        await self._proofs.use(proof)
        codes = [] if user.factors else await self.new_recovery_codes(user)
        await self._users.change(
            user.id, lambda old: old._replace(factors=tuple(dict.fromkeys((*old.factors, kind))))
        )
        return codes

    async def remove(self, user: User, kind: str) -> None:
        """Disable a factor, if it is enabled. The recovery codes are deleted with the last one."""
        stored = await self._users.change(
            user.id, lambda old: old._replace(factors=tuple(other for other in old.factors if other != kind))
        )
        if kind == TOTP:
            await self._proofs.remove(user.id, APP)
        if not stored.factors:
            await self._proofs.remove(user.id, RECOVERY)

    async def new_recovery_codes(self, user: User) -> list[str]:
        """Replace a user's recovery codes, and return the new ones. They cannot be shown again."""
        codes = [
            "".join(secrets.choice(_LETTERS) for _ in range(RECOVERY_CHARACTERS))
            for _ in range(RECOVERY_CODES)
        ]
        await self._proofs.put(self._proofs.with_code(Proof(user.id, RECOVERY, b""), *codes))
        return [f"{code[:5]}-{code[5:]}" for code in codes]

    def _check_kind(self, user: User, kind: str) -> None:
        if kind not in KINDS:
            raise invalid_argument(f"a second factor is one of {', '.join(KINDS)}")
        if not self._reaches(user, kind):
            raise invalid_argument(
                "codes by mail need an e-mail address, and a mail server in this cluster"
                if kind == EMAIL
                else "these codes need a phone number, and a hook for codes in this cluster"
            )


def check_codes_arrive(old: User, new: User) -> None:
    """Raise Conflict if a change removes the last address at which a user gets the codes for signing in."""
    had = [kind for kind in new.factors if _has_address(old, kind)]
    if had and not any(_has_address(new, kind) for kind in new.factors):
        what = "e-mail address" if EMAIL in had else "phone number"
        raise Conflict(
            f"the codes with which {old.name} signs in go to this {what}, so {old.name} would be locked out;"
            f" give another one, or first switch off the codes (`atoll user set {old.name} --reset-factors`)",
            code="AddressNeeded", status=409,
        )  # fmt: skip


def _has_address(user: User, kind: str) -> bool:
    return bool({EMAIL: user.email, HOOK: user.phone}.get(kind, True))


def _throttle_key(user: User, origin: Origin) -> bytes:
    """The throttle key: one for each of the user's known networks, and one for all others together (FACTOR-1)."""
    return user.id + (origin.network if knows(user, origin.network) else "elsewhere").encode()


def _normalized(code: str) -> str:
    return "".join(code.split()).replace("-", "").lower()[:64]
