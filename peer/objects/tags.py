"""Validates tags against S3's limits."""

from __future__ import annotations

from collections.abc import Mapping

from peer.errors import Invalid

MAX_TAGS = 10
NAME_CHARACTERS = 128
VALUE_CHARACTERS = 256


def check_tags(
    tags: Mapping[str, str], limit: int = MAX_TAGS, of: str = "an object"
) -> dict[str, str] | None:
    if len(tags) > limit:
        raise Invalid(f"{of} may have {limit} tags, not {len(tags)}", code="InvalidTag")
    for name, value in tags.items():
        if not 1 <= len(name) <= NAME_CHARACTERS:
            raise Invalid(
                f"the tag name {name[:80]!r} must have 1 to {NAME_CHARACTERS} characters", code="InvalidTag"
            )
        if len(value) > VALUE_CHARACTERS:
            raise Invalid(
                f"the value of the tag {name!r} may have {VALUE_CHARACTERS} characters", code="InvalidTag"
            )
        try:
            (name + value).encode()
        except UnicodeEncodeError:
            raise Invalid(f"the tag {name!r} is not valid Unicode", code="InvalidTag") from None
    return dict(tags) or None
