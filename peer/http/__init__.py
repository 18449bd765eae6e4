"""What every HTTP surface of a peer shares. May import `peer.objects`, `peer.tls` and the base.

Start at `server`; a surface (`peer.api`, `peer.s3`) derives from its `Server`.

server        one port: listening, request ids, errors, stopping
sharing       a port that all peers of a machine accept from
protocol      aiohttp's protocol, changed where its defaults would mislead a client
context       what handlers get: the parts of a peer, and one request (`Call`)
proxies       the client of a request that has passed reverse proxies
sites         the host names of websites
limits        seconds and bytes that clients may take
bodies        request and response bodies, and the limits for clients that stall
outflow       the sending side of a connection: room, progress, reset
sending       sends an object to a client
urls          paths and queries
headers       the headers of an object
formparts     fields of HTML forms that hold files
dispositions  file names in Content-Disposition
digests       hashes of the body that clients send with a request
conditions    If-Match, If-None-Match, and the conditions with dates
ranges        the Range header
errors        errors specific to HTTP
accounting    counts requests and their outcomes
accesslog     a line of JSON for each request
trial         tries the installed aiohttp in memory
"""
