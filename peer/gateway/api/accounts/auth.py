"""/v1/auth: registration, signing in and out, sessions, second factors."""

from collections.abc import Awaitable
from typing import Annotated, Final

from aiohttp import web
from msgspec import UNSET, Struct, UnsetType

from atoll.errors import NotFound
from peer.base.shapes import Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import operation_of
from peer.gateway.api.declare import JSON, OPERATION, Answer, Reply, as_json, route
from peer.identity.access.actions import Action
from peer.identity.access.vocabulary import CHANGE_PASSWORD
from peer.identity.accounts import records
from peer.identity.accounts.records import ACTIVE, DISABLED, NEW
from peer.identity.accounts.schema import Factors, NewPassword
from peer.identity.accounts.signin.factors import EMAIL, HOOK, KINDS, SecondFactorRequired
from peer.identity.accounts.signin.proofs import RECOVERY
from peer.identity.accounts.signin.sessions import NewSession

Password = Annotated[str, about(maxLength=1024)]
Account = Annotated[str, about("A user name or an e-mail address.", maxLength=254)]
Kind = Annotated[
    str,
    about(
        "How the user gets codes: by mail, from an authenticator app, or through the operators' hook, which may send"
        " an SMS.",
        enum=KINDS,
    ),
]


class Confirmation(Struct):
    code: str
    """The one-time code from the mail. Once it is accepted, the e-mail address belongs to the account."""


class Registration(Struct, kw_only=True):
    user: str
    """The user name."""
    email: str = ""
    password: NewPassword


class Registered(Struct):
    user: str
    state: Annotated[str, about(enum=[NEW, ACTIVE, DISABLED])]


class Login(Struct):
    user: Account
    password: Password


class LinkToUse(Struct):
    link: str
    """The part of the sign-in link that follows `#/~in/`."""
    verifier: str = ""
    """The verifier, if `link` is a one-time code that a command got from single sign-on (beginSso)."""


class Token(Struct):
    """A new session."""

    token: str
    """The session's token, to be sent as `Authorization: Bearer TOKEN`. No later answer contains it."""
    expires: Time


class Challenge(Struct):
    code: Annotated[str, about(const=SecondFactorRequired.code)]
    message: str
    retry: bool
    request_id: str
    challenge: str
    """Identifies the sign-in that waits for a one-time code."""
    factors: list[str]
    """The kinds of second factors that are accepted. A one-time code was sent already, unless the user has an authenticator
    app (totp). Kinds by which no code can reach the user are left out. If none is left, only a recovery code works."""


class CodeNeeded(Struct):
    error: Challenge


class CodeToSend(Struct):
    send: Annotated[str, about(enum=[EMAIL, HOOK])]
    challenge: str


class CodeEntered(Struct):
    challenge: str
    code: str
    """A one-time code of a second factor, or a recovery code."""


class Reset(Struct):
    code: str
    password: NewPassword


class ResetWanted(Struct):
    user: Account


class PasswordChange(Struct):
    old: Password
    new: NewPassword


class EmailChange(Struct):
    email: str
    password: Password
    """The current password."""


class FactorToBegin(Struct):
    kind: Annotated[str, about(enum=[*KINDS, RECOVERY])]
    """The kind of second factor. `recovery` replaces the recovery codes with new ones at once."""
    password: Password


class FactorBegun(Struct):
    """What the user needs to set up a second factor. No later answer contains it."""

    secret: str | UnsetType = UNSET
    uri: str | UnsetType = UNSET
    """The URI for a QR code, which an authenticator app scans."""
    qr: list[Annotated[str, about(pattern="^[01]+$")]] | UnsetType = UNSET
    """The QR code of `uri`, as one string for each row, in which 1 is black."""
    recovery_codes: list[str] | UnsetType = UNSET


class FactorToConfirm(Struct):
    kind: Kind
    code: str


class FactorConfirmed(Struct):
    """The second factor is switched on."""

    recovery_codes: list[str]
    """With the first factor only: recovery codes for when the factor is lost. Each works once. No later answer contains
    them."""


