"""Signing in and out, and changing one's password: with the old one, or with a code by mail.

A link that an operator has made signs in once without the password. A second factor is still needed.

SIGNIN-1  Without the password, a sender learns nothing about an account. If there is no such account, the same rows are
    read and written, a password is hashed, and the answer is the same.
SIGNIN-2  A session has the generation of the user's record that the password was checked against. So a session that
    begins while the password changes, or the user is disabled, is void (SESSION-1).
SIGNIN-3  A link or invitation ends with the access key that made it. So does a session that began with such a link. Each
    names the key as its `Issuer`, which is checked at every use.
"""

import hashlib
from collections.abc import Awaitable
from contextlib import nullcontext, suppress
from functools import partial
from typing import Final

from atoll.errors import AtollError, Conflict, Denied, NotFound, invalid_argument
from peer.base.times import SECOND_US
from peer.identity.accounts.audit import Audit
from peer.identity.accounts.keys import AccessKeys
from peer.identity.accounts.mail.outbox import Outbox
from peer.identity.accounts.mail.texts import Mails
from peer.identity.accounts.names import folded
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import ACTIVE, MUST_RESET, NEW, Issuer, Proof, User, value_of
from peer.identity.accounts.signin.factors import EMAIL, Factors
from peer.identity.accounts.signin.passwords import MAX_PASSWORD_BYTES, check_password
from peer.identity.accounts.signin.proofs import LINK, RESET, Proofs
from peer.identity.accounts.signin.sessions import NewSession, Sessions
from peer.identity.accounts.signin.throttles import SIGNED_IN_S, Throttles, knows, signed_in_us, with_sign_in
from peer.identity.accounts.tenants import Tenants
from peer.identity.accounts.users import Users, need_local

MAX_LOGIN_LENGTH: Final = 254
UNKNOWN: Final = "(nobody)"
"""Stands in the audit log for a name that no account has. That name may be a password, typed in the wrong field."""
RESET_S: Final = 3600
MAX_RESET_MAILS: Final = 5
"""Mails with a code for a new password that an account gets within an hour."""
HANDOVER_S: Final = 120
LINK_S: Final = 900
"""A link that was not used signs in for this long."""
INVITED_S: Final = 7 * 86_400
MAX_RESET_REQUESTS: Final = 100
"""Requests for a new password that a network may send within an hour."""


