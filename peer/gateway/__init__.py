"""What clients talk to. Handlers ask `peer.identity.access.gate` for a permit, and reach objects only through it.

api/      the JSON API, on the port after the S3 port
dav/      WebDAV, under /dav/ on the same port
s3/       the S3 port, and websites
console/  the web UI's files, the pages of share links, and previews
metrics/  the page for Prometheus
http/     the HTTP code that both ports share
"""
