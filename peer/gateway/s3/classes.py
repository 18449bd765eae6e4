"""The storage class that a write names (`peer.objects.classes`)."""

from peer.base.labels import LABELS
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.objects.classes import STANDARD

HEADER = "x-amz-storage-class"
ARCHIVES = ("GLACIER", "DEEP_ARCHIVE")
"""Classes for which clients would expect to need RestoreObject before a read."""


def class_in(call: S3Call) -> str:
    """Return the class in the request's headers; STANDARD if they name none. Raises S3Error for an archive class or
    an unknown one."""
    name = call.headers.get(HEADER, STANDARD)
    if name == STANDARD:
        return name
    if name in ARCHIVES:
        message = (
            f"Atoll has no archive storage classes, so {HEADER} cannot be {name}. Name a class that can be read at"
            " once, such as GLACIER_IR, or none."
        )
        raise S3Error("NotImplemented", message, Header=HEADER, Value=name)
    if name not in LABELS:
        message = f"The storage class in {HEADER} is not valid. Name one of {', '.join((STANDARD, *LABELS))}."
        raise S3Error("InvalidStorageClass", message, StorageClassRequested=name[:80])
    return name
