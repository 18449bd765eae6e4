"""Signing in and out, and changing the own password: with the old one, or with a code by mail.

A link that an operator has made signs in once without the password. A second factor is still needed.

SIGNIN-1  Without the password, a sender learns nothing about an account. If there is no such account, the same rows are
    read and written, a password is hashed, and the answer is the same.
SIGNIN-2  A session has the generation of the user's record that the password was checked against. So a session that
    begins while the password changes, or the user is disabled, is void (SESSION-1).
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable
from contextlib import nullcontext, suppress
from functools import partial
from typing import Final, TypeVar

from peer.accounts.audit import Audit
from peer.accounts.mail.outbox import Outbox
from peer.accounts.mail.texts import Mails
from peer.accounts.names import folded
from peer.accounts.networks import Origin
from peer.accounts.principal import Principal
from peer.accounts.records import ACTIVE, NEW, Proof, User
from peer.accounts.signin.factors import EMAIL, Factors
from peer.accounts.signin.passwords import MOST_BYTES, check_password
from peer.accounts.signin.proofs import LINK, RESET, Proofs
from peer.accounts.signin.sessions import NewSession, Sessions
from peer.accounts.signin.throttles import SIGNED_IN_S, Throttles, knows, signed_in_us, with_sign_in
from peer.accounts.tenants import Tenants
from peer.accounts.users import Users, need_local
from peer.base.times import SECOND_US
from peer.errors import AtollError, Conflict, Denied, NotFound, invalid_argument

LOGIN_CHARACTERS: Final = 254
UNKNOWN: Final = "(nobody)"
"""Stands in the audit log for a name that no account has. That name may be a password, typed in the wrong field."""
RESET_S: Final = 3600
RESETS_MOST: Final = 5
"""Mails with a code for a new password that an account gets within an hour."""
HANDED_S: Final = 120
LINK_S: Final = 900
"""A link that was not used signs in for this long."""
INVITED_S: Final = 7 * 86_400
ASKED_MOST: Final = 100
"""Requests for a new password that a network may send within an hour."""

T = TypeVar("T")


class SignIn:
    """Signs users in at one peer."""

    def __init__(
        self, tenants: Tenants, users: Users, sessions: Sessions, proofs: Proofs, factors: Factors, throttles: Throttles,
        outbox: Outbox, mails: Mails, audit: Audit,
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

    # --- in and out

    async def login(self, login: str, password: str, origin: Origin) -> NewSession:
        """Check the password, and begin a session. `login`: name or e-mail address. A wrong password counts as a try.
        Once the account is looked up, success or AtollError is audited (`Audit.note`, which limits failures). Raises
        SecondFactorRequired if a code is needed as well (`code` then completes the sign-in), other Denied, Invalid,
        Unavailable."""
        user = await self._users.of_login(_short(login, password))
        return await self._noted("session.begin", user, origin, self._login(login, user, password, origin))

    async def _login(self, login: str, user: User | None, password: str, origin: Origin) -> NewSession:
        """Check the password, and begin a session. `user` is None if `login` names no account. Raises Denied for a
        wrong password, too many tries, or an account that cannot be used; Unavailable.

        Raises SecondFactorRequired if the user has second factors. A user without any is mailed a code, with the same
        error, if all of this holds: many wrong passwords were tried (THROTTLE-3), the network is new to the user, and a
        mail can be sent.
        """
        # The generation is a part of the key, so that a new password resets the tries.
        account = folded(login.strip()) if user is None else user.id + user.generation.to_bytes(8, "big")
        user = await self._prove(account, user, password, origin)
        kinds = user.factors
        if not kinds and user.email and self._outbox.mails and not knows(user, origin.network):
            kinds = (EMAIL,) if await self._throttles.is_pressed(account, origin.network) else ()
        if kinds:
            raise await self._factors.ask(user, kinds, origin)
        return await self._begin(user, origin)

    async def code(self, challenge: str, code: str, origin: Origin) -> NewSession:
        """Complete a sign-in with the code of a second factor, and begin its session. `challenge`: the ticket from
        SecondFactorRequired. Raises Denied, Unavailable."""
        proof, user = await self._factors.waiting(challenge)
        return await self._noted("session.begin", user, origin, self._code(proof, user, code, origin))

    async def _code(self, proof: Proof, user: User, code: str, origin: Origin) -> NewSession:
        """Complete a sign-in with the code of a second factor. Raises Denied, Unavailable."""
        await self._factors.check(proof, user, code, origin)
        await self._check_usable(user)
        return await self._begin(user, origin)

    async def make_link(self, user: User) -> str:
        """Return a ticket that begins one session of this user within LINK_S, without the password (`by_link`). It is
        void once all sessions of the user were ended, as by a new password. Raises Denied if the account cannot be
        used; Unavailable."""
        need_local(user)
        await self._check_usable(user)
        return await self._proofs.begin(user, LINK, LINK_S)

    async def invite(self, user: User, *, mail: bool = False) -> str:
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
        code = await self._proofs.begin(user, RESET, INVITED_S)
        if mail:
            await self._outbox.mail_at_once(user.email, self._mails.invitation(user.name, code, INVITED_S))
        return code

    async def hand_over(self, user: User, challenge: str) -> str:
        """Return a ticket for `by_link` that works only with the verifier whose SHA-256 is `challenge`."""
        await self._check_usable(user)
        return await self._proofs.begin(user, LINK, HANDED_S, about=challenge)

    async def by_link(self, ticket: str, origin: Origin, verifier: str = "") -> NewSession:
        """Begin a session with a ticket from `make_link` or `hand_over`. Raises SecondFactorRequired if the user has
        second factors; that uses the ticket up, too.

        Raises Denied (CodeExpired) if the ticket is too old or was used at any peer (PROOF-1), or if all sessions of
        the user were ended since it was made (USER-2). Also raises other Denied, as for a disabled account, and
        Unavailable.
        """
        proof = await self._proofs.find(LINK, ticket)
        # A verifier fits no plain link either, or anybody could sign a waiting command in to their own account.
        if proof.about != (verifier and hashlib.sha256(verifier.encode(errors="replace")).hexdigest()):
            raise Denied("this code is of another sign-in; begin again", code="CodeExpired")
        user = await self._proofs.owner(proof)
        return await self._noted("session.begin", user, origin, self._by_link(proof, user, origin))

    async def _by_link(self, proof: Proof, user: User, origin: Origin) -> NewSession:
        """Sign in with the proof of a link from `make_link`, and use the proof up. Raises Denied, also to ask for a
        second factor; Unavailable."""
        await self._check_usable(user)
        await self._proofs.use(proof)
        if user.factors:
            raise await self._factors.ask(user, user.factors, origin)
        return await self._begin(user, origin)

    async def admit(self, user: User, origin: Origin) -> NewSession:
        """Begin a session of a user whom a provider has vouched for."""
        await self._check_usable(user)
        return await self._begin(user, origin)

    async def _begin(self, user: User, origin: Origin) -> NewSession:
        """Begin a session, and note in the user's record when and from which network. The note is skipped for a known
        network within SIGNED_IN_S of the last one, and its failure is ignored. Not so with single sign-on, where
        the user's keys may depend on it (PROVIDER-2)."""
        begun = await self._sessions.begin(user, str(origin))
        now_us = begun.session.created_us
        is_due = not knows(user, origin.network) or now_us - signed_in_us(user) > SIGNED_IN_S * SECOND_US
        if user.sso or is_due:
            with nullcontext() if user.sso else suppress(AtollError):  # the next sign-in stores it
                await self._users.change(user.id, lambda now: with_sign_in(now, origin.network, now_us))
        return begun

    async def logout(self, principal: Principal, origin: Origin, *, everywhere: bool = False) -> None:
        """End the session of the request, or with `everywhere` all sessions of its user. With an access key and without
        `everywhere`, nothing ends. It is no error if the session has ended already: the client may repeat a request
        whose answer was lost. Raises Denied for the root key, and for an access key with grants."""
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
        """Change the password of the sender, and notify the user if a mail can be sent. All its other sessions end.
        Raises Denied if `prove_again` refuses the sender or the old password; Invalid, Conflict, Unavailable."""
        check_password(new)
        user = await self.prove_again(principal, old, origin)
        changed = await self._noted("user.password", user, origin, self._users.set_password(user, new))
        if principal.session:
            await self._sessions.keep(user.id, principal.session, changed.generation)
        self._outbox.mail(user.email, self._mails.password_changed(user.name))

    async def prove_again(self, principal: Principal, password: str, origin: Origin) -> User:
        """Return the user who sends a request, if the password is right. It protects what a stolen session must not be
        able to do. Wrong passwords are limited for each network, with a count apart from that of sign-ins. Raises
        Denied, also for the root key and for an access key with grants; Invalid, Unavailable."""
        principal.need_account()
        _short("", password)
        user = await self._users.get(principal.caller.user)
        need_local(user)
        return await self._prove(user.id, user, password, origin, "the password is wrong")

    async def ask_reset(self, login: str, origin: Origin) -> None:
        """Mail a code for a new password, if the account exists, is active and has an address. Nothing is sent without
        a mail server, or after RESETS_MOST such mails within an hour. The answer reveals none of this. Raises Denied
        (TooManyTries), Invalid, Unavailable."""
        await self._throttles.take("reset", origin.network.encode(), ASKED_MOST)
        user = await self._users.of_login(_short(login, ""))
        who, id = (UNKNOWN, b"") if user is None else (user.name, user.id)
        await self._audit.note("user.reset", who, user=id, network=origin.network)
        if user is not None and user.email and user.state == ACTIVE and not user.sso:
            self._outbox.begin("a mail for a new password", partial(self._mail_reset, user))

    async def _mail_reset(self, user: User) -> None:
        """Mail a user the link to set another password. Raises Denied after RESETS_MOST mails within an hour."""
        await self._throttles.take("resets", user.id, RESETS_MOST)
        ticket = await self._proofs.begin(user, RESET, RESET_S)
        self._outbox.mail(user.email, self._mails.reset(user.name, ticket, RESET_S))

    async def reset(self, code: str, password: str, origin: Origin) -> None:
        """Set a new password with a code from a mail, and notify the user if a mail can be sent; all sessions end. The
        code is void once all sessions of the user were ended, as by a new password. Raises Denied, Invalid, Conflict,
        Unavailable."""
        check_password(password)
        proof = await self._proofs.find(RESET, code)
        user = await self._proofs.owner(proof)
        await self._noted("user.password", user, origin, self._users.set_password(user, password))
        if user.password:  # a first password is no change
            self._outbox.mail(user.email, self._mails.password_changed(user.name))

    # --- inside

    async def _prove(
        self, account: bytes, user: User | None, password: str, origin: Origin,
        refusal: str = "name or password is wrong",
    ) -> User:  # fmt: skip
        """Return the user if the password is right and the account can be used. `account` is the key under which tries
        are counted: a wrong password counts, a right one resets this network's tries (THROTTLE-2). Raises Denied, with
        the message `refusal` if the password is wrong or `user` is None; Unavailable."""
        check = partial(self._users.hasher.matches, "" if user is None else user.password, password)
        if not await self._throttles.proves(account, origin.network, check) or user is None:
            raise Denied(refusal, code="InvalidCredentials")
        await self._check_usable(user)
        return user

    async def _check_usable(self, user: User) -> None:
        """Raise Denied unless the user and its tenant are ACTIVE. Call it only after the sender was authenticated,
        because the error reveals the account's state."""
        if user.state == NEW:
            raise Denied(
                "this account is not confirmed yet; enter the code from the mail, or register again to get another one",
                code="NotConfirmed",
            )
        tenant = await self._tenants.fresh.get(user.tenant)
        if user.state != ACTIVE or tenant is None or tenant.state != ACTIVE:
            raise Denied("this account is disabled; ask an operator", code="AccountDisabled")

    async def _noted(self, kind: str, user: User | None, origin: Origin, work: Awaitable[T]) -> T:
        """Wait for `work`, and audit its success or AtollError (`Audit.note`, which limits failures) before the client
        gets an answer. Return its result, or raise its error."""
        who, id = (UNKNOWN, b"") if user is None else (user.name, user.id)
        try:
            done = await work
        except AtollError as error:
            await self._audit.note(kind, who, user=id, network=origin.network, result=error.code)
            raise
        await self._audit.note(kind, who, user=id, network=origin.network)
        return done


def _short(login: str, password: str) -> str:
    """Return `login`. Raises Invalid if it or the password is too long."""
    if len(login) > LOGIN_CHARACTERS or len(password.encode("utf-8", "replace")) > MOST_BYTES:
        raise invalid_argument(
            f"a name has at most {LOGIN_CHARACTERS} characters, a password {MOST_BYTES} bytes"
        )
    return login
