"""What the drills of a backup share: clusters with keys of their own, their content, and a comparison of two of them.

Clusters are read by boto3 and the public API. Only `Target.stored` uses code of the backup.
"""

import functools
import hashlib
import json
import random
import secrets
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from pyrage import x25519

from atoll.client import Client
from atoll.client.methods.people import Grant
from peer.services.backup.target.ciphers import for_identities
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until
from tools.cli.backup.restore import open_source

MIB = 1 << 20
PASSWORD = "correct horse"
IMPATIENT = "from peer.health.status import backups; backups.FAILURE_GRACE_S, backups.LATE_S = 2, 5"
"""For `patched` peers. On a busy machine any of their backups can be late for a moment, so wait for each state."""
ODD_KEYS = (
    "a//b", "..", "../up", "a/", "a", "/lead", "100%", "%2F", "a@", "a@/b", "tab\tline\n", "\x01", "caf\u00e9", "cafe\u0301",
    "A", " space ", ".atoll/backup.json", "x" * 1024, "x" * 1023 + "y", "ü" * 512, "back\\slash?#+",
)  # fmt: skip
SETTINGS = (
    "versioning", "tagging", "policy", "cors", "lifecycle_configuration", "encryption", "acl", "notification_configuration",
)  # fmt: skip


@functools.cache
def _session() -> Any:
    return boto3.Session("given", "with each client", region_name="us-east-1")


def s3_of(world: ClusterWorld, keys: tuple[str, str] | None = None, peer: int = 0, attempts: int = 5) -> Any:
    """A client of boto3, by default with the root key."""
    access, secret = keys or world.credentials
    config = Config(retries={"mode": "standard", "total_max_attempts": attempts})
    return _session().client(
        "s3", endpoint_url=world.place(peer).s3_url, aws_access_key_id=access, aws_secret_access_key=secret, config=config
    )  # fmt: skip


class BriskWorld(ClusterWorld):
    def command(self, index: int) -> list[str]:
        return [
            "tests.support.backup.brisk" if word == "tools.cli" else word for word in super().command(index)
        ]


@contextmanager
def site(
    home: Path,
    peers: int = 1,
    *,
    brisk: bool = True,
    environment: dict[str, str] | None = None,
    tls: str = "",
    code: Path | None = None,
) -> Iterator[ClusterWorld]:
    """A cluster with a master key of its own, which encrypts no bucket unless it is told to. At the end its directories
    are deleted, and the master key. `brisk`: its backups have shorter periods."""
    home.mkdir(parents=True)
    (home / "master").write_text(secrets.token_hex(32))
    environment = {"ATOLL_ENCRYPTION_KEY_FILE": str(home / "master")} | (environment or {})
    kind = BriskWorld if brisk else ClusterWorld
    with kind(
        home / "peers", peers, replicas=min(peers, 3), environment=environment, tls=tls, code=code
    ) as world:
        with world.client() as client:
            client.encryption(new_buckets=False)
        yield world
    (home / "master").unlink()


