"""Sends a request to a store, and describes status, fields and effect without what is bound to differ, such as times."""

import hashlib
import itertools
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from xml.etree.ElementTree import Element

from tests.support.s3.comparison import Account, Reply
from tests.support.s3.differential.requests import BODIES, CONTENT, Request, variations

Outcome = dict[str, str]
SHARED = dict.fromkeys(("a/1", "a/2", "b/1", "c d+é"), CONTENT) | {"empty": ""}
"""The objects of the bucket `shared`, which no request changes."""
ANSWER_S = 15
LOCKS = {"x-amz-bucket-object-lock-enabled": "true"}
COMPARED_HEADERS = re.compile(
    "content-(?!length)|cache-|expires|etag|last-mod|location|x-amz-(?!request-id|id-2)"
)
ONLY_PRESENCE = re.compile(
    "(?i)(modified|CreationDate|Initiated|(upload|version)-?id(marker)?|Token|r/ID|e/ID|location)$"
)
NOT_COMPARED = re.compile("(Message|RequestId|HostId|Resource|DisplayName|ArgumentName|ArgumentValue)$")


class Store:
    """Reads share their objects. Each write gets an object or a bucket of its own."""

    def __init__(self, account: Account) -> None:
        self._account, self._numbers = account, itertools.count(100_000)
        for bucket in ("shared", "written", "locked"):
            account.do("PUT", bucket, headers=LOCKS if bucket == "locked" else {})
        for key, content in SHARED.items():
            self._put(f"shared/{key}", content)
        self._upload("shared/a/1", CONTENT)
        self._owner = account.do("GET", "shared", {"acl": ""}).xml.findtext("Owner/ID", "")
        self._impatient = replace(account, timeout_s=ANSWER_S)  # only a varied request may hang

    def outcomes(self, operation: str) -> dict[str, Outcome]:
        """What was varied -> its outcome."""
        requests = variations(operation)
        with ThreadPoolExecutor(16) as pool:
            return dict(zip(requests, pool.map(self._outcome, requests.values()), strict=True))

    def _outcome(self, request: Request) -> Outcome:
        names = self._prepare(request)
        members = {name: _filled(value, names) for name, value in request.members.items()}
        query = {name[1:]: value for name, value in members.items() if name[0] == "?"}
        headers = {name: value for name, value in members.items() if name[0] != "?"}
        path, body = _filled(request.path, names), _filled(request.body, names).encode()
        try:
            outcome = _described(self._impatient.send(request.method, path, query, body, headers))
            if request.method not in ("GET", "HEAD"):
                effect = _described(self._read_back(request, names))
                outcome |= {f"then {name}": value for name, value in effect.items() if "Error/" not in name}
        except ConnectionResetError, TimeoutError:  # a handler of the store has crashed or hangs
            outcome = {"status": "500"}
        if request.path == "{missing}":  # the other stores take a PUT that they do not know for CreateBucket
            self._account.send("DELETE", path)
        if names["bucket"].startswith("own-"):
            self._account.send("DELETE", names["bucket"])
        return {name: re.sub(r"own-\d+", "own", value) for name, value in outcome.items()}

    def _prepare(self, request: Request) -> dict[str, str]:
        """Create what the request is about; return the values of its placeholders."""
        own, subresource, stored = f"own-{next(self._numbers)}", request.subresource, request.stored
        reads, locks = (
            request.method in ("GET", "HEAD"),
            subresource in ("retention", "legal-hold", "object-lock"),
        )
        bucket, key, upload = "shared", {CONTENT: "a/1", "": "empty", None: "none"}[stored], ""
        is_setting, path = (
            bool(subresource) and subresource in BODIES.keys() - {"delete", "uploadId", "acl"},
            "",
        )
        if "{key}" in request.path + request.body:
            if not reads or locks or subresource == "uploadId":
                bucket, key = "locked" if locks else "written", own
                path = f"{bucket}/{key}"
                if stored is not None:
                    self._put(path, stored)
                if subresource == "uploadId":
                    upload = self._upload(path, stored or "")
        elif not reads or is_setting:
            bucket = path = own
            if request.operation != "CreateBucket":
                self._account.do("PUT", bucket, headers=LOCKS if locks else {})
        etag = hashlib.md5((stored or "").encode()).hexdigest()
        names = {"bucket": bucket, "key": key, "upload": upload, "etag": etag, "owner": self._owner}
        names["missing"] = f"{own}-missing"
        if path and is_setting and request.method != "PUT":
            self._account.send("PUT", path, {subresource: ""}, _filled(BODIES[subresource], names).encode())
        return names

    def _read_back(self, request: Request, names: dict[str, str]) -> Reply:
        bucket, subresource = names["bucket"], request.subresource
        path = bucket if bucket.startswith("own-") else f"{bucket}/{names['key']}"
        if subresource == "uploads":
            return self._account.send("GET", bucket, {"uploads": "", "prefix": names["key"]})
        if subresource == "uploadId" and request.method != "POST":
            return self._account.send("GET", path, {"uploadId": names["upload"]})
        return self._account.send(
            "GET", path, {} if subresource in ("", "delete", "uploadId") else {subresource: ""}
        )

    def _put(self, path: str, content: str) -> None:
        headers = {"content-type": "text/csv", "x-amz-meta-old": "1", "x-amz-tagging": "old=1"}
        self._account.do("PUT", path, body=content.encode(), headers=headers)

    def _upload(self, path: str, content: str) -> str:
        upload = self._account.do("POST", path, {"uploads": ""}).xml.findtext("UploadId", "")
        self._account.do("PUT", path, {"uploadId": upload, "partNumber": "1"}, content.encode())
        return upload


