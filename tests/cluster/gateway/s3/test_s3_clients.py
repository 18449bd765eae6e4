"""Stock S3 clients with their default settings: over HTTP and HTTPS, with a code, at any peer, and while peers die."""

import http.client
import io
import json
import os
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import obstore
import pytest
import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from minio import Minio
from minio.commonconfig import ComposeSource
from minio.deleteobjects import DeleteObject
from obstore.exceptions import AlreadyExistsError, PreconditionError
from obstore.store import S3Store

from tests.support.cluster.steps import fragments_stored
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few, only
from tests.support.s3.programs import Program, aws, files_in, rclone, restic, s3cmd, same, while_peers_die
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

LARGE_BYTES = (17 << 20) + 1  # more than one part
PART_BYTES = 5 << 20


@pytest.mark.slow
def test_the_aws_cli_syncs_lists_and_removes_a_tree(world: ClusterWorld, tree: Path, tmp_path: Path) -> None:
    """Goal: `aws s3` makes a bucket, copies, synchronises both ways, lists and removes, each through another peer."""
    first, second, third = (aws(world, tmp_path, peer) for peer in range(3))
    first.run("s3", "mb", "s3://with-aws")
    first.run("s3", "sync", tree, "s3://with-aws/tree")
    second.run("s3", "sync", "s3://with-aws/tree", tmp_path / "back")
    assert same(tree, tmp_path / "back")
    assert second.run("s3", "sync", tree, "s3://with-aws/tree") == "", "nothing changed, so nothing is sent"
    assert "PRE sub/" in third.run("s3", "ls", "s3://with-aws/tree/")
    third.run("s3", "rm", "--recursive", "s3://with-aws/tree")
    assert first.run("s3", "ls", "s3://with-aws", "--recursive") == ""
    first.run("s3", "rb", "s3://with-aws")


@pytest.mark.slow
def test_a_mirror_by_the_aws_cli_keeps_a_folder_shared_and_its_removal_ends_that(
    world: ClusterWorld, tmp_path: Path
) -> None:
    program, local = aws(world, tmp_path, 0), tmp_path / "builds"
    local.mkdir()
    (local / "build-1.zip").write_bytes(b"1")
    program.run("s3", "mb", "s3://mirrored")
    program.run("s3", "sync", local, "s3://mirrored/builds/")
    with world.client() as client:
        link = urlsplit(client.share("mirrored", prefix="builds/").url).path

    def mirror_and_get(name: str) -> int:
        program.run("s3", "sync", "--delete", local, "s3://mirrored/builds/")
        return world.call("GET", f"{link}/{name}", peer=1, authorised=False).status

    (local / "build-1.zip").rename(local / "build-2.zip")
    assert mirror_and_get("build-2.zip") == 200
    (local / "build-2.zip").unlink()  # as when the deletion is done before the upload begins
    assert mirror_and_get("build-2.zip") == 404
    (local / "build-3.zip").write_bytes(b"3")
    assert mirror_and_get("build-3.zip") == 200
    program.run("s3", "rm", "--recursive", "s3://mirrored/builds/")
    assert mirror_and_get("build-3.zip") == 410


@pytest.mark.parametrize("world", only(["https"], ["http", "coded"]), indirect=True)
def test_rclone_syncs_a_tree_with_its_times_and_copies_it_back(
    world: ClusterWorld, tree: Path, tmp_path: Path
) -> None:
    """Goal: rclone synchronises a tree with its times, finds it unchanged, and brings it back."""
    first, second = (rclone(world, tmp_path, peer) for peer in range(2))
    first.run("sync", tree, "atoll:with-rclone/tree")
    os.utime(tree / "empty", (1e9, 1e9))
    first.run("sync", tree, "atoll:with-rclone/tree")  # changes the time by a copy onto itself
    second.run("check", tree, "atoll:with-rclone/tree")
    second.run("copy", "atoll:with-rclone/tree", tmp_path / "back")
    assert same(tree, tmp_path / "back")
    assert (tree / "empty").stat().st_mtime == pytest.approx((tmp_path / "back" / "empty").stat().st_mtime)
    first.run("purge", "atoll:with-rclone")


