"""The S3 port of a peer. May import `peer.gateway.http` and everything below it.

Start at `routes`, the table of operations. `server` authenticates a request by its signature (`auth`), and
calls the handler that the table names. Request bodies are checked by `payload`. Handlers, and the functions that read
requests for them, raise S3Error or the errors of `atoll.errors`, which `server` renders.

server        the port: from a request to its handler
routes        method and parameters -> operation and handler
access        authorizes a request: asks the gate (`peer.identity.access`) for a permit
context       what handlers get: the parts of a peer, and one request (`S3Call`)
buckets       the service and its buckets
objects       put, get, head and delete objects
attributes    GetObjectAttributes
multipart     multipart uploads
copies        copy an object
bulk          delete up to a thousand objects
classes       the storage class that a write names
site          serves websites to browsers
forms         uploads from HTML forms
customer      customer-provided encryption keys (SSE-C)
listing       the objects and versions of a bucket
minio         MinIO's health checks, and the refusal of its other routes
harmless      the table of headers, parameters and XML members that are ignored
headers       which headers an operation accepts; those that describe an object; conditions
answers       XML answers, and how listings write names and tokens
retries       recognises retried requests
payload       request bodies: decoded, counted and checked
checksums     CRCs and hashes of objects and of their parts
xml           the XML of answers and of requests
errors        errors with S3's own codes and XML

auth/         authentication: signatures and temporary keys
subresources/  the settings of buckets and objects, such as ?lifecycle and ?acl
"""
