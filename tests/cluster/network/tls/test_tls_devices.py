"""A device and a program use a server that has only its own certificate, and install nothing."""

import base64
import ssl
import urllib.request
from pathlib import Path

import boto3
import pytest

from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld


@pytest.mark.slow
def test_an_app_that_trusts_one_certificate_uploads_also_after_a_restart(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=2, start=False) as world:
        machine = world.machines[0].start("--tls", "auto")
        ca_file = machine.use_tls()
        machine.wait_ready()
        keys = {"aws_access_key_id": ACCESS, "aws_secret_access_key": SECRET}
        s3 = boto3.client("s3", "us-east-1", endpoint_url=machine.s3_url, verify=str(ca_file), **keys)
        s3.create_bucket(Bucket="photos")

        accepted = ssl.get_server_certificate((machine.host, machine.port + 1), timeout=60)
        app = ssl.create_default_context(cadata=accepted)
        app.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        headers = {"Authorization": "Basic " + base64.b64encode(f"{ACCESS}:{SECRET}".encode()).decode()}

        def upload(name: str) -> None:
            request = urllib.request.Request(f"{machine.url}/dav/photos/{name}", b"x", headers, method="PUT")
            urllib.request.urlopen(request, timeout=60, context=app).close()

        upload("before.jpg")
        assert machine.stop() == 0
        machine.start().wait_ready()
        upload("after.jpg")
        assert s3.list_objects_v2(Bucket="photos")["KeyCount"] == 2
