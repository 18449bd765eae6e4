"""TLS towards clients, on the S3 and the API port (docs/security.md). Peers among themselves use Noise (`peer.network.rpc`).

`authority`     the cluster's own certificate authority, derived from the cluster key: `--tls auto`
`certificates`  the certificate a peer presents: loaded from files or issued by the authority, and replaced while it serves
`listener`      the listening sockets: a handshake within a deadline, and an answer to plain HTTP
`redirect`      the answer to a browser that speaks plain HTTP

May import the base modules of `peer/`, and no other package. Start reading at `certificates`. `peer.runtime.tls_options`
creates a `Certificates` from a peer's options.
"""
