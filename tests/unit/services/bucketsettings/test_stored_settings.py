"""Goal: the settings of a bucket are stored as released peers store and read them."""

import msgpack

from tests.support.s3.inside import SimS3

POLICY = '{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",  "Resource": "arn:aws:s3:::box/*"}}'
SENT = {
    "versioning": "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    "object-lock": "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
    "<Mode>COMPLIANCE</Mode><Years>2</Years></DefaultRetention></Rule></ObjectLockConfiguration>",
    "notification": "<NotificationConfiguration><TopicConfiguration><Topic>arn:atoll:sns::hooks:webhook</Topic>"
    "<Event>s3:ObjectCreated:*</Event></TopicConfiguration></NotificationConfiguration>",
    "lifecycle": "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>t/</Prefix>"
    "<Expiration><Days>3</Days></Expiration></Rule></LifecycleConfiguration>",
    "policy": POLICY,
    "cors": "<CORSConfiguration><CORSRule><AllowedOrigin>é</AllowedOrigin><AllowedMethod>GET</AllowedMethod>"
    "<AllowedHeader>a</AllowedHeader><ExposeHeader>b</ExposeHeader></CORSRule></CORSConfiguration>",
    "publicAccessBlock": "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets>"
    "<IgnorePublicAcls>true</IgnorePublicAcls></PublicAccessBlockConfiguration>",
    "tagging": "<Tagging><TagSet><Tag><Key>é</Key><Value>1</Value></Tag></TagSet></Tagging>",
    "ownershipControls": "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>"
    "</OwnershipControls>",
}


def test_settings_are_stored_as_released() -> None:
    with SimS3() as port:
        port.run(port.allow_target("hooks"))
        assert port.ask("PUT", "/box").status == 200
        for parameter, body in SENT.items():
            assert port.ask("PUT", f"/box?{parameter}", body=body.encode()).status in (200, 204), parameter
        assert port.ask("PUT", "/box?acl", {"x-amz-acl": "public-read"}).status == 200
        bucket, rights = port.run(port.objects.rights.judging("box"))
        tags, lifecycle = (
            port.run(port.objects.settings.get("box", name)) for name in ("tagging", "lifecycle")
        )
    assert (bucket.versioning, bucket.generation) == (1, 10)
    assert bucket.more.pop("rights") and bucket.more == {
        "lock": ["compliance", 0, 2],
        "notify": [["01fea990fd1c11af", "hooks", ["s3:ObjectCreated:*"], "", "", "sns"]],
    }
    assert rights == {
        "lifecycle": '{"rules": [{"id": "rule-1", "enabled": true, "filter": {"prefix": "t/"}, "expire": {"days": 3}}]}',
        "policy": POLICY,
        "principals": "{}",
        "cors": '[["", ["\\u00e9"], ["GET"], ["a"], ["b"], null]]',
        "block": "IgnorePublicAcls RestrictPublicBuckets",
        "ownership": "ObjectWriter",
        "acl": "public-read",
    }
    assert tags == b'{"\\u00e9": "1"}'
    rule = {"id": "rule-1", "enabled": True, "filter": {"prefix": "t/"}, "expire": {"days": 3}}
    assert lifecycle == msgpack.packb([1, {"rules": [rule]}, "p"])
