"""What tags an object may have: as many, and as long, as S3 allows."""

from __future__ import annotations

from collections.abc import Mapping

from peer.errors import Invalid

MOST = 10
NAME_CHARACTERS = 128
VALUE_CHARACTERS = 256


def check_tags(tags: Mapping[str, str], most: int = MOST, of: str = "an object") -> dict[str, str] | None:
    """Return the tags, None if there are none. Raises Invalid if they are too many, too long or not valid Unicode, or
    if a name is empty."""
    if len(tags) > most:
        raise Invalid(f"{of} may have {most} tags, not {len(tags)}", code="InvalidTag")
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