class FactorToRemove(Struct):
    kind: Kind
    password: Password


class Me(Struct):
    """The sender of a request: the root key, an access key, or a user who has signed in."""

    name: str
    operator: bool
    looks: bool
    """Whether the sender may see the state of the cluster, as operators and viewers may."""
    tenant: str
    access_key: str | None
    """The access key that was used."""
    session: str | None
    """The id of the session that was used."""
    email: str | None
    phone: str | None
    sso: bool
    """Whether the user signs in through a provider, and so has no password."""
    factors: Factors
    limited: bool | UnsetType = UNSET
    """Present, and true, if policies limit the sender."""
    unconfirmed_email: str | UnsetType = UNSET
    """An address that the user has given, and has yet to confirm."""


class Session(Struct):
    id: str
    current: bool
    """Whether this request was sent with the session."""
    client: str
    """The program and the network from which the session was started."""
    created: Time
    used: Time
    expires: Time


class Sessions(Struct):
    """The sessions of a user. The root key has none."""

    sessions: list[Session]


_SIGNED_IN: Final = [
    Answer(200),
    Answer(
        401, "The credentials are right, but a one-time code is needed as well.", media={JSON: CodeNeeded}
    ),
]
_RACED: Final = (409, "The password was changed by another request at the same time.")


@route(
    "POST /v1/auth/register", "sign_in", Action.Anybody, headers=[OPERATION],
    answers=[
        Answer(200, "The e-mail address is confirmed."),
        Answer(
            201, "The account was created. In the state `new` it waits for the mailed one-time code. The answer does not"
            " reveal whether somebody has the address already.",
        ),
    ],
    errors=[
        (403, "RegistrationClosed: only operators create accounts here. CodeExpired: the one-time code is no longer valid."),
        (409, "NameTaken: the user name is in use. EmailTaken, on confirmation: another account has the address by now."),
        429,
    ],
)  # fmt: skip
async def register(call: Call, body: Confirmation | Registration) -> Reply[Registered]:
    """Register an account with a tenant of its own, if `--registration` allows that, or confirm an e-mail address."""
    registration = call.context.accounts.registration
    if isinstance(body, Confirmation):
        user = await registration.confirm(body.code, call.origin)
        return Reply(Registered(user.name, user.state))
    operation = operation_of(call.request.headers)
    user = await registration.register(body.user, body.email, body.password, call.origin, operation)
    return Reply(Registered(user.name, user.state), 201)


@route(
    "POST /v1/auth/login", "sign_in", Action.Anybody, answers=_SIGNED_IN, secret=True,
    errors=[
        (403, "InvalidCredentials: name or password is wrong. NotConfirmed, AccountDisabled: the account cannot be used."),
        429,
    ],
)  # fmt: skip
async def login(call: Call, body: Login) -> Token | web.Response:
    """Sign in with a password.

    A wrong password and an unknown account get the same answer.
    """
    # After many wrong passwords, even a user without a second factor may need a code (THROTTLE-3).
    return await _sign_in(call, call.context.accounts.signin.login(body.user, body.password, call.origin))


@route(
    "POST /v1/auth/link", "sign_in", Action.Anybody, answers=_SIGNED_IN, secret=True,
    errors=[(403, "CodeExpired: the link was used already, or is too old. AccountDisabled."), 429],
)  # fmt: skip
async def use_link(call: Call, body: LinkToUse) -> Token | web.Response:
    """Sign in with a link that an operator has made (makeLink). The link works once, at any peer."""
    return await _sign_in(call, call.context.accounts.signin.by_link(body.link, call.origin, body.verifier))


async def _sign_in(call: Call, signing_in: Awaitable[NewSession]) -> Token | web.Response:
    try:
        return _token(call, await signing_in)
    except SecondFactorRequired as error:
        call.error = error
        challenge = Challenge(
            error.code, str(error), error.retry, call.id, error.challenge, list(error.factors)
        )
        return as_json(CodeNeeded(challenge), error.status, {"WWW-Authenticate": 'Bearer realm="atoll"'})


