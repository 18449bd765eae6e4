"""Errors specific to HTTP, and the headers that go with any error."""

from collections.abc import Iterable

from atoll.errors import AtollError, Invalid, Unavailable
from peer.identity.accounts.links import PasswordNeeded

RETRY_AFTER_S = "1"


class MethodNotAllowed(Invalid):
    """405. `allowed` is the value of the Allow header."""

    code = "MethodNotAllowed"
    status = 405

    def __init__(self, method: str, allowed: Iterable[str]) -> None:
        self.allowed = ", ".join(allowed)
        super().__init__(f"{method[:20]} is not allowed here; allowed: {self.allowed}")


class RangeNotSatisfiable(Invalid):
    """416. `size` is the size of the object in bytes."""

    code = "InvalidRange"
    status = 416

    def __init__(self, header: str, size: int) -> None:
        super().__init__(f"the object has {size} bytes; none of them lies in {header[:80]}")
        self.size = size
        self.with_details(RangeRequested=header[:80], ActualObjectSize=size)


def error_headers(error: AtollError) -> dict[str, str]:
    """Return the error's headers: Retry-After, Content-Range, Allow, or WWW-Authenticate for a link's password."""
    headers = {}
    if isinstance(error, Unavailable) or error.retry:
        headers["Retry-After"] = RETRY_AFTER_S
    if isinstance(error, RangeNotSatisfiable):
        headers["Content-Range"] = f"bytes */{error.size}"
    elif isinstance(error, MethodNotAllowed):
        headers["Allow"] = error.allowed
    elif isinstance(error, PasswordNeeded):
        # A browser asks the user for the password, and sends it only with requests below this path.
        headers["WWW-Authenticate"] = 'Basic realm="the password of this link; any name", charset="UTF-8"'
    return headers
