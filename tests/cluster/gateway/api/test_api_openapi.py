"""openapi.json agrees with the server: it has the same routes, and live answers match its schemas strictly."""

import json
import os
import re

import pytest
from jsonschema import Draft202012Validator
from msgpack import packb

from peer.gateway.api.routes import ROUTES
from peer.objects.metadata import HEADERS as KEPT
from peer.services.bucketsettings.table import SETTINGS
from tests.support.api.openapi_check import DOCUMENT, check, operation, resolved
from tests.support.cluster.world import ClusterWorld

METHODS = ("get", "put", "post", "delete", "head", "patch", "options")


def test_the_document_describes_exactly_the_servers_routes() -> None:
    """Goal: openapi.json describes every route and method of the server, and no others."""
    described = {
        route: {method.upper() for method in item if method in METHODS}
        for route, item in DOCUMENT["paths"].items()
    }
    assert described == {route: set(methods) for route, methods in ROUTES.items()}


def test_a_schema_keeps_its_name_when_its_module_moves() -> None:
    """Goal: generated clients keep their names. Types of the same name get their modules as prefixes; no more do."""
    assert {name for name in DOCUMENT["components"]["schemas"] if "." in name} == {
        "peer.api.shares.Step",
        "peer.api.usage.Used",
        "peer.api.users.Used",
        "peer.backup.restore.steps.Step",
    }


def test_the_document_has_unique_ids_valid_schemas_and_no_broken_references() -> None:
    """Goal: ids of operations are unique, references resolve, all components are used, and schemas are valid."""
    ids = [item[m]["operationId"] for item in DOCUMENT["paths"].values() for m in item if m in METHODS]
    assert len(ids) == len(set(ids))
    text = json.dumps(DOCUMENT)
    references = set(re.findall(r'"\$ref": "#/components/([^"]+)"', text))
    present = {
        f"{kind}/{name}"
        for kind in ("schemas", "responses", "parameters", "headers")
        for name in DOCUMENT["components"].get(kind, ())
    }
    assert references == present
    for schema in DOCUMENT["components"]["schemas"].values():
        Draft202012Validator.check_schema(schema)
    for route, item in DOCUMENT["paths"].items():
        for described in item.values():
            named = {p["name"] for p in map(resolved, described.get("parameters", [])) if p["in"] == "path"}
            assert named == set(re.findall(r"{(\w+)}", route))


def test_headers_that_are_kept_are_described() -> None:
    """Goal: openapi.json lists the headers kept with objects for PUT, GET and HEAD."""
    item = DOCUMENT["paths"]["/v1/buckets/{bucket}/objects/{key}"]
    kept = {*KEPT.values(), "x-atoll-meta-*"}
    assert kept <= {parameter.get("name") for parameter in item["put"]["parameters"]}
    for method in ("get", "head"):
        assert kept <= item[method]["responses"]["200"]["headers"].keys()


def test_every_peer_serves_the_document_unchanged(cluster: ClusterWorld) -> None:
    """Goal: every peer serves openapi.json unchanged."""
    for peer in range(3):
        answer = cluster.call("GET", "/openapi.json", peer=peer)
        assert answer.json == DOCUMENT
        check(answer, "GET", "/openapi.json")


def test_a_trace_matches_its_schema(cluster: ClusterWorld) -> None:
    assert cluster.call("GET", "/v1/users", authorised=False).status == 401
    answer = cluster.call("POST", "/v1/trace", b'{"errors": true}')
    assert answer.json["requests"]
    check(answer, "POST", "/v1/trace")


