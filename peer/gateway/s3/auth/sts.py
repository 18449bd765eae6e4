"""STS at `POST /` and `GET /`: AssumeRole, AssumeRoleWithWebIdentity and GetCallerIdentity.

Parameters come in a form or in the query. Unsupported ones are refused unless they are known to restrict nothing, so a key
never allows more than its caller asked for. Errors have the XML and the codes of STS, not those of S3.
"""

import hashlib
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Final
from urllib.parse import parse_qsl

from aiohttp import hdrs, web

from atoll.errors import AtollError, Denied, Invalid, Refused
from peer.base.times import SECOND_US, iso_time
from peer.gateway.s3.auth.senders import holder_of
from peer.gateway.s3.auth.signature import Payload, Signed, authenticate_sts
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.xml import Xml, document, element
from peer.identity.access.facts import Params
from peer.identity.access.identity import check_policy
from peer.identity.access.vocabulary import ASSUME, ASSUME_BY_TOKEN
from peer.identity.accounts.credentials import Holder
from peer.identity.accounts.providers import WebIdentity
from peer.identity.accounts.temporary import DEFAULT_LIFE_S, MAX_LIFE_S, MIN_LIFE_S, Issued

VERSION: Final = "2011-06-15"
NAMESPACE: Final = f"https://sts.amazonaws.com/doc/{VERSION}/"
FORM: Final = "application/x-www-form-urlencoded"
MAX_BODY_BYTES: Final = 48 << 10
"""Room for the longest policy with every byte escaped, and a provider's token."""
MAX_PARAMETERS: Final = 200
MAX_TOKEN_LENGTH: Final = 20_000
"""The limit for a provider's token, as at AWS."""
MAX_VERIFYING: Final = 256
"""The limit on unsigned requests that wait for a provider at the same time."""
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


def is_sts_request(call: S3Call, query: str) -> bool:
    """Whether a request without a bucket is meant for STS."""
    kind = call.request.headers.get(hdrs.CONTENT_TYPE, "")
    is_form = call.method == "POST" and kind.lower().startswith(FORM)
    return is_form or (call.method in ("GET", "POST") and "&Action=" in f"&{query}")


async def answer(call: S3Call, query: str) -> web.Response:
    """Answer a request to STS. Errors are rendered here, in the format of STS."""
    try:
        call.signed = Signed(None, Payload(), False, call.request.headers)
        body = await call.read_text(MAX_BODY_BYTES)
        parameters = _parameters(f"{query}&{body}")
        action = parameters.get("Action", "")
        if action not in ACTIONS or parameters.get("Version", VERSION) != VERSION:
            raise Invalid(f"Atoll has {', '.join(ACTIONS)}, of version {VERSION}", code="InvalidAction")
        handler, takes = ACTIONS[action]
        call.action = action
        _check_names(parameters, takes)
        result = element(f"{action}Result", *await handler(call, parameters, body))
    except AtollError as error:
        call.error = error
        return _error_response(call, error)
    metadata = element("ResponseMetadata", element("RequestId", call.id))
    return _response(call, 200, document(f"{action}Response", result, metadata, namespace=NAMESPACE))


# --- the actions


async def _assume_role(call: S3Call, parameters: Parameters, body: str) -> Content:
    parent = await _sender(call, body)
    life_s, session = _life_s(parameters, MAX_LIFE_S), _session_name(parameters)
    call.context.gate.need_undenied(parent.principal, ASSUME, call, Params(life_s=life_s))
    issued = call.context.accounts.temporary.for_key(parent, life_s, _policy(parameters))
    return _credential_elements(call, issued, session)


