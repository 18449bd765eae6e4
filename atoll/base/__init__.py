"""What the client shares with peers and commands. Not part of the public interface.

addresses   hosts and networks
backoff     pauses that grow
batches     the limits of a request for many small objects
display     sizes and untrusted text, as messages and tables show them
documents   the reader of the JSON and TOML that people write
etag        the ETag of bytes
mediatypes  the media types of files, by their extensions
pem         reads the certificates and private keys that people give
textfile    reads the files that people write
uncoded     the words of other programs and released peers that stand for a code
"""
