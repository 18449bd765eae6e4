"""The names that policies of AWS and MinIO use, and how Atoll treats each.

NAMES-1  A Deny is obeyed, or refused when it is set. An Allow of what Atoll lacks allows nothing.
NAMES-3  Earlier versions stored some Denies that NAMES-1 refuses. A file of `--apply` may repeat them, or its machine would
    not start after an upgrade. So only a text that differs from the stored one is checked as `new`.

A name of `s3:` or `aws:` that the table does not have is taken for a typo. Those of other services are LACKING.
"""

import re
from typing import Final, NamedTuple

from peer.identity.access.actions import NOT_IN_POLICIES, Action

ACTION, KEY, VARIABLE = "action", "condition key", "variable"
WORKS, OF_SENDER, DENIABLE, LACKING = "works", "of sender", "deniable", "lacking"
"""OF_SENDER works, except in a bucket's policy. DENIABLE needs no Allow, and obeys a Deny."""
OF_BUCKET: Final = "of bucket"
"""Works in a bucket's policy, and is LACKING in others: there, earlier versions have stored Allows that allow nothing."""

ASSUME: Final = "sts:AssumeRole"
ASSUME_BY_TOKEN: Final = "sts:AssumeRoleWithWebIdentity"
MAKE_KEY: Final = "iam:CreateAccessKey admin:CreateServiceAccount"
LIST_KEYS: Final = "iam:ListAccessKeys admin:ListServiceAccounts"
REVOKE_KEY: Final = "iam:DeleteAccessKey admin:RemoveServiceAccount"
CHANGE_PASSWORD: Final = "iam:ChangePassword admin:ChangeMyPassword"


class Row(NamedTuple):
    """Names that are treated alike. One that ends with a slash is followed by the name of a tag."""

    kind: str
    treatment: str
    prefix: str
    names: str


