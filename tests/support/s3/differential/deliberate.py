"""Where Atoll differs on purpose from both MinIO and SeaweedFS. "API" is Amazon's S3 API Reference."""


class Reason:
    """A document or a danger, and patterns for the lines `OPERATION: VARIATION: DIFFERENCE` that it explains."""

    def __init__(self, why: str, *patterns: str) -> None:
        self.why, self.patterns = why, patterns


READ = r"(Get|Head|List)\w+"
WRITE = r"(?!Get|Head|List)\w+"
REFUSED = "status is (400|403|501), not 20"
ADDED = "is .*, not absent$"
ANY = r"\w+: .*: (then )?"

TABLE = (
    # Dangers
    Reason(
        "An empty condition, version, offset or filter is a variable that was not set. Without it, the request would"
        " replace or delete what it was meant to spare (HARMLESS-2).",
        rf"{WRITE}: \S*(if-\S+|expected-bucket-owner|versionId|offset-bytes)=( of no object)?: {REFUSED}",
        rf"DeleteObjects: XML empty Object/\w+: {REFUSED}",
        rf"PutBucketLifecycleConfiguration: XML empty Filter/\w+: {REFUSED}",
    ),
    Reason(
        "The sender of a selector, filter, limit, source or condition expects it to narrow the write (HARMLESS-2).",
        rf"{WRITE}: foreign \?(id|versionId|partNumber|prefix|delimiter|start-after|max-\w+|\S*marker): {REFUSED}",
        rf"{WRITE}: foreign (x-amz-copy-source-(if-|range)|if-)\S*: {REFUSED}",
        "DeleteObject: foreign if-none-match: status is 412",
    ),
    Reason(
        "The reader would take the current or entire content for the version or part that it meant.",
        rf"{READ}: (foreign )?\?(versionId|partNumber)(=|=NULL)?( of an empty object)?: {REFUSED}",
    ),
    Reason(
        "The sender would believe that its bytes were checked. ceph/s3-tests demands the same of an empty Content-MD5.",
        rf"{WRITE}: x-amz-checksum-(crc|sha|md5|xxhash)\w*=: {REFUSED}",
        rf"\w+MultipartUpload: x-amz-checksum-type=(?i:composite): {REFUSED}",
    ),
    Reason(
        "Success would confirm an encryption, a lock, tags or a namespace that the object or bucket does not get.",
        rf"(UploadPart|Complete)\w*: foreign x-amz-(server-side-encryption|tagging|object-lock-\S+): {REFUSED}",
        rf"PutObject(LegalHold|LockConfiguration): foreign x-amz-object-lock-\S+: {REFUSED}",
        rf"{WRITE}: x-amz-object-lock-event-hold=(?i:on): {REFUSED}",
        f"CreateBucket: x-amz-bucket-namespace=account-regional: {REFUSED}",
    ),
    Reason(
        "A page may end inside a folder that it has not listed. If its marker skipped the folder, keys would be missed.",
        r"ListObjectVersions: \?key-marker=a/1 in folders: /CommonPrefixes/Prefix is a/,b/",
    ),
    Reason(
        "A blank as + is misread by clients that decode as RFC 3986 says. ceph/s3-tests demands %20.",
        r"ListObjects\w*: \?encoding-type=\w+: /Contents/Key is .*c%20d",
    ),
    Reason(
        "A refusal would stop programs that state the default, or pad a date as XML Schema allows.",
        rf"{WRITE}: (x-amz-object-lock-legal-hold=OFF|XML padded \w*Date): status is 200, not 400",
    ),
    Reason(
        "Terraform would plan the same change for ever if the default that it has set were not returned.",
        rf"\w+BucketVersioning: .*/MfaDelete {ADDED}",
        f"GetBucketAccelerateConfiguration: .*: /Status {ADDED}",
    ),
    Reason(
        "Clients decode keys only if the answer says `url`, the one value in the API.",
        r"ListMultipartUploads: \?encoding-type=URL: /EncodingType is url",
    ),
    # Documents
    Reason(
        "RFC 9110, 13.1: conditions take lists, and If-None-Match compares weakly. Atoll treats a copy's source alike.",
        r'\w+: \S*if-none-match=(W/|"other", )"{etag}": status is (304|412), not 200',
        r'\w+: x-amz-copy-source-if-match="other", "{etag}": status is 200, not 412',
    ),
    Reason(
        "RFC 9110, 14.1 and 14.2: the unit of a range has no letter case, and an invalid range may be ignored.",
        r"\w+: range=Bytes=0-1.*: status is (206|416), not 200",
        "GetObject: range=bytes=5-2.*: status is 200, not 416",
    ),
    Reason(
        "API: the value is not among those listed, or a required member is missing. No version has the ID `NULL`.",
        rf"{WRITE}: (x-amz-acl=PRIVATE|\?versionId=NULL|x-amz-object-ownership=bUCKET\w+): {REFUSED}",
        f"CreateBucket: XML padded LocationConstraint: {REFUSED}",
        rf"(DeleteObjects: XML without Key|Put\w+Tagging: XML without Value): {REFUSED}",
        rf"ListBuckets: \?max-buckets=(0|-1): {REFUSED}",
    ),
    Reason(
        "API: answers have these members. An object sent without a checksum gets a CRC64NVME. The API promises"
        " BucketRegion only if the request has a parameter, and the version of a deletion only for a delete marker.",
        rf"{ANY}(\S*/Checksum|x-amz-checksum-)\w+ {ADDED}",
        rf"{ANY}/Upload/(Initiated|Initiator/ID|Owner/ID|StorageClass) {ADDED}",
        rf"{ANY}(\S*/BucketRegion|x-amz-(bucket-region|access-point-alias|transition-default\S+)) {ADDED}",
        rf"DeleteObject: \?versionId=null: x-amz-version-id {ADDED}",
    ),
    Reason(
        "API: the type of a grantee is an attribute, and the ETag of a copy is in the body.",
        rf"{ANY}\S*/Grantee/Type is absent",
        "CopyObject: .*: etag is absent",
    ),
    Reason(
        "API: listings obey these parameters, and a page has at most 1,000 keys, parts or uploads. Atoll states the limit"
        " that it has applied.",
        r"ListBuckets: \?(prefix|max-buckets)=[^:]+: /(Buckets|Prefix|ContinuationToken)",
        rf"ListMultipartUploads: \?delimiter=.*: /CommonPrefixes/Prefix {ADDED}",
        rf"{ANY}/Max(Keys|Parts|Uploads) is 1000, not (1001|10000)",
    ),
    Reason(
        "API, LifecycleExpiration: the date is in ISO 8601. Both forms are, and mean the same.",
        rf"{ANY}/Rule/Expiration/Date is 2030-01-01T00:00:00.000Z, not 2030-01-01T00:00:00Z",
    ),
    Reason(
        "Amazon S3 answers 204, according to LocalStack's corrections of the API's model, which implies 200.",
        "PutBucketTagging: .*: status is 204, not 200",
    ),
    Reason(
        "API: the operation exists. The others lack it, and take the request for CreateBucket.",
        "PutBucket(Website|AccelerateConfiguration|Logging|RequestPayment): .*: status is (200|400), not (400 or )?409",
    ),
    Reason(
        "API, DeleteBucketEncryption: it resets the bucket to SSE-S3, and does not switch encryption off.",
        "DeleteBucketEncryption: .*: then status is 200, not 404",
    ),
    Reason(
        "All three refuse. Atoll uses the general code for a bad argument or bad XML (API, Error).",
        r"\w+: (\?partNumber=0|x-amz-(object-lock|tagging)\S+|XML empty RetainUntilDate): Error/Code is InvalidArgument",
        r"CompleteMultipartUpload: XML (without|empty) \w+: Error/Code is MalformedXML",
    ),
    Reason(
        "The others put bucket and key into every error. In Amazon S3 the details depend on the code (`errors.FIELDS`).",
        rf"{ANY}Error/(BucketName|Key) is absent",
        rf"{ANY}Error/\w+ {ADDED}",
    ),
)
