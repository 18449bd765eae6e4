"""Pages of records: the parameters `after` and `limit`, and the field `next`."""

from typing import Annotated, Final

from msgspec import Meta

from atoll.errors import invalid_argument
from peer.base.shapes import about

MAX_PAGE_SIZE: Final = 1000
After = Annotated[str, about("Where to continue: the `next` of the previous page.")]
Limit = Annotated[
    int, Meta(ge=1, le=MAX_PAGE_SIZE), about("The maximum number of records that are examined for a page.")
]
Next = Annotated[
    str | None,
    about("The `after` of the next page; null on the last page. A page may be empty although more follow."),
]


def decode_cursor(after: str) -> bytes:
    """The cursor in the parameter `after`; b"" for the first page."""
    try:
        return bytes.fromhex(after)
    except ValueError:
        raise invalid_argument("after is the value of next from the page before") from None


def encode_cursor(start: bytes | None) -> str | None:
    return None if start is None else start.hex()
