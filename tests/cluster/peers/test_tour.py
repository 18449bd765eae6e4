"""Goal: each way in works on a real cluster, and reads through its peer what the others stored through theirs."""

import asyncio
import random
import re
from urllib.parse import quote, urljoin, urlsplit

import pytest

from tests.support.dav.client import basic
from tests.support.s3.world import boto
from tests.support.terminal.canned import screen, until
from tests.support.waiting import DEADLINE_S
from tui.app import TopApp
from tui.source import Live


@pytest.mark.parametrize("size", [12, 300_000], ids=["inline", "chunks"])
def test_each_way_stores_reads_lists_and_deletes(cluster, bucket, tmp_path, size):
    def atoll(*words):
        ran = cluster.atoll(*map(str, words), peer=1)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    def api(method, key, body=None):
        return cluster.call(method, f"/v1/buckets/{bucket}/objects/{quote(key)}", body)

    def dav(method, key, body=None, **headers):
        headers["Authorization"] = basic(":".join(cluster.credentials))
        return cluster.call(method, f"/dav/{bucket}/{quote(key)}", body, headers, peer=2)

    files = {f"{way} ü+": random.randbytes(size) for way in ("api", "command", "dav", "python", "s3")}
    by_api, by_command, by_dav, by_python, by_s3 = files
    s3 = boto(cluster, 1)
    with cluster.client(2, pin=True) as client:
        assert api("PUT", by_api, files[by_api]).status < 300
        (tmp_path / "file").write_bytes(files[by_command])
        atoll("put", tmp_path / "file", f"{bucket}/{by_command}")
        assert dav("PUT", by_dav, files[by_dav]).status == 201
        client.put(bucket, by_python, files[by_python])
        s3.put_object(Bucket=bucket, Key=by_s3, Body=files[by_s3])

        atoll("get", "-r", bucket, tmp_path / "back")
        assert {path.name: path.read_bytes() for path in (tmp_path / "back").iterdir()} == files
        assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]] == list(files)
        link = urlsplit(atoll("share", bucket).split()[0]).path
        for key, content in files.items():
            assert api("GET", key).body == dav("GET", key).body == client.get(bucket, key).read() == content
            assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == content
            assert cluster.call("GET", f"{link}/{quote(key)}", authorised=False).body == content
            assert quote(key).encode() in dav("PROPFIND", "", Depth="1").body
        assert (
            cluster.call("GET", f"/v1/buckets/{bucket}/objects/{quote(by_api)}", authorised=False).status
            == 401
        )

        api("DELETE", by_command)
        atoll("rm", f"{bucket}/{by_dav}")
        dav("DELETE", by_python)
        client.delete(bucket, by_s3)
        s3.delete_object(Bucket=bucket, Key=by_api)
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


def test_the_page_is_served_with_the_files_that_it_names(cluster):
    page = cluster.call("GET", "/", None, {"Accept": "text/html"}, authorised=False)
    names = re.findall(r'(?:src|href)="([^"]+)"', page.body.decode())
    assert any(name.endswith("start.js") for name in names)
    assert {cluster.call("GET", urljoin("/", name), authorised=False).status for name in names} == {200}


def test_top_shows_the_peers(cluster):
    async def watch():
        source = Live([cluster.api_url()], lambda: cluster.credentials)
        app = TopApp(source)
        async with app.run_test() as pilot:
            await until(pilot, lambda: "3 of 3" in screen(app), DEADLINE_S)
        await source.close()

    asyncio.run(watch())