@pytest.mark.slow
def test_restic_backs_up_checks_and_restores_a_tree(world: ClusterWorld, tree: Path, tmp_path: Path) -> None:
    """Goal: restic makes a repository, backs up, checks it, and restores through another peer."""
    first, second = (restic(world, tmp_path, peer) for peer in range(2))
    first.run("init")
    first.run("backup", tree)
    second.run("check", "--read-data")
    second.run("restore", "latest", "--target", tmp_path / "back")
    assert same(tree, tmp_path / "back" / tree.relative_to("/"))


@pytest.mark.slow
def test_s3cmd_syncs_changes_headers_and_signs_a_link(
    world: ClusterWorld, tree: Path, tmp_path: Path
) -> None:
    """Goal: s3cmd synchronises both ways, changes headers, and makes a link that anybody can open."""
    client, boto3 = s3cmd(world, tmp_path), boto(world, 1)
    boto3.create_bucket(Bucket="with-s3cmd")
    client.run("sync", f"{tree}/", "s3://with-s3cmd/tree/")
    client.run("modify", "--add-header=x-amz-meta-color:red", "s3://with-s3cmd/tree/a b+ü.txt")
    assert boto3.head_object(Bucket="with-s3cmd", Key="tree/a b+ü.txt")["Metadata"]["color"] == "red"
    client.run("sync", "s3://with-s3cmd/tree/", f"{tmp_path}/back/")
    assert same(tree, tmp_path / "back")
    link = urlsplit(client.run("signurl", "s3://with-s3cmd/tree/a b+ü.txt", "+6000").strip())
    address = link._replace(scheme=urlsplit(world.place(0).s3_url).scheme).geturl()  # s3cmd always says http
    with urllib.request.urlopen(address, context=world.trust()) as answer:
        assert answer.read() == (tree / "a b+ü.txt").read_bytes()


def minio(world: ClusterWorld, peer: int = 0) -> Minio:
    access, secret = world.credentials
    scheme, _, host = world.place(peer).s3_url.partition("://")
    pool = urllib3.PoolManager(ca_certs=str(world.ca_file)) if world.ca_file else None
    return Minio(host, access_key=access, secret_key=secret, secure=scheme == "https", http_client=pool)


@pytest.mark.parametrize("world", only(["http"], ["https", "coded"]), indirect=True)
def test_minio_py_streams_composes_lists_and_removes_objects(world: ClusterWorld) -> None:
    """Goal: minio-py asks whether a bucket is there, streams an object of unknown length, composes, lists and removes."""
    first, second = (minio(world, peer) for peer in range(2))
    box, large = "with-minio", os.urandom(PART_BYTES + 1)
    assert not first.bucket_exists(box)
    first.make_bucket(box)
    assert second.bucket_exists(box)
    first.put_object(box, "a b+ü%2F", io.BytesIO(b"small"), 5, metadata={"color": "red"})
    first.put_object(box, "large", io.BytesIO(large), -1, part_size=PART_BYTES)
    assert second.stat_object(box, "a b+ü%2F").metadata["x-amz-meta-color"] == "red"
    second.compose_object(box, "both", [ComposeSource(box, "large"), ComposeSource(box, "a b+ü%2F")])
    answer = first.get_object(box, "both")
    assert answer.read() == large + b"small"
    answer.close()
    answer.release_conn()
    names = [str(one.object_name) for one in first.list_objects(box, recursive=True)]
    assert names == ["a b+ü%2F", "both", "large"]
    assert not list(first.remove_objects(box, [DeleteObject(name) for name in names]))
    first.remove_bucket(box)


def object_store(world: ClusterWorld, box: str, peer: int = 0) -> S3Store:
    """A client of the Rust library that deltalake, polars and others use."""
    access, secret = world.credentials
    options: Any = {"allow_http": True}
    if world.ca_file is not None:
        options = {"root_certificate": world.ca_file.read_text()}
    return S3Store(
        box, endpoint=world.place(peer).s3_url, access_key_id=access, secret_access_key=secret,
        region="us-east-1", client_options=options,
    )  # fmt: skip


