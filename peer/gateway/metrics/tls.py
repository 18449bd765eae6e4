"""TLS for clients: the certificate, and the results of handshakes. Without TLS the families have no samples."""

from peer.gateway.metrics.families import Families, counters, gauges
from peer.network.tls.certificates import Certificates

OUTCOMES = ("handshakes", "failed", "plain", "crowded_out")


def families(certificates: Certificates | None) -> Families:
    """Metrics of the certificate and of handshakes. Without `certificates` the families have no samples."""
    yield gauges(
        "atoll_tls_certificate_expiry_timestamp_seconds", "When the TLS certificate for clients expires.", [],
        [((), certificates.expires_at_s)] if certificates is not None else [],
    )  # fmt: skip
    yield gauges(
        "atoll_tls_certificate_lifetime_seconds", "For how long that certificate was issued.", [],
        [((), certificates.lifetime_s)] if certificates is not None else [],
    )  # fmt: skip
    yield gauges(
        "atoll_tls_certificate_unusable", "1 while there is a newer certificate that cannot be used.", [],
        [((), float(bool(certificates.problem)))] if certificates is not None else [],
    )  # fmt: skip
    counts = certificates.counts if certificates is not None else None
    yield counters(
        "atoll_tls_certificate_changes", "Times a new certificate was loaded.", [],
        [((), counts["reloads"])] if counts is not None else [],
    )  # fmt: skip
    yield counters(
        "atoll_tls_connections",
        "Connections to the S3 and the API port by the outcome of their handshake: done, failed or too late, plain HTTP,"
        " dropped because too many were under way.",
        ["outcome"],
        {outcome: counts[outcome] for outcome in OUTCOMES} if counts is not None else [],
    )
