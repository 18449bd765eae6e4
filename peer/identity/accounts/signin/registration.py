"""Accounts that people make for themselves, if the operators allow it. Each gets a tenant of its own.

OFF       only operators make accounts
CONFIRM   anybody may make one, and has to confirm its e-mail address with a code that is mailed there
OPEN      anybody may make one and use it at once, to try Atoll out. If only some domains are allowed, the address has
          to be confirmed first; a peer that cannot send mails then refuses registrations

REGISTER-1  A registration does not reveal whether an address has an account. It is answered before the address is looked
    up, and a mail goes to the address in either case: with a code, or with the note that there is an account. An address
    belongs to an account only once it is confirmed, so nobody can block the address of somebody else. Therefore such
    accounts have no address where no mails can be sent.
"""

from functools import partial
from typing import Final

from atoll.errors import Conflict, Denied, Invalid, NotFound, invalid_argument
from peer.identity.accounts.audit import Audit
from peer.identity.accounts.mail.outbox import Outbox
from peer.identity.accounts.mail.texts import Mails
from peer.identity.accounts.names import ascii_domain, check_email, deliverable
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.records import ACTIVE, DISABLED, NEW, UNCONFIRMED, User, updated
from peer.identity.accounts.signin.passwords import check_password
from peer.identity.accounts.signin.proofs import CONFIRM as CONFIRMATION
from peer.identity.accounts.signin.proofs import Proofs, expired
from peer.identity.accounts.signin.throttles import Throttles
from peer.identity.accounts.users import NEW_FOR_S, SLACK_S, NewUser, Users

OFF, CONFIRM, OPEN = "off", "confirm", "open"
MAX_PER_ADDRESS: Final = 5
"""Mails about registrations that an address gets within an hour."""
MAX_PER_NETWORK: Final = 50
"""Mails about registrations that a network may cause within an hour."""


class Registration:
    """`mode`: OFF, CONFIRM or OPEN. `domains`: the allowed e-mail domains; empty for all."""

    def __init__(
        self, users: Users, proofs: Proofs, throttles: Throttles, outbox: Outbox, mails: Mails, audit: Audit, mode: str,
        domains: tuple[str, ...],
    ) -> None:  # fmt: skip
        self._users = users
        self._proofs = proofs
        self._throttles = throttles
        self._outbox = outbox
        self._mails = mails
        self._audit = audit
        self._lacks_mails = mode != OFF and bool(domains) and not outbox.can_mail
        self.mode = OFF if self._lacks_mails else mode
        self.domains = {domain.lower() for domain in domains}
        self._ascii_domains = set(map(ascii_domain, domains))

    async def register(
        self, name: str, email: str, password: str, origin: Origin, operation: bytes = b""
    ) -> User:
        """Create an account, which gets its address only by `confirm`. A NEW user cannot sign in before that.
        `operation`: a random request id, which makes retries idempotent."""
        if self.mode == OFF:
            why = ", because no mail server can confirm your address" if self._lacks_mails else ""
            raise Denied(f"only operators can make accounts here{why}; ask one", code="RegistrationClosed")
        new = NewUser(
            name.strip(), self._check_email(email), password=check_password(password), operation=operation
        )
        must_confirm = self.mode == CONFIRM or bool(self.domains)
        user = await (self._begin(new, origin) if must_confirm else self._open(new, origin))
        await self._audit.note("user.register", user.name, user=user.id, network=origin.network)
        return user

    async def _open(self, new: NewUser, origin: Origin) -> User:
        """Create an active account, and ask to confirm its address. Without a mail server the address is dropped."""
        email = new.email if self._outbox.can_mail else ""
        user = await self._users.create(new._replace(email="", fields={UNCONFIRMED: email}))
        if email:
            self._outbox.begin("a mail for a registration", partial(self._mail_from, origin, user, new.email))
        return user

    async def ask_email(self, user: User, email: str, origin: Origin) -> None:
        """Mail a code to a user's new address; the old one stays until `confirm`. Over the mail limits, nothing is sent."""
        email = self._check_email(email)
        if not email or not self._outbox.can_mail:
            raise invalid_argument(
                "give an e-mail address"
                if self._outbox.can_mail
                else "this cluster has no mail server; ask an operator"
            )
        await self._users.change(user.id, lambda current: updated(current, {UNCONFIRMED: email}))
        self._outbox.begin("a mail for an address", partial(self._mail_from, origin, user, email))

    async def _mail_from(self, origin: Origin, user: User, email: str) -> None:
        """Like `_mail`, throttled by the sender's network."""
        await self._throttles.take("register", origin.network.encode(), MAX_PER_NETWORK)
        await self._mail(user, email)

    async def _begin(self, new: NewUser, origin: Origin) -> User:
        """Create a NEW account, and ask to confirm its address. If one has this name and password already, ask again."""
        await self._throttles.take("register", origin.network.encode(), MAX_PER_NETWORK)
        try:
            user = await self._users.create(new._replace(email=""), activate=False)
        except Conflict:
            existing = await self._users.of_login(new.name)
            if (
                existing is None
                or existing.state != NEW
                or not await self._users.hasher.matches(existing.password, new.password)
            ):
                raise
            if self._users.confirmable_s(existing) <= 0:
                raise Conflict(
                    f"the account {existing.name!r} was not confirmed in time; choose another name, or register again in "
                    f"{SLACK_S // 60} minutes",
                    code="NameTaken",
                    status=409,
                ) from None
            user = existing  # the password is right: the same person asks for another mail
        self._outbox.begin("a mail for a registration", partial(self._mail, user, new.email))
        return user

    async def _mail(self, user: User, email: str) -> None:
        """Mail a confirmation code, or a notice if the address already has an account (REGISTER-1)."""
        await self._throttles.take("registered", deliverable(email).casefold().encode(), MAX_PER_ADDRESS)
        owner = await self._users.of_login(email)
        if owner is not None and owner.state != NEW:
            return self._outbox.mail(email, self._mails.known(owner.name))
        ticket = await self._proofs.begin(user, CONFIRMATION, NEW_FOR_S, about=email)
        return self._outbox.mail(
            email, self._mails.confirm(user.name, ticket, self._users.confirmable_s(user))
        )

    async def confirm(self, code: str, origin: Origin) -> User:
        """Set the address that a mailed code confirms, and activate a NEW user. A DISABLED user is not changed. Ending
        all sessions of an ACTIVE user voids the code, because a thief of the old password may have asked for it."""
        proof = await self._proofs.find(CONFIRMATION, code)
        user = await self._proofs.owner(proof)
        if user.state != DISABLED:
            try:
                user = await self._users.set_email(user, proof.about)
                user = await self._users.activate(user.id)
            except NotFound:
                raise expired() from None
        if user.state == ACTIVE:
            await self._proofs.remove(user.id, CONFIRMATION, proof.id)
        await self._audit.note("user.confirm", user.name, user=user.id, network=origin.network)
        return user

    def _check_email(self, email: str) -> str:
        email = check_email(email)
        if not email and (self.domains or self.mode == CONFIRM):
            raise invalid_argument("an account here needs an e-mail address")
        mailbox, _, domain = email.rpartition("@")
        # Mail servers pass ann%other.example@DOMAIN and other.example!ann@DOMAIN on to the other domain.
        if self.domains and (ascii_domain(domain) not in self._ascii_domains or set(mailbox) & set("%!")):
            known = ", ".join(sorted(self.domains))
            raise Invalid(f"an account here needs an e-mail address at {known}", code="DomainNotAllowed")
        return email
