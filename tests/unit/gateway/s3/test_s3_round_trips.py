"""How many round trips between peers a request takes in a row. Three peers are 41 ms apart, and all else takes no time."""

import asyncio
import base64
import json
import random
import re
import zlib
from collections.abc import Iterator, Sequence
from hashlib import md5

import pytest

from peer.objects.events import DONE, EVENTS_ID, Event
from peer.replication.keys import OBJECT, PREFIX_BYTES
from tests.support.objects.world import Body
from tests.support.s3.inside import Answer, SimS3
from tools.lab.sim.machine.disk import DiskTraits

ROUND_TRIP_S = 0.041
KEYS = [f"folder/{number}" for number in range(1000)]
VERSIONS = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
LOCKS = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
HOLD = b"<LegalHold><Status>ON</Status></LegalHold>"
EXPIRY = (
    b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>30</Days></Expiration></Rule>"
    b"</LifecycleConfiguration>"
)
EVENTS = (
    b"<NotificationConfiguration><QueueConfiguration><Queue>arn:atoll:sqs::hook:webhook</Queue><Event>s3:ObjectRemoved:*</Event>"
    b"</QueueConfiguration></NotificationConfiguration>"
)


class Distant(SimS3):
    """Three peers with the bucket "box". `waited` counts the round trips of the requests made with `counted`."""

    def __init__(self) -> None:
        super().__init__(peers=3)
        self.waited = 0
        network = self.world.network
        network.weather.delay_s = 0.0
        network.rule = lambda sender, target, _: None if sender == target else ROUND_TRIP_S
        for peer in self.world.peers:
            peer.rows.traits = DiskTraits(commit_s=1e-5, stall=0.0, wake_s=1e-5, notice_s=1e-5)
        self.run(asyncio.sleep(5))
        self.ok("PUT", "/box")

    def ok(
        self, method: str, target: str, body: bytes = b"", headers: dict[str, str] | None = None
    ) -> Answer:
        digest = {"Content-MD5": base64.b64encode(md5(body).digest()).decode()}
        answer = self.ask(method, target, digest | (headers or {}), body)
        assert answer.status in (200, 204), answer.body
        return answer

    def counted(
        self, method: str, target: str, body: bytes = b"", headers: dict[str, str] | None = None
    ) -> Answer:
        self.run(asyncio.sleep(2))  # so that no work in the background is waited for
        began_s = self.world.now
        answer = self.ok(method, target, body, headers)
        self.waited += round((self.world.now - began_s) / ROUND_TRIP_S)
        return answer

    def fill(self, keys: Sequence[str]) -> list[str]:
        """Store an object under each key, and return the version ids."""

        async def put_all() -> list[str]:
            puts = (
                self.objects.put("box", key.encode(), Body(b"x"), size=1, content_type="x/y") for key in keys
            )
            if len(set(keys)) < len(keys):
                return [(await put).version for put in puts]
            return [head.version for head in await asyncio.gather(*puts)]

        versions: list[str] = self.run(put_all())
        return versions

    def delete(self, keys: Sequence[str], versions: Sequence[str] = ()) -> list[str]:
        """Send DeleteObjects. Return "Deleted" or the code of the error for each key."""
        named = [f"<VersionId>{version}</VersionId>" for version in versions] or [""] * len(keys)
        listed = "".join(
            f"<Object><Key>{key}</Key>{one}</Object>" for key, one in zip(keys, named, strict=True)
        )
        answer = self.counted("POST", "/box?delete", f"<Delete>{listed}</Delete>".encode()).body.decode()
        return ["".join(found) for found in re.findall(r"<(Deleted)>|<Code>(\w+)</Code>", answer)]

    def heads(self) -> int:
        """How many keys have a head, once the work in the background has ended."""
        self.run(asyncio.sleep(10))
        return sum(row[0] == OBJECT and payload is not None for row, payload in self.rows().items())


@pytest.fixture
def port() -> Iterator[Distant]:
    with Distant() as port:
        yield port