def test_health_and_cluster_answers_match_their_schemas(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: every peer's answers about health and the cluster match their schemas."""
    assert cluster.call("PUT", f"/v1/buckets/{bucket}/objects/k", os.urandom(100_000)).status == 200
    for peer in range(3):
        for route in ROUTES:
            if (
                "bucket}" in route
                or route in ("/openapi.json", "/v1/events")
                or "GET" not in ROUTES[route]
                or route.startswith(("/s/", "/v1/archives", "/v1/auth/sso"))
            ):
                continue
            if route.startswith(
                ("/v1/users", "/v1/tenants", "/v1/keys")
            ):  # tested in tests/cluster/gateway/api/test_api_people.py
                continue
            for node in ("self", "peer-1", "peer-3") if "{node}" in route else ("",):
                path = route.replace("{node}", node)
                path += f"?bucket={bucket}&key=k" if route.endswith("/lookup") else ""
                for method in {"GET", "HEAD"}.intersection(ROUTES[route]):
                    answer = cluster.call(method, path, peer=peer)
                    # These peers speak plain HTTP.
                    assert answer.status == (404 if route == "/ca.pem" else 200)
                    check(answer, method, route)
        check(
            cluster.call("GET", f"/v1/cluster/ring/lookup?bucket={bucket}"), "GET", "/v1/cluster/ring/lookup"
        )
        check_workers(cluster, peer)
        safe = cluster.call("GET", "/health/cluster?maintenance=peer-2", peer=peer)
        assert safe.json["safe"] is True
        check(safe, "GET", "/health/cluster")


def check_workers(cluster: ClusterWorld, peer: int) -> None:
    """Check the answers to valid and invalid commands to workers."""
    route = "/v1/cluster/workers/{worker}/{verb}"
    path = "/v1/cluster/workers/"
    for rest, status in (
        ("hints/start", 200),
        ("hints/throttle?per_second=2000&node=peer-2", 200),
        ("hints/throttle", 400),
        ("hints/throttle?per_second=-1", 400),
        ("all/throttle?bytes_per_s=1000000", 200),
        ("all/throttle?bytes_per_s=0", 200),
        ("all/throttle?bytes_per_s=5", 400),
        ("hints/throttle?bytes_per_s=1000000", 400),
        ("all/throttle?bytes_per_s=1000000&node=peer-2", 400),
        ("nothing/pause", 404),
        ("hints/burn", 404),
        ("all/resume?node=nobody", 404),
    ):
        answer = cluster.call("POST", path + rest, peer=peer)
        assert answer.status == status, (rest, answer)
        check(answer, "POST", route)


def calls(bucket: str) -> list[tuple[str, str, str, bytes | None, dict[str, str], int]]:
    """Requests to send in this order to one bucket: method, route, rest of the path, body, headers and expected status."""
    one, many, item = (
        "/v1/buckets/{bucket}",
        "/v1/buckets/{bucket}/objects",
        "/v1/buckets/{bucket}/objects/{key}",
    )
    bulk, expiry = "/v1/buckets/{bucket}/delete", "/v1/buckets/{bucket}/lifecycle"
    tags, versioning = "/v1/buckets/{bucket}/tags/{key}", "/v1/buckets/{bucket}/versioning"
    lock, notifications = "/v1/buckets/{bucket}/lock", "/v1/buckets/{bucket}/notifications"
    versions = "/v1/buckets/{bucket}/versions"
    parts = "/v1/buckets/{bucket}/uploads/{key}"
    form = {"Content-Type": "multipart/form-data; boundary=B"}
    part = b'--B\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\nx\r\n--B--\r\n'
    meta = {"Content-Type": "text/plain", "x-atoll-meta-a": "b"}
    large = b"x" * 300_000
    of_settings = [f"{one}/{setting.name}" for setting in SETTINGS if setting.type]
    return [
        ("PUT", one, "", b"{}", {}, 200),
        ("PUT", one, "", b"{", {}, 400),
        ("GET", one, "", None, {}, 200),
        ("POST", f"{one}/keys", "", None, {}, 201),
        ("GET", "/v1/buckets", "", None, {}, 200),
        ("GET", "/v1/buckets", "?x=1", None, {}, 400),
        ("GET", "/v1/buckets", "?tenant=operators", None, {}, 200),
        ("POST", f"{one}/rewind", "", b'{"prefix": "", "to": "2020-01-01T00:00:00Z"}', {}, 409),
        ("GET", many, "?at=2020-01-01T00:00:00Z", None, {}, 409),
        ("PATCH", one, "", b'{"limits": {"objects": 1000}}', {}, 200),
        ("PATCH", one, "", b'{"limits": {"objects": -1}}', {}, 400),
        ("PATCH", one, "", b'{"tenant": "nobody"}', {}, 404),
        ("PUT", item, "a%20b", b"small", meta, 200),
        ("PUT", item, "large", large, meta, 200),
        ("PUT", item, "large", b"", {"If-None-Match": "*"}, 412),
        ("PUT", item, "none", b"", {"If-Match": "*"}, 404),
        ("PUT", item, "none", b"", {"If-Match": '"'}, 400),
        ("PUT", item, "none", b"", {"If-Unmodified-Since": "x"}, 501),
        ("PUT", item, "none", b"", {"Expect": "x"}, 417),
        ("GET", item, "a%20b", None, {}, 200),
        ("GET", item, "large", None, {"Range": "bytes=5-"}, 206),
        ("GET", item, "large", None, {"Range": "bytes=900000-"}, 416),
        ("GET", item, "large", None, {"If-None-Match": "*"}, 304),
        ("GET", item, "large", None, {"If-Match": '"x"'}, 412),
        ("GET", item, "none", None, {}, 404),
        ("HEAD", item, "large", None, {}, 200),
        ("HEAD", item, "large", None, {"Range": "bytes=900000-"}, 200),
        ("HEAD", item, "none", None, {}, 404),
        ("POST", "/v1/buckets/{bucket}/upload", "", part, form, 200),
        ("POST", "/v1/buckets/{bucket}/upload", "", part[:-9], form, 400),
        ("GET", many, "?delimiter=/&limit=2", None, {}, 200),
        ("PUT", tags, "large", b'{"tags": {"colour": "red"}}', {}, 200),
        ("PUT", tags, "large", b'{"tags": {"": "red"}}', {}, 400),
        ("GET", tags, "large", None, {}, 200),
        ("GET", "/v1/buckets/{bucket}/details/{key}", "large", None, {}, 200),
        ("HEAD", item, "large?version=null", None, {}, 200),
        ("DELETE", tags, "large", None, {}, 204),
        ("GET", tags, "none", None, {}, 404),
        ("GET", many, "?limit=x", None, {}, 400),
        ("DELETE", one, "", None, {}, 409),
        ("DELETE", item, "large", None, {"If-Match": '"x"'}, 412),
        ("DELETE", item, "large", None, {}, 204),
        ("DELETE", item, "a%20b", None, {}, 204),
        ("POST", "/v1/buckets/{bucket}/copy", "", b'{"key": "f", "to_key": "g"}', {}, 200),
        ("POST", "/v1/buckets/{bucket}/copy", "", b"{}", {}, 400),
        ("GET", "/v1/buckets/{bucket}/uploads", "?delimiter=/", None, {}, 200),
        ("POST", parts, "k", b"", {}, 200),
        ("PUT", parts, "k?upload=x&part=1", b"x", {}, 404),
        ("GET", parts, "k?upload=x", None, {}, 404),
        ("DELETE", parts, "k?upload=x", None, {}, 404),
        ("POST", "/v1/buckets/{bucket}/move", "", b'{"key": "g", "to_key": "f"}', {}, 200),
        ("POST", "/v1/buckets/{bucket}/move", "", b'{"key": "g", "to_key": "f"}', {}, 404),
        ("POST", f"{one}/put", "", packb({"objects": [{"key": "f", "data": b"x"}]}), {}, 200),
        ("POST", f"{one}/put", "", b"{}", {}, 400),
        ("POST", f"{one}/get", "", packb({"objects": [{"key": "f"}, {"key": "none"}]}), {}, 200),
        ("POST", bulk, "", b'{"objects": [{"key": "f"}, {"key": "none", "if_match": "*"}]}', {}, 200),
        ("POST", bulk, "", b"{}", {}, 400),
        ("GET", expiry, "", None, {}, 404),
        ("PUT", expiry, "", b'{"rules": [{}]}', {}, 400),
        ("PUT", expiry, "", b'{"rules": [{"expire": {"days": 1}}]}', {}, 200),
        ("GET", expiry, "", None, {}, 200),
        ("DELETE", expiry, "", None, {}, 204),
        ("PUT", notifications, "", b'{"rules": [{}]}', {}, 400),
        ("PUT", notifications, "", b'{"rules": []}', {}, 200),
        ("GET", notifications, "", None, {}, 200),
        ("PUT", versioning, "", b'{"versioning": "off"}', {}, 400),
        ("PUT", versioning, "", b'{"versioning": "suspended"}', {}, 200),
        ("PUT", lock, "", b'{"mode": "governance"}', {}, 400),
        ("PUT", lock, "", b"{}", {}, 409),
        ("PUT", "/v1/buckets/{bucket}/encryption", "", b'{"encrypted": false}', {}, 400),
        ("PUT", "/v1/buckets/{bucket}/encryption", "", b'{"encrypted": true}', {}, 503),
        ("PUT", item, "v", b"x", {}, 200),
        ("DELETE", item, "v", None, {}, 204),
        ("GET", versions, "?delimiter=/&limit=2", None, {}, 200),
        ("GET", versions, "?after=v&after_version=x", None, {}, 400),
        ("DELETE", item, "v?version=null", None, {}, 204),
        ("DELETE", one, "", None, {}, 204),
        ("DELETE", one, "", None, {}, 404),
        ("GET", many, "", None, {}, 404),
        # test_bucket_settings.py checks the other answers of these.
        *((method, path, "", None, {}, 404) for path in of_settings for method in ROUTES[path]),
    ]


def test_answers_of_an_upload_in_parts_match_their_schemas(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: every answer during an upload in parts matches its schema."""
    route, path = "/v1/buckets/{bucket}/uploads/{key}", f"/v1/buckets/{bucket}/uploads/k"
    begun = cluster.call("POST", path, b"", headers={"Content-Type": "text/x"})
    check(begun, "POST", route)
    path += f"?upload={begun.json['upload']}"
    for method, more, body in (("PUT", "&part=1", b"x"), ("GET", "", None), ("POST", "", b"")):
        answer = cluster.call(method, path + more, body)
        assert answer.status == 200
        check(answer, method, route)


def test_answers_of_every_bucket_route_match_their_schemas(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: answers to valid and invalid requests to a bucket and its objects match their schemas, for every route below
    /v1/buckets."""
    seen = set()
    for number, (method, route, rest, body, headers, status) in enumerate(calls(bucket)):
        path = route.replace("{bucket}", bucket).replace("{key}", "") + rest
        answer = cluster.call(method, path, body, headers, peer=number % 3)
        assert answer.status == status, (method, path, headers, answer)
        check(answer, method, route)
        seen.add((method, route))
    assert seen == {
        (m, route) for route, methods in ROUTES.items() for m in methods if route.startswith("/v1/buckets")
    }
    created = cluster.call("PUT", f"/v1/buckets/{bucket}", b'{"shards": 2}')
    assert created.status == 201
    check(created, "PUT", "/v1/buckets/{bucket}")


@pytest.mark.parametrize("route", ROUTES)
def test_routes_refuse_bad_credentials_unless_declared_open(
    cluster: ClusterWorld, bucket: str, route: str
) -> None:
    """Goal: routes refuse missing and wrong credentials as documented, except those that openapi.json declares open."""
    path = route.replace("{bucket}", bucket).replace("{key}", "k").replace("{node}", "self")
    path = path.replace("{worker}", "hints").replace("{verb}", "start")
    for method in ROUTES[route]:
        declared_open = operation(method, route).get("security") == []
        for headers, status in (({}, 401), ({"Authorization": "Bearer a:b"}, 403)):
            answer = cluster.call(method, path, headers=headers, authorised=False)
            if declared_open:
                missing = {"/ca.pem": 404}  # these peers have no certificates
                missing |= dict.fromkeys(("/s/{token}", "/s/{token}/{key}"), 404)
                missing |= {"/v1/auth/sso": 400, "/v1/auth/sso/callback": 303}
                missing["/v1/console"] = (
                    403 if headers else 200
                )  # without credentials it answers that no user is signed in
                assert answer.status == missing.get(route, 400 if method == "POST" else 200)
            else:
                assert answer.status == status
                check(answer, method, route)
