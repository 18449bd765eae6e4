"""The access log of a real machine with three disks, over every way in."""

import base64
import http.client
import json
import re
import shutil
import socket
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from urllib.parse import parse_qs, quote, urlsplit

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from urllib3 import encode_multipart_formdata

from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.waiting import wait_until

MANUAL = (Path(__file__).parents[4] / "docs/monitoring.md").read_text()
ROOT = {"Authorization": f"Bearer {ACCESS}:{SECRET}"}
PASSWORD, LINK_PASSWORD, WRONG = "seven-green-herons", "nine-blue-otters", "four-wrong-badgers"
LARGE = 3_000_000


class LoggedMachine:
    def __init__(self, machine, file):
        self.machine, self.file = machine, file
        self.s3 = self.client("s3", ACCESS, SECRET)

    def client(self, service, *keys, version="s3v4"):
        config = Config(signature_version=version if service == "s3" else "v4")
        return boto3.Session(*keys, region_name="us-east-1").client(
            service, endpoint_url=self.machine.s3_url, config=config
        )

    def send(self, method, url, body=None, headers=()):
        parts = urlsplit(self.machine.url + url if url.startswith("/") else url)
        connection, headers = http.client.HTTPConnection("127.0.0.1", parts.port, timeout=60), dict(headers)
        if isinstance(body, dict):
            body, headers["Content-Type"] = json.dumps(body), "application/json"
        try:
            connection.request(method, f"{parts.path}?{parts.query}".rstrip("?"), body, headers)
            return connection.getresponse().read()
        finally:
            connection.close()

    def post(self, path, headers=ROOT, **body):
        answer = json.loads(self.send("POST", path, body, headers))
        assert "error" not in answer
        return answer

    def logged(self, method, url, body=None, headers=(), **fields):
        """Send a request, and return its line, which must have these fields."""
        name = uuid.uuid4().hex
        self.send(method, url, body, {"x-request-id": name, **dict(headers)})
        line = self.line(request_id=name, item=None)
        assert {name: line.get(name) for name in fields} == fields, line
        return line

    def text(self):
        return "".join("".join(one.read_text().rpartition("\n")[:2]) for one in self.file.parent.iterdir())

    def lines(self, **fields):
        lines = map(json.loads, self.text().splitlines())
        return [one for one in lines if all(one.get(name) == value for name, value in fields.items())]

    def line(self, **fields):
        wait_until(lambda: self.lines(**fields), f"a line with {fields}")
        return self.lines(**fields)[-1]


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    file = tmp_path_factory.mktemp("logs") / "access.log"
    with MachineWorld(tmp_path_factory.mktemp("serve"), disks=3, start=False) as world:
        machine = world.machines[0]
        machine.start(
            "--access-log", str(file), "--trusted-proxies", "127.0.0.1", "--site-domain", "sites.test"
        )
        world.wait_healthy()
        made = LoggedMachine(machine, file)
        made.s3.create_bucket(Bucket="photos")
        made.s3.put_object(Bucket="photos", Key="large", Body=bytes(LARGE))
        yield made


