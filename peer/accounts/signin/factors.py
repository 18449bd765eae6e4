"""Second factors: a code by mail, from an authenticator app (TOTP, RFC 6238), or by the operators' hook, such as SMS.

A user can have several factors; a code of one of them is enough to sign in. With the first factor, the user gets recovery
codes, each of which works once.

FACTOR-1  Each ticket accepts TRIES codes. Within an hour, a user can try CODES_MOST codes from each network from which
    the user has signed in before, and CODES_MOST from all other networks together. So strangers cannot lock out a user
    who is at a known network.
"""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Sequence
from typing import Final, NamedTuple

import pyotp

from peer.accounts.mail.outbox import Outbox
from peer.accounts.mail.texts import Mails
from peer.accounts.networks import Origin
from peer.accounts.records import Proof, User
from peer.accounts.sealing import Sealer
from peer.accounts.signin.proofs import APP, RECOVERY, SETUP, SIGN_IN, Proofs, expired, wrong_code
from peer.accounts.signin.throttles import Throttles, knows
from peer.accounts.users import Users
from peer.base.times import SECOND_US
from peer.errors import Denied, invalid_argument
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
CODES_MOST: Final = 30
SENT_MOST: Final = 10
"""Codes that are sent within an hour, counted as in FACTOR-1."""
RECOVERY_CODES: Final = 10
RECOVERY_CHARACTERS: Final = 10
_LETTERS: Final = "abcdefghjkmnpqrstuvwxyz23456789"


class SecondFactorRequired(Denied):
    """The password is right, but a code is needed as well. `challenge` is the ticket of the sign-in, which waits for a
    code of one of the kinds in `factors`."""

    code = "SecondFactorRequired"
    status = 401

    def __init__(self, challenge: str, factors: Sequence[str]) -> None:
        """Make the error, with a message that names the accepted kinds of factors."""
        super().__init__(f"a code is needed as well: {' or '.join(factors)}")
        self.challenge = challenge
        self.factors = tuple(factors)


class AppSecret(NamedTuple):
    """The secret for an authenticator app, and the URI for its QR code. They cannot be shown again."""

    secret: str
    uri: str


