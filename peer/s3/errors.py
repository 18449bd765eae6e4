"""Errors as S3 sends them: its codes, statuses and XML.

Code in `peer.s3` raises `S3Error`. `error_response` translates the errors of lower layers, so handlers need not catch
them.
"""

from __future__ import annotations

from aiohttp import web

from peer.access.gate import Forbidden, Limited
from peer.access.policy import PolicyError
from peer.errors import AtollError, Conflict, NotFound, Refused, Unavailable
from peer.http.errors import error_headers
from peer.s3.xml import XML_TYPE, document, element

REQUEST_ID = "x-amz-request-id"

CODES: dict[str, tuple[int, str]] = {
    "AccessControlListNotSupported": (400, "The bucket does not allow ACLs"),
    "AccessDenied": (403, "Access Denied"),
    "AccessForbidden": (403, "CORSResponse: This CORS request is not allowed."),
    "AuthorizationHeaderMalformed": (400, "The authorization header is malformed."),
    "AuthorizationQueryParametersError": (400, "The authorization query parameters are malformed."),
    "BadDigest": (
        400,
        "The Content-MD5 or checksum value that you specified did not match what the server received.",
    ),
    "BadRequest": (400, "Bad Request"),
    "BucketAlreadyExists": (
        409,
        "The requested bucket name is not available. The bucket namespace is shared by all users of the system. Please"
        " select a different name and try again.",
    ),
    "BucketAlreadyOwnedByYou": (
        409,
        "Your previous request to create the named bucket succeeded and you already own it.",
    ),
    "BucketNotEmpty": (409, "The bucket you tried to delete is not empty."),
    "ConditionalRequestConflict": (
        409,
        "The conditional request cannot succeed due to a conflicting operation against this resource.",
    ),
    "EntityTooLarge": (400, "Your proposed upload exceeds the maximum allowed size"),
    "EntityTooSmall": (400, "Your proposed upload is smaller than the minimum allowed size"),
    "ExpiredToken": (400, "The provided token has expired."),
    "IllegalVersioningConfigurationException": (
        400,
        "The Versioning element must be specified",
    ),
    "IncompleteBody": (400, "The request body terminated unexpectedly"),
    "InsufficientStorage": (507, "There is no room left to store the request."),
    "InternalError": (500, "We encountered an internal error. Please try again."),
    "InvalidAccessKeyId": (403, "The AWS Access Key Id you provided does not exist in our records."),
    "InvalidArgument": (400, "Invalid Argument"),
    "InvalidBucketState": (
        409,
        "An Object Lock configuration goes with versioning: the request is not valid for the current state of the bucket.",
    ),
    "InvalidBucketAclWithObjectOwnership": (
        400,
        "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting",
    ),
    "InvalidBucketName": (400, "The specified bucket is not valid."),
    "InvalidDigest": (400, "The Content-MD5 you specified was invalid."),
    "InvalidEncryptionAlgorithmError": (
        400,
        "The encryption request you specified is not valid. The valid value is AES256.",
    ),
    "InvalidLocationConstraint": (400, "The specified location-constraint is not valid"),
    "InvalidPart": (
        400,
        "One or more of the specified parts could not be found. The part may not have been uploaded, or the specified entity"
        " tag may not match the part's entity tag.",
    ),
    "InvalidPartOrder": (
        400,
        "The list of parts was not in ascending order. Parts must be ordered by part number.",
    ),
    "InvalidPolicyDocument": (400, "Invalid Policy: Invalid JSON or conditions."),
    "InvalidRange": (416, "The requested range is not satisfiable"),
    "InvalidRedirectLocation": (400, "The website redirect location is not valid."),
    "InvalidRequest": (400, "Invalid Request"),
    "InvalidRetentionPeriod": (
        400,
        "The default retention period must be a positive integer of at most 100 years.",
    ),
    "InvalidStorageClass": (400, "The storage class you specified is not valid"),
    "InvalidTag": (400, "The tag provided was not a valid tag."),
    "InvalidToken": (400, "The provided token is malformed or otherwise invalid."),
    "InvalidURI": (400, "Couldn't parse the specified URI."),
    "KeyTooLongError": (400, "Your key is too long"),
    "MalformedPOSTRequest": (400, "The body of your POST request is not well-formed multipart/form-data."),
    "MalformedPolicy": (400, "Policies must be valid JSON and the first byte must be '{'"),
    "MalformedTrailerError": (
        400,
        "The request contained trailing data that was not well-formed or did not conform to our published schema.",
    ),
    "MalformedXML": (
        400,
        "The XML you provided was not well-formed or did not validate against our published schema",
    ),
    "MaxPostPreDataLengthExceeded": (
        400,
        "Your POST request fields preceding the upload file were too large.",
    ),
    "MaxMessageLengthExceeded": (400, "Your request was too big."),
    "MetadataTooLarge": (400, "Your metadata headers exceed the maximum allowed metadata size"),
    "MethodNotAllowed": (405, "The specified method is not allowed against this resource."),
    "MissingContentLength": (411, "You must provide the Content-Length HTTP header."),
    "NoSuchAnnotation": (404, "The specified annotation does not exist."),
    "NoSuchBucket": (404, "The specified bucket does not exist"),
    "NoSuchBucketPolicy": (404, "The bucket policy does not exist"),
    "NoSuchCORSConfiguration": (404, "The CORS configuration does not exist"),
    "NoSuchConfiguration": (404, "The specified configuration does not exist."),
    "NoSuchKey": (404, "The specified key does not exist."),
    "NoSuchLifecycleConfiguration": (404, "The lifecycle configuration does not exist"),
    "NoSuchObjectLockConfiguration": (404, "The specified object does not have a ObjectLock configuration"),
    "NoSuchPublicAccessBlockConfiguration": (404, "The public access block configuration was not found"),
    "NoSuchTagSet": (404, "The TagSet does not exist"),
    "NoSuchUpload": (
        404,
        "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or"
        " completed.",
    ),
    "NoSuchVersion": (404, "The specified version does not exist."),
    "NoSuchWebsiteConfiguration": (404, "The specified bucket does not have a website configuration"),
    "NotImplemented": (501, "A header you provided implies functionality that is not implemented"),
    "ObjectLockConfigurationNotFoundError": (404, "Object Lock configuration does not exist for this bucket"),
    "OperationAborted": (
        409,
        "A conflicting conditional operation is currently in progress against this resource. Please try again.",
    ),
    "OwnershipControlsNotFoundError": (404, "The bucket ownership controls were not found"),
    "PreconditionFailed": (412, "At least one of the pre-conditions you specified did not hold"),
    "QuotaExceeded": (403, "The quota does not allow this request to store more."),
    "ReplicationConfigurationNotFoundError": (404, "The replication configuration was not found"),
    "RequestHeaderSectionTooLarge": (400, "Your request header section exceeds the maximum allowed size."),
    "RequestTimeTooSkewed": (
        403,
        "The difference between the request time and the current time is too large.",
    ),
    "ServerSideEncryptionConfigurationNotFoundError": (
        404,
        "The server side encryption configuration was not found",
    ),
    "ServiceUnavailable": (503, "Please reduce your request rate."),
    "SignatureDoesNotMatch": (
        403,
        "The request signature we calculated does not match the signature you provided. Check your key and signing method.",
    ),
    "SlowDown": (503, "Please reduce your request rate."),
    "UnresolvableGrantByEmailAddress": (
        400,
        "The email address you provided does not match any account on record.",
    ),
    "XAmzContentSHA256Mismatch": (
        400,
        "The provided 'x-amz-content-sha256' header does not match what was computed.",
    ),
}
"""The codes of S3 that Atoll uses: status, and S3's message."""

