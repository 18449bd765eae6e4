"""What is harmless changes neither answer nor effect (HARMLESS-1). What is dangerous is refused (HARMLESS-2).

Names and values come from botocore's model. A `S3Port` is deterministic, so two of them can be compared byte for byte.
"""

import json
import random
import re
from collections.abc import Iterator, Mapping

import pytest

from peer.gateway.s3.harmless import STORES, TABLE, WRITES, is_harmless
from peer.gateway.s3.routes import Operation
from tests.support.s3.inside import HOST, Answer, SimS3, presigned, request_of
from tests.support.s3.members import MODEL, REQUEST, inner, shape_of
from tests.support.s3.valid import BODIES, OPERATIONS, UPLOAD, Request, S3Port, valid

SSE = "x-amz-server-side-encryption"
KEY = {f"{SSE}-customer-algorithm": "AES256", f"{SSE}-customer-key": "a", f"{SSE}-customer-key-MD5": "b"}
WAYS = ("header", "url")


def modelled() -> dict[str, list[str]]:
    """Each header and ?parameter of any operation -> values for it, the empty one first."""
    found: dict[str, set[str]] = {}
    for operation in MODEL["operations"].values():
        for member in inner(shape_of(operation[REQUEST])).values() if REQUEST in operation else ():
            name, shape = member.get("locationName", ""), shape_of(member)
            values = shape.get("enum", ["true", "false"] if shape["type"] == "boolean" else ["1"])
            if member.get("location") in ("header", "querystring"):
                name = name.lower() if member["location"] == "header" else f"?{name}"
                found.setdefault(name, {""}).update(values)
    return {name: sorted(values) for name, values in sorted(found.items())}


MEMBERS = modelled()
DANGEROUS = re.compile(
    r"\?(?!response-|encoding-type|fetch-owner)|x-amz-.*(if-|source$|range|offset|mp-object)"
)
"""Selectors, filters, conditions, versions, uploads and sources. It does not depend on the table."""


def send(place: S3Port, request: Request, extras: Mapping[str, str], way: str = "header") -> Answer:
    """Send a request with more headers and ?parameters. In a presigned `url`, `x-amz-` headers are parameters."""
    request, port = place.real(request), place.port
    query, headers = dict(request.query), {}
    for name, value in (dict(request.headers) | dict(extras)).items():
        in_query = name[0] == "?" or (way == "url" and name.startswith("x-amz-"))
        (query if in_query else headers)[name.removeprefix("?")] = value
    if way == "header":
        return port.ask(
            request.method, request._replace(query=tuple(query.items())).target, headers, request.body
        )
    target = presigned(request.method, request.path, query.items(), port.date)
    headers |= {"Host": HOST, "Content-Length": str(len(request.body))}
    return port.send(request_of(request.method, target, headers, request.body))


def outcome(request: Request, extras: Mapping[str, str], way: str = "header") -> tuple[Answer, object]:
    """The answer of a new place, and all that it stores afterwards."""
    with S3Port() as place:
        answer = send(place, request, extras, way)
        del answer.headers["date"]
        return answer, place.port.rows()


def label(operation: Operation) -> str:
    return f"{operation.method} {valid(operation).path} {' '.join(sorted(operation.needs))}"


def cases(operations: list[Operation]) -> list[object]:
    """The operations as parameters of a test. Those of settings are slow."""
    slow = [one for one in operations if one.metric_name == "settings"]
    return [pytest.param(one, id=label(one), marks=[pytest.mark.slow] * (one in slow)) for one in operations]


@pytest.fixture(scope="module")
def unchanged() -> Iterator[S3Port]:
    with S3Port() as place:
        yield place


@pytest.mark.parametrize("operation", cases(OPERATIONS))
def test_harmless_members_change_neither_answer_nor_effect(operation: Operation) -> None:
    """Goal: that holds with all of them at once, in headers and in a presigned URL."""
    request, draw = valid(operation), random.Random(label(operation))
    plain = outcome(request, {})
    for way in WAYS:
        extras = {
            name: draw.choice(harmless)
            for name, values in MEMBERS.items()
            if (harmless := [value for value in values if is_harmless(name, value, operation.traits)])
        }
        assert len(extras) > 30
        assert outcome(request, extras, way) == plain, extras


