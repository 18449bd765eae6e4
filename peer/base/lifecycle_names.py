"""S3's names for the fields of lifecycle rules, in errors for users who wrote S3's XML or JSON.

Rules are checked after their conversion to the API's form. The command line converts them itself, and gets only a message
back from a peer of any version. So the names are replaced in the message.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from atoll.errors import Invalid

_NAMES: Final = {
    "id": "ID",
    "filter: prefix": "Prefix",
    "filter: tags": "Filter: Tags",
    "filter:": "Filter:",
    "larger_than": "ObjectSizeGreaterThan",
    "smaller_than": "ObjectSizeLessThan",
    "expire: days": "Expiration.Days",
    "expire: date": "Expiration.Date",
    "or expire, not both: expire": "or Days, not both: Days",
    "expire": "Expiration",
    "expire_markers": "ExpiredObjectDeleteMarker",
    "expire_old: days": "NoncurrentVersionExpiration.NoncurrentDays",
    "expire_old: keep": "NoncurrentVersionExpiration.NewerNoncurrentVersions",
    "expire_old": "NoncurrentVersionExpiration",
    "needs days": "needs NoncurrentDays",
    "abort_uploads: days": "AbortIncompleteMultipartUpload.DaysAfterInitiation",
    "abort_uploads": "AbortIncompleteMultipartUpload",
}
"""The first entry that matches counts."""
_QUOTED_OR_NAME: Final = rf"""(['"])(?:\\.|[^\\])*?\1|\b(?:{"|".join(_NAMES)})(?!\w)"""


@contextmanager
def s3_names() -> Iterator[None]:
    """Rename the fields in an error InvalidLifecycle. What it quotes, such as a rule's id, stays."""
    try:
        yield
    except Invalid as error:
        if error.code == "InvalidLifecycle":
            error.args = (re.sub(_QUOTED_OR_NAME, lambda match: _NAMES.get(match[0], match[0]), str(error)),)
        raise
