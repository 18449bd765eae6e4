"""The curl examples of the HTTP API's reference. `tests/cluster/gateway/api/test_api_examples.py` runs them in this
order."""

from typing import NamedTuple


class Example(NamedTuple):
    title: str
    command: str
    answer: str


SETUP = """\
API=http://127.0.0.1:7401
KEY=ACCESS:SECRET
echo 'Dear Ada' > ada.txt"""
EXAMPLES = {
    "PUT /v1/buckets/{bucket}": Example(
        "Create a bucket",
        'curl -u "$KEY" -X PUT $API/v1/buckets/letters',
        """\
{"name": "letters", "created": "2027-01-04T18:59:05.128842Z", "shards": 64, "versioning": "off",
 "limits": {"bytes": 0, "objects": 0}, "encrypted": false, "compressed": false, "lock": null, "public": null}""",
    ),
    "GET /v1/buckets": Example(
        "List your buckets",
        'curl -u "$KEY" $API/v1/buckets',
        """\
{"buckets": [
  {"name": "letters", "created": "2027-01-04T18:59:05.128842Z", "shards": 64, "versioning": "off",
   "limits": {"bytes": 0, "objects": 0}, "encrypted": false, "compressed": false, "lock": null, "public": null}
], "next": null}""",
    ),
    "PUT /v1/buckets/{bucket}/objects/{key}": Example(
        "Upload an object",
        """curl -u "$KEY" -T ada.txt -H 'Content-Type: text/plain' $API/v1/buckets/letters/objects/2026/ada.txt""",
        '{"key": "2026/ada.txt", "size": 9, "etag": "2bcf796593ebd26486c45de85e597cf8-1"}',
    ),
    "GET /v1/buckets/{bucket}/objects/{key}": Example(
        "Download an object",
        'curl -u "$KEY" $API/v1/buckets/letters/objects/2026/ada.txt',
        "Dear Ada",
    ),
    "HEAD /v1/buckets/{bucket}/objects/{key}": Example(
        "Show an object's size and type",
        'curl -u "$KEY" -I $API/v1/buckets/letters/objects/2026/ada.txt',
        """\
HTTP/1.1 200 OK
ETag: "2bcf796593ebd26486c45de85e597cf8-1"
Last-Modified: Mon, 04 Jan 2027 18:59:05 GMT
Content-Type: text/plain
Accept-Ranges: bytes
Content-Security-Policy: sandbox
X-Content-Type-Options: nosniff
Content-Length: 9
x-request-id: eb8c55e6-a
Date: Mon, 04 Jan 2027 18:59:05 GMT
Server: Python/3.15 aiohttp/3.14.5""",
    ),
    "GET /v1/buckets/{bucket}/objects": Example(
        "List the objects in a folder",
        'curl -u "$KEY" "$API/v1/buckets/letters/objects?prefix=2026/&delimiter=/"',
        """\
{"objects": [
  {"key": "2026/ada.txt", "size": 9, "etag": "2bcf796593ebd26486c45de85e597cf8-1",
   "modified": "2027-01-04T18:59:05.422498Z", "content_type": "text/plain"}
], "prefixes": [], "next": null}""",
    ),
    "POST /v1/shares": Example(
        "Create a share link",
        """curl -u "$KEY" -d '{"bucket": "letters", "key": "2026/ada.txt"}' $API/v1/shares""",
        """\
{"id": "nkgshm5jxekli56twfrd3ux7ly", "url": "http://127.0.0.1:7401/s/b4zETesI1V5-nIKvXkJjXIdt2B_0gewU",
 "bucket": "letters", "key": "2026/ada.txt", "version": null, "created": "2027-01-04T18:59:05.667051Z",
 "expires": "2027-01-11T18:59:05.655532Z", "password": false, "downloads": null, "used": 0}""",
    ),
    "POST /v1/buckets/{bucket}/copy": Example(
        "Copy an object",
        """curl -u "$KEY" -d '{"key": "2026/ada.txt", "to_key": "draft.txt"}' $API/v1/buckets/letters/copy""",
        """\
{"key": "draft.txt", "size": 9, "etag": "2bcf796593ebd26486c45de85e597cf8-1",
 "bucket": "letters", "version": "null"}""",
    ),
    "POST /v1/buckets/{bucket}/move": Example(
        "Move an object",
        """curl -u "$KEY" -d '{"key": "draft.txt", "to_key": "sent.txt"}' $API/v1/buckets/letters/move""",
        """\
{"key": "sent.txt", "size": 9, "etag": "2bcf796593ebd26486c45de85e597cf8-1",
 "bucket": "letters", "version": "null", "removed": true}""",
    ),
    "DELETE /v1/buckets/{bucket}/objects/{key}": Example(
        "Delete an object",
        r"""curl -u "$KEY" -X DELETE -w '%{http_code}\n' $API/v1/buckets/letters/objects/2026/ada.txt""",
        "204",
    ),
    "POST /v1/buckets/{bucket}/delete": Example(
        "Delete several objects",
        """curl -u "$KEY" -d '{"objects": [{"key": "sent.txt"}, {"key": "draft.txt"}]}' $API/v1/buckets/letters/delete""",
        """\
{"results": [
  {"key": "sent.txt", "existed": true, "version": null, "marker": false},
  {"key": "draft.txt", "existed": false, "version": null, "marker": false}
]}""",
    ),
    "DELETE /v1/buckets/{bucket}": Example(
        "Delete a bucket",
        r"""curl -u "$KEY" -X DELETE -w '%{http_code}\n' $API/v1/buckets/letters""",
        "204",
    ),
}
"""By operation."""
FAILURE = Example(
    "Ask for a bucket that does not exist",
    'curl -u "$KEY" $API/v1/buckets/parcels',
    """\
{"error": {"code": "NoSuchBucket", "message": "bucket 'parcels' does not exist; check its name, or create it",
 "retry": false, "request_id": "eb8c55e6-12"}}""",
)
