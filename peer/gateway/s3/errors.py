"""Errors as S3 sends them: its codes, statuses and XML.

Code in `peer.gateway.s3` raises `S3Error`. `error_response` translates the errors of lower layers, so handlers need not
catch them.
"""

from aiohttp import web

from atoll.errors import AtollError, Conflict, NotFound, Refused, Unavailable
from peer.gateway.http.errors import error_headers
from peer.gateway.s3.xml import XML_TYPE, document, element
from peer.identity.access.gate import Forbidden, Limited
from peer.identity.access.policy import PolicyError

REQUEST_ID = "x-amz-request-id"

_AMAZON_MESSAGES = {
    "AccessDenied": (403, "Access Denied"),
    "BucketAlreadyExists": (
        409,
        "The requested bucket name is not available. The bucket namespace is shared by all users of the system. Please"
        " select a different name and try again.",
    ),
    "BucketAlreadyOwnedByYou": (
        409,
        "Your previous request to create the named bucket succeeded and you already own it.",
    ),
    "ExpiredToken": (400, "The provided token has expired."),
    "InternalError": (500, "We encountered an internal error. Please try again."),
    "InvalidAccessKeyId": (403, "The AWS Access Key Id you provided does not exist in our records."),
    "InvalidURI": (400, "Couldn't parse the specified URI."),
    "NoSuchBucket": (404, "The specified bucket does not exist"),
    "NoSuchBucketPolicy": (404, "The bucket policy does not exist"),
    "NoSuchCORSConfiguration": (404, "The CORS configuration does not exist"),
    "NoSuchKey": (404, "The specified key does not exist."),
    "NoSuchLifecycleConfiguration": (404, "The lifecycle configuration does not exist"),
    "NoSuchTagSet": (404, "The TagSet does not exist"),
    "NoSuchWebsiteConfiguration": (404, "The specified bucket does not have a website configuration"),
    "ObjectLockConfigurationNotFoundError": (404, "Object Lock configuration does not exist for this bucket"),
    "PreconditionFailed": (412, "At least one of the pre-conditions you specified did not hold"),
    "ReplicationConfigurationNotFoundError": (404, "The replication configuration was not found"),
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
}
"""These messages are Amazon's, and part of the protocol: do not reword them. ceph/s3-tests compares that of InvalidURI.
Programs look for the others in an error's text, such as Terraform's providers for a setting that a bucket lacks."""

CODES: dict[str, tuple[int, str]] = _AMAZON_MESSAGES | {
    "AccessControlListNotSupported": (400, "ACLs are off in this bucket. Send none, and use a policy."),
    "AccessForbidden": (403, "No CORS rule allows this origin, method and headers. Add one to the bucket."),
    "AuthorizationHeaderMalformed": (400, "Authorization cannot be read. Sign with Signature Version 4."),
    "AuthorizationQueryParametersError": (400, "The URL's signature cannot be read. Presign it again."),
    "BadDigest": (400, "The data does not match its checksum or Content-MD5. Send it again."),
    "BadRequest": (400, "The request cannot be read. Check its URL and headers."),
    "BucketNotEmpty": (409, "The bucket is not empty. Delete its objects and all their versions first."),
    "ConditionalRequestConflict": (409, "Another request changed the object meanwhile. Try again."),
    "EntityTooLarge": (400, "The upload is too large. Send at most MaxSizeAllowed bytes."),
    "EntityTooSmall": (400, "The upload, or a part of it, is too small. Send at least MinSizeAllowed bytes."),
    "IllegalVersioningConfigurationException": (400, "Give Status as Enabled or Suspended."),
    "IncompleteBody": (400, "The body does not have the announced length. Send it again."),
    "InsufficientStorage": (507, "The cluster is full. Delete data, or add a disk."),
    "InvalidArgument": (400, "A header or parameter has a wrong value. Check those of the request."),
    "InvalidBucketState": (409, "Object lock needs versioning. Enable versioning, and leave it enabled."),
    "InvalidBucketAclWithObjectOwnership": (400, "BucketOwnerEnforced needs a private ACL. Change either."),
    "InvalidBucketName": (400, "Name the bucket with 3 to 63 lower-case letters, digits, dots and hyphens."),
    "InvalidDigest": (400, "Give Content-MD5 as the 16 bytes of the digest in base64."),
    "InvalidEncryptionAlgorithmError": (400, "Give AES256 as the algorithm of encryption."),
    "InvalidLocationConstraint": (400, "Give a region such as us-east-1 as LocationConstraint, or none."),
    "InvalidPart": (400, "A listed part is missing, or has another ETag. Compare the list with ListParts."),
    "InvalidPartOrder": (400, "List the parts by ascending number, each once."),
    "InvalidPolicyDocument": (
        400,
        "Give the form's policy as JSON in base64, with expiration and conditions.",
    ),
    "InvalidRange": (416, "The range lies outside the object. Check the object's size."),
    "InvalidRedirectLocation": (400, "Begin the redirect's location with /, http:// or https://."),
    "InvalidRequest": (400, "The request does not fit this operation. Check its headers and parameters."),
    "InvalidRetentionPeriod": (400, "Give a default retention from 1 day to 100 years."),
    "InvalidStorageClass": (400, "Atoll has no such storage class. Use STANDARD."),
    "InvalidTag": (400, "A tag cannot be stored. Check the length and characters of its key and value."),
    "InvalidToken": (400, "The session token does not fit this key. Ask for a new temporary key."),
    "KeyTooLongError": (400, "The key is too long. Use up to 1,024 bytes of UTF-8."),
    "MalformedPOSTRequest": (400, "The form cannot be read. Send multipart/form-data, with the file last."),
    "MalformedPolicy": (400, "Write the policy as a JSON object with the field Statement."),
    "MalformedTrailerError": (400, "The trailer cannot be read. Send the one that x-amz-trailer announces."),
    "MalformedXML": (400, "The XML does not fit this operation. Check its elements and their values."),
    "MaxPostPreDataLengthExceeded": (400, "The form's fields before the file are too long. Shorten them."),
    "MaxMessageLengthExceeded": (400, "The body is too long for this operation. Send less at once."),
    "MetadataTooLarge": (400, "The x-amz-meta- headers are too long. Keep them within 2 KiB in all."),
    "MethodNotAllowed": (405, "This method is not allowed here. Check the method, path and version id."),
    "MissingContentLength": (411, "The body's length is unknown. Send Content-Length."),
    "NoSuchAnnotation": (404, "Objects have no annotations in Atoll. Use tags or metadata."),
    "NoSuchConfiguration": (404, "The bucket has no such configuration. Check its id."),
    "NoSuchObjectLockConfiguration": (404, "This version has no such retention or legal hold. Set it first."),
    "NoSuchPublicAccessBlockConfiguration": (404, "The bucket has no public access block. Set one first."),
    "NoSuchUpload": (404, "This upload does not exist, or has ended. Check its id, or start a new one."),
    "NoSuchVersion": (404, "This version does not exist. ListObjectVersions shows those that do."),
    "NotImplemented": (501, "This request is not implemented. Atoll's manual lists those that are."),
    "OperationAborted": (409, "Another request is changing the same bucket or object. Try again."),
    "OwnershipControlsNotFoundError": (404, "The bucket has no ownership controls. Set them first."),
    "QuotaExceeded": (403, "The quota is used up. Delete data, or ask an operator for more."),
    "RequestHeaderSectionTooLarge": (400, "The headers are too long. Send fewer or shorter ones."),
    "UnresolvableGrantByEmailAddress": (400, "Atoll grants nothing by e-mail address. Use a bucket policy."),
    "XAmzContentSHA256Mismatch": (
        400,
        "The body does not match x-amz-content-sha256. Sign and send it again.",
    ),
}
"""The codes of S3 that Atoll uses: status, and default message."""

