"""STS at `POST /` and `GET /`: AssumeRole, AssumeRoleWithWebIdentity and GetCallerIdentity.

Parameters come in a form or in the query. One that is neither obeyed nor known to limit nothing is refused, so a key never
allows more than its caller has asked for. Errors have the XML and the codes of STS, not those of S3.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Final
from urllib.parse import parse_qsl

from aiohttp import hdrs, web

from peer.access.facts import Params
from peer.access.identity import check_policy, need_level
from peer.access.vocabulary import ASSUME, ASSUME_BY_TOKEN
from peer.accounts.credentials import Holder
from peer.accounts.providers import WebIdentity
from peer.accounts.temporary import DEFAULT_LIFE_S, MAX_LIFE_S, MIN_LIFE_S, Issued
from peer.base.times import SECOND_US, iso_time
from peer.errors import AtollError, Denied, Invalid, Refused
from peer.objects.levels import need
from peer.s3.auth.senders import holder_of
from peer.s3.auth.signature import Payload, Signed, authenticate_sts
from peer.s3.context import S3Call
from peer.s3.xml import Xml, document, element
from ring.levels import IDENTITY_LEVEL

VERSION: Final = "2011-06-15"
NAMESPACE: Final = f"https://sts.amazonaws.com/doc/{VERSION}/"
FORM: Final = "application/x-www-form-urlencoded"
BODY_BYTES: Final = 48 << 10
"""Room for the longest policy with every byte escaped, and a provider's token."""
PARAMETERS_MOST: Final = 200
TOKEN_MOST: Final = 20_000
"""Characters of a provider's token, as at AWS."""
VERIFYING_MOST: Final = 256
"""Unsigned requests that may wait for a provider at a time."""
IGNORED: Final = re.compile(
    r"RoleArn|ExternalId|SourceIdentity|ProviderId|(Tags|TransitiveTagKeys)(\.member\..+)?"
)
LISTS: Final = ("PolicyArns", "ProvidedContexts")
"""Accepted only if empty, which SDKs send as the name without a value."""
CODES: Final = {
    "InvalidAccessKeyId": (403, "InvalidClientTokenId"),
    "InvalidToken": (403, "InvalidClientTokenId"),
    "InvalidIdentityToken": (400, "InvalidIdentityToken"),
    "AuthorizationHeaderMalformed": (400, "IncompleteSignature"),
}
"""The code of an error -> status and code of STS."""

Parameters = Mapping[str, str]
Content = tuple[Xml, ...]


def is_asked(call: S3Call, query: str) -> bool:
    """Whether a request that names no bucket is meant for STS."""
    kind = call.request.headers.get(hdrs.CONTENT_TYPE, "")
    is_form = call.method == "POST" and kind.lower().startswith(FORM)
    return is_form or (call.method in ("GET", "POST") and "&Action=" in f"&{query}")


async def answer(call: S3Call, query: str) -> web.Response:
    """Answer a request to STS, also with its error."""
    try:
        call.signed = Signed(None, Payload(), False, call.request.headers)
        body = await call.read_text(BODY_BYTES)
        given = _parameters(f"{query}&{body}")
        action = given.get("Action", "")
        if action not in ACTIONS or given.get("Version", VERSION) != VERSION:
            raise Invalid(f"Atoll has {', '.join(ACTIONS)}, of version {VERSION}", code="InvalidAction")
        handler, takes = ACTIONS[action]
        call.action = action
        _check_names(given, takes)
        result = element(f"{action}Result", *await handler(call, given, body))
    except AtollError as error:
        call.error = error
        return _failed(call, error)
    about = element("ResponseMetadata", element("RequestId", call.id))
    return _response(call, 200, document(f"{action}Response", result, about, namespace=NAMESPACE))


# --- the actions


async def _assume_role(call: S3Call, given: Parameters, body: str) -> Content:
    parent = await _sender(call, body)
    life_s, session = _life_s(given, MAX_LIFE_S), _session_name(given)
    call.context.gate.need_undenied(parent.principal, ASSUME, call, Params(life_s=life_s))
    issued = call.context.accounts.temporary.for_key(parent, life_s, _policy(call, given))
    return _described(call, issued, session)


async def _assume_role_with_web_identity(call: S3Call, given: Parameters, body: str) -> Content:
    token = given.get("WebIdentityToken", "").strip().removeprefix("\ufeff")  # SDKs send a file as it is
    if not 0 < len(token) <= TOKEN_MOST:
        raise _invalid(f"WebIdentityToken must be a provider's token of up to {TOKEN_MOST} characters")
    # MinIO's clients ask for the life of the provider's token, however long that is.
    life_s, session = min(_life_s(given, None), MAX_LIFE_S), _session_name(given)
    identity = await _identity(call, token)  # first, so that no policy of a stranger is parsed
    issued = await call.context.accounts.temporary.for_identity(identity, life_s, _policy(call, given))
    call.signed_in = issued.principal.name
    call.context.gate.need_undenied(issued.principal, ASSUME_BY_TOKEN, call, Params(life_s=life_s))
    return (
        *_described(call, issued, session),
        element("SubjectFromWebIdentityToken", identity.subject),
        element("Provider", identity.provider),
    )


async def _get_caller_identity(call: S3Call, given: Parameters, body: str) -> Content:
    principal = (await _sender(call, body)).principal
    account, user = call.id_of(principal.caller.tenant), principal.caller.user.hex()
    tenant = await call.context.accounts.tenants.get(principal.caller.tenant)
    # With the tenant's name, a bucket's policy takes it as a principal.
    arn = f"arn:aws:iam::{tenant.name if tenant else account}:{f'user/{principal.name}' if user else 'root'}"
    return element("Arn", arn), element("UserId", user or account), element("Account", account)