def test_every_way_in_is_logged_without_its_secrets(scene):
    secrets, s3_url = [SECRET, PASSWORD, LINK_PASSWORD, WRONG], scene.machine.s3_url
    issued = scene.client("sts", ACCESS, SECRET).assume_role(
        RoleArn="arn:aws:iam::1:role/any", RoleSessionName="one"
    )
    keys = [issued["Credentials"][name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
    secrets += keys[1:]
    scene.line(action="AssumeRole", user="root", key_id=ACCESS)
    scene.logged("GET", f"{s3_url}/?Action=AssumeRoleWithWebIdentity&WebIdentityToken={WRONG}", status=400)

    for version, name in (("s3", "Signature"), ("s3v4", "X-Amz-Signature")):
        s3 = scene.client("s3", *keys, version=version)
        url = s3.generate_presigned_url("get_object", {"Bucket": "photos", "Key": "large"})
        secrets += parse_qs(urlsplit(url).query)[name]
        scene.logged("GET", url, key_id=keys[0], bytes_out=LARGE)
        scene.logged("DELETE", url, user="", key_id=keys[0], key="large", error="SignatureDoesNotMatch")
        for joint in re.finditer("&", url):  # as a program that encodes too much
            scene.send("GET", f"{url[: joint.start()]}%26{url[joint.end() :]}")
        scene.send("GET", url.replace(keys[0], quote(f"{keys[0]}:{keys[1]}", safe="")))
        scene.send("GET", url.replace(keys[0], SECRET))
    s3.meta.events.register(
        "before-send", lambda request, **_: secrets.append(request.headers["Authorization"][-64:].decode())
    )
    s3.put_object(
        Bucket="photos", Key="sealed", SSECustomerAlgorithm="AES256", SSECustomerKey=WRONG.ljust(32)
    )

    for conditions, status in (([], 204), ([{"other": keys[2]}], 403)):
        form = s3.generate_presigned_post("photos", "form", Conditions=conditions)
        secrets += [form["fields"]["x-amz-signature"], form["fields"]["policy"]]
        body, kind = encode_multipart_formdata({**form["fields"], "file": ("a", b"abc")})
        scene.logged(
            "POST", form["url"], body, {"Content-Type": kind}, key="form", key_id=keys[0], status=status
        )

    scene.s3.put_bucket_website(
        Bucket="photos", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}}
    )
    visitor = {"Host": "photos.sites.test", "X-Forwarded-For": "192.0.2.7"}
    assert "no policy" in scene.logged("GET", f"{s3_url}/large", None, visitor, address="192.0.2.7")["cause"]

    scene.post("/v1/users", name="ann", password=PASSWORD)
    scene.logged("POST", "/v1/auth/login", {"user": PASSWORD, "password": WRONG}, error="InvalidCredentials")
    secrets.append(scene.post("/v1/auth/login", {}, user="ann", password=PASSWORD)["token"])
    scene.line(operation="sign_in", user="ann")
    ann = {"Authorization": f"Bearer {secrets[-1]}"}
    secrets.append(scene.post("/v1/console", ann)["pass"])
    scene.logged("PUT", "/v1/buckets/anns", None, ann, user="ann", bucket="anns")
    scene.logged("PUT", "/v1/buckets/anns/objects/a", b"abc", ann, key="a", bytes_in=3)
    [signed] = scene.post("/v1/sign", ann, bucket="anns", objects=[{"key": "a"}])["paths"]
    secrets.append(signed.rpartition("=")[2])
    scene.logged("GET", signed, user="ann", key="a", bytes_out=3)
    scene.logged(
        "DELETE",
        "/v1/buckets/anns/objects/a",
        None,
        {"Authorization": f"Bearer {WRONG}:{SECRET}"},
        key="a",
        user="",
    )

    share = scene.post("/v1/shares", ann, bucket="anns", key="a", password=LINK_PASSWORD)
    path = urlsplit(share["url"]).path
    secrets.append(token := path.split("/")[2])
    scene.logged(
        "POST", path, f"password={WRONG}", {"Accept": "text/html"}, link=share["id"], error="WrongPassword"
    )
    scene.logged("POST", path, f"password={LINK_PASSWORD}", status=303)
    secrets.append(base64.b64encode(f":{LINK_PASSWORD}".encode()).decode())
    scene.logged(
        "GET",
        path,
        None,
        {"Authorization": f"Basic {secrets[-1]}"},
        user="",
        link=share["id"],
        link_user="ann",
        key="a",
    )
    for url in (s3_url + path, f"/v1/shares/{token}x", f"/x{path}"):
        scene.send("DELETE", url, None, ann if url.startswith("/") else {})

    with socket.create_connection(("127.0.0.1", scene.machine.port), 60) as raw:
        raw.sendall(f"{SECRET}\r\n\r\n".encode())
        scene.line(error="BadRequest", address="127.0.0.1")
    scene.logged("GET", "/v1/buckets", None, ROOT, user="root", key_id=ACCESS)
    text = scene.text()
    assert not [
        one for one in secrets if any(part in text for part in (one[:16], one[-16:], quote(one, safe="")))
    ]