TRANSLATIONS = {
    "InvalidCors": "MalformedXML",
    "InvalidLifecycle": "InvalidArgument",
    "NoObjectLock": "InvalidRequest",
    "NoSuchLifecycle": "NoSuchLifecycleConfiguration",
    "NotFound": "NoSuchKey",
    "ObjectLocked": "AccessDenied",
    "RequestHeaderFieldsTooLarge": "RequestHeaderSectionTooLarge",
    "TlsRequired": "InvalidRequest",
    "UntrustedProxy": "AccessDenied",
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
    """An error with S3's code. `fields` are further elements of its XML, such as Key."""

    def __init__(self, code: str, message: str | None = None, /, **fields: str | int) -> None:
        """`CODES` supplies the status and the default message."""
        status, default_message = CODES[code]
        super().__init__(message or default_message, code=code, status=status)
        self.fields = fields
        self.retry = status in (500, 503)


def bad_argument(name: str, value: str, message: str | None = None) -> S3Error:
    """The error (InvalidArgument) for the value of a header or parameter. Callers shorten a value that may be long."""
    message = message or f"The value of {name} is not valid."
    return S3Error("InvalidArgument", message, ArgumentName=name, ArgumentValue=value)


def locate(error: AtollError, bucket: str, key: bytes, version: str | None, upload: str = "") -> None:
    """Add the request's bucket, key and ids to an error. The first call wins, such as that for a copy's source."""
    error.with_details(
        BucketName=bucket, Key=key.decode(errors="replace"), VersionId=version or "", UploadId=upload
    )


def translated(error: AtollError) -> S3Error:
    """Return an error as an S3Error, whose status is that of its S3 code. An S3Error is returned unchanged.

    Unavailable and Refused become 503 SlowDown, because all clients retry that. A code that is in neither TRANSLATIONS
    nor CODES becomes InvalidRequest, or InternalError for a status from 500. NotFound, Conflict and S3's 409 codes get
    the default message, because scripts look for some. Other errors keep their own, which says more.
    """
    if isinstance(error, S3Error):
        return error
    if isinstance(error, Limited):
        return S3Error(error.code, str(error))
    if isinstance(error, Forbidden):
        return S3Error(error.code)  # reveal nothing about the bucket's rules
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
    """Format an error's message as a sentence, as S3 does."""
    text = str(error)
    return f"{text[:1].upper()}{text[1:]}."


def error_response(error: AtollError, request_id: str, method: str = "") -> web.Response:
    """Return the S3 answer for an error (`translated`). For HEAD it has no body. A 500 or 503 has Retry-After."""
    s3_error = translated(error)
    headers = error_headers(error) | {"Content-Type": XML_TYPE, REQUEST_ID: request_id}
    if s3_error.retry:
        headers["Retry-After"] = "1"
    if method == "HEAD":
        return web.Response(status=s3_error.status, headers=headers)
    details = {name: error.details.get(name, "") for name in FIELDS.get(s3_error.code, "").split()}
    fields = {name: value for name, value in details.items() if value != ""} | s3_error.fields
    body = document(
        "Error",
        element("Code", s3_error.code),
        element("Message", str(s3_error)),
        *(element(name, value) for name, value in fields.items()),
        element("RequestId", request_id),
        namespace="",
    )
    return web.Response(status=s3_error.status, body=body, headers=headers)