@pytest.mark.parametrize(
    ("versions", "earlier", "most"), [(False, True, 14), (True, False, 14), (True, True, 17)]
)
def test_an_upload_of_one_small_part(port: Distant, versions: bool, earlier: bool, most: int) -> None:
    """Goal: 14 round trips, and 3 more to copy an earlier version into history."""
    if versions:
        port.ok("PUT", "/box?versioning", VERSIONS)
    if earlier:
        port.fill(["key"])
    begun = port.counted("POST", "/box/key?uploads", headers={"x-amz-checksum-algorithm": "CRC32"})
    upload = re.findall("<UploadId>(.*)</UploadId>", begun.body.decode())[0]
    etag = port.counted("PUT", f"/box/key?partNumber=1&uploadId={upload}", b"small").headers["etag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    done = port.counted("POST", f"/box/key?uploadId={upload}", body)
    assert port.waited == most
    summed = zlib.crc32(zlib.crc32(b"small").to_bytes(4, "big")).to_bytes(4, "big")
    assert b"<ChecksumCRC32>%s-1<" % base64.b64encode(summed) in done.body
    assert upload.encode() not in port.ok("GET", "/box?uploads").body
    assert port.ok("GET", "/box/key").body == b"small"


def test_a_lifecycle_rule_does_not_slow_the_removal_of_an_old_version(port: Distant) -> None:
    port.ok("PUT", "/box?versioning", VERSIONS)
    first, second, _ = port.fill(["key"] * 3)
    port.counted("DELETE", f"/box/key?versionId={first}")
    without_rule, port.waited = port.waited, 0
    port.ok("PUT", "/box?lifecycle", EXPIRY)
    port.ok("GET", "/box/key")  # loads the changed settings
    port.counted("DELETE", f"/box/key?versionId={second}")
    assert port.waited == without_rule


def test_a_thousand_keys_are_deleted_in_twenty_round_trips(port: Distant) -> None:
    """Goal: with versions, the keys share round trips and commits, and all delete markers move into history."""
    port.ok("PUT", "/box?versioning", VERSIONS)
    port.fill(KEYS)
    rows = port.world.peers[1].rows
    before = rows.sequence
    assert port.delete(KEYS) == ["Deleted"] * 1000
    assert port.waited <= 20 and rows.sequence - before <= 20
    assert port.heads() == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "keys", "most"),
    [
        ({}, KEYS, 8),
        ({"notification": EVENTS}, KEYS, 20),
        ({"versioning": VERSIONS, "notification": EVENTS}, KEYS, 34),
        ({}, [key for key in KEYS[:500] for _ in "12"], 16),
        ({"versioning": VERSIONS}, [key for key in KEYS[:500] for _ in "12"], 55),
        ({}, KEYS[:1] * 300 + KEYS[1:701], 610),
    ],
    ids=["plain", "events", "versions and events", "each twice", "each twice with versions", "one key"],
)
def test_a_thousand_deletions(port: Distant, settings: dict[str, bytes], keys: list[str], most: int) -> None:
    """Goal: events and repeated keys cost what they must, and no deletion fails or loses its event for the haste."""
    port.run(port.allow_target("hook"))
    for name, body in settings.items():
        port.ok("PUT", f"/box?{name}", body)
    port.fill(sorted(set(keys)))
    assert port.delete(keys) == ["Deleted"] * 1000
    assert port.waited <= most and port.heads() == 0
    events = [
        Event.decode(row) for key, row in port.rows().items() if row and EVENTS_ID in key[:PREFIX_BYTES]
    ]
    assert sorted(event.key.decode() for event in events if event.state == DONE) == (
        sorted(keys) if "notification" in settings else []
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "most"), [(KEYS, 45), (KEYS[:1] * 1000, 350)], ids=["current", "of one key"]
)
def test_a_thousand_versions_are_removed_but_for_the_locked(
    port: Distant, keys: list[str], most: int
) -> None:
    port.ok("PUT", "/box?versioning", VERSIONS)
    port.ok("PUT", "/box?object-lock", LOCKS)
    versions = port.fill(keys)[::-1]
    keys = keys[::-1]
    port.ok("PUT", f"/box/{keys[700]}?legal-hold&versionId={versions[700]}", HOLD)
    assert port.delete(keys, versions) == ["Deleted"] * 700 + ["AccessDenied"] + ["Deleted"] * 299
    assert port.waited <= most
    assert re.findall("<VersionId>(.*?)<", port.ok("GET", "/box?versions").body.decode()) == [versions[700]]


def test_a_policy_about_tags_costs_no_round_trip_for_each_key(port: Distant) -> None:
    """Goal: the heads that a policy needs are read together, also of missing objects, and each key is judged by its own."""
    port.fill(KEYS[:200])
    port.ok("PUT", f"/box/{KEYS[150]}", b"x", {"x-amz-tagging": "keep=yes"})
    keep = {"StringEquals": {"s3:ExistingObjectTag/keep": "yes"}}
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::box/*"}
    policy = {"Version": "2012-10-17", "Statement": [deny | {"Condition": keep}]}
    port.ok("PUT", "/box?policy", json.dumps(policy).encode())
    assert port.delete(KEYS[:300]) == ["Deleted"] * 150 + ["AccessDenied"] + ["Deleted"] * 149
    assert port.waited <= 10 and port.heads() == 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_wide_deletion_survives_a_crash_and_lost_answers(port: Distant, seed: int) -> None:
    """Goal: a client repeats its request until it succeeds. Then each key has its version and exactly one marker."""
    port.ok("PUT", "/box?versioning", VERSIONS)
    port.fill(KEYS[:400])
    rng, network = random.Random(seed), port.world.network
    port.loop.call_later(rng.uniform(0.3, 0.6), port.world.peers[1 + seed % 2].crash)
    network.answer_rule = lambda sender, target, _: -1 if sender != target and rng.random() < 0.003 else None
    body = "".join(f"<Object><Key>{key}</Key></Object>" for key in KEYS[:400])
    body = f"<Delete>{body}</Delete>"
    headers = {
        "amz-sdk-invocation-id": "once",
        "Content-MD5": base64.b64encode(md5(body.encode()).digest()).decode(),
    }
    statuses = (port.ask("POST", "/box?delete", headers, body.encode()).status for _ in range(20))
    assert next(status for status in statuses if status != 503) == 200
    network.answer_rule = None
    listed = port.ok("GET", "/box?versions").body.decode()
    for kind in ("Version", "DeleteMarker"):
        assert re.findall(f"<{kind}><Key>(.*?)<", listed) == sorted(KEYS[:400])