async def _assume_role_with_web_identity(call: S3Call, parameters: Parameters, body: str) -> Content:
    token = parameters.get("WebIdentityToken", "").strip().removeprefix("\ufeff")  # SDKs send a file as it is
    if not 0 < len(token) <= MAX_TOKEN_LENGTH:
        raise _invalid(f"WebIdentityToken must be a provider's token of up to {MAX_TOKEN_LENGTH} characters")
    # MinIO's clients ask for the life of the provider's token, however long that is.
    life_s, session = min(_life_s(parameters, None), MAX_LIFE_S), _session_name(parameters)
    identity = await _identity(call, token)  # first, so that no unauthenticated policy is parsed
    issued = await call.context.accounts.temporary.for_identity(identity, life_s, _policy(parameters))
    call.signed_in = issued.principal.name
    call.context.gate.need_undenied(issued.principal, ASSUME_BY_TOKEN, call, Params(life_s=life_s))
    return (
        *_credential_elements(call, issued, session),
        element("SubjectFromWebIdentityToken", identity.subject),
        element("Provider", identity.provider),
    )


async def _get_caller_identity(call: S3Call, parameters: Parameters, body: str) -> Content:
    principal = (await _sender(call, body)).principal
    account, user = call.id_of(principal.caller.tenant), principal.caller.user.hex()
    tenant = await call.context.accounts.tenants.get(principal.caller.tenant)
    # With the tenant's name in it, the ARN can be used as a principal in bucket policies.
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
    if context.verifying >= MAX_VERIFYING:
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
        pairs = parse_qsl(text, keep_blank_values=True, errors="strict", max_num_fields=MAX_PARAMETERS)
    except ValueError:
        raise _invalid(f"send up to {MAX_PARAMETERS} parameters, as percent-encoded UTF-8") from None
    parameters: dict[str, str] = {}
    for name, value in pairs:
        if parameters.setdefault(name, value) != value:
            raise _invalid(f"{name[:80]} is given twice, with different values")
    return parameters


def _check_names(parameters: Parameters, takes: tuple[str, ...]) -> None:
    for name, value in parameters.items():
        if name in ("Action", "Version", *takes) or IGNORED.fullmatch(name) or (name in LISTS and not value):
            continue
        if name.startswith("PolicyArns"):
            raise _invalid("Atoll does not take PolicyArns; send the policy's text as Policy")
        raise _invalid(f"Atoll does not take {name[:80]!r} with {parameters['Action']}; leave it out")


def _life_s(parameters: Parameters, max_s: int | None) -> int:
    text = parameters.get("DurationSeconds", str(DEFAULT_LIFE_S))
    if not re.fullmatch("[0-9]{1,10}", text) or not MIN_LIFE_S <= int(text) <= (max_s or int(text)):
        raise _invalid(f"DurationSeconds must be from {MIN_LIFE_S} to {MAX_LIFE_S}, and is {text[:20]!r}")
    return int(text)


def _session_name(parameters: Parameters) -> str:
    return parameters.get("RoleSessionName", "")[:64] or "session"


def _policy(parameters: Parameters) -> str | None:
    """The session policy, checked; None only if the request has no such parameter."""
    if "Policy" not in parameters:
        return None
    text = parameters["Policy"].removeprefix("\ufeff")
    try:
        if not text.strip():
            raise Invalid("Policy is empty; leave it out for a key with all rights of its caller")
        check_policy(text, session=True)
    except Invalid as error:
        raise Invalid(str(error), code="MalformedPolicyDocument") from None
    return text


def _invalid(reason: str) -> Invalid:
    return Invalid(reason, code="ValidationError")


# --- answers


def _credential_elements(call: S3Call, issued: Issued, session: str) -> Content:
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


def _error_response(call: S3Call, error: AtollError) -> web.Response:
    status, code = CODES.get(error.code, (error.status, error.code))
    if status == 503 and code != "IDPCommunicationError":
        code = "ServiceUnavailable"
    error_xml = element(
        "Error",
        element("Type", "Sender" if status < 500 else "Receiver"),
        element("Code", code),
        element("Message", str(error)),
    )
    response = _response(
        call, status, document("ErrorResponse", error_xml, element("RequestId", call.id), namespace=NAMESPACE)
    )
    if status == 503:
        response.headers["Retry-After"] = "1"
    return response


def _response(call: S3Call, status: int, body: bytes) -> web.Response:
    headers = {"Content-Type": "text/xml", "Cache-Control": "no-store", "x-amzn-RequestId": call.id}
    return web.Response(status=status, body=body, headers=headers)
