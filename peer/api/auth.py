"""/v1/auth: making an account, signing in and out, sessions, second factors."""

from __future__ import annotations

from collections.abc import Awaitable, Mapping
from typing import Any

import segno
from aiohttp import web

from peer.accounts.factors import SecondFactorRequired
from peer.accounts.proofs import RECOVERY
from peer.accounts.records import Session, User
from peer.accounts.sessions import NewSession
from peer.api.arguments import Fields, read_json, truth
from peer.api.context import Call
from peer.api.errors import error_fields
from peer.api.objects import operation_of
from peer.base.times import iso_time
from peer.errors import NotFound


async def register(call: Call) -> web.StreamResponse:
    """Make an account for the sender, if this cluster allows it. The account may need its email address confirmed
    before it can sign in. With `code`, confirm an email address with a code from a mail."""
    call.only()
    fields = await _fields(call)
    registration = call.context.accounts.registration
    if (code := fields.text("code")) is not None:
        fields.end()
        return web.json_response(_registered(await registration.confirm(code, call.origin)))
    name, email, password = fields.need("user"), fields.text("email") or "", fields.need("password")
    fields.end()
    user = await registration.register(name, email, password, call.origin, operation_of(call.request.headers))
    return web.json_response(_registered(user), status=201)


async def login(call: Call) -> web.StreamResponse:
    """Check name and password, and begin a session. If a code is needed as well, answer with an error that has a
    challenge instead. After many wrong passwords, even a user without a second factor may need a code (THROTTLE-3)."""
    call.only()
    fields = await _fields(call)
    name, password = fields.need("user"), fields.need("password")
    fields.end()
    return await _begin(call, call.context.accounts.signin.login(name, password, call.origin))


async def link(call: Call) -> web.StreamResponse:
    """Begin a session with a link that an operator made (`peer.api.users.make_link`), or ask for a second factor
    first."""
    call.only()
    fields = await _fields(call)
    ticket = fields.need("link")
    fields.end()
    return await _begin(call, call.context.accounts.signin.by_link(ticket, call.origin))


async def _begin(call: Call, signing_in: Awaitable[NewSession]) -> web.StreamResponse:
    """Await a sign-in, and answer with the session's token. If a second factor is needed, answer with an error that has
    the `challenge` for the handler `code`, and the `factors` whose codes are accepted."""
    try:
        return _begun(await signing_in)
    except SecondFactorRequired as error:
        shown = error_fields(error, {}) | {
            "request_id": call.id,
            "challenge": error.challenge,
            "factors": error.factors,
        }
        return web.json_response(
            {"error": shown}, status=error.status, headers={"WWW-Authenticate": 'Bearer realm="atoll"'}
        )


async def code(call: Call) -> web.StreamResponse:
    """Check the second factor's code for a `challenge` from a sign-in, and begin the session. If the body names a
    factor in `send` (email or hook), send a new code by it instead."""
    call.only()
    fields, accounts = await _fields(call), call.context.accounts
    challenge, send = fields.need("challenge"), fields.text("send")
    if send is not None:
        fields.end()
        await accounts.factors.send(challenge, send, call.origin)
        return web.Response(status=204)
    shown = fields.need("code")
    fields.end()
    return _begun(await accounts.signin.code(challenge, shown, call.origin))


async def reset(call: Call) -> web.StreamResponse:
    """Mail a code for a new password. Nothing is sent unless the account is active and has an address, nor without a
    mail server or above the hourly limit of such mails. The answer reveals none of this.

    If the body has `code`, set the new password instead, which ends all sessions of the user.
    """
    call.only()
    fields, signin = await _fields(call), call.context.accounts.signin
    if (shown := fields.text("code")) is not None:
        password = fields.need("password")
        fields.end()
        await signin.reset(shown, password, call.origin)
    else:
        name = fields.need("user")
        fields.end()
        await signin.ask_reset(name, call.origin)
    return web.Response(status=204)


async def logout(call: Call) -> web.StreamResponse:
    """End the session of this request, or with `everywhere` all sessions of the user. With an access key and without
    `everywhere`, nothing ends. Raises Denied for the root key, and for an access key with grants."""
    call.only("everywhere")
    await call.context.accounts.signin.logout(
        call.principal, call.origin, everywhere=truth(call, "everywhere")
    )
    return web.Response(status=204)


async def set_password(call: Call) -> web.StreamResponse:
    """Check the sender's old password, and set the new one. All its other sessions end; its access keys stay valid."""
    call.only()
    fields = await _fields(call)
    old, new = fields.need("old"), fields.need("new")
    fields.end()
    await call.context.accounts.signin.set_password(call.principal, old, new, call.origin)
    return web.Response(status=204)


async def set_email(call: Call) -> web.StreamResponse:
    """Check the sender's password, and mail a code to a new address. The address takes effect when `register` receives
    the code. If it has an account already, a note is mailed instead. Above the hourly limits of mails, nothing is sent.
    The answer is the same in all three cases."""
    call.only()
    fields, accounts = await _fields(call), call.context.accounts
    email, password = fields.need("email"), fields.need("password")
    fields.end()
    call.audit("user.email", call.principal.name)
    user = await accounts.signin.prove_again(call.principal, password, call.origin)
    await accounts.registration.ask_email(user, email, call.origin)
    return web.Response(status=204)


