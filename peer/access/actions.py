"""The table of actions. Every route and every S3 operation names one; `gate` decides whether the sender may take it."""

# ruff: noqa: PIE796 - rules are compared by identity, so equal rows are no aliases

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto


class Needs(Enum):
    """What an action needs of the sender's role, or of the grants of an access key that has some."""

    NOTHING = auto()
    CREDENTIALS = auto()
    VIEWER = auto()
    OPERATOR = auto()
    ANY_GRANT = auto()
    """Any grant in the bucket."""
    READ_KEY = auto()
    WRITE_KEY = auto()
    PUBLISH_KEY = auto()
    """To read and to write the key: whoever can publish an object can read it."""
    UNLOCK_KEY = auto()
    """To write the key, and to have been created with `--unlock`."""
    READ_PREFIX = auto()
    READ_ALL = auto()
    WRITE_ALL = auto()
    NO_GRANTS = auto()


class About(Enum):
    """An action's scope, which decides whose rules apply."""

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
    about: About = About.BUCKET
    acl: str = ""
    """The permission in the bucket's ACL that allows the action; OBJECT for READ in the object's ACL."""
    of_version: str = ""
    """The action's name in policies if the request names a version."""
    called: str = ""
    """Its name in policies, if that is not its own."""


OBJECT = "OBJECT"


class Action(Enum):
    """An action that exists in S3 has S3's name."""

    Anybody = Rule(Needs.NOTHING, About.CLUSTER)
    Authenticated = Rule(Needs.CREDENTIALS, About.CLUSTER)
    ListAllMyBuckets = Rule(Needs.CREDENTIALS, About.CLUSTER)
    ViewCluster = Rule(Needs.VIEWER, About.CLUSTER)
    Operate = Rule(Needs.OPERATOR, About.CLUSTER)

    GetObject = Rule(Needs.READ_KEY, acl=OBJECT, of_version="GetObjectVersion")
    GetObjectAttributes = Rule(Needs.READ_KEY, acl=OBJECT, of_version="GetObjectVersionAttributes")
    PutObject = Rule(Needs.WRITE_KEY, acl="WRITE")
    DeleteObject = Rule(Needs.WRITE_KEY, acl="WRITE", of_version="DeleteObjectVersion")
    AbortMultipartUpload = Rule(Needs.WRITE_KEY, acl="WRITE")
    ListMultipartUploadParts = Rule(Needs.READ_KEY, acl="WRITE")
    GetObjectTagging = Rule(Needs.READ_KEY, of_version="GetObjectVersionTagging")
    PutObjectTagging = Rule(Needs.WRITE_KEY, of_version="PutObjectVersionTagging")
    DeleteObjectTagging = Rule(Needs.WRITE_KEY, of_version="DeleteObjectVersionTagging")
    GetObjectAcl = Rule(Needs.READ_KEY, of_version="GetObjectVersionAcl")
    PutObjectAcl = Rule(Needs.PUBLISH_KEY, of_version="PutObjectVersionAcl")
    GetObjectRetention = Rule(Needs.READ_KEY)
    PutObjectRetention = Rule(Needs.WRITE_KEY)
    GetObjectLegalHold = Rule(Needs.READ_KEY)
    PutObjectLegalHold = Rule(Needs.WRITE_KEY)
    LiftLegalHold = Rule(Needs.UNLOCK_KEY, called="PutObjectLegalHold")
    BypassGovernanceRetention = Rule(Needs.UNLOCK_KEY)

    ListBucket = Rule(Needs.READ_PREFIX, acl="READ")
    ListBucketVersions = Rule(Needs.READ_PREFIX, acl="READ")
    ListBucketMultipartUploads = Rule(Needs.READ_PREFIX, acl="READ")
    ListOwnUploads = Rule(Needs.ANY_GRANT, called="ListBucketMultipartUploads")

    CreateBucket = Rule(Needs.WRITE_ALL, About.NAME)
    DescribeBucket = Rule(Needs.ANY_GRANT, About.NAME)
    ManageBucket = Rule(Needs.OPERATOR, About.NAME)
    HeadBucket = Rule(Needs.ANY_GRANT, acl="READ", called="ListBucket")
    GetBucketLocation = Rule(Needs.ANY_GRANT)
    DeleteBucket = Rule(Needs.NO_GRANTS)

    GetBucketPolicy = Rule(Needs.READ_ALL, About.POLICY)
    PutBucketPolicy = Rule(Needs.NO_GRANTS, About.POLICY)
    DeleteBucketPolicy = Rule(Needs.NO_GRANTS, About.POLICY)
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
        self.on_bucket = rule.about is not About.CLUSTER
        self.has_rules = rule.about in (About.POLICY, About.BUCKET)
        self.changes_bucket = rule.needs is Needs.NO_GRANTS
        self._plain = f"s3:{rule.called or self._name_}"
        self._of_version = f"s3:{rule.of_version}" if rule.of_version else self._plain

    def in_policies(self, version: str | None) -> str:
        return self._plain if version is None else self._of_version


NOT_OF_S3 = (
    *(Action.Anybody, Action.Authenticated, Action.ViewCluster, Action.Operate),
    *(Action.DescribeBucket, Action.ManageBucket),
)
"""The actions that no policy names."""
