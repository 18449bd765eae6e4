"""The table of actions. Every route and every S3 operation names one; `gate` decides whether the sender may take it."""

# ruff: noqa: PIE796 - rules are compared by identity, so equal ones do not become aliases

from dataclasses import dataclass
from enum import Enum, auto


class Needs(Enum):
    """The role or grant that an action requires. Grants are checked only for access keys that have grants."""

    NOTHING = auto()
    CREDENTIALS = auto()
    VIEWER = auto()
    OPERATOR = auto()
    ANY_GRANT = auto()
    READ_KEY = auto()
    WRITE_KEY = auto()
    PUBLISH_KEY = auto()
    """Read and write access to the key, because whoever can publish an object can read it."""
    UNLOCK_KEY = auto()
    """Write access to the key, with an access key that was created with `--unlock`."""
    READ_PREFIX = auto()
    READ_ALL = auto()
    WRITE_ALL = auto()
    NO_GRANTS = auto()


class Scope(Enum):
    """Decides whose rules apply to an action."""

    CLUSTER = auto()
    """No single bucket."""
    NAME = auto()
    """A bucket that may not exist, or its entry in the list of buckets. No policy applies."""
    POLICY = auto()
    """A bucket's policy. No policy denies it to the bucket's tenant, or gives it to others (GATE-3)."""
    BUCKET = auto()
    """A bucket's other settings, or its objects. Its policy and ACLs apply."""


@dataclass(frozen=True, slots=True, eq=False)
class Rule:
    needs: Needs
    scope: Scope = Scope.BUCKET
    acl: str = ""
    """The permission in the bucket's ACL that allows the action; OBJECT_READ for READ in the object's ACL."""
    versioned: str = ""
    """The action's name in policies if the request names a version."""
    alias: str = ""
    """The action's name in policies, if it differs from its name in `Action`."""


OBJECT_READ = "OBJECT"


