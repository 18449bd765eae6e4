"""The routes that are not declared beside their handlers yet, and their part of the document, `openapi.json`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from importlib import import_module, resources
from typing import Any

from aiohttp import web

from peer.api import declare
from peer.api.context import Call
from peer.api.declare import Route

TABLE = """\
GET /health health OPEN health.alive
HEAD /health health OPEN health.alive
GET /ready health OPEN health.ready
HEAD /ready health OPEN health.ready
GET /health/cluster health OPEN health.cluster
HEAD /health/cluster health OPEN health.cluster
GET /ca.pem health OPEN health.authority
HEAD /ca.pem health OPEN health.authority
GET /metrics metrics OPERATOR health.metrics
GET /v1/events events VIEWER events.stream
POST /v1/auth/register sign_in OPEN auth.register
POST /v1/auth/login sign_in OPEN auth.login
POST /v1/auth/link sign_in OPEN auth.link
POST /v1/auth/code sign_in OPEN auth.code
POST /v1/auth/reset sign_in OPEN auth.reset
POST /v1/auth/factors/begin change_account USER auth.begin_factor
POST /v1/auth/factors/confirm change_account USER auth.confirm_factor
POST /v1/auth/factors/remove change_account USER auth.remove_factor
POST /v1/auth/logout change_account USER auth.logout
POST /v1/auth/password change_account USER auth.set_password
POST /v1/auth/email change_account USER auth.set_email
GET /v1/auth/me view_account USER auth.me
GET /v1/auth/sessions view_account USER auth.sessions
DELETE /v1/auth/sessions change_account USER auth.end_others
DELETE /v1/auth/sessions/{session} change_account USER auth.end_session
GET /v1/audit view_account OPERATOR audit.search
POST /v1/console console OPEN console.console
POST /v1/sign console USER console.sign
GET /v1/cluster view_cluster VIEWER cluster.overview
GET /v1/cluster/nodes view_cluster VIEWER cluster.nodes
GET /v1/cluster/nodes/{node+} view_cluster VIEWER cluster.node
POST /v1/cluster/nodes/{node}/drain change_cluster OPERATOR admin.change_node
POST /v1/cluster/nodes/{node}/undrain change_cluster OPERATOR admin.change_node
POST /v1/cluster/nodes/{node}/remove change_cluster OPERATOR admin.change_node
POST /v1/cluster/nodes/{node}/set change_cluster OPERATOR admin.change_node
GET /v1/cluster/ring view_cluster VIEWER cluster.ring
GET /v1/cluster/ring/lookup view_cluster OPERATOR cluster.lookup
POST /v1/cluster/ring/replicas change_cluster OPERATOR admin.set_replicas
POST /v1/cluster/ring/upgrade change_cluster OPERATOR admin.upgrade
POST /v1/cluster/ring/abort change_cluster OPERATOR admin.abort
GET /v1/cluster/views view_cluster VIEWER cluster.views
GET /v1/cluster/log view_cluster VIEWER cluster.log
GET /v1/cluster/history view_cluster VIEWER cluster.history
GET /v1/cluster/epochs view_cluster VIEWER cluster.epochs
GET /v1/cluster/encryption view_cluster OPERATOR encryption.view
POST /v1/cluster/encryption change_cluster OPERATOR encryption.change
POST /v1/cluster/encryption/rotate change_cluster OPERATOR encryption.rotate
GET /v1/cluster/workers view_cluster VIEWER cluster.workers
POST /v1/cluster/workers/{worker}/{verb+} change_cluster OPERATOR admin.command_workers
GET /v1/dev view_cluster OPERATOR dev.show
POST /v1/dev/{verb} change_cluster OPERATOR dev.act
GET /v1/users view_account OPERATOR users.list_users
POST /v1/users change_account OPERATOR users.create_user
GET /v1/users/{user} view_account OPERATOR users.get_user
PATCH /v1/users/{user} change_account OPERATOR users.change_user
DELETE /v1/users/{user} change_account OPERATOR users.delete_user
PUT /v1/users/{user}/password change_account OPERATOR users.set_password
POST /v1/users/{user}/link change_account OPERATOR users.make_link
GET /v1/tenants view_account OPERATOR tenants.list_tenants
POST /v1/tenants change_account OPERATOR tenants.create_tenant
GET /v1/tenants/{tenant} view_account OPERATOR tenants.get_tenant
PATCH /v1/tenants/{tenant} change_account OPERATOR tenants.change_tenant
DELETE /v1/tenants/{tenant} change_account OPERATOR tenants.delete_tenant
GET /v1/keys view_account USER keys.list_keys
POST /v1/keys change_account USER keys.create_key
GET /v1/keys/{key} view_account USER keys.get_key
DELETE /v1/keys/{key} change_account USER keys.revoke_key
GET /v1/shares view_account USER shares.list_shares
POST /v1/shares change_account USER shares.create_share
DELETE /v1/shares/{share} change_account USER shares.revoke_share
GET /s/{token} get_object OPEN opening.open_link
HEAD /s/{token} head_object OPEN opening.open_link
POST /s/{token} sign_in OPEN opening.take_password
GET /s/{token}/{key} get_object OPEN opening.open_link
HEAD /s/{token}/{key} head_object OPEN opening.open_link
POST /s/{token}/{key} sign_in OPEN opening.take_password
GET /v1/targets view_account USER targets.list_targets
POST /v1/targets change_account USER targets.create_target
DELETE /v1/targets/{target} change_account OPERATOR targets.delete_target
POST /v1/targets/{target}/test change_account OPERATOR targets.test_target
POST /v1/archives list_objects USER archives.plan_archive
GET /v1/archives/{archive} get_archive USER archives.get_archive
HEAD /v1/archives/{archive} get_archive USER archives.get_archive
GET /v1/usage view_usage USER usage.get_usage
GET /v1/uploads list_objects USER uploads.own_uploads
GET /v1/buckets list_buckets USER buckets.list_buckets
PUT /v1/buckets/{bucket} put_bucket USER buckets.create_bucket
GET /v1/buckets/{bucket} get_bucket USER buckets.get_bucket
PATCH /v1/buckets/{bucket} put_bucket USER buckets.change_bucket
DELETE /v1/buckets/{bucket} delete_bucket USER buckets.delete_bucket
GET /v1/buckets/{bucket}/objects list_objects USER objects.list_bucket
PUT /v1/buckets/{bucket}/objects/{key} put_object USER objects.put_object
GET /v1/buckets/{bucket}/objects/{key} get_object USER objects.get_object
HEAD /v1/buckets/{bucket}/objects/{key} head_object USER objects.get_object
DELETE /v1/buckets/{bucket}/objects/{key} delete_object USER objects.delete_object
GET /v1/buckets/{bucket}/versions list_objects USER versions.list_versions
PUT /v1/buckets/{bucket}/versioning put_bucket USER versions.set_versioning
PUT /v1/buckets/{bucket}/lock put_bucket USER locks.set_locks
PUT /v1/buckets/{bucket}/encryption put_bucket USER encryption.encrypt_bucket
GET /v1/buckets/{bucket}/tags/{key} head_object USER tags.get_tags
PUT /v1/buckets/{bucket}/tags/{key} put_object USER tags.set_tags
DELETE /v1/buckets/{bucket}/tags/{key} put_object USER tags.delete_tags
GET /v1/buckets/{bucket}/lifecycle get_bucket USER lifecycle.get_lifecycle
PUT /v1/buckets/{bucket}/lifecycle put_bucket USER lifecycle.set_lifecycle
DELETE /v1/buckets/{bucket}/lifecycle put_bucket USER lifecycle.delete_lifecycle
GET /v1/buckets/{bucket}/notifications get_bucket USER notifications.get_notifications
PUT /v1/buckets/{bucket}/notifications put_bucket USER notifications.set_notifications
GET /v1/buckets/{bucket}/uploads list_objects USER uploads.list_uploads
POST /v1/buckets/{bucket}/uploads/{key} complete_upload USER uploads.change_upload
PUT /v1/buckets/{bucket}/uploads/{key} put_part USER uploads.put_part
GET /v1/buckets/{bucket}/uploads/{key} get_bucket USER uploads.get_upload
DELETE /v1/buckets/{bucket}/uploads/{key} delete_object USER uploads.abort_upload
POST /v1/buckets/{bucket}/upload upload_form USER forms.upload_form
POST /v1/buckets/{bucket}/copy copy_object USER copies.copy_object
POST /v1/buckets/{bucket}/move copy_object USER copies.move_object
POST /v1/buckets/{bucket}/delete delete_objects USER bulk.delete_objects"""


class Undeclared(Route):
    """A route whose handler reads the request and makes the answer itself."""

    async def serve(self, call: Call, *parts: Any) -> web.StreamResponse:
        if not self.is_open:
            call.permit = await call.need(self.action)
        if self.handler.__name__ == "change_node":
            parts += (self.path.rpartition("/")[2],)
        elif self.handler.__name__ == "command_workers":
            parts = ("/".join(parts),)
        answer: web.StreamResponse = await self.handler(call, *parts)
        return answer


def undeclared(declared: Iterable[Route]) -> Iterator[Route]:
    """The routes of TABLE that are not among these."""
    known = {(one.method, one.path.replace("+}", "}")) for one in declared}
    for method, path, operation, who, name in map(str.split, TABLE.splitlines()):
        if (method, path.replace("+}", "}")) not in known:
            module, function = name.split(".")
            found = Undeclared(f"{method} {path}", operation, getattr(declare, who))
            found.handler = getattr(import_module(f"peer.api.{module}"), function)
            yield found


def with_undeclared(document: dict[str, Any]) -> dict[str, Any]:
    """Add the operations of `openapi.json` that the document lacks, and the components that they use."""
    text = resources.files("peer.api").joinpath("openapi.json").read_text()
    old, components = json.loads(text), document["components"]
    for name in old["components"]["schemas"].keys() & components["schemas"].keys():
        text = text.replace(f'/schemas/{name}"', f'/schemas/Old{name}"')
    old = json.loads(text)
    for name in old["components"]["schemas"].keys() & components["schemas"].keys():
        old["components"]["schemas"][f"Old{name}"] = old["components"]["schemas"].pop(name)
    for path, item in old["paths"].items():
        shared = item.pop("parameters", [])
        for method, operation in item.items():
            operation["parameters"] = shared + operation.get("parameters", [])
            document["paths"].setdefault(path, {}).setdefault(method, operation)
    while missing := {
        (kind, name)
        for kind, name in re.findall(r'"#/components/(\w+)/(\w+)"', json.dumps(document))
        if name not in components.setdefault(kind, {})
    }:
        for kind, name in missing:
            components[kind][name] = old["components"][kind][name]
    return document
