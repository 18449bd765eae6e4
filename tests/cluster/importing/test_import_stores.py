"""`atoll import` from real MinIO, Garage, SeaweedFS and Ceph into a cluster, judged by `tests.support.s3.comparison`."""

import json
import os
import random
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import ClusterWorld
from tests.support.importing import other_stores
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until
from tools.cli.data import import_command
from tools.importing import copying
from tools.importing.histories import histories
from tools.importing.places import Place
from tools.importing.plan import is_seaweedfs

pytestmark = pytest.mark.outside
MIB = 1 << 20
LOCKED = {"x-amz-bucket-object-lock-enabled": "true"}
SEEDS = range(int(os.environ.get("IMPORT_SEEDS", "3")))


@pytest.fixture(scope="module")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with other_stores.minio(tmp_path_factory.mktemp("minio")) as root:
        yield root


@pytest.fixture(scope="module")
def garage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with other_stores.garage(tmp_path_factory.mktemp("garage"), "sqlite") as key:
        yield key


@pytest.fixture(scope="module")
def seaweedfs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with other_stores.seaweedfs(tmp_path_factory.mktemp("seaweedfs")) as key:
        yield key


@pytest.fixture(scope="module")
def ceph(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with other_stores.ceph(tmp_path_factory.mktemp("ceph")) as key:
        yield key


class Target:
    """The cluster, and the command that imports into it."""

    def __init__(self, cluster: ClusterWorld, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.account = Account(cluster.place(1).s3_url, *cluster.credentials)
        self._atoll = Atoll(home, monkeypatch)
        self._atoll.use_real(cluster)
        self._monkeypatch = monkeypatch
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")

    def take(self, source: Account, *arguments: str) -> Ran:
        keys = self._atoll.home / "keys.json"
        keys.write_text(json.dumps({"access_key": source.access, "secret_key": source.secret}))
        return self._atoll("import", *arguments, "--from", source.url, "--from-credentials-file", str(keys))

    def equals(self, source: Account, bucket: str, *arguments: str) -> None:
        """Import a bucket. Fail unless the exit code is 0 and both sides are equal."""
        ran = self.take(source, bucket, *arguments)
        assert ran.code == 0, ran.err
        assert self.account.objects(bucket) == source.objects(bucket)
        assert self.account.settings(bucket) == source.settings(bucket)

    def follow(self, source: Account, bucket: str, work: Callable[[Callable[[], None]], None]) -> Ran:
        """Run `work` during `--follow`. It gets a function that waits for a whole pass."""
        passes, ended, run = [], threading.Event(), import_command.Import.run

        def counted(*arguments: Any) -> int:
            if ended.is_set():
                raise KeyboardInterrupt
            code = run(*arguments)
            passes.append(code)
            return code

        def settle() -> None:
            before = len(passes)
            wait_until(lambda: len(passes) >= before + 2, "two more passes", 300)

        def working() -> None:
            try:
                work(settle)
                settle()
            finally:
                ended.set()

        with self._monkeypatch.context() as patch, ThreadPoolExecutor(1) as pool:
            patch.setattr(import_command, "EVERY_S", 0.01)
            patch.setattr(import_command.Import, "run", counted)
            worked = pool.submit(working)
            ran = self.take(source, bucket, "--follow")
            assert ran.code == 130, ran.err
            worked.result()
        return ran


@pytest.fixture
def target(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Target:
    return Target(cluster, tmp_path, monkeypatch)


def in_days(days: int) -> str:
    return (datetime.now(UTC) + timedelta(days=days)).strftime("%Y-%m-%dT%H:%M:%SZ")


def versioning(store: Account, bucket: str, status: str) -> None:
    told = f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
    store.do("PUT", bucket, {"versioning": ""}, told.encode())


def tag_set(**tags: str) -> bytes:
    listed = "".join(f"<Tag><Key>{key}</Key><Value>{value}</Value></Tag>" for key, value in tags.items())
    return f"<Tagging><TagSet>{listed}</TagSet></Tagging>".encode()


def lifecycle(store: Account, bucket: str, **rules: str) -> None:
    listed = "".join(
        f"<Rule><ID>{name}</ID><Status>Enabled</Status><Filter><Prefix>{name}/</Prefix></Filter>{action}</Rule>"
        for name, action in rules.items()
    )
    store.do(
        "PUT",
        bucket,
        {"lifecycle": ""},
        f"<LifecycleConfiguration>{listed}</LifecycleConfiguration>".encode(),
    )


def public(store: Account, bucket: str, *more: dict[str, Any]) -> None:
    allow = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": [f"arn:aws:s3:::{bucket}/site/*"]}
    statements = [one | {"Principal": {"AWS": ["*"]}} for one in (allow, *more)]
    store.do(
        "PUT", bucket, {"policy": ""}, json.dumps({"Version": "2012-10-17", "Statement": statements}).encode()
    )


def test_all_that_minio_can_hold_arrives(minio: Account, target: Target) -> None:
    """Goal: odd headers, odd parts and settings arrive. Later runs copy only changes, also of the policy."""
    minio.do("PUT", "mixed")
    headers = {
        "content-disposition": 'attachment; filename="Bücher à 5 €.pdf"', "x-amz-meta-author": "Jürgen",
        "x-amz-meta-empty": "", "expires": "Thu, 01 Dec 2044 16:00:00 GMT", "content-encoding": "gzip",
        "content-type": "text/plain; charset=utf-8", "cache-control": "max-age=1", "x-amz-tagging": "a%20b=c%2Bd",
    }  # fmt: skip
    minio.do("PUT", "mixed/site/a b+ü.txt", body=b"no gzip", headers=headers)
    minio.do("PUT", "mixed/folder/")
    five = os.urandom(5 * MIB)
    shapes = {
        "gaps": {1: five, 3: five[::-1], 7: b"end"},
        "uneven": {2: five + b"x", 5: five, 6: five + b"yz", 9: b"end"},
        "empty-end": {1: five, 2: b""},
        "empty": {1: b""},
        "single": {4: b"one"},
    }
    for name, parts in shapes.items():
        minio.put_in_parts(f"mixed/{name}.bin", parts, {"x-amz-meta-author": "Jürgen"})
    minio.do("PUT", "mixed", {"tagging": ""}, tag_set(team="shop"))
    lifecycle(minio, "mixed", tmp="<Expiration><Days>3</Days></Expiration>")
    unencrypted = {"Null": {"s3:x-amz-server-side-encryption": [True]}}
    deny = {"Effect": "Deny", "Action": ["s3:PutObject"], "Resource": ["arn:aws:s3:::mixed/*"]}
    public(minio, "mixed", deny | {"Condition": unencrypted})
    planned = target.take(minio, "mixed", "--dry-run")
    assert (planned.code, planned.err) == (0, "") and target.account.send("HEAD", "mixed").status == 404
    target.equals(minio, "mixed")
    for name in ("gaps", "empty-end"):
        etags = {side.do("HEAD", f"mixed/{name}.bin").headers["etag"] for side in (minio, target.account)}
        assert len(etags) == 1
    assert "imported nothing" in target.take(minio, "mixed").err
    minio.do("PUT", "mixed/late.txt", body=b"after the policy")
    target.equals(minio, "mixed")
    assert target.account.send("PUT", "mixed/refused").status == 403
    minio.do("DELETE", "mixed", {"policy": ""})
    assert target.take(minio, "mixed").code == 7 and target.account.send("PUT", "mixed/refused").status == 403
    target.account.do("DELETE", "mixed", {"policy": ""})
    target.equals(minio, "mixed")


def test_all_that_garage_can_hold_arrives(garage: Account, target: Target) -> None:
    """Goal: an import of all buckets finds Garage's region, cuts small parts anew, ends with 0. So does one of a website."""
    garage.do("PUT", "parked")
    garage.do("PUT", "parked/a", body=b"a", headers={"x-amz-meta-author": "Jürgen", "expires": "0"})
    garage.put_in_parts("parked/small", {number: os.urandom(MIB) for number in (1, 2, 3)})
    garage.put_in_parts("parked/many", {number: os.urandom(MIB) for number in range(1, 20)})
    garage.put_in_parts("parked/usual", {1: os.urandom(5 * MIB), 3: b"end"})
    lifecycle(garage, "parked", tmp="<Expiration><Days>3</Days></Expiration>")
    rule = "<CORSRule><AllowedOrigin>https://a.example</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>"
    garage.do("PUT", "parked", {"cors": ""}, f"<CORSConfiguration>{rule}</CORSConfiguration>".encode())
    ran = target.take(garage)
    assert ran.code == 0 and "imported 4 objects" in ran.err, ran.err
    target.equals(garage, "parked")
    assert "imported nothing" in target.take(garage, "parked").err
    garage.do("PUT", "parked/moved", body=b"m", headers={"x-amz-website-redirect-location": "/a"})
    site = b"<WebsiteConfiguration><IndexDocument><Suffix>a</Suffix></IndexDocument></WebsiteConfiguration>"
    garage.do("PUT", "parked", {"website": ""}, site)
    for _ in range(2):
        ran = target.take(garage, "parked")
        assert ran.code == 0, ran.err
    assert b"<Suffix>a</Suffix>" in target.account.do("GET", "parked", {"website": ""}).body
    assert target.account.do("GET", "parked/moved").headers["x-amz-website-redirect-location"] == b"/a"


def bodies(store: Account, bucket: str) -> dict[str, list[bytes | None]]:
    """Key -> the bytes of each version, newest first; None for a delete marker."""
    return {
        key: [
            None if marker else store.do("GET", f"{bucket}/{key}", {"versionId": id} if id else {}).body
            for id, marker in versions
        ]
        for key, versions in store.listed(bucket).items()
    }


@pytest.mark.parametrize("status", ["", "Enabled", "Suspended"])
def test_all_that_seaweedfs_can_hold_arrives(seaweedfs: Account, target: Target, status: str) -> None:
    """Goal: keys that are listed folder by folder arrive with exit code 0, also their old versions, among them null
    versions and those in parts. A repeated import copies only what is missing."""
    bucket = f"weed{status.lower()}"
    seaweedfs.do("PUT", bucket)
    for key in ("2024/a.jpg", "2024-old/b.jpg", "2024.txt", "a b+ü%41.txt"):
        seaweedfs.do("PUT", f"{bucket}/{key}", body=b"first", headers={"x-amz-tagging": "a=b"})
    seaweedfs.do("PUT", f"{bucket}/empty/")
    seaweedfs.do("PUT", f"{bucket}/nothing")
    seaweedfs.put_in_parts(f"{bucket}/one-part", {1: b"one"})
    assert target.take(seaweedfs, f"{bucket}/2024/", f"{bucket}-part").code == 0
    if status:
        versioning(seaweedfs, bucket, "Enabled")
    seaweedfs.put_in_parts(f"{bucket}/2024/parts", {1: os.urandom(5 * MIB), 2: b"end"})
    for body in (b"second", b"third"):
        for key in ("2024/a.jpg", "2024/parts", "gone"):
            seaweedfs.do("PUT", f"{bucket}/{key}", body=body)
    seaweedfs.do("DELETE", f"{bucket}/gone")
    if status == "Suspended":
        versioning(seaweedfs, bucket, status)
        seaweedfs.do("PUT", f"{bucket}/2024/parts", body=b"null")
    planned = target.take(seaweedfs, bucket, "--dry-run")
    assert (planned.code, planned.err) == (0, "")
    for news in ("imported ", "imported 1 object"):
        ran = target.take(seaweedfs, bucket)
        assert ran.code == 0 and news in ran.err, ran.err
        copies, originals = bodies(target.account, bucket), bodies(seaweedfs, bucket)
        if status == "Suspended":  # SeaweedFS lists the null version last, even if it is the current one
            originals["2024/parts"].sort(key=lambda body: body != b"null")
        assert copies == originals
        again = target.take(seaweedfs, bucket)
        assert again.code == 0 and "imported nothing" in again.err, again.err
        seaweedfs.do("PUT", f"{bucket}/2024-old/late", body=b"late")
    current = target.take(seaweedfs, bucket, f"{bucket}-current", "--latest")
    assert current.code == 0, current.err
    wanted = {key: versions[:1] for key, versions in originals.items() if versions[0] is not None}
    assert bodies(target.account, f"{bucket}-current") == wanted


@pytest.mark.parametrize("seed", SEEDS)
def test_no_version_is_lost_between_the_pages_of_seaweedfs(seaweedfs: Account, seed: int) -> None:
    """Goal: wherever pages end, the listing has every version once, in order, also behind a proxy that hides the name
    of the server. SeaweedFS's own pages skip keys."""
    rng, bucket = random.Random(seed), f"pages-{seed}"
    seaweedfs.do("PUT", bucket)
    place = Place([seaweedfs.url], seaweedfs.access, seaweedfs.secret, jobs=1)
    events = place._clients[0].meta.events
    events.register("after-call.s3", lambda parsed, **_: parsed["ResponseMetadata"]["HTTPHeaders"].clear())
    place.lists_by_folder = is_seaweedfs(place, bucket)
    page = {"MaxKeys": 0}
    for operation in ("ListObjectVersions", "ListObjectsV2"):
        events.register(f"before-parameter-build.s3.{operation}", lambda params, **_: params.update(page))

    def name() -> str:
        return "a" + "".join(rng.choices(("a", "z", "-a", ".a", " ü", "+a"), k=rng.randrange(3)))

    # SeaweedFS cannot keep a file and a folder of one name without versioning.
    keys = sorted({"".join(f"{name()}/" for _ in range(rng.randrange(3))) + name() for _ in range(60)})
    files = [key for key in keys if not any(other.startswith(f"{key}/") for other in keys)]
    sizes = {key: [1] for key in rng.sample(files, 30)}
    for key in sizes:
        seaweedfs.do("PUT", f"{bucket}/{key}", body=b"x")
    for page["MaxKeys"] in (2, 3, 7):
        assert [key for key, _ in histories(place, bucket, "", versions=False)] == sorted(sizes)
    versioning(seaweedfs, bucket, "Enabled")
    for size, key in enumerate(rng.choices(keys, k=120), 2):
        deletes = rng.random() < 0.2
        seaweedfs.do("DELETE" if deletes else "PUT", f"{bucket}/{key}", body=b"" if deletes else bytes(size))
        sizes.setdefault(key, []).append(0 if deletes else size)

    for page["MaxKeys"] in (2, 3, 7, 1000):
        for prefix in ("", "a-"):
            wanted = sorted(item for item in sizes.items() if item[0].startswith(prefix))
            listed = histories(place, bucket, prefix, versions=True)
            assert [(key, [version.size for version in versions]) for key, versions in listed] == wanted
            listed = histories(place, bucket, prefix, versions=False)
            current = [(key, history[-1]) for key, history in wanted if history[-1]]
            assert [(key, version.size) for key, (version,) in listed] == current


def test_all_pages_of_a_bucket_of_ceph_arrive(ceph: Account, target: Target) -> None:
    """Goal: no key is lost after a full page, although Ceph does not encode the marker of the next one."""
    ceph.do("PUT", "hours")
    versioning(ceph, "hours", "Enabled")
    keys = [f"hour={hour}%3A00/part+{part}" for hour in range(10, 20) for part in range(110)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: ceph.do("PUT", f"hours/{key}", body=key.encode()), keys))
    ran = target.take(ceph, "hours")
    assert ran.code == 0 and "imported 1,100 objects" in ran.err, ran.err
    assert list(target.account.listed("hours")) == sorted(keys)


def test_all_that_ceph_can_hold_arrives(ceph: Account, target: Target) -> None:
    """Goal: objects with and without locks arrive, as do parts, and lifecycle rules with a prefix and tags."""
    ceph.do("PUT", "locked", headers=LOCKED)
    for key in ("free", "held", "kept", "a b+ü%41/"):
        ceph.do("PUT", f"locked/{key}", body=b"x", headers={"x-amz-tagging": "a=b", "x-amz-meta-by": "me"})
    ceph.do("PUT", "locked/held", {"legal-hold": ""}, b"<LegalHold><Status>ON</Status></LegalHold>")
    retention = (
        f"<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>{in_days(9)}</RetainUntilDate></Retention>"
    )
    ceph.do("PUT", "locked/kept", {"retention": ""}, retention.encode())
    ceph.put_in_parts("locked/parts", {1: os.urandom(5 * MIB), 2: b"end"})
    one, two = (f"<Tag><Key>{key}</Key><Value>b</Value></Tag>" for key in "ac")
    filters = [f"<And><Prefix>x/</Prefix>{tags}</And>" for tags in (one, one + two)]
    filters += [one, f"<And>{one}{two}</And>", "<Prefix>y/</Prefix>", "<Prefix></Prefix>"]
    rules = "".join(
        f"<Rule><ID>rule-{days}</ID><Status>Enabled</Status><Filter>{text}</Filter>"
        f"<Expiration><Days>{days}</Days></Expiration></Rule>"
        for days, text in enumerate(filters, 1)
    )
    ceph.do(
        "PUT",
        "locked",
        {"lifecycle": ""},
        f"<LifecycleConfiguration>{rules}</LifecycleConfiguration>".encode(),
    )
    planned = target.take(ceph, "locked", "--dry-run")
    assert (planned.code, planned.err) == (0, "")
    target.equals(ceph, "locked")
    copied = target.account.do("GET", "locked", {"lifecycle": ""}).xml.iter("Filter")
    assert ["".join(sorted(one.itertext())) for one in copied] == ["abx/", "abbcx/", "ab", "abbc", "y/"]
    again = target.take(ceph, "locked")
    assert again.code == 0 and "imported nothing" in again.err, again.err


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", ["ceph", "minio"])
def test_no_version_is_lost_between_pages(request: pytest.FixtureRequest, kind: str, seed: int) -> None:
    """Goal: wherever pages end, the listing has every version once, in order, with odd keys and null versions."""
    store: Account = request.getfixturevalue(kind)
    rng, bucket = random.Random(seed), f"pages-{seed}"
    store.do("PUT", bucket)
    keys = [
        f"a{first}{second}"
        for first in (" ", "+", "%20", "%3A", ":", "ü", "&<", "\r")
        for second in ("", "z/%")
    ]
    written: dict[str, list[tuple[int, bool]]] = {}  # the size, and whether it is the null version
    for status in ("", "Enabled", "Suspended", "Enabled", "Suspended"):
        if status:
            versioning(store, bucket, status)
        for key in rng.choices(keys, k=12):
            exists = key in written and written[key][-1][0]  # stores differ in deleting a missing key
            size = 0 if status and exists and rng.random() < 0.5 else rng.randrange(1, 1000)
            store.do("PUT" if size else "DELETE", f"{bucket}/{key}", body=bytes(size))
            is_null = status != "Enabled"
            kept = [version for version in written.get(key, ()) if not (is_null and version[1])]
            written[key] = [*kept, (size, is_null)]
    place = Place([store.url], store.access, store.secret, jobs=1)
    page = {"MaxKeys": 1000}
    for operation in ("ListObjectVersions", "ListObjectsV2"):
        place._clients[0].meta.events.register(
            f"before-parameter-build.s3.{operation}", lambda params, **_: params.update(page)
        )
    whole = list(histories(place, bucket, "", versions=True))
    assert {key: [(one.size, one.id == "null") for one in versions] for key, versions in whole} == written
    current = [key for key, versions in whole if not versions[-1].marker]
    for page["MaxKeys"] in (2, 3, 4, 5, 7):
        assert list(histories(place, bucket, "", versions=True)) == whole
        assert [key for key, _ in histories(place, bucket, "", versions=False)] == current


def test_a_put_above_the_limit_is_cut_into_parts(
    minio: Account, target: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an object of one put that is too large for one here is copied in parts, and recognised afterwards."""
    monkeypatch.setattr(copying, "LARGEST_PUT", 20 * MIB)
    minio.do("PUT", "huge")
    minio.do("PUT", "huge/a.bin", body=os.urandom(33 * MIB))
    target.equals(minio, "huge")
    assert target.account.do("HEAD", "huge/a.bin").headers["etag"].endswith(b'-3"')
    assert "imported nothing" in target.take(minio, "huge").err


@pytest.mark.parametrize("versions", [False, True])
def test_a_key_that_minio_stops_listing_is_kept(minio: Account, target: Target, versions: bool) -> None:
    """Goal: a key that another one hides from listings stays and follows its changes. The hiding key is reported."""
    bucket = f"hiding-{versions}".lower()
    minio.do("PUT", bucket)
    if versions:
        versioning(minio, bucket, "Enabled")
    for name in ("1.pdf", "2.pdf", "3.pdf"):
        minio.do("PUT", f"{bucket}/reports/{name}", body=b"old")

    def work(settle: Callable[[], None]) -> None:
        settle()
        minio.do("PUT", f"{bucket}/reports", body=b"hides")
        assert list(minio.listed(bucket)) == ["reports"]
        settle()
        minio.do("PUT", f"{bucket}/reports/2.pdf", body=b"new")
        minio.do("DELETE", f"{bucket}/reports/3.pdf")

    assert "named like folders" in target.follow(minio, bucket, work).err
    ran = target.take(minio, bucket)
    assert ran.code == 7 and f"{bucket}/reports: the source does not list" in ran.err, ran.err
    got = [target.account.send("GET", f"{bucket}/reports/{number}.pdf") for number in (1, 2, 3)]
    assert (got[0].body, got[1].body, got[2].status) == (b"old", b"new", 404)
    assert target.take(minio, f"{bucket}/reports/", f"{bucket}-part").code == 7


def test_locks_that_the_key_may_not_read_are_reported_and_arrive_later(
    minio: Account, target: Target, tmp_path: Path
) -> None:
    """Goal: MinIO hides locks from a key without the right. That is reported, and a run with all rights brings them."""
    minio.do("PUT", "vault", headers=LOCKED)
    lock = {"mode": "COMPLIANCE", "retain-until-date": in_days(9), "legal-hold": "ON"}
    headers = {f"x-amz-object-lock-{name}": value for name, value in lock.items()}
    minio.do("PUT", "vault/a.txt", body=b"a", headers=headers | {"x-amz-tagging": "a=b"})
    actions = ("s3:GetBucket*", "s3:List*", "s3:GetObject", "s3:GetObjectVersion", "s3:Get*Configuration")
    reader = other_stores.minio_user(minio, tmp_path, "reader", *actions)
    for more in (["--dry-run"], [], []):
        ran = target.take(reader, "vault", *more)
        assert ran.code == 7, ran.err
        assert all(
            f"a.txt: not copied: its {what}" in ran.err for what in ("retention", "legal hold", "tags")
        )
    target.equals(minio, "vault")


def test_files_of_mc_and_s3cmd_come_down_with_their_own_times(
    minio: Account, target: Target, tmp_path: Path
) -> None:
    file, time_ns = tmp_path / "file", 1_577_836_800_000_000_500
    file.write_text("of 2020")
    os.utime(file, ns=(time_ns, time_ns))
    host = minio.url.partition("//")[2]
    s3cmd = f"{Path(sys.executable).with_name('s3cmd')} --no-ssl --host={host} --host-bucket={host}"
    s3cmd += f" --access_key={minio.access} --secret_key={minio.secret} --region=us-east-1"
    lines = f"mc mb --with-versioning old/dated; mc cp --preserve file old/dated/mc.txt; {s3cmd} put file s3://dated/s3cmd.txt"
    other_stores.minio_lines(minio, tmp_path, "old", lines)
    assert target.take(minio, "dated").code == 0
    again = target.take(minio, "dated")
    assert again.code == 0 and "2 objects there already" in again.err, again.err
    assert target._atoll("get", "-r", "dated", str(tmp_path / "down")).code == 0
    times = {path.name: path.stat().st_mtime_ns for path in (tmp_path / "down").rglob("*.txt")}
    assert times == {"mc.txt": time_ns, "s3cmd.txt": time_ns - 500}


def test_a_key_that_may_only_list_and_get_imports_with_latest(
    minio: Account, target: Target, tmp_path: Path
) -> None:
    minio.do("PUT", "narrow")
    versioning(minio, "narrow", "Enabled")
    minio.do("PUT", "narrow/a.txt", body=b"a")
    reader = other_stores.minio_user(minio, tmp_path, "lister", "s3:ListBucket", "s3:GetObject")
    ran = target.take(reader, "narrow")
    assert ran.code and "GetBucketVersioning is refused" in ran.err and "--latest" in ran.err, ran.err
    ran = target.take(reader, "narrow", "--latest")
    assert ran.code == 7 and target.account.send("GET", "narrow/a.txt").body == b"a", ran.err


def test_what_only_minio_has_is_reported(minio: Account, target: Target) -> None:
    """Goal: MinIO's own lifecycle actions and versioning options are reported; the other rules and the class arrive."""
    minio.do("PUT", "special")
    told = "<Status>Enabled</Status><ExcludedPrefixes><Prefix>x/</Prefix></ExcludedPrefixes>"
    minio.do(
        "PUT",
        "special",
        {"versioning": ""},
        f"<VersioningConfiguration>{told}</VersioningConfiguration>".encode(),
    )
    minio.do("PUT", "special/a.txt", body=b"a", headers={"x-amz-storage-class": "REDUCED_REDUNDANCY"})
    lifecycle(
        minio, "special", plain="<Expiration><Days>3</Days></Expiration>",
        all="<Expiration><Days>4</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>",
        markers="<DelMarkerExpiration><Days>5</Days></DelMarkerExpiration>",
    )  # fmt: skip
    for more in (["--dry-run"], []):
        ran = target.take(minio, "special", *more)
        words = ("ExpiredObjectAllVersions", "DelMarkerExpiration", "ExcludedPrefixes")
        assert ran.code == 7 and all(word in ran.err for word in words), ran.err
    assert {"plain", "all", "3", "4"} <= set(target.account.settings("special")["lifecycle"])
    assert target.account.do("HEAD", "special/a.txt").headers["x-amz-storage-class"] == b"REDUCED_REDUNDANCY"


class Clients:
    """Random changes of a bucket. The kind `removing` has also those that an import does not follow, but reports."""

    def __init__(self, store: Account, bucket: str, kind: str, seed: int) -> None:
        self._store, self._bucket, self._kind = store, bucket, kind
        self._random = random.Random(f"{kind} {seed}")
        self._days = 1

    def change(self) -> None:
        choose = self._random.choice
        key = choose(("a.txt", "b/ü +.txt", "b/c.txt", "d.txt", "e.txt"))
        path = f"{self._bucket}/{key}"
        versions = [one for one, marker in self._store.listed(self._bucket).get(key, ()) if not marker]
        steps = ["put", "put", "delete"]
        if versions and self._kind != "garage":
            steps += ["tag"] + (["hold", "retain"] if self._kind in ("locked", "removing") else [])
            steps += ["remove", "release"] if self._kind == "removing" else []
        step, version = choose(steps), choose(versions or [""])
        named = {"versionId": version} if version else {}
        if step == "put":  # few different bodies and names, so that versions are hard to tell apart
            self._store.do(
                "PUT", path, body=choose((b"", b"1", b"2")), headers={"x-amz-meta-by": choose("xü")}
            )
        elif step == "delete":
            self._store.do("DELETE", path)
        elif step == "tag":
            self._store.do("PUT", path, named | {"tagging": ""}, tag_set(**{choose("pq"): choose("rs")}))
        elif step == "retain":
            self._days += 1
            told = (
                f"<Mode>{choose(('GOVERNANCE', 'COMPLIANCE'))}</Mode><RetainUntilDate>{in_days(self._days)}"
            )
            body = f"<Retention>{told}</RetainUntilDate></Retention>".encode()
            self._store.send(
                "PUT", path, named | {"retention": ""}, body, {"x-amz-bypass-governance-retention": "true"}
            )
        elif step == "remove":
            self._store.send("DELETE", path, named)
        else:
            body = f"<LegalHold><Status>{'ON' if step == 'hold' else 'OFF'}</Status></LegalHold>".encode()
            self._store.do("PUT", path, named | {"legal-hold": ""}, body)

    def work(self, settle: Callable[[], None]) -> None:
        for _ in range(150):
            self.change()
            if self._random.random() < 0.04:
                settle()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", ["plain", "versions", "suspended", "locked", "removing", "garage"])
def test_random_histories_during_follow(
    request: pytest.FixtureRequest, target: Target, kind: str, seed: int
) -> None:
    """Goal: after random changes during --follow, the final run ends with 0 and both sides are equal. If versions were
    removed or holds lifted, it names exactly the keys that differ, and no version of the source is missing."""
    source: Account = request.getfixturevalue("garage" if kind == "garage" else "minio")
    bucket = f"random-{kind}-{seed}"
    source.do("PUT", bucket, headers=LOCKED if kind in ("locked", "removing") else {})
    if kind in ("versions", "suspended"):
        versioning(source, bucket, "Enabled")
    clients = Clients(source, bucket, kind, seed)
    for _ in range(20):
        clients.change()
    if kind == "suspended":
        versioning(source, bucket, "Suspended")
    target.follow(source, bucket, clients.work)
    if kind != "removing":
        target.equals(source, bucket)
        return
    ran = target.take(source, bucket)
    wanted, found = source.objects(bucket), target.account.objects(bucket)
    differing = {key for key in wanted | found if wanted.get(key) != found.get(key)}
    assert {key for key in wanted | found if f"{bucket}/{key}: differs" in ran.err} == differing, ran.err
    assert ran.code == (7 if differing else 0)
    for key, versions in wanted.items():
        copies = iter(one and (one["sha256"], one["headers"]) for one in found[key])
        assert all((one and (one["sha256"], one["headers"])) in copies for one in versions), ran.err
        assert (versions[0] and versions[0]["sha256"]) == (found[key][0] and found[key][0]["sha256"])
