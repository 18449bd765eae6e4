"""Types that the API's requests and answers share, and notes on them for the OpenAPI document."""

from typing import Annotated, Any, Final

from msgspec import Meta


def about(text: str | None = None, **schema: Any) -> Meta:
    """A description and keywords of JSON Schema, for `Annotated`. Unlike the bounds of `Meta`, they are not checked."""
    return Meta(description=text, extra_json_schema=schema or None)


NOT_NULL: Final = Meta(extra={"null": False})
"""For a field that limits something. Elsewhere a request's null counts as a missing field, which would lift the limit."""

_TIME = r"^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\.[0-9]{6}Z$"
Time = Annotated[str, about(format="date-time", pattern=_TIME)]
"""In answers: ISO 8601, in UTC, with microseconds."""
Count = Annotated[int, about(minimum=0)]