TRANSLATIONS = {
    "InvalidCors": "MalformedXML",
    "InvalidLifecycle": "InvalidArgument",
    "NoObjectLock": "InvalidRequest",
    "NoSuchLifecycle": "NoSuchLifecycleConfiguration",
    "NotFound": "NoSuchKey",
    "ObjectLocked": "AccessDenied",
    "RequestHeaderFieldsTooLarge": "RequestHeaderSectionTooLarge",
    "TlsRequired": "InvalidRequest",
}
"""Atoll's code of an error -> S3's, where it cannot be derived from the code or the class of the error."""

FIELDS = {
    "BucketAlreadyExists": "BucketName",
    "BucketAlreadyOwnedByYou": "BucketName",
    "BucketNotEmpty": "BucketName",
    "EntityTooSmall": "ProposedSize MinSizeAllowed PartNumber ETag",
    "InvalidBucketName": "BucketName",
    "InvalidPart": "UploadId PartNumber ETag",
    "InvalidPartOrder": "UploadId",
    "InvalidRange": "RangeRequested ActualObjectSize",
    "KeyTooLongError": "Size MaxSizeAllowed",
    "MetadataTooLarge": "Size MaxSizeAllowed",
    "NoSuchBucket": "BucketName",
    "NoSuchKey": "Key",
    "NoSuchUpload": "UploadId",
    "NoSuchVersion": "Key VersionId",
    "PreconditionFailed": "Condition",
}
"""Code -> the `details` of an error that S3 sends with it."""


