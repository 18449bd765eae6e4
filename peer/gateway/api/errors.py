"""Errors as JSON."""

from collections.abc import Mapping
from typing import Any

from msgspec import UNSET, Struct, UnsetType

from atoll.errors import AtollError, UnknownArgument
from peer.replication.replica import Replica


class Problem(Struct, kw_only=True):
    code: str
    """The error code, for programs."""
    message: str
    """What is wrong and what to do about it, for people."""
    retry: bool
    """Whether the same request may succeed later."""
    unknown: str | UnsetType = UNSET
    """The parameter or field of the request that this version does not know."""
    request_id: str


class KeyProblem(Struct):
    """Why the request has failed for one of many objects."""

    code: str
    message: str
    retry: bool


class Error(Struct):
    """The body of every answer with an error."""

    error: Problem


def member_names(replica: Replica) -> dict[str, str]:
    """Member id -> name, from the ring that the peer knows; empty before it has joined."""
    epoch = replica.epochs.current
    return {member.id: member.name for member in epoch.members} if epoch is not None else {}


def error_fields(error: AtollError, names: Mapping[str, str]) -> dict[str, Any]:
    """The JSON fields of an error. Member ids in its message are replaced by their `names`."""
    message = str(error)
    for member, name in names.items():
        if member in message:
            message = message.replace(f"{member}: peer {member} ", f"{name} ").replace(member, name)
    fields = {"code": error.code, "message": message, "retry": error.retry}
    return fields | {"unknown": error.argument} if isinstance(error, UnknownArgument) else fields
