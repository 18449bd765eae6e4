"""The members of requests and answers in botocore's model of S3, and those that Atoll does not serve.

`s3_tour` shows on a live peer that all others are served, and that each exception is treated as its row says.
"""

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from botocore.loaders import Loader

MODEL: dict[str, Any] = Loader().load_service_model("s3", "service-2")
REQUEST, ANSWER = "input", "output"
REFUSED, HARMLESS, ABSENT = "refused in requests", "ignored in requests", "absent from answers"


class Member(NamedTuple):
    """A member without members of its own. `path`: the names down to it, joined by dots."""

    operation: str
    side: str
    path: str

    @property
    def name(self) -> str:
        return self.path.rpartition(".")[2]

    def __str__(self) -> str:
        return f"{self.operation} {self.side} {self.path}"


class Unserved(NamedTuple):
    """Members that are not served for one reason. Each field after it has names, separated by blanks. A name stands for
    the members that have it anywhere in their path; `A.B` for `B` within `A`; `A,B:C` for `C` in the operations A and B."""

    reason: str
    refused: str = ""
    harmless: str = ""
    absent: str = ""

    def names(self) -> dict[str, list[str]]:
        """The treatment -> its names."""
        return {REFUSED: self.refused.split(), HARMLESS: self.harmless.split(), ABSENT: self.absent.split()}


UPLOADS = (
    "CreateMultipartUpload,UploadPart,UploadPartCopy,ListParts,ListMultipartUploads,AbortMultipartUpload"
)
EXCEPTIONS = (
    Unserved(
        "no KMS",
        refused="SSEKMSKeyId SSEKMSEncryptionContext KMSMasterKeyID",
        harmless="BucketKeyEnabled",
        absent="SSEKMSKeyId SSEKMSEncryptionContext KMSMasterKeyID"
        " .BucketKeyEnabled",
    ),
    Unserved(
        "storage classes are labels; no archive",
        refused="Transitions NoncurrentVersionTransitions",
        harmless="OptionalObjectAttributes",
        absent="Transitions NoncurrentVersionTransitions Restore RestoreStatus ArchiveStatus",
    ),
    Unserved(
        "only canned ACLs; owners are tenants, known by their id",
        refused="GrantFullControl GrantRead GrantReadACP GrantWrite GrantWriteACP EmailAddress",
        harmless="AccessControlPolicy.Owner Grantee.DisplayName",
        absent="EmailAddress Initiator.DisplayName"
        " ListBuckets,ListObjects,ListObjectsV2,ListObjectVersions,ListParts,ListMultipartUploads:Owner.DisplayName",
    ),
    Unserved(
        "only for directory buckets",
        refused="CreateBucketConfiguration.Location CreateBucketConfiguration.Bucket WriteOffsetBytes IfMatchSize"
        " IfMatchLastModifiedTime IfMatchInitiatedTime Objects.LastModifiedTime",
        absent="BucketArn BucketLocationType BucketLocationName PutObject:Size",
    ),
    Unserved("one region, one namespace", refused="BucketNamespace", harmless="LocationConstraint"),
    Unserved("nobody pays", harmless="RequestPayer", absent="RequestCharged"),
    Unserved("no MFA Delete", refused="MFA MFADelete"),
    Unserved(
        "no event holds",
        refused="ObjectLockEventHold ObjectLockEventHoldDurationDays ObjectLockEventHoldDurationYears EventHold"
        " EventHoldDuration DefaultEventHold",
        absent="ObjectLockEventHold ObjectLockEventHoldDurationDays ObjectLockEventHoldDurationYears EventHold"
        " EventHoldDuration DefaultEventHold",
    ),
    Unserved(
        "no replication, annotations or EventBridge",
        refused="EventBridgeConfiguration",
        harmless="AnnotationDirective",
        absent="ReplicationStatus EventBridgeConfiguration",
    ),
    Unserved(
        "nothing to confirm: no policy locks the owner out, targets get no test message, locks need no token",
        harmless="ConfirmRemoveSelfBucketAccess SkipDestinationValidation Token",
    ),
    Unserved("an upload gets its version when it is completed", absent=f"{UPLOADS}:VersionId"),
    Unserved("all metadata fits into headers", absent="MissingMeta"),
)  # fmt: skip


def members(operations: Iterable[str]) -> list[Member]:
    """All members of the requests and answers of these operations."""
    return [
        Member(name, side, ".".join(path))
        for name in operations
        for side in (REQUEST, ANSWER)
        if side in MODEL["operations"][name]
        for path in _paths(shape_of(MODEL["operations"][name][side]))
        if path
    ]


def shape_of(reference: dict[str, Any]) -> dict[str, Any]:
    """The shape that an entry of the model refers to."""
    shape: dict[str, Any] = MODEL["shapes"][reference["shape"]]
    return shape


def inner(shape: dict[str, Any]) -> dict[str, Any]:
    """The members of a structure, or of the structures in a list; {} for other shapes."""
    found: dict[str, Any] = (shape_of(shape["member"]) if shape["type"] == "list" else shape).get(
        "members", {}
    )
    return found


def _paths(shape: dict[str, Any]) -> Iterator[tuple[str, ...]]:
    if not inner(shape):
        yield ()
    for name, member in inner(shape).items():
        yield from ((name, *rest) for rest in _paths(shape_of(member)))


def covers(treatment: str, name: str, member: Member) -> bool:
    """Whether a name of an `Unserved` stands for this member. One that begins with a dot is a member of the request or
    answer itself."""
    operations, _, part = name.rpartition(":")
    return (
        (member.side == ANSWER) == (treatment == ABSENT)
        and (not operations or member.operation in operations.split(","))
        and (member.path == part[1:] if part[0] == "." else f".{part}." in f".{member.path}.")
    )


def treatments(of: Iterable[Member]) -> dict[Member, str]:
    """Those of these members that are exceptions -> REFUSED, HARMLESS or ABSENT."""
    listed = [(how, name) for row in EXCEPTIONS for how, names in row.names().items() for name in names]
    return {member: how for member in of for how, name in listed if covers(how, name, member)}


def described() -> list[str]:
    """The lines of the manual about the exceptions."""
    rows = [
        f"| {row.reason} | "
        + " | ".join(", ".join(map(_shown, names)) for names in row.names().values())
        + " |"
        for row in EXCEPTIONS
    ]
    first = "The operations that work serve every member of their requests and answers, by boto3's names, except these:"
    return [first, "", f"| why | {REFUSED} | {HARMLESS} | {ABSENT} |", "|---|---|---|---|", *rows]


def _shown(name: str) -> str:
    operations, _, part = name.rpartition(":")
    return part.lstrip(".") + (f" (of {operations.replace(',', ', ')})" if operations else "")
