"""Validates tags against S3's limits."""

from collections.abc import Mapping

from atoll.errors import Invalid

MAX_TAGS = 10
MAX_NAME_LENGTH = 128
MAX_VALUE_LENGTH = 256


def check_tags(
    tags: Mapping[str, str], limit: int = MAX_TAGS, subject: str = "an object"
) -> dict[str, str] | None:
    if len(tags) > limit:
        raise Invalid(f"{subject} may have {limit} tags, not {len(tags)}", code="InvalidTag")
    for name, value in tags.items():
        if not 1 <= len(name) <= MAX_NAME_LENGTH:
            raise Invalid(
                f"the tag name {name[:80]!r} must have 1 to {MAX_NAME_LENGTH} characters", code="InvalidTag"
            )
        if len(value) > MAX_VALUE_LENGTH:
            raise Invalid(
                f"the value of the tag {name!r} may have {MAX_VALUE_LENGTH} characters", code="InvalidTag"
            )
        try:
            (name + value).encode()
        except UnicodeEncodeError:
            raise Invalid(f"the tag {name!r} is not valid Unicode", code="InvalidTag") from None
    return dict(tags) or None