@pytest.mark.parametrize("operation", cases([one for one in OPERATIONS if WRITES in one.traits]))
def test_dangerous_members_are_refused_and_change_nothing(unchanged: S3Port, operation: Operation) -> None:
    """Goal: a write refuses each one that it does not obey, also an empty one, and whatever is unknown."""
    draw = random.Random(label(operation))
    for name in (*filter(DANGEROUS.match, MEMBERS), "?unheard-of", "?versionid", "x-amz-unheard-of"):
        for value in () if name.removeprefix("?") in operation.takes else ("", "1"):
            answer = send(unchanged, valid(operation), {name: value}, draw.choice(WAYS))
            assert answer.status in (400, 404, 405, 501), (name, value)
    assert unchanged.stored() == unchanged.rows


def test_the_table_has_no_misspelt_name() -> None:
    """Goal: its headers and parameters are in the model, except those that SDKs add themselves."""
    listed = {name for row in TABLE for name in row.names.split() if "/" not in name}
    assert listed - MEMBERS.keys() == {"x-amz-te", "x-amz-api-version", "x-amz-user-agent"}


def test_no_protection_of_new_content_is_ignored() -> None:
    """Goal: where content is stored, a request for encryption, a lock, tags or grants is obeyed or refused."""
    names = [
        name for name in MEMBERS if re.match(f"{SSE}(?!-bucket)|x-amz-(object-lock|grant|tagging$)", name)
    ]
    storing = [one for one in OPERATIONS if STORES in one.traits]
    assert len(storing) == 7
    assert not [name for one in storing for name in names if is_harmless(name, "1", one.traits)]


def deletion(more: str = "") -> Request:
    body = f"<Delete><Object><Key>a</Key>{more}</Object></Delete>"
    return Request("POST", "/box", (("delete", ""),), body=body.encode())


def form(fields: Mapping[str, str]) -> Request:
    """A form without a signature."""
    start = '--form\r\nContent-Disposition: form-data; name="'
    parts = (
        f'{start}{name}"\r\n\r\n{value}\r\n' for name, value in {"key": "a", **fields, "file": "new"}.items()
    )
    kind = ("Content-Type", "multipart/form-data; boundary=form")
    return Request("POST", "/box", headers=(kind,), body=f"{''.join(parts)}--form--\r\n".encode())


PUT, DELETE = Request("PUT", "/box/a", body=b"new"), Request("DELETE", "/box/a")
COPY = Request("PUT", "/box/a", headers=(("x-amz-copy-source", "box/b"),))
COMPLETE = Request("POST", "/box/a", (("uploadId", UPLOAD),), body=BODIES["uploadId"].encode())
SIGNED_FORM = next(valid(one) for one in OPERATIONS if one.method == "POST" and not one.needs)
LIFECYCLE = Request("PUT", "/box", (("lifecycle", ""),), body=BODIES["lifecycle"].encode())
RETENTION = Request("PUT", "/box/a", (("retention", ""),), body=BODIES["retention"].encode())
LOCK = Request("PUT", "/box", (("object-lock", ""),), body=BODIES["object-lock"].encode())
ACL = Request("PUT", "/box", (("acl", ""),), body=BODIES["acl"].encode())
EVENT_HOLD = "x-amz-object-lock-event-hold"


def edited(request: Request, old: str, new: str) -> Request:
    assert old.encode() in request.body
    return request._replace(body=request.body.replace(old.encode(), new.encode()))


@pytest.mark.parametrize(
    ("plain", "sent", "extras"),
    [
        (Request("GET", "/box"), None, KEY),
        (Request("GET", "/box/a"), None, {"If-None-Match": "", "x-amz-copy-source-if-match": "a"}),
        (DELETE, None, KEY | {SSE: "AES256", "x-amz-acl": "public-read", "x-amz-tagging": "a=b"}),
        (PUT, None, {"X-Amz-Acl": "", "x-amz-storage-class": "", SSE: ""}),
        (COMPLETE, edited(COMPLETE, "CompleteM", "CompletedM"), {}),
        (COMPLETE, edited(COMPLETE, "</Part>", "<Size>4</Size></Part>"), {}),
        (LIFECYCLE, edited(LIFECYCLE, "</Rule>", "<Transition/></Rule>"), {}),
        (LIFECYCLE, edited(LIFECYCLE, "</Rule>", "<AbortIncompleteMultipartUpload/></Rule>"), {}),
        (LIFECYCLE, edited(LIFECYCLE, ">3<", "> 3\n<"), {}),
        (RETENTION, edited(RETENTION, "<Mode>", "<EventHold/><EventHoldDuration/><Mode>"), {}),
        (LOCK, edited(LOCK, "<Mode>", "<DefaultEventHold/><Mode>"), {}),
        (ACL, edited(ACL, "</Grantee>", "<EmailAddress/></Grantee>"), {}),
        (ACL, edited(ACL, "</Grantee>", "<Type>CanonicalUser</Type><DisplayName/></Grantee>"), {}),
        (PUT, None, {"Content-Range": "bytes 0-2/3"}),
        (PUT, None, {EVENT_HOLD: "OFF", f"{EVENT_HOLD}-duration-days": ""}),
        (DELETE, None, {EVENT_HOLD: "ON", "x-amz-bucket-namespace": "account-regional"}),
        (Request("GET", "/box/a"), None, {"x-amz-expected-bucket-owner": ""}),
        (Request("GET", "/box", (("encoding-type", "url"),)), None, {"?encoding-type": "URL"}),
        (deletion(), deletion("<Size>5</Size><Owner><ID>1</ID></Owner>"), KEY),
    ],
)
def test_what_programs_send_passes(plain: Request, sent: Request | None, extras: dict[str, str]) -> None:
    """Goal: each succeeds as the plain request does."""
    answer, rows = outcome(sent or plain, extras)
    assert answer.status < 300 and (answer, rows) == outcome(plain, {})


