"""The JSON API of a peer, on the port after the S3 port.

Start at `declare`: a route is a handler with `@route`, in the module of its subject.
Handlers, and the functions that read requests for them, raise the errors of `peer.errors`, which `server` renders.

server        answers requests, and renders errors as JSON
declare       how a route is declared
routes        path -> route
description   the OpenAPI document, from the routes
context       what the handlers use of a peer
errors        errors as JSON
strayed       answers S3 clients that use this port
arguments     JSON bodies and parameters
paging        pages of records
headers       headers about objects
objects       /v1/buckets/{bucket}/objects
previews      ?preview= at objects, signed addresses and share links
forms         /v1/buckets/{bucket}/upload, for HTML forms
bulk          /v1/buckets/{bucket}/delete: many objects in one request
copies        /v1/buckets/{bucket}/copy and /move
uploads       /v1/buckets/{bucket}/uploads: objects that arrive in parts
buckets       /v1/buckets
settings      /v1/buckets/{bucket}/NAME for each setting of a bucket
users         /v1/users
tenants       /v1/tenants
policies      /v1/policies, /v1/groups
keys          /v1/keys
checks        /v1/keys/{key}/check
applied       /v1/applied
versions      /v1/buckets/{bucket}/versions
rewind        /v1/buckets/{bucket}/rewind
backups       /v1/backups
restore       /v1/restore
tags          /v1/buckets/{bucket}/tags
details       /v1/buckets/{bucket}/details: all that is stored about an object
archives      /v1/archives: many objects as one zip file
shares        /v1/shares: share links, for their users
opening       /s/...: share links, for people who have one
receiving     stores the files that guests send to a link
targets       /v1/targets: webhooks that buckets may notify
encryption    /v1/cluster/encryption
audit         /v1/audit
usage         /v1/usage
sso           /v1/auth/sso: signing in through a provider
providers     /v1/providers
auth          /v1/auth: making an account, signing in and out
console       the console's page, who is signed in, addresses for downloads
dev           /v1/dev: failures on purpose
cluster       views of the cluster
admin         handlers for changes of the ring and commands to workers
events        /v1/events
health        /health, /ready, /metrics, /ca.pem
rootkey       /v1/root-key
clusterkey    /v1/cluster/key/rotate

May import `peer.http`, `peer.status` and everything below them.
"""
