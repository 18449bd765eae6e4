"""Which TLS certificates a client accepts, and the errors when it refuses one.

If a file with certificates of authorities is given (`ca_file` of a profile, ATOLL_CA_FILE or `--ca-file`), the client trusts
these authorities and no others. Without such a file it trusts the authorities of this machine.
"""

import hashlib
import http.client
import os
import ssl
from pathlib import Path
from typing import Final, Literal
from urllib.parse import urlsplit

from atoll.base.pem import read_certificates
from atoll.client.protocol.peers import normal_url
from atoll.errors import AtollError, Denied, Invalid, NotFound, Unavailable

CA_FILE_VARIABLE: Final = "ATOLL_CA_FILE"
MOST_BYTES: Final = 64 * 1024
UNTRUSTED: Final = "CertificateNotTrusted"
FOR_OTHER_NAMES: Final = "it is for other names"
_UNKNOWN_ISSUER = (2, 18, 19, 20, 21, 24)
_EXPIRED, _NOT_YET, _OTHER_NAMES = 10, 9, (62, 64)
"""Results of X509_verify_cert(3)."""


class Trust(ssl.SSLContext):
    """A TLS context for connections to peers. `source` says in words where its trusted authorities come from."""

    source: str = "those that are trusted here"


def trust(ca_file: str | None = None) -> Trust:
    """A TLS context that trusts the authorities in `ca_file`, else those in the file named by ATOLL_CA_FILE, else those
    of this machine. Raises Invalid if the file cannot be read, is in UTF-16, or has no certificate in it."""
    made = Trust(ssl.PROTOCOL_TLS_CLIENT)
    made.minimum_version = ssl.TLSVersion.TLSv1_2
    made.set_alpn_protocols(["http/1.1"])
    file = ca_file or os.environ.get(CA_FILE_VARIABLE)
    if not file:
        made.load_default_certs()
        return made
    made.source = file
    made.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the file may hold an intermediate authority
    try:
        certificates = read_certificates(Path(file))
        if "BEGIN TRUSTED" in certificates and Path(file).is_file():
            made.load_verify_locations(cafile=file)  # OpenSSL reads this form only from a file
        else:
            made.load_verify_locations(cadata=certificates)
    except Invalid as problem:
        raise Invalid(f"the CA file {problem}", code="InvalidProfile") from None
    except OSError:  # ssl.SSLError is one
        raise Invalid(
            f"the CA file {file} cannot be used: a certificate in it is damaged; copy it again",
            code="InvalidProfile",
        ) from None
    return made


def for_aiohttp(tls: ssl.SSLContext | None) -> ssl.SSLContext | Literal[True]:
    """The argument `ssl` for a connector of aiohttp: `tls` if it is given, else a context for ATOLL_CA_FILE if that is
    set, else True. True stands for the machine's authorities, which are then loaded only when they are needed. Raises
    as `trust`."""
    return tls or (trust() if os.environ.get(CA_FILE_VARIABLE) else True)


def fetch_authority(url: str, fingerprint: str, deadline_s: float = 10.0) -> bytes:
    """Fetch the certificate of a cluster's own authority from a peer that is not trusted yet. Returns it as PEM.

    The certificate must have this SHA-256 fingerprint (64 hex digits, with or without colons). No credentials are sent.
    Raises Invalid for a malformed fingerprint or an address that is no https:// endpoint, Denied (CertificateNotTrusted)
    if the answer is not that certificate, NotFound for any answer but 200, and Unavailable if there is no answer.
    `deadline_s` limits each wait on the socket, not the whole request.
    """
    wanted = fingerprint.lower().removeprefix("sha256:").replace(":", "")
    if len(wanted) != 64 or set(wanted) - set("0123456789abcdef"):
        raise Invalid(f"{fingerprint!r} is no SHA-256 fingerprint: 64 hex digits, with or without colons")
    parts = urlsplit(normal_url(url))
    if parts.scheme != "https" or parts.hostname is None:
        raise Invalid(f"{url} is not an https:// address, so there is no authority to fetch")
    blind = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    blind.check_hostname, blind.verify_mode = False, ssl.CERT_NONE  # the fingerprint is checked instead
    connection = http.client.HTTPSConnection(parts.hostname, parts.port, timeout=deadline_s, context=blind)
    try:
        connection.request("GET", "/ca.pem", headers={"User-Agent": "atoll"})
        response = connection.getresponse()
        pem = response.read(MOST_BYTES)
    except (OSError, http.client.HTTPException) as problem:
        raise refusal(problem, url, None) or Unavailable(f"{url} does not answer: {problem}") from None
    finally:
        connection.close()
    if response.status != 200:
        raise NotFound(
            f"{url} shows no certificate of its cluster's own authority (HTTP {response.status}); trust the authority that"
            " issued it with --ca-file"
        )
    try:
        first, end, _ = pem.decode("ascii").partition("-----END CERTIFICATE-----")
        certificate = ssl.PEM_cert_to_DER_cert(first.lstrip() + end)
    except ValueError:
        certificate = b""
    came = hashlib.sha256(certificate).hexdigest() if certificate else "no certificate"
    if came != wanted:
        raise Denied(
            f"the authority of {url} has the fingerprint {came}, which is not the given one; nothing was changed",
            code=UNTRUSTED,
        )
    # Only the certificate that was checked: the answer may have others after it, which OpenSSL would trust as well.
    return ssl.DER_cert_to_PEM_cert(certificate).encode()


def refusal(problem: BaseException, url: str, tls: ssl.SSLContext | None) -> AtollError | None:
    """Return an Unavailable that explains `problem`, if the certificate of `url` was refused or the peer does not speak
    TLS. None for any other problem, other TLS errors included. `tls`: the context used, for the message."""
    # aiohttp wraps the original error.
    problem = getattr(problem, "certificate_error", None) or getattr(problem, "os_error", None) or problem
    source = tls.source if isinstance(tls, Trust) else Trust.source
    if isinstance(problem, ssl.SSLCertVerificationError):
        code = problem.verify_code
        if code in _UNKNOWN_ISSUER:
            remedy = (
                f"its authority is not among {source}"
                if source == Trust.source
                else f"{source} does not hold its authority"
            )
            said = (
                f"{remedy}; if it is the cluster's own, give a copy of DIR/ca.pem of any of its peers: --ca-file FILE,"
                f" {CA_FILE_VARIABLE}, or for an existing profile `atoll profile add NAME --ca-file FILE`"
            )
        elif code in _OTHER_NAMES:
            said = f"{FOR_OTHER_NAMES} ({problem.verify_message}); use one of them, or have this one added"
        elif code == _EXPIRED:
            said = (
                "it has expired. Renew it on that machine: replace the files of --tls-cert and --tls-key; no restart is"
                " needed. With --tls auto, or if it is new, check the clocks of both machines"
            )
        elif code == _NOT_YET:
            said = "it is not valid yet: check the clocks of that machine and of this one"
        else:
            said = problem.verify_message
        return Unavailable(f"the certificate of {url} is not trusted: {said}", code=UNTRUSTED)
    if isinstance(problem, ssl.SSLError) and problem.reason in _NO_TLS:
        advice = "if you trust the network with your secret key, begin the address with http://"
        return Unavailable(f"{url} does not speak TLS; {advice}", code="NoTls")
    return None


_NO_TLS = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")