def test_an_empty_condition_version_upload_or_source_is_refused(unchanged: S3Port) -> None:
    """Goal: also by the operations that obey them, and in XML. So is what a write could obey only elsewhere."""
    conditions = ("If-Match", "If-None-Match", "If-Unmodified-Since", "x-amz-expected-bucket-owner")
    for request, extras in (
        *(
            (one, {name: ""})
            for one in (PUT, COPY, COMPLETE, DELETE, LIFECYCLE, deletion())
            for name in conditions
        ),
        *((one, {name: ""}) for one in (DELETE, COMPLETE) for name in ("?versionId", "?uploadId")),
        *((COPY, {name: ""}) for name in MEMBERS if name.startswith("x-amz-copy-source-if")),
        *((deletion(f"<{name}/>"), {}) for name in inner(MODEL["shapes"]["ObjectIdentifier"])),
        *((edited(LIFECYCLE, "<Prefix>tmp/</Prefix>", new), {}) for new in ("<Suffix/>", "<Tag/>")),
        (PUT, {"?uploadId": "", "?partNumber": "1"}),
        (COPY, {"x-amz-copy-source": "box/b?versionId="}),
        (COPY, {"x-amz-copy-source": ""}),
        (PUT, {"?x-amz-copy-source": "box/b"}),
        (PUT, {f"?{SSE}": "AES256"}),
        (SIGNED_FORM, KEY),
        (SIGNED_FORM, {"If-None-Match": "*"}),
        (PUT, dict.fromkeys(KEY, "")),
    ):
        assert send(unchanged, request, extras).status in (400, 403, 404, 405, 501), (request, extras)
        assert unchanged.stored() == unchanged.rows, (request, extras)


@pytest.mark.parametrize(
    "span", ["bytes 5-7/8", "bytes 0-2/8", "bytes 0-2/*", "bytes 0-7/8", "bytes */3", ""]
)
def test_a_piece_does_not_replace_an_object(unchanged: S3Port, span: str) -> None:
    """Goal: a put that resumes an upload, as `curl -C` does, is refused."""
    assert send(unchanged, PUT, {"Content-Range": span}).code == "InvalidArgument"
    assert unchanged.stored() == unchanged.rows


@pytest.mark.parametrize("operation", [one for one in OPERATIONS if valid(one).body[:1] == b"<"], ids=label)
def test_an_unknown_xml_member_is_refused(unchanged: S3Port, operation: Operation) -> None:
    """Goal: in every element but an ACL's Owner, because it may be meant to narrow a grant or a rule."""
    request = valid(operation)
    for end in re.finditer(b"</(?!Owner>|ID></Owner>)", request.body):
        body = request.body[: end.start()] + b"<Unless>a</Unless>" + request.body[end.start() :]
        assert send(unchanged, request._replace(body=body), {}).code == "MalformedXML", body
    assert unchanged.stored() == unchanged.rows


