"""Stock S3 clients that are large, with real data: tables, a disk, a source tree, one file of 5 GiB.

`make clients` installs them; without it they are skipped. A test of the normal suite has each peculiarity of their requests.
"""

import hashlib
import json
import os
import random
import secrets
import shlex
import shutil
import subprocess
import sysconfig
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests import FIXTURES, ROOT
from tests.support.api.webhook_world import Hook
from tests.support.backup.drills import site as site_with_master
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.s3.customer_keys import HEADERS, SSE_C
from tests.support.s3.programs import (
    CLIENTS,
    PROGRAMS,
    Program,
    aws,
    files_in,
    found,
    mc,
    rclone,
    same,
    while_peers_die,
)
from tests.support.s3.tables import ROWS
from tests.support.s3.world import boto

pytestmark = pytest.mark.outside
LARGE_BYTES = few(256, 5 * 1024) << 20
SCRIPT = ROOT / "tests" / "support" / "s3/tables.py"
LIBCLOUD = ROOT / "tests" / "support" / "s3/libcloud.py"
BUCKETS = FIXTURES / "buckets.tf"
DAY_1 = sum(range(1, ROWS, 3))


def heavy(world: ClusterWorld, home: Path, name: str | Path, peer: int = 0) -> Program:
    """A program that `make clients` installs, told of a peer as `atoll env` does it."""
    program = Program(world, home, name)
    program.environment |= {
        "AWS_ENDPOINT_URL": world.place(peer).s3_url,
        "AWS_REGION": "us-east-1",
        "AWS_ALLOW_HTTP": "true",  # for deltalake
        "CHECKPOINT_DISABLE": "1",  # Terraform does not look for new versions
    }
    if world.ca_file is not None:
        names = ("AWS_CA_BUNDLE", "SSL_CERT_FILE", "CURL_CA_BUNDLE")
        program.environment |= dict.fromkeys(names, str(world.ca_file))
    return program


