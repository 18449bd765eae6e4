"""The metadata entry in which rclone and Atoll's clients state the MD5 of an object's content, in base64."""

import base64
import re
from collections.abc import Mapping

MD5 = "md5chksum"
_MD5_IN_BASE64 = re.compile("[A-Za-z0-9+/]{22}==")
_MD5_IN_HEX = re.compile("[0-9a-f]{32}")


def states_other_md5(metadata: Mapping[str, str], etag: str) -> bool:
    """Whether both the entry MD5 and the ETag have the form of an MD5, and they differ."""
    stated = metadata.get(MD5, "")
    if not _MD5_IN_BASE64.fullmatch(stated) or not _MD5_IN_HEX.fullmatch(etag):
        return False
    return base64.b64decode(stated).hex() != etag


def without_stale_md5(metadata: dict[str, str] | None, md5: str | None) -> dict[str, str] | None:
    """Drop the entry MD5 if the content's `md5` (hex) contradicts it. s3fs sends a file's old metadata with its new
    content, and rclone would then take the object for damaged, as it trusts the entry more than the ETag."""
    if metadata and md5 and states_other_md5(metadata, md5):
        return {name: value for name, value in metadata.items() if name != MD5}
    return metadata