def test_an_upload_begins_only_if_its_condition_holds() -> None:
    """Goal: a client that omits it from the completion does not replace the object. Only a reader may compare ETags."""
    with S3Port() as place:

        def begin(key: str, name: str, value: str) -> int:
            return place.port.ask("POST", f"/box/{key}?uploads", {name: value}).status

        etag = place.port.ask("HEAD", "/box/a").headers["etag"]
        assert begin("a", "If-None-Match", "*") == begin("a", "If-Match", '"other"') == 412
        assert (begin("new", "If-Match", etag), begin("a", "If-Match", "")) == (404, 400)
        assert place.stored() == place.rows
        assert begin("new", "If-None-Match", "*") == begin("a", "If-Match", etag) == 200
        assert send(place, DELETE, {}).status == 204
        set_policy(place, {"Effect": "Deny", "Action": ["s3:GetObject", "s3:ListBucket"]})
        assert (begin("a", "If-None-Match", "*"), begin("b", "If-Match", etag)) == (200, 403)


def test_encryption_without_a_master_key_stores_nothing(unchanged: S3Port) -> None:
    """Goal: not even a row of the audit log."""
    assert unchanged.port.ask("PUT", "/box?encryption", body=BODIES["encryption"].encode()).status == 501
    assert unchanged.stored() == unchanged.rows


def test_size_is_a_condition_of_a_deletion() -> None:
    """Goal: an object or version of another size stays; who may neither read nor list it cannot probe its size."""
    with S3Port() as place:
        version = place.port.ask("HEAD", "/box/a").headers["x-amz-version-id"]
        for more in ("", f"<VersionId>{version}</VersionId>"):
            answer = send(
                place, deletion(f"<Size>0</Size>{more}"), {"x-amz-bypass-governance-retention": "true"}
            )
            assert answer.code == "PreconditionFailed"
        assert place.stored() == place.rows
        set_policy(place, {"Effect": "Deny", "Action": ["s3:GetObject", "s3:ListBucket"]})
        assert [send(place, deletion(more), {}).code for more in ("<Size>5</Size>", "")] == [
            "AccessDenied",
            "",
        ]


def test_enforced_ownership_takes_private_objects() -> None:
    """Goal: puts, copies and uploads may state the default, while ACLs still cannot be set."""
    private = {"x-amz-acl": "private"}
    with SimS3() as port:
        assert port.ask("PUT", "/box", {"x-amz-object-ownership": "BucketOwnerEnforced"}).status == 200
        assert port.ask("PUT", "/box/a", private).status == 200
        assert port.ask("PUT", "/box/b", private | {"x-amz-copy-source": "box/a"}).status == 200
        assert port.ask("POST", "/box/a?uploads", private).status == 200
        for target in ("/box?acl", "/box/a?acl"):
            assert port.ask("PUT", target, private).code == "AccessControlListNotSupported"


def set_policy(place: S3Port, *statements: Mapping[str, object]) -> None:
    common = {"Principal": "*", "Action": "s3:*", "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/*"]}
    body = json.dumps({"Statement": [{**common, **one} for one in statements]})
    answer = place.port.ask("PUT", "/box?policy", body=body.encode())
    assert answer.status == 204, answer


def test_a_policy_is_returned_as_plain_json() -> None:
    """Goal: its type has no charset, as in other stores."""
    with S3Port() as place:
        set_policy(place, {"Effect": "Allow"})
        assert place.port.ask("GET", "/box?policy").headers["content-type"] == "application/json"


@pytest.mark.parametrize(
    ("sent", "name", "value"),
    [
        *((PUT, name, "") for name in ("x-amz-acl", SSE, "x-amz-storage-class", "x-amz-grant-read")),
        (PUT, "x-amz-metadata-directive", "REPLACE"),
        (DELETE, "x-amz-acl", "private"),
        (Request("GET", "/box"), f"{SSE}-customer-algorithm", "AES256"),
    ],
)
def test_a_policy_does_not_see_an_ignored_header(sent: Request, name: str, value: str) -> None:
    """Goal: it neither gains an Allow nor escapes a Deny, as a header, in a presigned URL or in a form."""
    present, absent = ({"Condition": {"Null": {f"s3:{name}": null}}} for null in (False, True))
    with S3Port() as place:

        def strangers() -> set[int]:
            headers = {"Host": HOST, "Content-Length": str(len(sent.body)), name: value}
            answers = [place.port.send(request_of(sent.method, sent.target, headers, sent.body))]
            if sent is PUT:
                answers.append(send(place, form({name: value, "acl": "", "tagging": ""}), {}))
            return {answer.status for answer in answers}

        set_policy(place, {"Effect": "Allow", **absent})
        assert strangers() <= {200, 204}
        set_policy(place, {"Effect": "Allow", **present})
        assert strangers() == {403}
        set_policy(place, {"Effect": "Allow"}, {"Effect": "Deny", **absent})
        assert strangers() == {send(place, sent, {name: value}, way).status for way in WAYS} == {403}