class SignIn:
    def __init__(
        self, tenants: Tenants, users: Users, sessions: Sessions, proofs: Proofs, factors: Factors, throttles: Throttles,
        outbox: Outbox, mails: Mails, audit: Audit, keys: AccessKeys,
    ) -> None:  # fmt: skip
        self._tenants = tenants
        self._users = users
        self._sessions = sessions
        self._proofs = proofs
        self._factors = factors
        self._throttles = throttles
        self._outbox = outbox
        self._mails = mails
        self._audit = audit
        self._keys = keys

    # --- in and out

    async def login(self, login: str, password: str, origin: Origin) -> NewSession:
        """Sign in by name or e-mail address, and audit the outcome. After SecondFactorRequired, `code` completes it."""
        user = await self._users.of_login(_check_lengths(login, password))
        return await self._audited("session.begin", user, origin, self._login(login, user, password, origin))

    async def _login(self, login: str, user: User | None, password: str, origin: Origin) -> NewSession:
        """`user` is None if `login` names no account. A user without second factors may be mailed a code (THROTTLE-3)."""
        # The generation is a part of the key, so that a new password resets the tries.
        account = folded(login.strip()) if user is None else user.id + user.generation.to_bytes(8, "big")
        user = await self._authenticate(account, user, password, origin)
        kinds = user.factors
        if not kinds and user.email and self._outbox.can_mail and not knows(user, origin.network):
            kinds = (EMAIL,) if await self._throttles.is_pressed(account, origin.network) else ()
        if kinds:
            raise await self._factors.ask(user, kinds, origin)
        return await self._begin(user, origin)

    async def code(self, challenge: str, code: str, origin: Origin) -> NewSession:
        """Complete a sign-in with a second factor. `challenge`: the ticket from SecondFactorRequired."""
        proof, user = await self._factors.waiting(challenge)
        return await self._audited("session.begin", user, origin, self._code(proof, user, code, origin))

    async def _code(self, proof: Proof, user: User, code: str, origin: Origin) -> NewSession:
        await self._factors.check(proof, user, code, origin)
        await self._check_usable(user)
        return await self._begin(user, origin, await self._checked_issuer(proof))

    async def make_link(self, user: User, issuer: Issuer | None = None) -> str:
        """Return a ticket for `by_link` that signs in once, within LINK_S. Ending all of the user's sessions voids it."""
        need_local(user)
        await self._check_usable(user)
        return await self._proofs.begin(user, LINK, LINK_S, issuer=issuer)

    async def invite(self, user: User, issuer: Issuer | None = None, *, mail: bool = False) -> str:
        """Return a code with which a user chooses a first password within INVITED_S (`reset`). `mail`: also send it."""
        need_local(user)
        await self._check_usable(user)
        if user.password:
            raise Conflict(
                f"{user.name} has a password already; set another one, or make a link that signs in",
                code="HasPassword",
                status=409,
            )
        if mail and not user.email:
            raise Conflict(f"{user.name} has no e-mail address; set one first", code="NotMailed", status=409)
        code = await self._proofs.begin(user, RESET, INVITED_S, issuer=issuer)
        if mail:
            await self._outbox.mail_now(user.email, self._mails.invitation(user.name, code, INVITED_S))
        return code

    async def is_invited(self, user: User) -> bool:
        """Whether a user without a password has a valid code for choosing one."""
        return not user.password and not user.sso and bool(await self._proofs.pending(user, RESET))

    async def withdraw_codes(self, user: User) -> None:
        """Void the user's invitations and codes for a new password."""
        await self._proofs.withdraw(user, RESET)

    async def hand_over(self, user: User, challenge: str) -> str:
        """Return a ticket for `by_link` that works only with the verifier whose SHA-256 is `challenge`."""
        await self._check_usable(user)
        return await self._proofs.begin(user, LINK, HANDOVER_S, about=challenge)

    async def by_link(self, ticket: str, origin: Origin, verifier: str = "") -> NewSession:
        """Sign in with a ticket from `make_link` or `hand_over`. SecondFactorRequired consumes the ticket, too (PROOF-1)."""
        proof = await self._proofs.find(LINK, ticket)
        # A plain link must refuse a verifier, or an attacker could sign a waiting command in to the attacker's account.
        if proof.about != (verifier and hashlib.sha256(verifier.encode(errors="replace")).hexdigest()):
            raise Denied("this code is of another sign-in; begin again", code="CodeExpired")
        user = await self._proofs.owner(proof)
        return await self._audited("session.begin", user, origin, self._by_link(proof, user, origin))

    async def _by_link(self, proof: Proof, user: User, origin: Origin) -> NewSession:
        await self._check_usable(user)
        issuer = await self._checked_issuer(proof)
        await self._proofs.use(proof)
        if user.factors:
            raise await self._factors.ask(user, user.factors, origin, issuer)
        return await self._begin(user, origin, issuer)

    async def admit(self, user: User, origin: Origin) -> NewSession:
        """Begin a session of a user whom a provider has vouched for."""
        await self._check_usable(user)
        return await self._begin(user, origin)

    async def _begin(self, user: User, origin: Origin, issuer: Issuer | None = None) -> NewSession:
        """Begin a session, and record its time and network in the user. That is best effort, except with single
        sign-on, where the user's keys may depend on it (PROVIDER-2)."""
        begun = await self._sessions.begin(user, str(origin), issuer)
        now_us = begun.session.created_us
        is_due = not knows(user, origin.network) or now_us - signed_in_us(user) > SIGNED_IN_S * SECOND_US
        if user.sso or is_due:
            with nullcontext() if user.sso else suppress(AtollError):  # the next sign-in stores it
                await self._users.change(user.id, lambda old: with_sign_in(old, origin.network, now_us))
        return begun

    async def logout(self, principal: Principal, origin: Origin, *, everywhere: bool = False) -> None:
        """End the request's session, if any, or all of its user's. Idempotent, because clients retry."""
        principal.need_account()
        user = await self._users.get(principal.caller.user)
        if everywhere:
            await self._users.sign_out_everywhere(user.id)
        elif principal.session:
            try:
                await self._sessions.end(user.id, principal.session)
            except NotFound:
                return
        await self._audit.note(
            "session.end", user.name, "all" if everywhere else "", user=user.id, network=origin.network
        )

    # --- passwords

    async def set_password(self, principal: Principal, old: str, new: str, origin: Origin) -> None:
        """Change the sender's password, end its other sessions, and notify it by mail."""
        check_password(new)
        user = await self.prove_again(principal, old, origin)
        changed = await self._audited("user.password", user, origin, self._users.set_password(user, new))
        if principal.session:
            await self._sessions.keep(user.id, principal.session, changed.generation)
        self._outbox.mail(user.email, self._mails.password_changed(user.name))

    async def prove_again(self, principal: Principal, password: str, origin: Origin) -> User:
        """Reauthenticate the sender, for what a stolen session must not be able to do. Throttled apart from sign-ins."""
        principal.need_account()
        _check_lengths("", password)
        user = await self._users.get(principal.caller.user)
        need_local(user)
        return await self._authenticate(user.id, user, password, origin, "the password is wrong")

    async def ask_reset(self, login: str, origin: Origin) -> None:
        """Mail a password reset code if the account qualifies. The response does not reveal whether one was sent."""
        await self._throttles.take("reset", origin.network.encode(), MAX_RESET_REQUESTS)
        user = await self._users.of_login(_check_lengths(login, ""))
        who, id = (UNKNOWN, b"") if user is None else (user.name, user.id)
        await self._audit.note("user.reset", who, user=id, network=origin.network)
        if (
            user is not None
            and user.email
            and user.state == ACTIVE
            and not (user.sso or value_of(user, MUST_RESET))
        ):
            self._outbox.begin("a mail for a new password", partial(self._mail_reset, user))

    async def mail_reset_now(self, user: User, issuer: Issuer | None) -> str:
        """Like `ask_reset`, for an operator. Waits for the mail server, and returns the code or raises Conflict."""
        need_local(user)
        if user.state != ACTIVE or not user.email:
            why = "has no e-mail address" if user.state == ACTIVE else "is disabled or not confirmed"
            raise Conflict(f"no mail was sent, because {user.name} {why}", code="NotMailed", status=409)
        code = await self._proofs.begin(user, RESET, RESET_S, issuer=issuer)
        await self._outbox.mail_now(user.email, self._mails.reset(user.name, code, RESET_S))
        return code

    async def _mail_reset(self, user: User) -> None:
        await self._throttles.take("resets", user.id, MAX_RESET_MAILS)
        ticket = await self._proofs.begin(user, RESET, RESET_S)
        self._outbox.mail(user.email, self._mails.reset(user.name, ticket, RESET_S))

    async def reset(self, code: str, password: str, origin: Origin) -> None:
        """Set a password with a mailed code. That ends all sessions, and so voids the code (USER-2)."""
        check_password(password)
        proof = await self._proofs.find(RESET, code)
        await self._checked_issuer(proof)
        user = await self._proofs.owner(proof)
        await self._audited("user.password", user, origin, self._users.set_password(user, password))
        if user.password:  # a first password is no change
            self._outbox.mail(user.email, self._mails.password_changed(user.name))

    # --- helpers

    async def _authenticate(
        self, account: bytes, user: User | None, password: str, origin: Origin,
        refusal: str = "name or password is wrong",
    ) -> User:  # fmt: skip
        """Return the user if the password is right and the account is usable. `account`: the throttle key (THROTTLE-2)."""
        check = partial(self._users.hasher.matches, "" if user is None else user.password, password)
        if not await self._throttles.proves(account, origin.network, check) or user is None:
            raise Denied(refusal, code="InvalidCredentials")
        await self._check_usable(user)
        return user

    async def _checked_issuer(self, proof: Proof) -> Issuer | None:
        issuer = Issuer.of(proof)
        if await self._keys.has_ended(issuer):
            raise Denied(
                "the access key that made this link has ended; ask for another link", code="CodeExpired"
            )
        return issuer

    async def _check_usable(self, user: User) -> None:
        """Call this only after authentication, because the error reveals the account's state."""
        if user.state == NEW:
            raise Denied(
                "this account is not confirmed yet; enter the code from the mail, or register again to get another one",
                code="NotConfirmed",
            )
        tenant = await self._tenants.fresh.get(user.tenant)
        if user.state != ACTIVE or tenant is None or tenant.state != ACTIVE:
            raise Denied("this account is disabled; ask an operator", code="AccountDisabled")

    async def _audited[T](self, kind: str, user: User | None, origin: Origin, work: Awaitable[T]) -> T:
        """Await `work`, and audit its success or AtollError before the client gets a response."""
        who, id = (UNKNOWN, b"") if user is None else (user.name, user.id)
        try:
            result = await work
        except AtollError as error:
            await self._audit.note(kind, who, user=id, network=origin.network, result=error.code)
            raise
        await self._audit.note(kind, who, user=id, network=origin.network)
        return result


def _check_lengths(login: str, password: str) -> str:
    if len(login) > MAX_LOGIN_LENGTH or len(password.encode("utf-8", "replace")) > MAX_PASSWORD_BYTES:
        raise invalid_argument(
            f"a name has at most {MAX_LOGIN_LENGTH} characters, a password {MAX_PASSWORD_BYTES} bytes"
        )
    return login