def _token(call: Call, new_session: NewSession) -> Token:
    call.signed_in = new_session.user_name
    return Token(new_session.token, iso_time(new_session.session.until_us))


@route(
    "POST /v1/auth/code", "sign_in", Action.Anybody, secret=True,
    answers=[Answer(200), Answer(204, "A one-time code is on its way. Earlier codes are no longer valid.")],
    errors=[(403, "InvalidCode: the one-time code is wrong. CodeExpired: the sign-in is no longer waiting."), 429],
)  # fmt: skip
async def enter_code(call: Call, body: CodeToSend | CodeEntered) -> Token | None:
    """Complete a sign-in that waits for a one-time code, or have such a code sent."""
    accounts = call.context.accounts
    if isinstance(body, CodeToSend):
        await accounts.factors.send(body.challenge, body.send, call.origin)
        return None
    return _token(call, await accounts.signin.code(body.challenge, body.code, call.origin))


@route(
    "POST /v1/auth/reset",
    "sign_in",
    Action.Anybody,
    errors=[(403, "CodeExpired: the one-time code is no longer valid."), _RACED, 429],
)
async def reset_password(call: Call, body: Reset | ResetWanted) -> None:
    """Reset a forgotten password.

    With `user`, the peer mails a one-time code. With `code` and `password`, it sets the new password and ends all sessions.
    The answer does not reveal whether the account exists, or whether a mail was sent.
    """
    if isinstance(body, Reset):
        await call.context.accounts.signin.reset(body.code, body.password, call.origin)
    else:
        await call.context.accounts.signin.ask_reset(body.user, call.origin)


@route("POST /v1/auth/logout", "change_account", Action.Authenticated, errors=[404])
async def logout(
    call: Call, *, everywhere: Annotated[bool, about("Whether to end all sessions of the user.")] = False
) -> None:
    """Sign out of the session that the request was sent with. Within 5 seconds, no peer accepts its token."""
    await call.context.accounts.signin.logout(call.principal, call.origin, everywhere=everywhere)


@route("POST /v1/auth/password", "change_account", Action.Authenticated, errors=[404, _RACED, 429])
async def set_password(call: Call, body: PasswordChange) -> None:
    """Change your password. All your other sessions end, and access keys stay valid."""
    call.context.gate.need_undenied(call.principal, CHANGE_PASSWORD, call)
    await call.context.accounts.signin.set_password(call.principal, body.old, body.new, call.origin)


@route("POST /v1/auth/email", "change_account", Action.Authenticated, errors=[404, 429])
async def set_email(call: Call, body: EmailChange) -> None:
    """Begin to change your e-mail address.

    The peer mails a one-time code to the new address, which becomes yours when you send that code to `/v1/auth/register`.
    The answer does not reveal whether somebody has the address already, or whether a mail was sent.
    """
    user = await _reauthenticate(call, body.password, "user.email", call.principal.name)
    await call.context.accounts.registration.ask_email(user, body.email, call.origin)


@route("POST /v1/auth/factors/begin", "change_account", Action.Authenticated, errors=[404, 429], secret=True)
async def begin_factor(call: Call, body: FactorToBegin) -> FactorBegun:
    """Begin to switch a second factor on. The peer sends a one-time code, or returns a secret for an authenticator app."""
    user, factors = (
        await _reauthenticate(call, body.password, "factor.begin", body.kind),
        call.context.accounts.factors,
    )
    if body.kind == RECOVERY:
        return FactorBegun(recovery_codes=await factors.new_recovery_codes(user))
    shared = await factors.begin(user, body.kind, call.origin)
    if shared is None:
        return FactorBegun()
    import segno  # imported late: it takes 0.6 MiB, and most peers never need it

    rows = segno.make(shared.uri, error="m", micro=False).matrix_iter(border=2)
    return FactorBegun(shared.secret, shared.uri, ["".join(map(str, row)) for row in rows])