@dataclass(frozen=True)
class Target:
    """Where a backup lies, and the keys for it."""

    address: str
    home: Path
    """Holds `target.json` if the address needs keys, and `identity.txt`."""
    recipient: str
    region: str = ""

    @classmethod
    def folder(cls, home: Path) -> Target:
        (home / "disk").mkdir(parents=True)
        return cls._with_identity(str(home / "disk"), home)

    @classmethod
    def bucket(cls, home: Path, account: Account, name: str = "atoll-copy") -> Target:
        home.mkdir(parents=True, exist_ok=True)
        account.do("PUT", name)
        return cls.existing(home, account, name)

    @classmethod
    def existing(cls, home: Path, account: Account, name: str) -> Target:
        (home / "target.json").write_text(
            json.dumps({"access_key": account.access, "secret_key": account.secret})
        )
        return replace(cls._with_identity(f"{account.url}/{name}", home), region=account.region)

    @classmethod
    def _with_identity(cls, address: str, home: Path) -> Target:
        identity = x25519.Identity.generate()
        (home / "identity.txt").write_text(f"# public key: {identity.to_public()}\n{identity}\n")
        return cls(address, home, str(identity.to_public()))

    def stored(self, name: str) -> str:
        """Return what the target calls a key's folder, `BUCKET/KEY@`, or the folder `BUCKET/FOLDER` above it."""
        keys = json.loads((self.home / "target.json").read_text()) if "://" in self.address else None
        with closing(open_source(self.address, keys, None)) as source:
            source.spare_keys = [for_identities((self.home / "identity.txt").read_text())]
            area, _, key = name.partition("/")
            if name.endswith("@"):
                return source.names.folder_of(area, key[:-1].encode())[:-1]
            return source.names.prefix_of(area, f"{key}/".encode())[:-1] if key else name

    def path(self, name: str) -> Path:
        return Path(self.address, self.stored(name))

    @property
    def add(self) -> tuple[str, ...]:
        """The command that sets the backup up."""
        keys = (
            ("--local", "--to-credentials-file", str(self.home / "target.json"))
            if "://" in self.address
            else ()
        )
        return ("backup", "add", "offsite", "--to", self.address, *keys, "--encrypt-to", self.recipient)

    @property
    def restore(self) -> tuple[str, ...]:
        """The command that restores everything."""
        keys = ("--from-credentials-file", str(self.home / "target.json")) if "://" in self.address else ()
        return (
            "backup",
            "restore",
            "--from",
            self.address,
            *keys,
            "--identity",
            str(self.home / "identity.txt"),
        )


@contextmanager
def versioned_store(home: Path) -> Iterator[tuple[ClusterWorld, Target]]:
    """Another Atoll as an S3 store that keeps versions, and its bucket `atoll-copy` as a target."""
    with ClusterWorld(home / "store", 1, replicas=1) as store:
        s3 = s3_of(store)
        s3.create_bucket(Bucket="atoll-copy")
        s3.put_bucket_versioning(Bucket="atoll-copy", VersioningConfiguration={"Status": "Enabled"})
        (home / "target").mkdir()
        account = Account(store.place(0).s3_url, *store.credentials)
        yield store, Target.existing(home / "target", account, "atoll-copy")


def succeed(world: ClusterWorld, *arguments: str, peer: int = 0) -> str:
    """Run a command that must succeed; return all that it printed."""
    done = world.atoll(*arguments, peer=peer)
    assert done.returncode == 0, f"{arguments}: {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout + done.stderr


def sign_in(world: ClusterWorld, user: str, password: str = PASSWORD, code: str = "") -> str:
    with Client(world.api_url()) as client:
        return client.sign_in(user, password, lambda _: code)


def post(world: ClusterWorld, path: str, token: str, **body: str) -> Any:
    return world.call("POST", path, json.dumps(body).encode(), {"Authorization": f"Bearer {token}"}).json


def claim_of(world: ClusterWorld, peer: int = 0) -> datetime | None:
    """The time up to which the cluster calls its backup complete."""
    answer = world.call("GET", "/v1/backups", peer=peer)
    told = answer.json["backups"][0]["copied_up_to"] if answer.status == 200 else None
    return datetime.fromisoformat(told) if told else None


def backed_up(world: ClusterWorld, peer: int = 0, *, beyond_s: float = 0.0) -> datetime:
    """Wait until the backup has all that was written until now, or so much later; return the time that is claimed then."""
    now = datetime.now(UTC) + timedelta(seconds=beyond_s)
    try:
        wait_until(lambda: (claim_of(world, peer) or now) > now, "the backup is complete", 600)
    except AssertionError as late:
        raise AssertionError(f"{late}: {world.json_of('/v1/backups', peer=peer)}") from None
    return claim_of(world, peer) or now


