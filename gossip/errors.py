"""Errors for bytes received from the network. Mistakes of the caller raise ValueError instead."""


class GossipError(Exception):
    """Bytes from the network that cannot be used. They have changed nothing."""


class Malformed(GossipError):
    """Bytes of a member of this cluster, as their seal or link proves, that do not have the expected format."""


class Stranger(GossipError):
    """Bytes that are not from this cluster: none of its keys opens them, or they name another cluster."""