def stored(s3: Any, bucket: str, prefix: str = "") -> dict[str, bytes]:
    """The objects under a prefix as boto3 reads them, by the rest of their keys."""
    keys = [one["Key"] for one in s3.list_objects_v2(Bucket=bucket, Prefix=prefix).get("Contents", [])]
    return {key.removeprefix(prefix): s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def holds(s3: Any, bucket: str, prefix: str, tree: Path) -> bool:
    """Whether the objects under a prefix are the files of a tree."""
    return stored(s3, bucket, prefix) == {str(name): (tree / name).read_bytes() for name in files_in(tree)}


def unsigned(world: ClusterWorld, url: str) -> bytes | int:
    """What somebody without a key gets from a URL: the body, or the status of the refusal."""
    try:
        with urllib.request.urlopen(url, context=world.trust(), timeout=60) as answer:
            return bytes(answer.read())
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def pairs(answer: dict[str, Any]) -> dict[str, str]:
    """The tags in an answer of boto3."""
    return {tag["Key"]: tag["Value"] for tag in answer["TagSet"]}


def tables(world: ClusterWorld, home: Path, peer: int = 0) -> Callable[..., str]:
    """Runs the functions of `s3_tables`."""
    program = heavy(world, home, CLIENTS / "bin" / "python", peer)
    return lambda *words: program.run("-I", SCRIPT, *words)


def test_s3fs_writes_appends_copies_moves_and_removes_files(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: s3fs writes, appends, copies, moves, reads, finds and removes."""
    run = tables(world, tmp_path)
    run("make_bucket", "with-s3fs")
    run("files", "with-s3fs")


def duckdb(world: ClusterWorld, home: Path, command: str) -> str:
    """Print what the last query finds."""
    program = heavy(world, home, PROGRAMS / "duckdb")
    scheme, _, host = world.place(1).s3_url.partition("://")
    access, secret = world.credentials
    extensions = PROGRAMS.parent / "duckdb" / "extensions"
    start = f"SET extension_directory='{extensions}'; SET autoinstall_known_extensions=false; LOAD httpfs; "
    if world.ca_file is not None:
        start += f"SET ca_cert_file='{world.ca_file}'; "
    start += (
        f"CREATE SECRET (TYPE s3, KEY_ID '{access}', SECRET '{secret}', ENDPOINT '{host}', URL_STYLE 'path',"
        f" USE_SSL {scheme == 'https'})"
    )
    # The extension of conda-forge has no signature of DuckDB's makers.
    options = ("-unsigned", "-init", os.devnull, "-csv", "-noheader")
    return program.run(*options, "-c", f"{start}; {command}").split()[-1]


def test_pyarrow_and_duckdb_read_each_others_parquet_files(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: pyarrow and DuckDB read the Parquet sets that the other one writes, through another peer."""
    run = tables(world, tmp_path)
    run("make_bucket", "tables")
    run("write_set", "s3://tables/arrow")
    assert int(run("sum_set", "s3://tables/arrow")) == DAY_1
    total = "SELECT sum(row) FROM read_parquet('s3://tables/{}/**/*.parquet', hive_partitioning=true) WHERE day = 1"
    assert int(duckdb(world, tmp_path, total.format("arrow"))) == DAY_1
    rows = f"SELECT row % 3 AS day, row FROM range({ROWS}) AS rows(row)"
    copied = f"COPY ({rows}) TO 's3://tables/duck' (FORMAT parquet, PARTITION_BY day, OVERWRITE_OR_IGNORE)"
    assert int(duckdb(world, tmp_path, f"{copied}; {total.format('duck')}")) == DAY_1
    assert int(run("sum_set", "s3://tables/duck")) == DAY_1


def test_two_concurrent_deltalake_writers_lose_no_commit(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: two writers commit to one table through two peers at once, and no commit is lost."""
    url, writers = "s3://delta/table", [tables(world, tmp_path, peer) for peer in range(2)]
    writers[0]("make_bucket", "delta")
    writers[0]("append", url, 9, 1)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda peer: writers[peer]("append", url, peer, 10), range(2)))
    assert writers[0]("count", url).split() == ["21", "21"]


def test_deltalake_loses_no_commit_while_peers_are_killed(tmp_path: Path) -> None:
    """Goal: no commit of two writers is lost while one peer after the other is killed and comes back."""
    with ClusterWorld(tmp_path / "cluster", 3) as world, ThreadPoolExecutor(2) as pool:
        run, url = tables(world, tmp_path), "s3://delta/table"
        run("make_bucket", "delta")
        run("append", url, 9, 1)
        while_peers_die(
            world, lambda: list(pool.map(lambda writer: run("append", url, writer, 40), range(2)))
        )
        assert int(run("writers", url)) == 81


def records(program: Program, *words: str | Path) -> list[dict[str, Any]]:
    """Run `mc`, and return what it prints. None of it may be an error, as `mc` has exit code 0 after some."""
    printed = [json.loads(line) for line in program.run("--json", *words).splitlines()]
    assert not [record for record in printed if record.get("status") == "error"]
    return printed


@pytest.mark.parametrize("signature", ["s3v4", "s3v2"])
def test_mc_mirrors_a_tree_with_its_attributes_both_ways(
    world: ClusterWorld, tree: Path, tmp_path: Path, signature: str
) -> None:
    """Goal: `mc mirror -a` copies a tree to a bucket, follows its changes, and brings it back with modes and times."""
    first, second = (mc(world, tmp_path, peer, "--api", signature) for peer in range(2))
    s3, bucket, back = boto(world, 2), f"mc-mirror-{signature}", tmp_path / "back"
    (tree / "a b+ü.txt").chmod(0o640)
    os.utime(tree / "a b+ü.txt", (1e9, 1e9))
    records(first, "mb", f"atoll/{bucket}")
    records(first, "mirror", "-a", tree, f"atoll/{bucket}/tree")
    assert holds(s3, bucket, "tree/", tree)
    (tree / "empty").write_bytes(b"no longer")
    (tree / "sub" / "x%2F&y").unlink()
    records(first, "mirror", "-a", "--overwrite", "--remove", tree, f"atoll/{bucket}/tree")
    assert holds(s3, bucket, "tree/", tree)
    back.mkdir()
    records(second, "mirror", "-a", f"atoll/{bucket}/tree", back)
    assert same(tree, back)
    kept = (back / "a b+ü.txt").stat()
    assert (kept.st_mode & 0o777, kept.st_mtime) == (0o640, 1e9)
    records(second, "mirror", "-a", f"atoll/{bucket}/tree", f"atoll/{bucket}/copy")
    assert holds(s3, bucket, "copy/", tree)
    records(first, "rb", "--force", f"atoll/{bucket}")
    assert bucket not in [one["Name"] for one in s3.list_buckets()["Buckets"]]


def test_mc_copies_finds_measures_and_tags_objects(world: ClusterWorld, tree: Path, tmp_path: Path) -> None:
    """Goal: `mc` cp, mv, pipe, cat, find, du, stat and tag agree with what boto3 sees."""
    client, s3, large = mc(world, tmp_path), boto(world, 1), tree / "sub" / "deep" / "large"
    records(client, "mb", "atoll/mc-files")
    records(client, "cp", "--recursive", "--attr", "color=red", f"{tree}/", "atoll/mc-files/tree")
    assert holds(s3, "mc-files", "tree/", tree)
    (total,) = records(client, "du", "atoll/mc-files")
    assert (total["objects"], total["size"]) == (
        4,
        sum((tree / name).stat().st_size for name in files_in(tree)),
    )
    for wanted, key in ((("--name", "*.txt"), "a b+ü.txt"), (("--larger", "1MB"), "sub/deep/large")):
        assert client.run("find", "atoll/mc-files", *wanted).splitlines() == [f"atoll/mc-files/tree/{key}"]
    named = {"Bucket": "mc-files", "Key": "tree/a b+ü.txt"}
    (told,) = records(client, "stat", "atoll/mc-files/tree/a b+ü.txt")
    assert told["etag"] == hashlib.md5((tree / "a b+ü.txt").read_bytes()).hexdigest()
    assert (told["size"], told["metadata"]["X-Amz-Meta-Color"]) == (12, "red")
    records(client, "tag", "set", "atoll/mc-files/tree/a b+ü.txt", "kind=a b&year=2026")
    records(client, "tag", "set", "atoll/mc-files", "team=web")
    assert pairs(s3.get_object_tagging(**named)) == {"kind": "a b", "year": "2026"}
    assert pairs(s3.get_bucket_tagging(Bucket="mc-files")) == {"team": "web"}
    assert records(client, "tag", "list", "atoll/mc-files")[0]["tagset"] == {"team": "web"}
    records(client, "tag", "remove", "atoll/mc-files/tree/a b+ü.txt")
    assert pairs(s3.get_object_tagging(**named)) == {}
    records(client, "cp", "--checksum", "crc32c", large, "atoll/mc-files/more/summed")
    records(client, "mv", "atoll/mc-files/more/summed", "atoll/mc-files/more/moved")
    client.run("pipe", "atoll/mc-files/more/nothing")  # one part of 0 bytes
    assert stored(s3, "mc-files", "more/") == {"moved": large.read_bytes(), "nothing": b""}
    assert client.run("cat", "atoll/mc-files/more/nothing") == ""


def test_mc_adds_changes_and_removes_lifecycle_rules(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: each `mc ilm` command keeps the rules that it does not name."""
    client, s3, rule = mc(world, tmp_path), boto(world, 1), ("ilm", "rule")

    def rules() -> dict[str, Any]:
        return {one["ID"]: one for one in s3.get_bucket_lifecycle_configuration(Bucket="mc-rules")["Rules"]}

    def add(*words: str) -> str:
        return str(records(client, *rule, "add", *words, "atoll/mc-rules")[0]["id"])

    s3.create_bucket(Bucket="mc-rules")
    logs = add("--prefix", "logs/", "--expire-days", "30")
    old = add("--noncurrent-expire-days", "7", "--noncurrent-expire-newer", "2", "--expire-delete-marker")
    raw = add("--tags", "kind=raw", "--size-gt", "1MiB", "--expire-days", "1")
    records(client, *rule, "edit", "--id", logs, "--expire-days", "60", "atoll/mc-rules")
    now = rules()
    assert (now[logs]["Filter"], now[logs]["Expiration"]) == ({"Prefix": "logs/"}, {"Days": 60})
    assert now[old]["NoncurrentVersionExpiration"] == {"NoncurrentDays": 7, "NewerNoncurrentVersions": 2}
    assert now[old]["Expiration"] == {"ExpiredObjectDeleteMarker": True}
    assert now[raw]["Filter"]["And"]["Tags"] == [{"Key": "kind", "Value": "raw"}]
    assert now[raw]["Filter"]["And"]["ObjectSizeGreaterThan"] == 1 << 20
    (listed,) = records(client, *rule, "ls", "atoll/mc-rules")
    assert {one["ID"] for one in listed["config"]["Rules"]} == {logs, old, raw}
    records(client, *rule, "rm", "--id", old, "atoll/mc-rules")
    assert rules() == {logs: now[logs], raw: now[raw]}
    records(client, *rule, "rm", "--all", "--force", "atoll/mc-rules")
    with pytest.raises(ClientError, match="NoSuchLifecycleConfiguration"):
        rules()


def test_mc_lists_reads_and_restores_versions(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: `mc` switches versioning on and off, reads an old version, and undoes a deletion."""
    client, s3 = mc(world, tmp_path), boto(world, 1)
    s3.create_bucket(Bucket="mc-versions")
    records(client, "version", "enable", "atoll/mc-versions")
    ids = [s3.put_object(Bucket="mc-versions", Key="a", Body=body)["VersionId"] for body in (b"old", b"new")]
    assert [one["versionId"] for one in records(client, "ls", "--versions", "atoll/mc-versions")] == ids[::-1]
    assert client.run("cat", "--version-id", ids[0], "atoll/mc-versions/a") == "old"
    records(client, "rm", "atoll/mc-versions/a")
    assert stored(s3, "mc-versions") == {}
    records(client, "undo", "atoll/mc-versions/a")
    assert stored(s3, "mc-versions") == {"a": b"new"}
    records(client, "version", "suspend", "atoll/mc-versions")
    assert s3.get_bucket_versioning(Bucket="mc-versions")["Status"] == "Suspended"


def test_mc_sets_and_lifts_retention_and_legal_holds(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: a version that `mc` has locked can be removed only without its legal hold, and by bypassing governance."""
    client, s3, named = mc(world, tmp_path), boto(world, 1), {"Bucket": "mc-locks", "Key": "a"}
    records(client, "mb", "--with-lock", "atoll/mc-locks")
    records(client, "retention", "set", "--default", "governance", "1d", "atoll/mc-locks")
    version = s3.put_object(**named, Body=b"kept")["VersionId"]
    assert records(client, "retention", "info", "atoll/mc-locks/a")[0]["mode"] == "GOVERNANCE"
    records(client, "retention", "set", "governance", "30d", "atoll/mc-locks/a")
    until = s3.get_object_retention(**named)["Retention"]["RetainUntilDate"]
    assert until > datetime.now(UTC) + timedelta(days=29)
    remove = ("rm", "--version-id", version, "atoll/mc-locks/a")
    with pytest.raises(AssertionError, match="Failed to remove"):
        client.run(*remove)
    records(client, "legalhold", "set", "atoll/mc-locks/a")
    assert s3.get_object_legal_hold(**named)["LegalHold"] == {"Status": "ON"}
    with pytest.raises(AssertionError, match="legal hold"):
        client.run(*remove, "--bypass")
    assert stored(s3, "mc-locks") == {"a": b"kept"}
    records(client, "legalhold", "clear", "atoll/mc-locks/a")
    records(client, *remove, "--bypass")
    assert "Versions" not in s3.list_object_versions(Bucket="mc-locks")


@pytest.mark.parametrize("signature", ["s3v4", "s3v2"])
def test_mc_opens_a_prefix_to_everybody_and_shares_links(
    world: ClusterWorld, tmp_path: Path, signature: str
) -> None:
    """Goal: `mc anonymous` opens and closes one prefix. The link and the form of `mc share` work without a key."""
    client, s3, bucket = mc(world, tmp_path, 0, "--api", signature), boto(world, 1), f"mc-public-{signature}"
    url = f"{world.place(2).s3_url}/{bucket}"
    s3.create_bucket(Bucket=bucket)
    for key in ("site/a", "a b+ü"):
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    records(client, "anonymous", "set", "download", f"atoll/{bucket}/site")
    assert records(client, "anonymous", "get", f"atoll/{bucket}/site")[0]["permission"] == "download"
    assert [unsigned(world, f"{url}/{path}") for path in ("site/a?v=3", "a%20b%2B%C3%BC")] == [b"site/a", 403]
    records(client, "anonymous", "set", "none", f"atoll/{bucket}/site")
    assert unsigned(world, f"{url}/site/a") == 403
    (link,) = records(client, "share", "download", f"atoll/{bucket}/a b+ü")
    assert unsigned(world, link["share"]) == "a b+ü".encode()
    (form,) = records(client, "share", "upload", f"atoll/{bucket}/in/sent")
    (tmp_path / "sent").write_bytes(b"by a form")
    name, *words = shlex.split(form["share"].replace("<FILE>", "sent"))
    heavy(world, tmp_path, name).run(*words, folder=tmp_path)
    assert stored(s3, bucket, "in/") == {"sent": b"by a form"}


@pytest.mark.parametrize("driver", ["s3", "minio"])
def test_libcloud_uploads_lists_downloads_and_removes(
    world: ClusterWorld, tree: Path, tmp_path: Path, driver: str
) -> None:
    """Goal: Libcloud stores files at once and as streams, reads them through another peer, and removes them."""
    s3, bucket = boto(world, 2), f"libcloud-{driver}"

    def run(peer: int, work: str, folder: Path) -> None:
        heavy(world, tmp_path, CLIENTS / "bin" / "python", peer).run(
            "-I", LIBCLOUD, work, driver, bucket, folder
        )

    run(0, "upload", tree)
    run(1, "download", tmp_path / "back")
    for way in ("whole", "parts"):
        assert holds(s3, bucket, f"{way}/", tree) and same(tree, tmp_path / "back" / way)
    s3.create_multipart_upload(Bucket=bucket, Key="unfinished")
    run(0, "remove", tree)
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    assert stored(s3, bucket, "whole/") == {} and holds(s3, bucket, "parts/", tree)


STATE = """
terraform {
  backend "s3" {
    bucket                      = "terraform"
    key                         = "main.tfstate"
    use_lockfile                = true
    use_path_style              = true
    skip_credentials_validation = true
    skip_requesting_account_id  = true
    skip_metadata_api_check     = true
  }
}
variable "name" {}
resource "terraform_data" "one" { input = var.name }
"""


def test_terraform_keeps_its_state_in_a_bucket_and_obeys_the_lock(
    world: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: Terraform, or OpenTofu, keeps its state in a bucket. A run that finds the state locked changes nothing."""
    name = "tofu" if found("tofu") else "terraform"
    first, second = (heavy(world, tmp_path, name, peer) for peer in range(2))
    s3, folder = boto(world), tmp_path / "plan"
    s3.create_bucket(Bucket="terraform")
    folder.mkdir()
    (folder / "main.tf").write_text(STATE)
    first.run("init", "-input=false", folder=folder)
    first.run("apply", "-auto-approve", "-var=name=ann", folder=folder)
    lock = {"Bucket": "terraform", "Key": "main.tfstate.tflock"}
    s3.put_object(**lock, Body=b'{"ID": "somebody"}', IfNoneMatch="*")
    with pytest.raises(AssertionError, match="lock"):
        second.run("apply", "-auto-approve", "-var=name=bob", folder=folder)
    s3.delete_object(**lock)
    shutil.rmtree(folder / ".terraform")
    second.run("init", "-input=false", folder=folder)
    assert '"ann"' in second.run("state", "show", "-no-color", "terraform_data.one", folder=folder)


def check_buckets(world: ClusterWorld, tree: Path, word: str, days: int) -> None:
    """Check that the cluster has what `buckets.tf` describes with these variables."""
    s3, site, vault = boto(world, 2), {"Bucket": "tf-site"}, {"Bucket": "tf-vault"}
    assert pairs(s3.get_bucket_tagging(**site)) == {"team": word, "cost center": "a+b"}
    assert s3.get_bucket_versioning(**site)["Status"] == "Enabled"
    rules = {rule["ID"]: rule for rule in s3.get_bucket_lifecycle_configuration(**site)["Rules"]}
    assert rules.keys() == {"logs", "tidy", "large"} and rules["logs"]["Expiration"] == {"Days": days}
    assert s3.get_bucket_cors(**site)["CORSRules"][0]["AllowedOrigins"] == [f"https://{word}.example.org"]
    ownership = s3.get_bucket_ownership_controls(**site)["OwnershipControls"]
    assert ownership["Rules"] == [{"ObjectOwnership": "BucketOwnerPreferred"}]
    assert {grant["Permission"] for grant in s3.get_bucket_acl(**site)["Grants"]} == {"FULL_CONTROL", "READ"}
    (queue,) = s3.get_bucket_notification_configuration(**site)["QueueConfigurations"]
    assert [rule["Value"] for rule in queue["Filter"]["Key"]["FilterRules"]] == ["in/", f".{word}"]
    large, page = (tree / "sub" / "deep" / "large").read_bytes(), "red/a b+ü.html"
    assert stored(s3, "tf-site") == {page: word.encode(), "large": large, "copy": large}
    assert s3.head_object(**site, Key=page)["Metadata"] == {"color": word}
    assert pairs(s3.get_object_tagging(**site, Key=page)) == {"color": word}
    url = f"{world.place(2).s3_url}/tf-site"
    assert unsigned(world, f"{url}/red/a%20b%2B%C3%BC.html") == (b"red" if word == "red" else 403)
    assert unsigned(world, f"{url}/large") == large
    lock = s3.get_object_lock_configuration(**vault)["ObjectLockConfiguration"]
    assert lock["Rule"] == {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": days}}
    assert set(s3.get_public_access_block(**vault)["PublicAccessBlockConfiguration"].values()) == {True}
    held = s3.head_object(**vault, Key="held")
    assert (held["ObjectLockLegalHoldStatus"], held["ObjectLockRetainUntilDate"].year) == ("ON", 2099)
    assert held["ServerSideEncryption"] == "AES256"


@pytest.mark.parametrize("tls", ["", "auto"], ids=["http", "https"])
def test_terraform_makes_changes_and_destroys_buckets_with_all_settings(
    tree: Path, tmp_path: Path, tls: str
) -> None:
    """Goal: Terraform's AWS provider makes buckets with every setting and with objects, changes them, and destroys them.
    After each step its plan through another peer is empty."""
    plugins, master = PROGRAMS.parent / "plugins", tmp_path / "master"
    if not any(plugins.glob("*/hashicorp/aws")):
        pytest.skip("Terraform's AWS provider is missing; make clients installs it")
    master.write_text(secrets.token_hex(32))
    shutil.copy(BUCKETS, tmp_path)
    encrypted = {"ATOLL_ENCRYPTION_KEY_FILE": str(master)}
    with ClusterWorld(tmp_path / "cluster", 3, tls=tls, environment=encrypted) as world, Hook() as hook:
        target = json.dumps({"name": "hook", "url": hook.url, "local": True}).encode()
        assert world.call("POST", "/v1/targets", target).status == 201
        first, second = (heavy(world, tmp_path, "tofu", peer) for peer in range(2))
        first.run("init", f"-plugin-dir={plugins}", folder=tmp_path)
        for word, days in (("red", 3), ("blue", 5)):
            variables = ("-no-color", "-var=target=hook", f"-var=word={word}", f"-var=days={days}")
            first.run("apply", "-auto-approve", *variables, folder=tmp_path)
            check_buckets(world, tree, word, days)
            second.run("plan", "-detailed-exitcode", *variables, folder=tmp_path)
        second.run("destroy", "-auto-approve", *variables, folder=tmp_path)
        assert boto(world).list_buckets()["Buckets"] == []


def test_ansible_makes_fills_and_removes_buckets(tree: Path, tmp_path: Path) -> None:
    """Goal: s3_bucket and s3_object work with their defaults, and encrypt an older bucket. A second run changes nothing."""
    with site_with_master(tmp_path / "site", brisk=False) as world, world.client() as client:
        ansible, s3 = heavy(world, tmp_path, CLIENTS / "bin" / "ansible-playbook"), boto(world)
        playbook = shutil.copy(FIXTURES / "buckets.ansible.yaml", tmp_path)
        s3.create_bucket(Bucket="older")
        client.encryption(new_buckets=True)
        for changed in (5, 0):
            assert f"changed={changed} " in ansible.run(playbook, "--tags=make", folder=tmp_path)
        assert stored(s3, "usual") == {"a b+ü": (tree / "a b+ü.txt").read_bytes()}
        assert (tmp_path / "back").read_bytes() == (tree / "sub" / "deep" / "large").read_bytes()
        assert s3.head_object(Bucket="older", Key="large")["ServerSideEncryption"] == "AES256"
        ansible.run(playbook, "--tags=remove", folder=tmp_path)
        assert s3.list_buckets()["Buckets"] == []


@contextmanager
def mounted(program: Program, folder: Path, *words: str) -> Iterator[Path]:
    """Mount a bucket, and unmount it in the end."""
    if not os.access("/dev/fuse", os.R_OK | os.W_OK) or not shutil.which("fusermount"):
        pytest.skip("this machine has no FUSE: /dev/fuse, and fusermount of the package fuse")
    folder.mkdir()
    program.run(*words)
    try:
        yield folder
    finally:
        subprocess.run(["fusermount", "-u", folder], check=True)


def use_disk(disk: Path, tree: Path) -> None:
    """Copy a tree to a disk, move it there, add to a file, and remove it."""
    shutil.copytree(tree, disk / "tree")
    assert same(tree, disk / "tree")
    with (disk / "tree" / "empty").open("ab") as file:
        file.write(b"more")
    assert (disk / "tree" / "empty").read_bytes() == b"more"
    (disk / "tree" / "empty").rename(disk / "moved")
    assert (disk / "moved").read_bytes() == b"more"
    shutil.rmtree(disk / "tree")
    assert [path.name for path in disk.iterdir()] == ["moved"]


def test_a_bucket_mounted_by_rclone_works_as_a_disk(world: ClusterWorld, tree: Path, tmp_path: Path) -> None:
    """Goal: programs can copy, append to, move and remove files in a bucket that rclone has mounted."""
    boto(world).create_bucket(Bucket="rclone-disk")
    disk = tmp_path / "disk"
    line = ("mount", "atoll:rclone-disk", str(disk), "--vfs-cache-mode", "full", "--daemon")
    with mounted(rclone(world, tmp_path), disk, *line):
        use_disk(disk, tree)


@pytest.mark.parametrize("encryption", ["plain", "sse-c"])
def test_a_bucket_mounted_by_s3fs_fuse_works_as_a_disk(
    world: ClusterWorld, tree: Path, tmp_path: Path, encryption: str
) -> None:
    """Goal: programs can copy, append to, move and remove files in a bucket that s3fs-fuse has mounted. A folder with large
    files is moved, too, by copies in parts. With SSE-C, s3fs-fuse sends its key even with listings."""
    s3, bucket, disk = boto(world), f"s3fs-{encryption}", tmp_path / "disk"
    s3.create_bucket(Bucket=bucket)
    line = [bucket, str(disk), "-o", f"url={world.place(0).s3_url}", "-o", "use_path_request_style"]
    if encryption == "sse-c":
        (key := tmp_path / "key").touch(0o600)
        key.write_text(HEADERS["x-amz-server-side-encryption-customer-key"] + "\n")
        line += ["-o", f"use_sse=custom:{key}"]
    with mounted(heavy(world, tmp_path, "s3fs"), disk, *line):
        shutil.copytree(tree, disk / "one")
        (disk / "one").rename(disk / "other")
        assert same(tree, disk / "other")
        shutil.rmtree(disk / "other")
        use_disk(disk, tree)
    with_key = SSE_C if encryption == "sse-c" else {}
    assert s3.get_object(Bucket=bucket, Key="moved", **with_key)["Body"].read() == b"more"


def test_thousands_of_files_are_copied_to_a_bucket_and_back(cluster: ClusterWorld, tmp_path: Path) -> None:
    """Goal: the standard library of Python, thousands of files, is copied to a bucket and back through other peers."""
    tree = tmp_path / "python"
    left_out = shutil.ignore_patterns("__pycache__", "site-packages", "test")
    shutil.copytree(sysconfig.get_path("stdlib"), tree, ignore=left_out)
    rclone(cluster, tmp_path).run("sync", tree, "atoll:sources/python")
    rclone(cluster, tmp_path, 1).run("check", tree, "atoll:sources/python")
    aws(cluster, tmp_path, 2).run(
        "s3", "sync", "--only-show-errors", "s3://sources/python", tmp_path / "back"
    )
    assert same(tree, tmp_path / "back")


def test_the_aws_cli_copies_a_5_gib_file_to_a_bucket_and_back(large_path: Path, tmp_path: Path) -> None:
    """Goal: `aws s3 cp` sends a file of 5 GiB in parts, and brings it back through another peer."""
    chance, sent = random.Random(5), hashlib.sha256()
    with (large_path / "file").open("wb") as file:
        for _ in range(LARGE_BYTES >> 24):
            block = chance.randbytes(1 << 24)
            sent.update(block)
            file.write(block)
    with ClusterWorld(large_path / "cluster", 3) as world:
        first, second = (aws(world, tmp_path, peer) for peer in range(2))
        first.run("s3", "mb", "s3://large")
        first.run("s3", "cp", "--only-show-errors", large_path / "file", "s3://large/file")
        (large_path / "file").unlink()
        second.run("s3", "cp", "--only-show-errors", "s3://large/file", large_path / "back")
    with (large_path / "back").open("rb") as file:
        assert hashlib.file_digest(file, "sha256").digest() == sent.digest()


def test_mc_checks_health_and_uploads_encrypted_parts(tmp_path: Path) -> None:
    """Goal: `mc ready` and `ping` work, as do uploads whose completion repeats the header of the encryption."""
    key, large = tmp_path / "master", tmp_path / "large"
    key.write_text(os.urandom(32).hex())
    large.write_bytes(os.urandom(40 << 20))
    encrypting = {"ATOLL_ENCRYPTION_KEY_FILE": str(key)}
    with ClusterWorld(tmp_path / "peers", 1, replicas=1, environment=encrypting) as alone:
        client, s3 = mc(alone, tmp_path), boto(alone)
        assert records(client, "ready", "atoll")[0]["healthy"]
        records(client, "ping", "--count", "1", "atoll")
        s3.create_bucket(Bucket="box")
        records(client, "cp", "--enc-s3", "atoll/box", large, "atoll/box/large")
        client.run("pipe", "--enc-s3", "atoll/box", "atoll/box/piped")
        assert stored(s3, "box") == {"large": large.read_bytes(), "piped": b""}
