"""The JSON API of a peer, on the port after the S3 port.

Start at `declare`: a route is a handler with `@route`, in the module for its resource.
Handlers, and the functions that read requests for them, raise the errors of `atoll.errors`, which `server` renders.

server        answers requests, and renders errors as JSON
declare       how a route is declared
routes        path -> route
description   the OpenAPI document, from the routes
context       the services that handlers use
errors        errors as JSON
strayed       points S3 clients that use this port to the S3 port
browsers      detects browsers and cross-site requests
arguments     JSON bodies and parameters
paging        pages of records
headers       headers about objects

data/         buckets and objects
sharing/      share links, and shares with people
accounts/     signing in; users, their keys, rights and usage
operators/    the cluster's state, ring, keys and backups

May import `peer.gateway.http`, `peer.health.status` and everything below them.
"""