def test_who_deleted_and_why_not(scene):
    s3 = scene.s3
    s3.copy_object(Bucket="photos", Key="cat.jpg", CopySource="photos/large")
    scene.line(key="cat.jpg", source_key="large")
    scene.logged(
        "POST",
        "/v1/buckets/photos/move",
        {"key": "cat.jpg", "to_key": "kept"},
        ROOT,
        key="kept",
        source_key="cat.jpg",
    )
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:DeleteObject",
        "Resource": "arn:aws:s3:::photos/kept",
    }
    s3.put_bucket_policy(Bucket="photos", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    s3.delete_objects(Bucket="photos", Delete={"Objects": [{"Key": "kept"}, {"Key": "я" * 512}]})
    assert "statement 1 of the policy" in scene.line(item=True, key="kept", status=403)["cause"]
    scene.line(item=True, key="я" * 512, status=204, user="root", key_id=ACCESS)
    with pytest.raises(ClientError):
        s3.delete_objects(Bucket="photos", Delete={"Objects": [{"Key": "spared"}, {"Key": "b", "ETag": ""}]})
    scene.line(item=True, key="spared", status=400)
    scene.send("POST", "/v1/buckets/missing/delete", {"objects": [{"key": "x"}]}, ROOT)
    scene.line(item=True, bucket="missing", key="x", status=404)
    who, why = (
        subprocess.check_output(["jq", "-c", program], input=scene.text(), text=True)
        for program in re.findall(r"jq -c '(.*)' access.log", MANUAL)
    )
    assert who.count("\n") == 2 and "/move" in who and "statement 1" in why


def test_a_lock_is_named_with_its_version(scene):
    scene.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    version = scene.s3.put_object(Bucket="locked", Key="a", ObjectLockLegalHoldStatus="ON")["VersionId"]
    with pytest.raises(ClientError):
        scene.s3.delete_object(Bucket="locked", Key="a", VersionId=version)
    assert "hold" in scene.line(action="DeleteObject", version=version)["cause"]


def test_a_forwarded_address_counts_only_for_its_own_request(scene):
    with closing(http.client.HTTPConnection("127.0.0.1", scene.machine.port, timeout=60)) as connection:
        for address, headers in (("192.0.2.8", {"X-Forwarded-For": "192.0.2.8"}), ("127.0.0.1", {})):
            connection.request("GET", f"/photos/{address}", headers=headers)
            connection.getresponse().read()
            assert scene.line(key=address)["address"] == address


def test_a_streamed_answer_counts_only_for_its_own_request(scene):
    scene.s3.get_object(Bucket="photos", Key="large", Range="bytes=1-")["Body"].read()
    scene.s3.head_object(Bucket="photos", Key="large")
    assert scene.line(status=206)["bytes_out"] == LARGE - 1
    assert scene.line(method="HEAD")["bytes_out"] == 0


@pytest.mark.skipif(not shutil.which("logrotate"), reason="needs logrotate")
def test_logrotate_loses_no_line(scene, tmp_path):
    rules = re.search(r"su atoll atoll(.*?})", MANUAL, re.DOTALL)[1]
    (tmp_path / "rules").write_text(f"{scene.file} {{{rules}\n")
    (tmp_path / "rules").chmod(0o600)
    with ThreadPoolExecutor(8) as pool:
        for number in range(400):
            pool.submit(scene.send, "GET", f"/v1/buckets/rotated/objects/{number}")
            if number == 200:
                subprocess.run(["logrotate", "-f", "-s", tmp_path / "state", tmp_path / "rules"], check=True)
    wait_until(
        lambda: len(scene.lines(bucket="rotated")) == 400 and scene.file.exists(), "all lines are written"
    )