async def begin_factor(call: Call) -> web.StreamResponse:
    """Check the sender's password, and begin to switch a second factor on; `confirm_factor` completes that.

    For an authenticator app, answer with its secret and a QR code. For other factors, send a code and answer with {}.
    The kind RECOVERY instead replaces the recovery codes at once, and answers with them.
    """
    user, kind = await _sender_and_kind(call, "begin")
    factors = call.context.accounts.factors
    if kind == RECOVERY:
        return _secret_answer({"recovery_codes": await factors.new_recovery_codes(user)})
    shared = await factors.begin(user, kind, call.origin)
    if shared is None:
        return _secret_answer({})
    drawn = segno.make(shared.uri, error="m", micro=False)
    return _secret_answer(
        {**shared._asdict(), "qr": ["".join(map(str, row)) for row in drawn.matrix_iter(border=2)]}
    )


async def confirm_factor(call: Call) -> web.StreamResponse:
    """Switch a second factor on, with a code that proves that it works. A new authenticator app replaces the former
    one. The answer has recovery codes if it is the user's first factor."""
    call.only()
    fields = await _fields(call)
    kind, shown = fields.need("kind"), fields.need("code")
    fields.end()
    call.audit("factor.confirm", kind)
    call.principal.need_user()
    user = await call.context.accounts.users.get(call.principal.caller.user)
    codes = await call.context.accounts.factors.confirm(user, kind, shown)
    return _secret_answer({"recovery_codes": codes})


async def remove_factor(call: Call) -> web.StreamResponse:
    """Check the sender's password, and switch a second factor off. The recovery codes are deleted with the last one."""
    user, kind = await _sender_and_kind(call, "remove")
    await call.context.accounts.factors.remove(user, kind)
    return web.Response(status=204)


async def _sender_and_kind(call: Call, verb: str) -> tuple[User, str]:
    """Read the body, check the password in it, and return the sender and the kind of factor. The request is audited as
    factor.VERB. Raises Invalid, Denied."""
    call.only()
    fields = await _fields(call)
    kind, password = fields.need("kind"), fields.need("password")
    fields.end()
    call.audit(f"factor.{verb}", kind)
    return await call.context.accounts.signin.prove_again(call.principal, password, call.origin), kind


async def me(call: Call) -> web.StreamResponse:
    """Answer who sends this request, and whether it is an operator or may see the cluster."""
    call.only()
    return web.json_response(await sender_fields(call))


async def sender_fields(call: Call) -> dict[str, Any]:
    """The sender as answers describe it. Email, phone and factors are empty for the root key and for access keys with
    grants."""
    principal, accounts = call.principal, call.context.accounts
    tenant = await accounts.tenants.get(principal.caller.tenant)
    shown: dict[str, Any] = {
        "name": principal.name,
        "operator": principal.operator,
        "looks": principal.sees_cluster,
        "tenant": "" if tenant is None else tenant.name,
        "access_key": principal.access_key or None,
        "session": principal.session.hex() or None,
        "email": None,
        "phone": None,
        "factors": [],
    }
    if principal.caller.user and principal.grants is None:
        user = await accounts.users.get(principal.caller.user)
        shown |= {"email": user.email or None, "phone": user.phone or None, "factors": list(user.factors)}
    return shown


async def sessions(call: Call) -> web.StreamResponse:
    """List the sender's valid sessions, the last used one first; none for the root key. Raises Denied for an access key
    with grants."""
    call.only()
    accounts, principal = call.context.accounts, call.principal
    found: list[Session] = []
    if principal.caller.user:
        principal.need_user()
        user = await accounts.users.get(principal.caller.user)
        known = await accounts.sessions.of(user.id)
        found = [one for one in known if not accounts.sessions.is_void(one, user)]
    found.sort(key=lambda one: one.used_us, reverse=True)
    return web.json_response({"sessions": [_session(one, principal.session) for one in found]})


async def end_others(call: Call) -> web.StreamResponse:
    """End all sessions of the sender except the one of this request; with an access key, all of them. Raises Denied for
    the root key, and for an access key with grants."""
    call.only()
    call.audit("session.end", "all others")
    call.principal.need_user()
    await call.context.accounts.sessions.end_others(call.principal.caller.user, call.principal.session)
    return web.Response(status=204)


async def end_session(call: Call, session: str) -> web.StreamResponse:
    """End one session of the sender; `session` is its id in hex."""
    call.only()
    call.audit("session.end", session)
    call.principal.need_user()
    try:
        id = bytes.fromhex(session)
    except ValueError:
        raise NotFound(f"there is no session {session[:80]!r}", code="NoSuchSession") from None
    await call.context.accounts.sessions.end(call.principal.caller.user, id)
    return web.Response(status=204)


def _begun(begun: NewSession) -> web.Response:
    """The answer with the token of a new session, and its expiry."""
    return _secret_answer({"token": begun.token, "expires": iso_time(begun.session.until_us)})


def _secret_answer(content: Mapping[str, Any]) -> web.Response:
    """An answer with secrets, which no cache may keep."""
    return web.json_response(content, headers={"Cache-Control": "no-store"})


def _registered(user: User) -> dict[str, Any]:
    """The JSON answer to a registration: the user's name and state."""
    return {"user": user.name, "state": user.state}


def _session(session: Session, current: bytes) -> dict[str, Any]:
    """A session as answers describe it. `current`: the id of the request's own session."""
    return {
        "id": session.id.hex(),
        "current": session.id == current,
        "client": session.client,
        "created": iso_time(session.created_us),
        "used": iso_time(session.used_us),
        "expires": iso_time(session.until_us),
    }


async def _fields(call: Call) -> Fields:
    """Read the JSON body."""
    return Fields(await read_json(call), "the body")