def claimed_at_target(world: ClusterWorld, target: Target) -> None:
    """Wait until a folder itself says that it has all that was written until now. It asks for that claim, as `status --wait`
    does: if the last change has been claimed already, the next one is due only in a day."""
    now, claims = f"{datetime.now(UTC):%Y-%m-%dT%H-%M-%S.%f}", Path(target.address, ".atoll/complete")

    def is_claimed() -> bool:
        if any(claim.name > now for claim in claims.iterdir()):
            return True
        world.call("GET", "/v1/backups?at_target=true")
        return False

    backed_up(world)
    wait_until(is_claimed, "the target has a claim", 120)


@dataclass(frozen=True)
class Secrets:
    """What the people of a cluster know."""

    ann: tuple[str, str]
    reader: tuple[str, str]
    """May only read `photos/2026/`."""
    revoked: tuple[str, str]
    link: str
    """The path of a share link."""


def fill(world: ClusterWorld) -> Secrets:
    """Give a cluster some of everything."""
    with world.client() as client:
        client.create_tenant("acme", max_bytes=1 << 30)
        client.create_user("ann", password=PASSWORD, tenant="acme", email="ann@example.org")
        client.create_user("bob", password=PASSWORD, role="operator")
        ann, revoked = (client.create_access_key(user="ann", label=label) for label in ("laptop", "lost"))
        client.revoke_access_key(revoked.access_key)
        for name, tenant in (
            ("photos", "acme"),
            ("odd", None),
            ("vault", None),
            ("sealed", None),
            ("empty", None),
        ):
            client.create_bucket(name, tenant=tenant)
        reader = client.create_access_key(
            user="ann", grants=[Grant("photos", "2026/", read=True, write=False)]
        )
        client.change_bucket("odd", max_objects=5000)
        client.encrypt_bucket("sealed")
    keys = [(one.access_key, str(one.secret_key)) for one in (ann, reader, revoked)]
    _fill_photos(s3_of(world, keys[0]))
    _fill_others(s3_of(world))
    with Client(world.api_url(), access_key=keys[0][0], secret_key=keys[0][1]) as client:
        link = client.share("photos", "2026/a.jpg").url
    return Secrets(*keys, link=link[link.index("/s/") :])


