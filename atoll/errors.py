"""The errors that Atoll raises on purpose.

    AtollError
    ├── Invalid            the request is wrong: nothing changed, do not retry
    │   ├── UnknownArgument  it has a parameter or a field that this version does not know
    │   ├── NotFound
    │   ├── Denied
    │   ├── KeyNeeded      the object is encrypted with a key of its client (SSE-C), and the request has none
    │   └── Conflict       a condition such as If-Match does not hold, or the name is taken
    ├── Unavailable        no quorum, a deadline, an overload: nothing changed, a retry may help
    │   ├── NoPeerAnswers  of a client: no peer can be reached
    │   ├── Abstained      owners of a row do not vote on it, as when their copies are damaged
    │   ├── UnknownOutcome the write may have been done, or may still be
    │   └── ReadOnly       the disk takes no writes now: nothing changed
    ├── Full               the disk has no room: nothing changed
    ├── Corrupt            bytes or a row failed their checksum
    │   └── Lost           no peer has them: no peer is to blame
    ├── Refused            another peer refused a connection or a message, as for an old epoch; `code` says why
    ├── ProtocolError      a message between peers is malformed
    └── StartupError       this process cannot start; the message says what to do

Each has a `code` (the API's error code), the HTTP `status` of its answer, `state_changed` (False, or None if that is
unknown), and `retry` (whether a retry may help).
"""

from collections.abc import Mapping
from typing import Self


class AtollError(Exception):
    """The base of all of Atoll's errors. `str(error)` tells a user what happened, to what, and what to do.

    `code` is the API's error code, and `status` the HTTP status. `retry` says whether a retry may help. `state_changed` is
    False if nothing changed, and None if that is unknown.
    """

    code = "InternalError"
    status = 500
    state_changed: bool | None = False
    retry = False
    details: Mapping[str, str | int] = {}
    """What the error is about, under S3's names for these facts, such as `BucketName`. Details do not travel between
    peers."""

    def __init__(self, message: str, *, code: str | None = None, status: int | None = None) -> None:
        """`code` and `status`, if given, replace those of the class for this error."""
        super().__init__(message)
        if code is not None:
            self.code = code
        if status is not None:
            self.status = status

    def with_details(self, **details: str | int) -> Self:
        """Add the `details` that the error does not have yet."""
        self.details = {**details, **self.details}
        return self


class Invalid(AtollError):
    """The request is wrong. Nothing changed, and a retry will not help."""

    code = "InvalidRequest"
    status = 400


class UnknownArgument(Invalid):
    """The request has a parameter or a field that the peer does not know, perhaps because its version is older. `argument`:
    its name; "" after the error has travelled between peers."""

    code = "InvalidArgument"

    def __init__(
        self, message: str, *, argument: str = "", code: str | None = None, status: int | None = None
    ) -> None:
        """`argument` names the unknown parameter or field. `code` and `status` replace those of the class."""
        super().__init__(message, code=code, status=status)
        self.argument = argument


class NotFound(Invalid):
    """The bucket, object or other thing that the request names does not exist."""

    code = "NotFound"
    status = 404


class Denied(Invalid):
    """The credentials are not valid, or do not allow the request."""

    code = "AccessDenied"
    status = 403


class KeyNeeded(Invalid):
    """The object is encrypted with SSE-C, and the request does not have its key."""

    code = "CustomerKeyNeeded"


class Conflict(Invalid):
    """A condition such as If-Match does not hold, a name is taken, or the current state does not allow the change."""

    code = "PreconditionFailed"
    status = 412


class Unavailable(AtollError):
    """No quorum answered, a deadline passed, or a peer is overloaded. A retry may help. Nothing changed, unless the error
    is an UnknownOutcome."""

    code = "ServiceUnavailable"
    status = 503
    retry = True


class NoPeerAnswers(Unavailable):
    pass


class Abstained(Unavailable):
    pass


class UnknownOutcome(Unavailable):
    """The write may have been done, or may still be done."""

    code = "OutcomeUnknown"
    state_changed = None


class ReadOnly(Unavailable):
    code = "DiskReadOnly"


class Full(AtollError):
    """The disks have no room. Nothing changed."""

    code = "InsufficientStorage"
    status = 507


class Corrupt(AtollError):
    """Data does not match its checksum."""

    code = "Corrupt"
    retry = True


class Lost(Corrupt):
    """`chunk`: the name of the chunk that is lost; b"" for inline bytes."""

    def __init__(
        self, message: str, chunk: bytes = b"", *, code: str | None = None, status: int | None = None
    ) -> None:
        super().__init__(message, code=code, status=status)
        self.chunk = chunk


class Refused(AtollError):
    code = "Refused"
    status = 503
    retry = True


class ProtocolError(AtollError):
    code = "ProtocolError"


class StartupError(AtollError):
    code = "StartupError"


def invalid_argument(message: str) -> Invalid:
    """Not a subclass: an error travels between peers by the name of its class, which older peers must know."""
    return Invalid(message, code="InvalidArgument")


def destination_changed(bucket: str) -> Conflict:
    """Stops a restore."""
    return Conflict(
        f"bucket {bucket!r} was given to another tenant, or created anew, during the restore; check who has what was"
        " restored so far, and restore this bucket alone, with --into ANOTHER-BUCKET",
        code="DestinationChanged",
        status=409,
    )