@pytest.mark.parametrize("world", only(["https"], ["http", "coded"]), indirect=True)
def test_obstore_writes_conditionally_and_in_parts_and_reads_ranges(world: ClusterWorld) -> None:
    """Goal: obstore writes in parts, reads ranges, renames and removes; of two programs that take a lock file at different
    peers, one gets it, and only its holder can change it."""
    boto(world).create_bucket(Bucket="with-obstore")
    stores = [object_store(world, "with-obstore", peer) for peer in range(2)]

    def lock(who: int) -> bool:
        try:
            obstore.put(stores[who], "lock", b"%d" % who, mode="create")
        except AlreadyExistsError:
            return False
        return True

    with ThreadPoolExecutor(2) as pool:
        took = list(pool.map(lock, range(2)))
    assert sorted(took) == [False, True]
    assert bytes(obstore.get(stores[0], "lock").bytes()) == b"%d" % took.index(True)
    held = obstore.head(stores[0], "lock")
    obstore.put(stores[0], "lock", b"renewed", mode={"e_tag": held["e_tag"]})
    with pytest.raises(PreconditionError):
        obstore.put(stores[1], "lock", b"late", mode={"e_tag": held["e_tag"]})

    large = os.urandom(LARGE_BYTES)
    with obstore.open_writer(stores[0], "a b/ü%2F") as writer:
        writer.write(large)
    obstore.rename(stores[1], "a b/ü%2F", "moved")
    starts = [7, LARGE_BYTES - 9]
    parts = obstore.get_ranges(stores[0], "moved", starts=starts, ends=[start + 9 for start in starts])
    assert [bytes(part) for part in parts] == [large[start : start + 9] for start in starts]
    names = [one["path"] for page in obstore.list(stores[1]) for one in page]
    assert sorted(names) == ["lock", "moved"]
    obstore.delete(stores[0], names)
    boto(world).delete_bucket(Bucket="with-obstore")


