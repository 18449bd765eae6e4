"""Trust in the certificate authorities that an operator names, and when a certificate is overdue for renewal."""

import math
import ssl
from typing import Final

EXPIRES_SOON_S: Final = 14 * 86_400


def expires_soon(left_s: float, lifetime_s: float = math.inf) -> bool:
    """Whether automatic renewal would have replaced a certificate by now. That usually happens with a third of its
    lifetime left, so a quarter is overdue. The alert AtollCertificate in deploy/prometheus has the same rule."""
    return left_s < min(lifetime_s / 4, EXPIRES_SOON_S)


def as_named(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make a context take its authorities as curl does.

    A default context refuses an authority without `keyUsage`, which `openssl req -x509` leaves out.
    """
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