def _fill_photos(s3: Any) -> None:
    put = functools.partial(s3.put_object, Bucket="photos")
    put(Key="2026/a.jpg", Body=b"from before versions")
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    put(
        Key="2026/a.jpg",
        Body=b"second",
        ContentType="image/jpeg",
        CacheControl="no-cache",
        Metadata={"who": "ann"},
    )
    put(
        Key="2026/a.jpg",
        Body=b"third",
        Tagging="class=draft",
        StorageClass="STANDARD_IA",
        ChecksumAlgorithm="SHA256",
    )
    put(Key="2026/deleted", Body=b"behind a marker")
    s3.delete_object(Bucket="photos", Key="2026/deleted")
    put(Key="2025/nothing", Body=b"")
    put(Key="2025/tagged later", Body=b"x")
    s3.put_object_tagging(
        Bucket="photos", Key="2025/tagged later", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}
    )
    _put_in_parts(s3, "photos", "2025/film")
    s3.put_bucket_tagging(Bucket="photos", Tagging={"TagSet": [{"Key": "team", "Value": "web"}]})
    cors = [{"AllowedOrigins": ["https://example.org"], "AllowedMethods": ["GET"]}]
    s3.put_bucket_cors(Bucket="photos", CORSConfiguration={"CORSRules": cors})
    rule = {"ID": "tmp", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}}
    s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::photos/public/*",
    }
    s3.put_bucket_policy(
        Bucket="photos", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    )


def _fill_others(s3: Any) -> None:
    for key in ODD_KEYS:
        s3.put_object(Bucket="odd", Key=key, Body=key.encode())
    s3.put_bucket_versioning(Bucket="vault", VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    put, until = functools.partial(s3.put_object, Bucket="vault"), datetime.now(UTC) + timedelta(days=2)
    put(Key="free", Body=b"from before the default")
    put(Key="contract", Body=b"signed", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
    put(Key="evidence", Body=b"held", ObjectLockLegalHoldStatus="ON")
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    s3.put_object_lock_configuration(
        Bucket="vault", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    put(Key="by default", Body=b"governed")
    s3.put_object(Bucket="sealed", Key="small", Body=b"a secret")
    _put_in_parts(s3, "sealed", "large")


def _put_in_parts(s3: Any, bucket: str, key: str) -> None:
    upload = {"Bucket": bucket, "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = [
        {
            "PartNumber": number,
            "ETag": s3.upload_part(**upload, PartNumber=number, Body=random.randbytes(size))["ETag"],
        }
        for number, size in ((1, 5 * MIB + 1), (2, 70_000))
    ]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def survey(world: ClusterWorld, known: Secrets) -> dict[str, Any]:
    """All that clients can see of what `fill` made, by a name for each thing."""
    seen: dict[str, Any] = {}
    for s3, buckets in (
        (s3_of(world, known.ann), ("photos",)),
        (s3_of(world), ("odd", "vault", "sealed", "empty")),
    ):
        for bucket in buckets:
            seen |= survey_bucket(s3, bucket)
    with world.client() as client:
        seen |= {f"user {one.name}": one.to_json() | {"signed_in": None} for one in client.users()}
        seen |= {f"tenant {one.name}": one.to_json() for one in client.tenants() if one.name == "acme"}
        no_use = dict.fromkeys(("last_used", "last_used_exact", "unused_since"))  # backups do not have it
        seen |= {
            f"key {one.access_key}": one.to_json() | no_use for one in client.access_keys(everybody=True)
        }
        seen |= {
            f"bucket {name}": client.bucket(name).to_json()
            for name in ("photos", "odd", "vault", "sealed", "empty")
        }
    return seen


def survey_bucket(s3: Any, bucket: str) -> dict[str, Any]:
    """The settings of a bucket, and the versions of each key in their order, with their ids and times."""
    seen = {
        f"{bucket}?{name}": _answer(getattr(s3, f"get_bucket_{name}"), Bucket=bucket) for name in SETTINGS
    }
    seen[f"{bucket}?lock"] = _answer(s3.get_object_lock_configuration, Bucket=bucket)
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for marker in page.get("DeleteMarkers", ()):
            seen.setdefault(f"{bucket}/{marker['Key']}", []).append(marker)
        for listed in page.get("Versions", ()):
            named = {"Bucket": bucket, "Key": listed["Key"], "VersionId": listed["VersionId"]}
            got = _answer(s3.get_object, **named, ChecksumMode="ENABLED")
            got["Body"] = hashlib.sha256(got["Body"].read()).hexdigest()
            if got.get("TagCount"):
                got["Tags"] = s3.get_object_tagging(**named)["TagSet"]
            if "-" in got["ETag"]:
                got["FirstPart"] = _answer(s3.head_object, **named, PartNumber=1)
            seen.setdefault(f"{bucket}/{listed['Key']}", []).append(listed | got)
    return seen


def _answer(call: Any, **arguments: Any) -> Any:
    try:
        answer = call(**arguments)
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 404, error
        return error.response["Error"]["Code"]
    del answer["ResponseMetadata"]
    return answer


def assert_equal(before: dict[str, Any], after: dict[str, Any]) -> None:
    """Two surveys are equal, but for canonical ids, which belong to a cluster. They must name the same owners."""
    old, new = dict(_leaves(before, "", {})), dict(_leaves(after, "", {}))
    found = [
        f"{name}: {old.get(name)!r}, now {new.get(name)!r}"
        for name in old | new
        if old.get(name) != new.get(name)
    ]
    assert not found, "\n".join(found[:30])


def _leaves(value: Any, name: str, owners: dict[str, int]) -> Iterator[tuple[str, Any]]:
    if value and isinstance(value, dict | list):
        for part, inner in sorted(value.items()) if isinstance(value, dict) else enumerate(value):
            yield from _leaves(inner, f"{name} {part}", owners)
    elif name.endswith((" Owner ID", " Grantee ID")):
        yield name, owners.setdefault(value, len(owners))
    else:
        yield name, value


def assert_people_get_in(world: ClusterWorld, known: Secrets) -> None:
    """Passwords, keys and links work as they did, and no further."""
    with Client(world.api_url()) as client:
        client.sign_in("ann", PASSWORD)
        assert [one.name for one in client.buckets()] == ["photos"]
    reader, revoked = (Account(world.place(0).s3_url, *keys) for keys in (known.reader, known.revoked))
    assert reader.send("GET", "photos/2026/a.jpg").body == b"third"
    assert reader.send("GET", "photos/2025/nothing").status == 403
    assert revoked.send("GET", "photos/2026/a.jpg").status == 403
    assert world.call("GET", known.link, authorised=False).status < 400


@dataclass
class Write:
    """A put, or without a body a deletion."""

    body: bytes | None
    version: str = ""
    answered: datetime | None = None
    """None: its outcome is not known."""


@dataclass
class Writer:
    """Puts and deletes in the buckets `busy` (no versions) and `history`, through any peer, and records it."""

    world: ClusterWorld
    writes: dict[tuple[str, str], list[Write]] = field(default_factory=dict)
    answers: int = 0

    @contextmanager
    def running(self) -> Iterator[None]:
        clients = [s3_of(self.world, peer=peer, attempts=1) for peer in range(self.world.layout.peers)]
        for name in ("busy", "history"):
            clients[0].create_bucket(Bucket=name)
        clients[0].put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Enabled"})
        stop = threading.Event()
        thread = threading.Thread(target=self._write, args=(clients, stop))
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def wait_for(self, more: int) -> None:
        """Wait until so many further writes are answered."""
        goal = self.answers + more
        wait_until(lambda: self.answers >= goal, "writes are answered")

    def _write(self, clients: list[Any], stop: threading.Event) -> None:
        while not stop.wait(0.2):
            s3, bucket = random.choice(clients), random.choice(("busy", "history"))
            key = f"key-{random.randrange(5 + self.answers // 4)}"
            write = Write(None if random.random() < 0.25 else random.randbytes(random.choice((20, 40_000))))
            self.writes.setdefault((bucket, key), []).append(write)
            with suppress(BotoCoreError, ClientError):
                if write.body is None:
                    answer = s3.delete_object(Bucket=bucket, Key=key)
                else:
                    answer = s3.put_object(Bucket=bucket, Key=key, Body=write.body)
                write.version, write.answered = answer.get("VersionId", ""), datetime.now(UTC)
                self.answers += 1

    def assert_all_in(self, world: ClusterWorld, until: datetime) -> None:
        """Each key is as after its last write that was answered by `until`, or after a later or an unanswered one. With
        versions, all writes that were answered by then are there."""
        s3, checked = s3_of(world), 0
        for (bucket, key), writes in self.writes.items():
            sure = [one for one in writes if one.answered is not None and one.answered <= until]
            allowed = [sure[-1].body if sure else None]
            allowed += [one.body for one in writes if one.answered is None or one.answered > until]
            got = _answer(s3.get_object, Bucket=bucket, Key=key)
            assert (None if got == "NoSuchKey" else got["Body"].read()) in allowed, f"{bucket}/{key}"
            checked += len(sure)
            if bucket == "history":
                markers = s3.list_object_versions(Bucket=bucket, Prefix=key).get("DeleteMarkers", ())
                for one in sure:
                    if one.body is None:
                        assert one.version in {marker["VersionId"] for marker in markers}, key
                    else:
                        assert (
                            s3.get_object(Bucket=bucket, Key=key, VersionId=one.version)["Body"].read()
                            == one.body
                        )
        assert checked >= 20, "too little was written for a drill"