def test_requests_as_duckdb_pyarrow_and_s3fs_fuse_send_them_succeed(cluster: ClusterWorld) -> None:
    """Goal: the forms of requests that only DuckDB, pyarrow and s3fs-fuse send get 200."""
    boto(cluster).create_bucket(Bucket="recorded")
    port = cluster.place(0).port
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)

    def ask(method: str, path: str, body: bytes = b"", **headers: str) -> bytes:
        told = {name.replace("_", "-"): value for name, value in headers.items()}
        request = AWSRequest(method, f"http://127.0.0.1:{port}{path}", headers=told, data=body)
        chunked = "Transfer-Encoding" in request.headers
        if chunked:
            request.context["checksum"] = {"request_algorithm": {"in": "trailer"}}  # the body is not signed
        S3SigV4Auth(Credentials(*cluster.credentials), "s3", "us-east-1").add_auth(request)
        connection.request(
            method, path, iter([body]) if chunked else body, dict(request.headers), encode_chunked=chunked
        )
        answer = connection.getresponse()
        content = answer.read()
        assert answer.status == 200, content
        return content

    framed = b"0\r\nx-amz-checksum-crc64nvme:AAAAAAAAAAA=\r\n\r\n"
    ask("PUT", "/recorded/day%3D1/", framed, Content_Type="application/x-directory", Transfer_Encoding="chunked",
        Content_Encoding="aws-chunked", x_amz_content_sha256="STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        x_amz_decoded_content_length="0", x_amz_trailer="x-amz-checksum-crc64nvme")  # fmt: skip
    listed = ask("GET", "/recorded/?encoding-type=url&list-type=2&prefix=day%3D1")
    assert b"<Key>day%3D1/</Key>" in listed
    assert b"<Key>day=1/</Key>" in ask("GET", "/recorded/?delimiter=%2F&max-keys=2&prefix=day%3D1%2F")
    ask("POST", "/recorded/copy?uploads", x_amz_metadata_directive="REPLACE", x_amz_meta_mode="33188")
    connection.close()


@pytest.mark.slow
def test_a_tree_copied_while_a_peer_is_dead_is_served_by_it_after_its_return(
    secured: ClusterWorld, tree: Path, tmp_path: Path
) -> None:
    """Goal: rclone copies a tree while a peer is dead; that peer serves the whole tree once it is back."""
    client = rclone(secured, tmp_path)
    secured.kill(1)
    try:
        client.run("copy", tree, "atoll:one-dies/tree")
    finally:
        secured.start(1)
    client.run("check", "--download", tree, "atoll:one-dies/tree")
    secured.wait_ready(1)
    secured.wait_all_alive()
    rclone(secured, tmp_path, 1).run("check", "--download", tree, "atoll:one-dies/tree")


def _aws_trip(there: ClusterWorld, tree: Path, home: Path) -> Path:
    aws(there, home).run("s3", "sync", tree, "s3://killed/aws")
    aws(there, home).run("s3", "sync", "s3://killed/aws", home / "back")
    return home / "back"


def _rclone_trip(there: ClusterWorld, tree: Path, home: Path) -> Path:
    rclone(there, home).run("copy", tree, "atoll:killed/rclone")
    rclone(there, home).run("copy", "atoll:killed/rclone", home / "back")
    return home / "back"


def _restic_trip(there: ClusterWorld, tree: Path, home: Path) -> Path:
    program = restic(there, home)
    program.run("init")
    program.run("backup", tree)
    program.run("restore", "latest", "--target", home / "back")
    return home / "back" / tree.relative_to("/")


def _boto_trip(there: ClusterWorld, tree: Path, home: Path) -> Path:
    client, back = boto(there), home / "back"
    for path in files_in(tree):
        client.upload_file(str(tree / path), "killed", f"boto/{path}")
        (back / path).parent.mkdir(parents=True, exist_ok=True)
        client.download_file("killed", f"boto/{path}", str(back / path))
    return back


def _s3cmd_trip(there: ClusterWorld, tree: Path, home: Path) -> Path:
    s3cmd(there, home).run("sync", f"{tree}/", "s3://killed/s3cmd/")
    s3cmd(there, home).run("sync", "s3://killed/s3cmd/", f"{home}/back/")
    return home / "back"


def _minio_trip(there: ClusterWorld, tree: Path, home: Path) -> Path:
    client = minio(there)
    for path in files_in(tree):
        client.fput_object("killed", f"minio/{path}", str(tree / path))
        client.fget_object("killed", f"minio/{path}", str(home / "back" / path))
    return home / "back"


def _obstore_trip(there: ClusterWorld, tree: Path, home: Path) -> Path:
    store = object_store(there, "killed")
    for path in files_in(tree):
        obstore.put(store, f"obstore/{path}", tree / path)
        (home / "back" / path).parent.mkdir(parents=True, exist_ok=True)
        (home / "back" / path).write_bytes(obstore.get(store, f"obstore/{path}").bytes())
    return home / "back"


TRIPS = (_aws_trip, _rclone_trip, _restic_trip, _boto_trip, _s3cmd_trip, _minio_trip, _obstore_trip)


@pytest.mark.slow
@pytest.mark.parametrize("code", ["off", "2+1"])
@pytest.mark.parametrize("trip", TRIPS)
def test_each_client_copies_a_tree_and_back_while_other_peers_are_killed(
    trip: Callable[[ClusterWorld, Path, Path], Path], code: str, tree: Path, tmp_path: Path
) -> None:
    """Goal: each client copies a tree there and back without an error while other peers than its own are killed in turn."""
    for number in range(0, 600, few(3, 1)):
        (tree / f"small-{number}").write_bytes(os.urandom(number * 50))
    with ClusterWorld(tmp_path / "cluster", 3) as world:
        world.set_code(code)
        boto(world).create_bucket(Bucket="killed")
        assert same(tree, while_peers_die(world, lambda: trip(world, tree, tmp_path)))
        wait_until(lambda: code == "off" or fragments_stored(world), "fragments are stored")


@pytest.mark.parametrize("world", only(["https"], ["http"]), indirect=True)
def test_atoll_env_is_all_that_clients_need(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: the variables that `atoll env` prints are enough for an S3 client: endpoint and credentials."""
    told = json.loads(world.atoll("env", "-o", "json", peer=1).stdout)
    assert told["AWS_ENDPOINT_URL"] == told["S3_ENDPOINT_URL"] == world.place(1).s3_url
    assert ("AWS_ALLOW_HTTP" in told) == (world.ca_file is None)
    program = Program(world, tmp_path, "aws")
    program.environment = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"} | told
    program.run("s3", "mb", "s3://by-environment")
    assert "by-environment" in program.run("s3", "ls")
    shell = world.atoll("env", peer=1).stdout
    assert f"export AWS_ENDPOINT_URL={world.place(1).s3_url}\n" in shell
