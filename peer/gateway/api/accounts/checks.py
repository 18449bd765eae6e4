"""POST /v1/keys/{key}/check: whether an access key may take an action, and which statements decide that."""

from typing import Literal

from msgspec import Struct

from peer.gateway.api.accounts.keys import AccessKeyId, find_key
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.identity.access.actions import Action
from peer.objects.names import check_key


class Question(Struct):
    """A request that the access key might send."""

    action: str
    """The action as policies name it, such as `s3:GetObject`."""
    bucket: str = ""
    key: str = ""
    """The object's name, or the prefix of a listing."""


class DecidingStatement(Struct):
    """A statement in a policy of the access key or of its user."""

    of: Literal["user", "key", "session"]
    policy: str
    via: str
    """How the user has the policy, such as `group staff`; empty if directly."""
    statement: int
    """The statement's number in the policy, counted from 1; 0 if the policy is missing."""
    sid: str
    effect: str


class AccessCheck(Struct):
    """Whether the request would be allowed, and why."""

    allowed: bool
    reason: str
    """The reason in one sentence, which also takes grants, the bucket's tenant and the bucket's policy into account."""
    statements: list[DecidingStatement]
    """The statement that denies the request, or those that allow it: at most one of the user's, and one for each limit of
    the access key."""


@route("POST /v1/keys/{key}/check", "view_account", Action.Authenticated, what="the question", errors=[404])
async def check_access_key(call: Call, access_key: AccessKeyId, body: Question) -> AccessCheck:
    """Check whether an access key may take an action, without taking it.

    Only operators can check the access keys of others. The request is judged as if it came to the S3 port from your
    address, without any header.
    """
    key = check_key(body.key.encode()) if body.key else b""
    sender = call.principal
    if access_key != sender.access_key:
        record, _ = await find_key(call, access_key)
        if (credential := await call.context.accounts.credentials.of_key(record.id)) is None:
            return AccessCheck(
                False,
                "the key has expired or ended with its maker, or its user or tenant is disabled, or the sign-in has lapsed",
                [],
            )
        sender = credential.principal
    explanation = await call.context.gate.explain(sender, body.action, body.bucket, key, call)
    statements = [
        DecidingStatement(hit.of, hit.policy.name, hit.policy.via, hit.number, hit.sid, hit.statement.effect)
        for hit in explanation.statements
    ]
    return AccessCheck(explanation.allowed, explanation.reason, statements)
