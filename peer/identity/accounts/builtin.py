"""The policies that every tenant has. None denies anything, so a user with several has their union."""

import json
from typing import Final


def _allowing(*actions: str) -> str:
    statement = {"Effect": "Allow", "Action": [f"s3:{op}" for op in actions], "Resource": "arn:aws:s3:::*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]}, indent=2)


BUILT_IN: Final = {
    "backup": _allowing(
        "Get*", "List*", "PutObject", "PutObjectRetention", "AbortMultipartUpload", "DeleteObject"
    ),
    "readonly": _allowing("Get*", "List*"),
    "readwrite": _allowing("*"),
    "writeonly": _allowing(
        "PutObject", "AbortMultipartUpload", "ListMultipartUploadParts", "GetBucketLocation"
    ),
}
"""Name -> text. Unlike MinIO's, `readonly` lists, and `writeonly` can resume and abort its uploads."""
