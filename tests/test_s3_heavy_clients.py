"""Stock S3 clients that are large, with real data: tables, a disk, a source tree, one file of 5 GiB.

`make clients` installs them; without it they are skipped. A test of the normal suite has each peculiarity of their requests.
"""

from __future__ import annotations

import hashlib
import os
import random
import shutil
import subprocess
import sysconfig
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cluster_world import ClusterWorld
from tests.s3_programs import CLIENTS, PROGRAMS, Program, aws, found, rclone, same, while_peers_die
from tests.s3_tables import ROWS
from tests.s3_world import boto

pytestmark = pytest.mark.full
LARGE_BYTES = 5 << 30
SCRIPT = Path(__file__).with_name("s3_tables.py")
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


def test_a_bucket_mounted_by_s3fs_fuse_works_as_a_disk(
    world: ClusterWorld, tree: Path, tmp_path: Path
) -> None:
    """Goal: programs can copy, append to, move and remove files in a bucket that s3fs-fuse has mounted. A folder with large
    files is moved, too, by copies in parts."""
    boto(world).create_bucket(Bucket="s3fs-disk")
    disk = tmp_path / "disk"
    line = ("s3fs-disk", str(disk), "-o", f"url={world.place(0).s3_url}", "-o", "use_path_request_style")
    with mounted(heavy(world, tmp_path, "s3fs"), disk, *line):
        shutil.copytree(tree, disk / "one")
        (disk / "one").rename(disk / "other")
        assert same(tree, disk / "other")
        shutil.rmtree(disk / "other")
        use_disk(disk, tree)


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