class Factors:
    """The second factors, as one peer checks and changes them."""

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

    async def ask(self, user: User, kinds: Sequence[str], origin: Origin) -> SecondFactorRequired:
        """Make a sign-in wait for a code of one of these kinds, and return the error that tells the client. Unless TOTP
        is among `kinds`, send a code at once (`_send`). Raises Denied if too many codes were sent (SENT_MOST);
        Unavailable."""
        sent = () if TOTP in kinds else kinds
        code = await self._new_code(user, origin) if sent else ""
        ticket = await self._proofs.begin(user, SIGN_IN, CODE_S, code=code, about=" ".join(kinds))
        self._send(user, sent, code, CODE_S)
        return SecondFactorRequired(ticket, kinds)

    async def send(self, ticket: str, kind: str, origin: Origin) -> None:
        """Send a new code by `kind` for the waiting sign-in of this ticket. It replaces the code sent before. Raises
        Invalid for TOTP, and for a kind that the sign-in does not accept; Denied, Unavailable."""
        proof, user = await self.waiting(ticket)
        if kind == TOTP or kind not in proof.about.split():
            raise invalid_argument(f"no code can be sent by {kind[:20]!r} here")
        code = await self._new_code(user, origin)
        await self._proofs.change_code(proof, code)
        self._send(user, [kind], code, (proof.until_us - self._env.wall_us()) / SECOND_US)

    async def waiting(self, ticket: str) -> tuple[Proof, User]:
        """Return a sign-in that waits for a code, and its user. Raises Denied, also if the user's sessions were all
        ended since, as by a new password (USER-2); Unavailable."""
        proof = await self._proofs.find(SIGN_IN, ticket)
        return proof, await self._proofs.owner(proof)

    async def check(self, proof: Proof, user: User, code: str, origin: Origin) -> None:
        """Accept a code for a sign-in that waits. It may be the code that was sent, one of an app, or a recovery code.
        Each call counts as a try (FACTOR-1); a right code uses up the ticket. Raises Denied if the code is wrong, the
        ticket has expired, or there were too many tries; Unavailable."""
        await self._throttles.take("codes", _throttled(user, origin), CODES_MOST)
        proof = await self._proofs.count(proof)
        code = _plain(code)
        if not self._proofs.matches(proof, code):
            await self._use(user, code)
        await self._proofs.use(proof)

    async def _use(self, user: User, code: str) -> None:
        """Use up a recovery code, or a code of an app, so that it does not work again. Raises Denied if it is wrong or
        was used before."""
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
        """Return the time step to which a code of an app belongs, by the secret sealed in `proof`; None if it matches
        none of STEPS around the present one. It is not checked whether the step was used."""
        totp = pyotp.TOTP(self._sealer.open(proof.sealed, proof.key).decode())
        present = self._env.wall_us() // SECOND_US // STEP_S
        for step in STEPS:
            if code.isascii() and hmac.compare_digest(totp.generate_otp(present + step), code):
                return present + step
        return None

    async def _new_code(self, user: User, origin: Origin) -> str:
        """Count one sent code against SENT_MOST, and return six random digits. Raises Denied above that limit."""
        await self._throttles.take("sent", _throttled(user, origin), SENT_MOST)
        return f"{secrets.randbelow(1_000_000):06d}"

    def _send(self, user: User, kinds: Sequence[str], code: str, life_s: float) -> None:
        """Queue a code for sending in each way that `kinds` names, EMAIL or HOOK. A way that this peer lacks is skipped
        without an error. The mail says that the code is valid for `life_s`."""
        if EMAIL in kinds:
            self._outbox.mail(user.email, self._mails.code(code, life_s))
        if HOOK in kinds:
            self._outbox.code(user, code)

    # --- switching on and off; callers check the password first

    async def begin(self, user: User, kind: str, origin: Origin) -> AppSecret | None:
        """Begin to switch a factor on; `confirm` completes it. For an app, return its secret. For any other kind, send
        a code and return None. Raises Invalid, Denied, Unavailable."""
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
        """Switch a factor on, with a code that proves that it works. Return recovery codes if it is the user's first
        factor, otherwise []. A new app replaces the user's former one. Each call counts as a try of the setup
        (`Proofs.count`). Raises Denied, Unavailable."""
        proof = await self._proofs.get(user.id, SETUP, kind.encode()) if kind in KINDS else None
        if proof is None:
            raise expired()
        proof, code = await self._proofs.count(proof), _plain(code)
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
            user.id, lambda now: now._replace(factors=tuple(dict.fromkeys((*now.factors, kind))))
        )
        return codes

    async def remove(self, user: User, kind: str) -> None:
        """Switch a factor off. The recovery codes are deleted with the last one. It is no error if the factor is not
        on."""
        stands = await self._users.change(
            user.id, lambda now: now._replace(factors=tuple(one for one in now.factors if one != kind))
        )
        if kind == TOTP:
            await self._proofs.remove(user.id, APP)
        if not stands.factors:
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
        """Raise Invalid if this is no kind of factor, or if this peer cannot send its codes to the user."""
        wrong = {
            EMAIL: ""
            if user.email and self._outbox.mails
            else "codes by mail need an e-mail address, and a mail server in this cluster",
            TOTP: "",
            HOOK: ""
            if user.phone and self._outbox.hooks
            else "these codes need a phone number, and a hook for codes in this cluster",
        }.get(kind, f"a second factor is one of {', '.join(KINDS)}")
        if wrong:
            raise invalid_argument(wrong)


def _throttled(user: User, origin: Origin) -> bytes:
    """The subject for which codes are counted: the user with the network if the user has signed in from there before,
    else the user with all other networks together (FACTOR-1)."""
    return user.id + (origin.network if knows(user, origin.network) else "elsewhere").encode()


def _plain(code: str) -> str:
    """A code without the blanks and hyphens that people type, in lower case and cut to 64 characters."""
    return "".join(code.split()).replace("-", "").lower()[:64]
