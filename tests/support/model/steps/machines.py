"""Steps that happen to the peers: crashes, days that pass, a change of the ring, an export of the disks."""

import json
import shutil
from typing import Literal

from tests.support.model.cluster import MASTER_KEY
from tests.support.model.reference import Bucket, Version
from tests.support.model.run import Run, judge, need
from tests.support.model.steps import step
from tests.support.model.steps.objects import end_upload
from tests.support.waiting import wait_until


@step(crashes=1)
def restart(run: Run):
    """By SIGKILL."""
    run.cluster.close()
    run.cluster.start_again()


@step(crashes=2)
def put_without_answer(run: Run, bucket: Bucket, to_key: str, size: Literal["inline", "chunked"]):
    """The peers die while they work on it, so both outcomes are right."""
    need(len(run.cluster.peers) == 1)  # among several, it could still take effect many steps later
    content, connection = run.new_content(size), run.cluster.connection(run.cluster.gateway, 60)
    headers = {"Authorization": "Bearer {}:{}".format(*run.ref.clerks[bucket.tenant].credentials)}
    connection.request("PUT", f"/v1/buckets/{bucket.name}/objects/{to_key}", content.body, headers)
    run.listed(bucket)
    restart(run)
    connection.close()
    if content in [one.content for one in run.listed(bucket).get(to_key, [])]:
        bucket.add(to_key, Version(content, run.ref.day))


@step(lifecycle=3, locks=1, crashes=1)
def three_days_pass(run: Run):
    if run.ref.upload and run.ref.upload.by_share:
        end_upload(run, "abort")  # upkeep would, at a moment that the model cannot know
    run.ref.day = run.cluster.day = run.ref.day + 3
    run.is_backup_disturbed = True
    restart(run)


@step(peers=2)
def gateway_dies(run: Run):
    """The peer that died before returns first."""
    cluster = run.cluster
    need(len(cluster.peers) > 1)
    cluster.start_again()
    # Until then a new cluster needs both of its first peers, and its status says so.
    wait_until(
        lambda: run.operate("GET", "/v1/cluster")["epoch"]["kind"] == "final", "the last peer has joined"
    )
    cluster.kill(cluster.gateway)
    cluster.gateway = (cluster.gateway + 1) % len(cluster.peers)


@step(peers=1)
def set_code(run: Run):
    """Switches the erasure code on, or off."""
    need(len(run.cluster.peers) > 1)
    run.cluster.start_again()
    run.cluster.set_code("off" if run.operate("GET", "/v1/cluster/ring")["epoch"].get("code") else "2+1")


@step(crashes=1)
def export(run: Run):
    cluster, out, master = run.cluster, run.cluster.home / "export", run.cluster.home / "master"
    objects = need(
        {
            (name, key): one
            for name, bucket in run.ref.buckets.items()
            for key, one in bucket.objects().items()
        }
    )
    cluster.close()
    shutil.rmtree(out, ignore_errors=True)
    master.touch(0o600)
    master.write_text(MASTER_KEY)
    disks = [f"--data={place.directory}" for place in cluster.layout.places]
    judge(run.cli(None, "recover", "export", out, *disks, "--encryption-key-file", master))
    rows = map(json.loads, (out / "objects.jsonl").read_text().splitlines())
    files = {(row["bucket"], row["key"]): row["file"] for row in rows}
    assert files.keys() == objects.keys(), f"keeping: an export has {files}, not {list(objects)}"
    for name, version in objects.items():
        if version.content.size and not version.content.needs_key:
            assert (out / files[name]).read_bytes() == version.content.body, (
                f"keeping: an export changed {name}"
            )
    cluster.start_again()
