"""What a webhook is sent about an event: S3's description of it as JSON.

The body has `Records`, which receivers of S3's events expect, and also `EventName` and `Key`, which receivers of MinIO's
webhooks expect.
"""

import hashlib
import json
from typing import Any, Final
from urllib.parse import quote_plus

from atoll.base.etag import shown_etag
from peer.base.times import iso_time
from peer.objects.events import BY_ROOT, CLIENT, UNCONFIRMED, Event, is_removal

REGION: Final = "us-east-1"
NO_CLIENT: Final = "s3.amazonaws.com"
"""S3's source address for changes that it makes itself. AWS's parser requires an IP address or this name."""


def id_of(event: Event, place: bytes) -> str:
    """Return the value of the header `webhook-id`. `place`: the event's ballot (EVENT-2). If a client repeated a
    request with the same operation id, and each attempt left an event of the same change, these events have the same
    id."""
    about = event.operation and event.operation + event.bucket_id + event.kind.encode() + event.key
    return f"evt_{hashlib.sha256(about or place).hexdigest()[:32]}"


def body_of(event: Event, place: bytes) -> bytes:
    """Return the JSON document that describes an event. `place`, its ballot (EVENT-2), becomes the `sequencer`."""
    told: dict[str, Any] = {"key": quote_plus(event.key, safe="/")}
    if event.etag or not is_removal(event):  # AWS's parser requires them even if they are unknown
        told |= {"size": event.size, "eTag": shown_etag(event.etag), "contentType": event.content_type}
    if event.version:
        told["versionId"] = event.version
    owner = {"principalId": event.tenant.hex() or "root"}
    more = event.more or {}
    user = "root" if more.get(BY_ROOT) else event.user.hex()
    doubt = {"x-atoll-unconfirmed": "true"} if more.get(UNCONFIRMED) else {}
    record = {
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": REGION,
        "eventTime": f"{iso_time(event.time_us)[:-4]}Z",
        "eventName": event.kind.removeprefix("s3:"),
        "userIdentity": {"principalId": user},
        "requestParameters": {"sourceIPAddress": more.get(CLIENT, NO_CLIENT)},
        "responseElements": {"x-amz-request-id": event.request, "x-amz-id-2": event.request} | doubt,
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": event.rule,
            "bucket": {"name": event.bucket, "ownerIdentity": owner, "arn": f"arn:aws:s3:::{event.bucket}"},
            "object": told | {"sequencer": place.hex().upper()},
        },
    }
    key = f"{event.bucket}/{event.key.decode()}"
    return json.dumps({"EventName": event.kind, "Key": key, "Records": [record]}).encode()
