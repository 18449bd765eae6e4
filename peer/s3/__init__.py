"""The S3 port of a peer, its first one. May import `peer.http` and everything below it.

Start at `routes`, the table of operations. `server` finds the sender of a request by its signature (`signature`), and
calls the handler that the table names. Request bodies are checked by `payload`. Handlers, and the functions that read
requests for them, raise S3Error or the errors of `peer.errors`, which `server` renders.

server        the port: from a request to its handler
routes        method and parameters -> operation and handler
access        tells the gate (`peer.access`) what a request is about to do
context       what the operations use of a peer, and one request
buckets       the service and its buckets
objects       put, get, head and delete objects
attributes    facts about an object, without its content
multipart     uploads in parts
copies        copy an object
bulk          delete up to a thousand objects
versions      whether a bucket keeps versions; which one a request is about
settings      the settings of buckets: the XML of each entry of `peer.bucketsettings.table`
tagging       tags of objects and buckets
classes       the storage class that a write names
lifecycle     rules by which objects expire
notifications  which events of a bucket's objects are sent to which webhook
locks         object lock: retention and legal hold
policies      the policy of a bucket, and its public access block
cors          which pages of other sites may use a bucket through a browser
website       the XML of a bucket's website
site          serves websites to browsers
forms         uploads from HTML forms
encryption    whether a bucket is encrypted at rest
customer      keys that clients send with their requests (SSE-C)
acls          ACLs of buckets and objects, and who owns objects
listing       the objects and versions of a bucket
unset         settings that Atoll does not have, answered as S3 does when they are not set
minio         MinIO's health checks, and the refusal of its other routes
headers       which headers an operation accepts; those that describe an object; conditions
answers       XML answers, and how listings write names and tokens
retries       recognises requests that are sent again
senders       finds the holder of the access key that signed a request
sts           temporary keys: AssumeRole, AssumeRoleWithWebIdentity, GetCallerIdentity
signature     checks signatures of versions 4 and 2
payload       request bodies: decoded, counted and checked
checksums     CRCs and hashes of objects and of their parts
xml           the XML of answers and of requests
errors        errors with S3's own codes and XML
"""