_S3_ACTIONS: Final = sorted(
    {one.policy_name(version)[3:] for one in Action if one not in NOT_IN_POLICIES for version in (None, "")}
)
TABLE: Final = (
    Row(ACTION, WORKS, "s3:", " ".join(_S3_ACTIONS)),
    Row(ACTION, DENIABLE, "", f"{ASSUME} {ASSUME_BY_TOKEN} {MAKE_KEY}"),
    Row(ACTION, DENIABLE, "", f"{LIST_KEYS} {REVOKE_KEY} {CHANGE_PASSWORD}"),
    Row(ACTION, LACKING, "s3:", """
    CreateBucketMetadataTableConfiguration DeleteBucketMetadataTableConfiguration
    DeleteObjectAnnotation ForceDeleteBucket GetBucketAbac GetBucketMetadataTableConfiguration GetObjectAnnotation
    GetObjectTorrent GetObjectVersionForReplication GetObjectVersionTorrent HeadBucket InitiateReplication
    ListObjectAnnotations ListTagsForResource ListenBucketNotification ListenNotification
    ObjectOwnerOverrideToBucketOwner PauseReplication PutBucketAbac
    PutObjectAnnotation PutObjectFanOut ReplicateDelete ReplicateObject ReplicateTags
    ResetBucketReplicationState RestoreObject TagResource UntagResource
    UpdateBucketMetadataAnnotationTableConfiguration UpdateBucketMetadataInventoryTableConfiguration
    UpdateBucketMetadataJournalTableConfiguration UpdateObjectEncryption
    """),
    Row(ACTION, LACKING, "s3:", """
    AllowVendedLogDeliveryForResource AssociateAccessGrantsIdentityCenter CreateAccessGrant CreateAccessGrantsInstance
    CreateAccessGrantsLocation CreateAccessPoint CreateAccessPointForObjectLambda CreateJob
    CreateMultiRegionAccessPoint CreateStorageLensGroup DeleteAccessGrant DeleteAccessGrantsInstance
    DeleteAccessGrantsInstanceResourcePolicy DeleteAccessGrantsLocation DeleteAccessPoint
    DeleteAccessPointForObjectLambda DeleteAccessPointPolicy DeleteAccessPointPolicyForObjectLambda DeleteJobTagging
    DeleteMultiRegionAccessPoint DeleteObjectVersionAnnotation DeleteStorageLensConfiguration
    DeleteStorageLensConfigurationTagging DeleteStorageLensGroup DescribeJob DescribeMultiRegionAccessPointOperation
    DissociateAccessGrantsIdentityCenter GetAccessGrant GetAccessGrantsInstance GetAccessGrantsInstanceForPrefix
    GetAccessGrantsInstanceResourcePolicy GetAccessGrantsLocation GetAccessPoint
    GetAccessPointConfigurationForObjectLambda GetAccessPointForObjectLambda GetAccessPointPolicy
    GetAccessPointPolicyForObjectLambda GetAccessPointPolicyStatus GetAccessPointPolicyStatusForObjectLambda
    GetAccountPublicAccessBlock GetBucketQOS GetDataAccess GetJobTagging GetMultiRegionAccessPoint
    GetMultiRegionAccessPointPolicy GetMultiRegionAccessPointPolicyStatus GetMultiRegionAccessPointRoutes
    GetObjectVersionAnnotation GetObjectVersionAnnotationForReplication GetStorageLensConfiguration
    GetStorageLensConfigurationTagging GetStorageLensDashboard GetStorageLensGroup ListAccessGrants
    ListAccessGrantsInstances ListAccessGrantsLocations ListAccessPoints ListAccessPointsForObjectLambda
    ListCallerAccessGrants ListJobs ListMultiRegionAccessPoints ListObjectVersionAnnotations
    ListStorageLensConfigurations ListStorageLensGroups PutAccessGrantsInstanceResourcePolicy
    PutAccessPointConfigurationForObjectLambda PutAccessPointPolicy PutAccessPointPolicyForObjectLambda
    PutAccessPointPublicAccessBlock PutAccountPublicAccessBlock PutBucketQOS PutJobTagging
    PutMultiRegionAccessPointPolicy PutObjectVersionAnnotation PutStorageLensConfiguration
    PutStorageLensConfigurationTagging ReplicateObjectAnnotation SubmitMultiRegionAccessPointRoutes
    UpdateAccessGrantsLocation UpdateJobPriority UpdateJobStatus UpdateStorageLensGroup
    """),
    Row(KEY, WORKS, "aws:", "SourceIp SecureTransport Referer UserAgent CurrentTime EpochTime"),
    Row(KEY, WORKS, "s3:", "prefix delimiter max-keys VersionId ExistingObjectTag/ RequestObjectTag/"),
    Row(KEY, WORKS, "s3:", """
    RequestObjectTagKeys authType signatureversion signatureAge object-lock-mode object-lock-legal-hold
    object-lock-retain-until-date object-lock-remaining-retention-days
    """),
    Row(KEY, WORKS, "s3:x-amz-", """
    acl content-sha256 copy-source metadata-directive storage-class server-side-encryption
    server-side-encryption-aws-kms-key-id server-side-encryption-customer-algorithm grant-read grant-write
    grant-read-acp grant-write-acp grant-full-control
    """),
    Row(KEY, OF_BUCKET, "s3:", "TlsVersion"),
    Row(KEY, OF_SENDER, "", "aws:username"),
    Row(KEY, OF_SENDER, "", "aws:userid sts:DurationSeconds"),
    Row(KEY, LACKING, "aws:", """
    AssumedRoot CalledVia CalledViaAWSMCP CalledViaFirst CalledViaLast ChatbotSourceArn Ec2InstanceSourcePrivateIPv4
    Ec2InstanceSourceVpc FederatedProvider IsMcpServiceAction MultiFactorAuthAge MultiFactorAuthPresent
    PrincipalAccount PrincipalArn PrincipalIsAWSService PrincipalOrgID PrincipalOrgPaths PrincipalServiceName
    PrincipalServiceNamesList PrincipalTag/ PrincipalType RequestTag/ RequestedRegion ResourceAccount ResourceOrgID
    ResourceOrgPaths ResourceTag/ SourceAccount SourceArn SourceIdentity SourceOrgID SourceOrgPaths SourceOwner
    SourceVpc SourceVpcArn SourceVpce TagKeys TokenIssueTime ViaAWSMCPService ViaAWSService VpcSourceIp VpceAccount
    VpceOrgID VpceOrgPaths groups
    """),
    Row(KEY, LACKING, "s3:", """
    AccessGrantScope AccessGrantsInstanceArn AccessGrantsLocationScope AccessPointNetworkOrigin AccessPointTag/
    BucketTag/ DataAccessPointAccount DataAccessPointArn ExistingJobOperation ExistingJobPriority
    InventoryAccessibleOptionalFields JobSuspendedCause ObjectCreationOperation RequestJobOperation RequestJobPriority
    ResourceAccount annotation-prefix deliverySourceArn destinationRegion if-match if-none-match
    isReplicationPauseRequest locationconstraint logType max-annotation-results object-lock-event-hold
    object-lock-event-hold-duration-days resourceArnBeingAuthorized x-amz-annotation-directive x-amz-bucket-namespace
    x-amz-object-annotation-directive x-amz-object-if-match x-amz-object-ownership x-amz-website-redirect-location
    """),
    Row(VARIABLE, OF_SENDER, "", "aws:username * ? $"),
    Row(VARIABLE, OF_SENDER, "", "aws:userid jwt:preferred_username ldap:username"),
)  # fmt: skip
_ROWS: Final = {(row.kind, (row.prefix + name).lower()): row for row in TABLE for name in row.names.split()}
_OTHER: Final = Row("", LACKING, "", "")


def names(kind: str, treatment: str = "") -> frozenset[str]:
    """The names of a kind in lower case; if given, only those of rows with this treatment."""
    return frozenset(
        name for (of, name), row in _ROWS.items() if of == kind and treatment in ("", row.treatment)
    )


def is_other_service(service: str) -> bool:
    """Whether a name in lower case may be that of another service than S3. `s4` is a typo."""
    return re.fullmatch(r"(?!([s0-9]+|aws|minio)$)[a-z0-9][a-z0-9-]*", service) is not None


def row_of(kind: str, name: str) -> Row | None:
    """The row of a condition key or variable; None for a typo. A key that is no variable here is LACKING as one."""
    lower = "".join(name.lower().partition("/")[:2])
    if (kind, lower) in _ROWS:
        return _ROWS[kind, lower]
    service, colon, _ = name.lower().partition(":")
    of_provider = "." in service  # such as accounts.google.com:sub
    return _OTHER if (KEY, lower) in _ROWS or (colon and (of_provider or is_other_service(service))) else None
