"""The cluster's own certificate authority. Its key is derived from the cluster key, which every peer has. So there is
nothing else to store, agree on or distribute: each peer issues its own certificates, and a cluster that was founded
without TLS can turn it on.

Every peer makes the same authority certificate: the key, the serial number and the dates are fixed, and the signature
is deterministic (RFC 6979). The cluster key already allows its holder to read and change everything, so deriving the
authority from it gives no further power. A new cluster key makes a new authority; during the change clients can trust
both.

ECDSA on P-256 because browsers refuse Ed25519. The certificates' fields are those of RFC 5280.
"""

import hashlib
import ipaddress
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from functools import partial

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from peer.network.tls.certificates import Pair, fingerprint_of

LABEL = b"atoll: key of the certificate authority, ECDSA P-256, 1"
SERVER_LABEL = b"atoll: key of a server certificate, ECDSA P-256, 1"
ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
"""The order of P-256's base point (SP 800-186, 3.2.1.3)."""
SCALAR_BYTES = 48
"""16 bytes more than the order has, so that the bias of reducing it is negligible (FIPS 186-5, A.2.1)."""
BEGIN = datetime(2020, 1, 1, tzinfo=UTC)
END = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""This date means "no expiry" (RFC 5280, 4.1.2.5). Only a new cluster key replaces an authority."""
RENEWAL = timedelta(days=365)
"""Browsers and apps ask again about each new certificate, so renewals are rare."""
LIFE = timedelta(days=396)
"""Apple's systems refuse more than 825 days, and for a public authority more than 398."""
BACKDATED = timedelta(days=1)
"""A certificate is valid from this long before it is issued, because clients' clocks may be behind."""
COMMON_NAME_CHARACTERS = 64


class Authority:
    """The certificate authority of the cluster with this key (32 bytes) and this id."""

    def __init__(self, cluster_key: bytes, cluster_id: str) -> None:
        """Derive the authority's private key from the cluster's key and id, and make its self-signed certificate."""
        self._derive = partial(_derived, cluster_key, cluster_id.encode())
        self._key = self._derive(LABEL)
        self.certificate = self._own_certificate(cluster_id)
        self.pem = self.certificate.public_bytes(serialization.Encoding.PEM)
        self.fingerprint = fingerprint_of(self.certificate)

    def _own_certificate(self, cluster_id: str) -> x509.Certificate:
        """The authority's self-signed certificate, the same on every peer."""
        public = self._key.public_key()
        subject = x509.SubjectKeyIdentifier.from_public_key(public)
        name = _name(f"Atoll cluster {cluster_id}"[:COMMON_NAME_CHARACTERS])
        builder = (
            x509.CertificateBuilder(
                name, name, public, int.from_bytes(hashlib.sha256(subject.digest).digest()[:16])
            )
            .not_valid_before(BEGIN)
            .not_valid_after(END)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_usage(signs_certificates=True), critical=True)
            .add_extension(subject, critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(subject), critical=False
            )
        )
        return builder.sign(self._key, hashes.SHA256(), ecdsa_deterministic=True)

    def issue(self, names: Iterable[str], now_s: float, life: timedelta = LIFE) -> Pair:
        """Issue a server certificate for these DNS names and IP addresses, valid from BACKDATED before
        `now_s` until `life` after it.

        `now_s` is the time in seconds since 1970. A DNS name is left out if it is empty, or has characters other than
        ASCII letters, digits and `-._*`. Key and serial number are derived from the cluster key and the arguments.
        So a restart gives the same certificate, and two different ones never share a serial number.
        """
        alternatives = list(dict.fromkeys(filter(None, map(_alternative, names))))
        purpose = hashlib.sha256(repr(([name.value for name in alternatives], now_s, life)).encode()).digest()
        key, now = self._derive(SERVER_LABEL + purpose), datetime.fromtimestamp(now_s, UTC)
        subject = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        mine = x509.SubjectKeyIdentifier.from_public_key(self._key.public_key())
        certificate = (
            x509.CertificateBuilder(self.certificate.subject, _name("Atoll peer"), key.public_key())
            .serial_number(int.from_bytes(subject.digest[:16]) // 2 + 1)
            .not_valid_before(now - BACKDATED)
            .not_valid_after(now + life)
            .add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
            .add_extension(subject, critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(mine), critical=False
            )
            .sign(self._key, hashes.SHA256(), ecdsa_deterministic=True)
        )
        encoded = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        return Pair(certificate.public_bytes(serialization.Encoding.PEM) + self.pem, encoded)


def _derived(secret: bytes, salt: bytes, purpose: bytes) -> ec.EllipticCurvePrivateKey:
    derived = HKDF(hashes.SHA256(), SCALAR_BYTES, salt=salt, info=purpose).derive(secret)
    return ec.derive_private_key(int.from_bytes(derived) % (ORDER - 1) + 1, ec.SECP256R1())


def _name(common_name: str) -> x509.Name:
    """The X.509 name with this common name, in the organisation "Atoll"."""
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Atoll"),
            x509.NameAttribute(NameOID.COMMON_NAME, common_name),
        ]
    )


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    """The key usage of the authority's certificate, or of a server's."""
    return x509.KeyUsage(
        digital_signature=not signs_certificates, key_cert_sign=signs_certificates, crl_sign=signs_certificates,
        content_commitment=False, key_encipherment=False, data_encipherment=False, key_agreement=False,
        encipher_only=False, decipher_only=False,
    )  # fmt: skip


def _alternative(name: str) -> x509.GeneralName | None:
    """The certificate's entry for a name or an IP address; None if a certificate cannot hold the name."""
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        pass
    usable = name.isascii() and name.removesuffix(".") and not set(name) - _DNS
    return x509.DNSName(name.removesuffix(".").lower()) if usable else None


_DNS = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._*")