class S3Error(AtollError):
    """An error with S3's code and message. `fields` are further elements of its XML, such as Key."""

    def __init__(self, code: str, message: str | None = None, /, **fields: str | int) -> None:
        """`code` must be a key of `CODES`, which gives the status, and the message if `message` is missing."""
        status, usual = CODES[code]
        super().__init__(message or usual, code=code, status=status)
        self.fields = fields
        self.retry = status in (500, 503)


def bad_argument(name: str, value: str, message: str | None = None) -> S3Error:
    """The error (InvalidArgument) for the value of a header or parameter. Callers shorten a value that may be long."""
    message = message or f"The value of {name} is not valid."
    return S3Error("InvalidArgument", message, ArgumentName=name, ArgumentValue=value)


def locate(error: AtollError, bucket: str, key: bytes, version: str | None, upload: str = "") -> None:
    """Note what a request has named in the details of its error. The first note counts, such as that of a copy's source."""
    error.with_details(
        BucketName=bucket, Key=key.decode(errors="replace"), VersionId=version or "", UploadId=upload
    )


def translated(error: AtollError) -> S3Error:
    """Return an error as an S3Error, whose status is that of its S3 code. An S3Error is returned unchanged.

    Unavailable and Refused become 503 SlowDown, because all clients retry that. A code that is in neither TRANSLATIONS
    nor CODES becomes InvalidRequest, or InternalError for a status from 500. NotFound, Conflict and S3's 409 codes get
    S3's message, because scripts look for it. Other errors keep their own, which says more.
    """
    if isinstance(error, S3Error):
        return error
    if isinstance(error, Limited):
        return S3Error(error.code, str(error))
    if isinstance(error, Forbidden):
        return S3Error(error.code)  # strangers learn nothing about the bucket's rules
    if isinstance(error, PolicyError):
        return S3Error(error.code, str(error))
    if isinstance(error, Unavailable | Refused):
        return S3Error("SlowDown", sentence(error))
    code = TRANSLATIONS.get(error.code, error.code)
    if code not in CODES:
        code = "InvalidRequest" if error.status < 500 else "InternalError"
    if isinstance(error, NotFound | Conflict) or CODES[code][0] == 409:
        return S3Error(code)
    return S3Error(code, sentence(error))


def sentence(error: AtollError) -> str:
    """The message of an error of Atoll, written as a sentence, like those of S3."""
    text = str(error)
    return f"{text[:1].upper()}{text[1:]}."


def error_response(error: AtollError, request_id: str, method: str = "") -> web.Response:
    """Return the S3 answer for an error (`translated`). For HEAD it has no body. A 500 or 503 has Retry-After."""
    told = translated(error)
    headers = error_headers(error) | {"Content-Type": XML_TYPE, REQUEST_ID: request_id}
    if told.retry:
        headers["Retry-After"] = "1"
    if method == "HEAD":
        return web.Response(status=told.status, headers=headers)
    details = {name: error.details.get(name, "") for name in FIELDS.get(told.code, "").split()}
    fields = {name: value for name, value in details.items() if value != ""} | told.fields
    body = document(
        "Error",
        element("Code", told.code),
        element("Message", str(told)),
        *(element(name, value) for name, value in fields.items()),
        element("RequestId", request_id),
        namespace="",
    )
    return web.Response(status=told.status, body=body, headers=headers)
