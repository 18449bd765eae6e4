"""The HTTP code that a peer's API port and S3 port share. May import `peer.objects`, `peer.network.tls` and the base.

Start at `server`; each port (`peer.gateway.api`, `peer.gateway.s3`) subclasses its `Server`.

server        the server of a port: listening, request ids, errors, graceful shutdown
sharing       balances a listening socket among the peers of a machine ("siblings")
protocol      aiohttp's protocol, changed where its defaults would mislead a client
context       what handlers get: the parts of a peer, and one request (`Call`)
proxies       finds the client's address and scheme behind reverse proxies
sites         the host names of websites
limits        timeouts and size limits
bodies        request and response bodies, and the limits for clients that stall
inflow        the receiving side of a connection: waits unread for a place in the peer's budget
outflow       the sending side of a connection: backpressure, progress, reset
sending       sends an object to a client
urls          paths and queries
headers       the headers of an object
formparts     file fields of HTML forms
dispositions  file names in Content-Disposition
digests       hashes of the body that clients send with a request
conditions    If-Match, If-None-Match, and the conditions with dates
ranges        the Range header
errors        errors specific to HTTP
accounting    counts requests and their outcomes
accesslog     a line of JSON for each request
trace         the latest of those lines, in memory
trial         a self-test of the installed aiohttp
"""