_ISSUING = ("DurationSeconds", "Policy", "RoleSessionName")
ACTIONS: Final[dict[str, tuple[Callable[[S3Call, Parameters, str], Awaitable[Content]], tuple[str, ...]]]] = {
    "AssumeRole": (_assume_role, _ISSUING),
    "AssumeRoleWithWebIdentity": (_assume_role_with_web_identity, (*_ISSUING, "WebIdentityToken")),
    "GetCallerIdentity": (_get_caller_identity, ()),
}
"""Action -> its handler, and the parameters that it obeys."""


# --- requests


async def _sender(call: S3Call, body: str) -> Holder:
    if hdrs.AUTHORIZATION not in call.request.headers:
        raise Denied(
            "this action needs an Authorization header, signed for the service sts",
            code="MissingAuthenticationToken",
        )
    now_s = call.context.replica.env.wall_us() / SECOND_US
    sha256 = hashlib.sha256(body.encode()).hexdigest()
    return await holder_of(call, lambda secret_of: authenticate_sts(call, secret_of, now_s, sha256))


async def _identity(call: S3Call, token: str) -> WebIdentity:
    context = call.context
    need(context.replica.epoch, IDENTITY_LEVEL)
    if context.verifying >= VERIFYING_MOST:
        raise Refused("too many tokens wait for their provider; try again")
    context.verifying += 1
    try:
        return await context.oidc.identity_of(token)
    except Denied as error:
        if error.code == "ExpiredToken":
            raise Invalid(str(error), code="ExpiredTokenException") from None
        raise
    finally:
        context.verifying -= 1


def _parameters(text: str) -> dict[str, str]:
    try:
        pairs = parse_qsl(text, keep_blank_values=True, errors="strict", max_num_fields=PARAMETERS_MOST)
    except ValueError:
        raise _invalid(f"send up to {PARAMETERS_MOST} parameters, as percent-encoded UTF-8") from None
    given: dict[str, str] = {}
    for name, value in pairs:
        if given.setdefault(name, value) != value:
            raise _invalid(f"{name[:80]} is given twice, with different values")
    return given


def _check_names(given: Parameters, takes: tuple[str, ...]) -> None:
    for name, value in given.items():
        if name in ("Action", "Version", *takes) or IGNORED.fullmatch(name) or (name in LISTS and not value):
            continue
        if name.startswith("PolicyArns"):
            raise _invalid("Atoll does not take PolicyArns; send the policy's text as Policy")
        raise _invalid(f"Atoll does not take {name[:80]!r} with {given['Action']}; leave it out")


def _life_s(given: Parameters, most_s: int | None) -> int:
    text = given.get("DurationSeconds", str(DEFAULT_LIFE_S))
    if not re.fullmatch("[0-9]{1,10}", text) or not MIN_LIFE_S <= int(text) <= (most_s or int(text)):
        raise _invalid(f"DurationSeconds must be from {MIN_LIFE_S} to {MAX_LIFE_S}, and is {text[:20]!r}")
    return int(text)


def _session_name(given: Parameters) -> str:
    return given.get("RoleSessionName", "")[:64] or "session"


def _policy(call: S3Call, given: Parameters) -> str | None:
    """The session policy, checked; None only if the request has no such parameter."""
    if "Policy" not in given:
        return None
    text = given["Policy"].removeprefix("\ufeff")
    try:
        if not text.strip():
            raise Invalid("Policy is empty; leave it out for a key with all rights of its caller")
        check_policy(text, session=True)
    except Invalid as error:
        raise Invalid(str(error), code="MalformedPolicyDocument") from None
    need_level(call.context.replica.epoch, text, session=True)
    return text


def _invalid(why: str) -> Invalid:
    return Invalid(why, code="ValidationError")


# --- answers


def _described(call: S3Call, issued: Issued, session: str) -> Content:
    principal = issued.principal
    account = call.id_of(principal.caller.tenant)
    return (
        element(
            "Credentials",
            element("AccessKeyId", principal.access_key),
            element("SecretAccessKey", issued.secret),
            element("SessionToken", issued.token),
            element("Expiration", f"{iso_time(issued.until_us)[:19]}Z"),
        ),
        element(
            "AssumedRoleUser",
            element("Arn", f"arn:aws:sts::{account}:assumed-role/{principal.name}/{session}"),
            element("AssumedRoleId", f"{principal.caller.user.hex() or account}:{session}"),
        ),
    )


def _failed(call: S3Call, error: AtollError) -> web.Response:
    status, code = CODES.get(error.code, (error.status, error.code))
    if status == 503 and code != "IDPCommunicationError":
        code = "ServiceUnavailable"
    told = element(
        "Error",
        element("Type", "Sender" if status < 500 else "Receiver"),
        element("Code", code),
        element("Message", str(error)),
    )
    response = _response(
        call, status, document("ErrorResponse", told, element("RequestId", call.id), namespace=NAMESPACE)
    )
    if status == 503:
        response.headers["Retry-After"] = "1"
    return response


def _response(call: S3Call, status: int, body: bytes) -> web.Response:
    headers = {"Content-Type": "text/xml", "Cache-Control": "no-store", "x-amzn-RequestId": call.id}
    return web.Response(status=status, body=body, headers=headers)