@route("POST /v1/auth/factors/confirm", "change_account", Action.Authenticated, errors=[404], secret=True)
async def confirm_factor(call: Call, body: FactorToConfirm) -> FactorConfirmed:
    """Switch a second factor on, with a one-time code that shows that it works. A new authenticator app replaces the former
    one."""
    call.audit("factor.confirm", body.kind)
    call.principal.need_account()
    user = await call.context.accounts.users.get(call.principal.caller.user)
    return FactorConfirmed(await call.context.accounts.factors.confirm(user, body.kind, body.code))


@route("POST /v1/auth/factors/remove", "change_account", Action.Authenticated, errors=[404, 429])
async def remove_factor(call: Call, body: FactorToRemove) -> None:
    """Switch a second factor off. Removing the last factor also deletes the recovery codes."""
    user = await _reauthenticate(call, body.password, "factor.remove", body.kind)
    await call.context.accounts.factors.remove(user, body.kind)


async def _reauthenticate(call: Call, password: str, kind: str, subject: str) -> records.User:
    """Mark the request for the audit log, check the sender's password, and return the sender's account."""
    call.audit(kind, subject)
    return await call.context.accounts.signin.prove_again(call.principal, password, call.origin)


@route("GET /v1/auth/me", "view_account", Action.Authenticated, errors=[404])
async def me(call: Call) -> Me:
    """Show who sends this request.

    An access key with grants does not get its user's e-mail address, phone number or second factors.
    """
    principal, accounts = call.principal, call.context.accounts
    tenant = await accounts.tenants.get(principal.caller.tenant)
    user = None
    if principal.caller.user and principal.grants is None and not principal.narrowed:
        user = await accounts.users.get(principal.caller.user)
    unconfirmed = records.value_of(user, records.UNCONFIRMED) if user else None
    return Me(
        name=principal.name,
        operator=principal.operator,
        looks=principal.sees_cluster,
        tenant="" if tenant is None else tenant.name,
        access_key=principal.access_key or None,
        session=principal.session.hex() or None,
        email=(user.email or None) if user else None,
        phone=(user.phone or None) if user else None,
        sso=user is not None and user.sso,
        factors=list(user.factors) if user else [],
        limited=bool(principal.limits) or UNSET,
        unconfirmed_email=unconfirmed if user and unconfirmed and unconfirmed != user.email else UNSET,
    )


@route("GET /v1/auth/sessions", "view_account", Action.Authenticated, errors=[404])
async def list_sessions(call: Call) -> Sessions:
    """List your sessions, the most recently used first."""
    accounts, principal = call.context.accounts, call.principal
    valid: list[records.Session] = []
    if principal.caller.user:
        principal.need_account()
        user = await accounts.users.get(principal.caller.user)
        valid = [
            session
            for session in await accounts.sessions.of(user.id)
            if not accounts.sessions.is_invalid(session, user)
            and not await accounts.keys.has_ended(records.Issuer.of(session))
        ]
    valid.sort(key=lambda session: session.used_us, reverse=True)
    return Sessions([_session(session, principal.session) for session in valid])


@route("DELETE /v1/auth/sessions", "change_account", Action.Authenticated)
async def end_other_sessions(call: Call) -> None:
    """End all your sessions except the one that this request was sent with."""
    call.audit("session.end", "all others")
    call.principal.need_account()
    await call.context.accounts.sessions.end_others(call.principal.caller.user, call.principal.session)


@route("DELETE /v1/auth/sessions/{session}", "change_account", Action.Authenticated, audit="session.end")
async def end_session(call: Call, session: Annotated[str, about("The id of the session.")]) -> None:
    """End one of your sessions."""
    call.principal.need_account()
    try:
        id = bytes.fromhex(session)
    except ValueError:
        raise NotFound(f"there is no session {session[:80]!r}", code="NoSuchSession") from None
    await call.context.accounts.sessions.end(call.principal.caller.user, id)


def _session(session: records.Session, current: bytes) -> Session:
    created, used, expires = map(iso_time, (session.created_us, session.used_us, session.until_us))
    return Session(session.id.hex(), session.id == current, session.client, created, used, expires)
