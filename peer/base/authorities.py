"""Trust in the certificate authorities that an operator names."""

from __future__ import annotations

import ssl


def as_named(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make a context take its authorities as curl does, on every Python.

    From 3.13 on, a default context refuses an authority without `keyUsage`, which `openssl req -x509` leaves out. Before,
    it refuses an intermediate one whose root is not given.
    """
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