class Action(Enum):
    """An action that exists in S3 has S3's name."""

    Anybody = Rule(Needs.NOTHING, Scope.CLUSTER)
    Authenticated = Rule(Needs.CREDENTIALS, Scope.CLUSTER)
    ListAllMyBuckets = Rule(Needs.CREDENTIALS, Scope.CLUSTER)
    ViewCluster = Rule(Needs.VIEWER, Scope.CLUSTER)
    Operate = Rule(Needs.OPERATOR, Scope.CLUSTER)

    GetObject = Rule(Needs.READ_KEY, acl=OBJECT_READ, versioned="GetObjectVersion")
    GetObjectAttributes = Rule(Needs.READ_KEY, acl=OBJECT_READ, versioned="GetObjectVersionAttributes")
    PutObject = Rule(Needs.WRITE_KEY, acl="WRITE")
    DeleteObject = Rule(Needs.WRITE_KEY, acl="WRITE", versioned="DeleteObjectVersion")
    AbortMultipartUpload = Rule(Needs.WRITE_KEY, acl="WRITE")
    ListMultipartUploadParts = Rule(Needs.READ_KEY, acl="WRITE")
    GetObjectTagging = Rule(Needs.READ_KEY, versioned="GetObjectVersionTagging")
    PutObjectTagging = Rule(Needs.WRITE_KEY, versioned="PutObjectVersionTagging")
    DeleteObjectTagging = Rule(Needs.WRITE_KEY, versioned="DeleteObjectVersionTagging")
    GetObjectAcl = Rule(Needs.READ_KEY, versioned="GetObjectVersionAcl")
    PutObjectAcl = Rule(Needs.PUBLISH_KEY, versioned="PutObjectVersionAcl")
    GetObjectRetention = Rule(Needs.READ_KEY)
    PutObjectRetention = Rule(Needs.WRITE_KEY)
    GetObjectLegalHold = Rule(Needs.READ_KEY)
    PutObjectLegalHold = Rule(Needs.WRITE_KEY)
    LiftLegalHold = Rule(Needs.UNLOCK_KEY, alias="PutObjectLegalHold")
    BypassGovernanceRetention = Rule(Needs.UNLOCK_KEY)

    ListBucket = Rule(Needs.READ_PREFIX, acl="READ")
    ListBucketVersions = Rule(Needs.READ_PREFIX, acl="READ")
    ListBucketMultipartUploads = Rule(Needs.READ_PREFIX, acl="READ")
    ListOwnUploads = Rule(Needs.ANY_GRANT, alias="ListBucketMultipartUploads")

    CreateBucket = Rule(Needs.WRITE_ALL, Scope.NAME)
    DescribeBucket = Rule(Needs.ANY_GRANT, Scope.NAME)
    ManageBucket = Rule(Needs.OPERATOR, Scope.NAME)
    HeadBucket = Rule(Needs.ANY_GRANT, acl="READ", alias="ListBucket")
    GetBucketLocation = Rule(Needs.ANY_GRANT)
    DeleteBucket = Rule(Needs.NO_GRANTS)

    GetBucketPolicy = Rule(Needs.READ_ALL, Scope.POLICY)
    PutBucketPolicy = Rule(Needs.NO_GRANTS, Scope.POLICY)
    DeleteBucketPolicy = Rule(Needs.NO_GRANTS, Scope.POLICY)
    GetBucketPolicyStatus = Rule(Needs.READ_ALL)
    GetBucketVersioning = Rule(Needs.ANY_GRANT)
    PutBucketVersioning = Rule(Needs.NO_GRANTS)
    PutBucketTitle = Rule(Needs.NO_GRANTS)
    GetBucketAcl = Rule(Needs.READ_ALL)
    PutBucketAcl = Rule(Needs.NO_GRANTS)
    GetBucketCORS = Rule(Needs.READ_ALL)
    PutBucketCORS = Rule(Needs.NO_GRANTS)
    DeleteBucketCors = Rule(Needs.NO_GRANTS)
    GetBucketNotification = Rule(Needs.READ_ALL)
    PutBucketNotification = Rule(Needs.NO_GRANTS)
    GetBucketObjectLockConfiguration = Rule(Needs.READ_ALL)
    PutBucketObjectLockConfiguration = Rule(Needs.NO_GRANTS)
    GetBucketOwnershipControls = Rule(Needs.READ_ALL)
    PutBucketOwnershipControls = Rule(Needs.NO_GRANTS)
    GetBucketPublicAccessBlock = Rule(Needs.READ_ALL)
    PutBucketPublicAccessBlock = Rule(Needs.NO_GRANTS)
    GetBucketTagging = Rule(Needs.READ_ALL)
    PutBucketTagging = Rule(Needs.NO_GRANTS)
    GetBucketWebsite = Rule(Needs.READ_ALL)
    PutBucketWebsite = Rule(Needs.NO_GRANTS)
    DeleteBucketWebsite = Rule(Needs.NO_GRANTS)
    GetEncryptionConfiguration = Rule(Needs.READ_ALL)
    PutEncryptionConfiguration = Rule(Needs.NO_GRANTS)
    GetLifecycleConfiguration = Rule(Needs.READ_ALL)
    PutLifecycleConfiguration = Rule(Needs.NO_GRANTS)

    # Settings that Atoll does not have.
    GetAccelerateConfiguration = Rule(Needs.READ_ALL)
    PutAccelerateConfiguration = Rule(Needs.NO_GRANTS)
    GetBucketLogging = Rule(Needs.READ_ALL)
    PutBucketLogging = Rule(Needs.NO_GRANTS)
    GetBucketRequestPayment = Rule(Needs.READ_ALL)
    PutBucketRequestPayment = Rule(Needs.NO_GRANTS)
    GetAnalyticsConfiguration = Rule(Needs.READ_ALL)
    PutAnalyticsConfiguration = Rule(Needs.NO_GRANTS)
    GetIntelligentTieringConfiguration = Rule(Needs.READ_ALL)
    PutIntelligentTieringConfiguration = Rule(Needs.NO_GRANTS)
    GetInventoryConfiguration = Rule(Needs.READ_ALL)
    PutInventoryConfiguration = Rule(Needs.NO_GRANTS)
    GetMetricsConfiguration = Rule(Needs.READ_ALL)
    PutMetricsConfiguration = Rule(Needs.NO_GRANTS)
    GetReplicationConfiguration = Rule(Needs.READ_ALL)
    PutReplicationConfiguration = Rule(Needs.NO_GRANTS)

    def __init__(self, rule: Rule) -> None:
        self.rule = rule  # `value` takes ten times as long to read
        self.on_bucket = rule.scope is not Scope.CLUSTER
        self.has_rules = rule.scope in (Scope.POLICY, Scope.BUCKET)
        self.changes_bucket = rule.needs is Needs.NO_GRANTS
        self.on_objects = rule.needs not in (Needs.ANY_GRANT, Needs.READ_ALL, Needs.NO_GRANTS)
        self._policy_name = f"s3:{rule.alias or self._name_}"
        self._versioned_policy_name = f"s3:{rule.versioned}" if rule.versioned else self._policy_name

    def policy_name(self, version: str | None) -> str:
        return self._policy_name if version is None else self._versioned_policy_name


NOT_IN_POLICIES = (
    *(Action.Anybody, Action.Authenticated, Action.ViewCluster, Action.Operate),
    *(Action.DescribeBucket, Action.ManageBucket),
)