def _filled(text: str, names: dict[str, str]) -> str:
    return re.sub(r"\{(\w+)\}", lambda word: names[word[1]], text)


def _described(reply: Reply) -> Outcome:
    fields = [(name, value.decode()) for name, value in reply.headers.items() if COMPARED_HEADERS.match(name)]
    if reply.status >= 400 or not reply.body:
        fields = [field for field in fields if reply.status < 400 and field[1] != "application/xml"]
    if reply.body.startswith(b"<"):
        fields = [field for field in fields if field[0] != "content-type"]
        fields += _leaves(reply.xml, "Error" if reply.status >= 400 else "")
    else:
        fields.append(("body", reply.body.decode(errors="replace")))
    outcome = {"status": str(reply.status)}
    for name, value in fields:
        if value and not NOT_COMPARED.search(name):
            shown = "present" if ONLY_PRESENCE.search(name) else value
            outcome[name] = f"{outcome[name]},{shown}" if name in outcome else shown
    return outcome


def _leaves(element: Element, path: str) -> Iterator[tuple[str, str]]:
    if not len(element):
        yield path or "/", element.text or ""
    for child in element:
        yield from _leaves(child, f"{path}/{child.tag}")


def differences(atoll: Outcome, first: Outcome, second: Outcome) -> Iterator[str]:
    """What both other stores agree on and Atoll does not, as `FIELD is ATOLL'S, not THEIRS`."""
    ours, theirs = atoll["status"], {first["status"], second["status"]}
    assert ours < "500" or ours == "501", atoll
    if max(theirs) >= "500":  # a store that fails, or lacks the feature, has no opinion
        return
    if theirs != {ours}:
        if len(theirs) == 1 or all((status < "400") != (ours < "400") for status in theirs):
            yield f"status is {ours}, not {' or '.join(sorted(theirs))}"
        return
    read_alike = atoll.get("then status") == first.get("then status") == second.get("then status")
    for name in sorted(atoll | first):
        comparable = read_alike or name == "then status" or not name.startswith("then ")
        if comparable and atoll.get(name) != first.get(name) == second.get(name):
            yield f"{name} is {atoll.get(name, 'absent')}, not {first.get(name, 'absent')}"
