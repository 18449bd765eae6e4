"""The certificate that a peer presents to its clients, with its key. It is replaced while the peer serves.

It comes from a source: files that another program renews (`Files`), or the cluster's authority (`Issued`).
`Certificates.watch` checks the source every few seconds, and at once on SIGHUP. If a new certificate is unusable
(malformed, expired, not valid yet, or with another certificate's key), the former one stays in use, and the log and
`atoll status` say why. A new certificate is used for new connections; open ones continue.
"""

import asyncio
import hashlib
import logging
import os
import signal
import ssl
import stat
import time
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn, Protocol

from atoll.base.pem import certificates_in, private_key_in
from atoll.errors import Invalid, StartupError
from peer.base import system
from peer.base.reports import records

if TYPE_CHECKING:  # X.509 takes 2 MiB, so only the functions that a peer with TLS calls import it
    from cryptography import x509

log = logging.getLogger("peer.tls.certificates")

LOOK_S = 2.0
MOST_BYTES = 1 << 20
"""The largest file that is read as a certificate or a key."""


class Unusable(Exception):
    """A certificate or key that cannot be used. The message says why, and what to do."""


@dataclass(frozen=True, slots=True)
class Pair:
    """A certificate followed by those of its authorities, and its private key; both as PEM."""

    chain: bytes
    key: bytes


class Source(Protocol):
    """Where certificates come from. `stamp` is cheap; its value changes when there may be a new certificate to `load`."""

    mode: str
    authority: bytes | None
    """The certificate of the cluster's own authority, as PEM; None if another authority issues the certificates."""

    def stamp(self) -> Hashable:
        """A value that changes when the certificate should be loaded again."""

    def load(self) -> Pair:
        """Read or issue the certificate and its key. Raises Unusable."""


class Files:
    """A certificate and its key in two files, which another program renews."""

    mode = "files"
    authority: bytes | None = None

    def __init__(self, certificate: Path, key: Path) -> None:
        self._certificate = certificate
        self._key = key

    def stamp(self) -> Hashable:
        """A value that changes when either file is replaced or rewritten."""
        return tuple(map(_state, (self._certificate, self._key)))

    def load(self) -> Pair:
        """Read both files. Raises Unusable."""
        return Pair(_read(self._certificate, certificates_in), _read(self._key, private_key_in))


class Issued:
    """Certificates of the cluster's own authority, with a new one every `every_s` seconds of the wall clock.

    `issue(now_s)` makes a certificate, which must be valid for longer than `every_s`.
    """

    mode = "auto"

    def __init__(
        self,
        issue: Callable[[float], Pair],
        authority: bytes,
        every_s: float,
        clock: Callable[[], float] = time.time,
        names: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        """`authority`: the authority's certificate, as PEM. `clock` returns seconds since 1970. `names` returns those
        that a certificate would get now."""
        self._names = names
        self.authority: bytes | None = authority
        self._issue = issue
        self._every_s = every_s
        self._clock = clock

    def stamp(self) -> Hashable:
        """A value that changes every `every_s` seconds of the wall clock, also backwards, and with the names."""
        return int(self._clock() // self._every_s), tuple(self._names())

    def load(self) -> Pair:
        """Issue a new certificate."""
        return self._issue(self._clock())


class Certificates:
    """The certificate in use, which `watch` replaces. Call all methods except `reload` on the loop's thread."""

    def __init__(self, source: Source, clock: Callable[[], float] = time.time) -> None:
        """Load the first certificate. Raises StartupError if it is unusable. Its dates are not checked here: the peer
        must start because other peers need it, even if its clients refuse the certificate."""
        self._source = source
        self._clock = clock
        self._stamp = source.stamp()
        try:
            pair = source.load()
            self._context, self._leaf = context_of(pair)
        except Unusable as error:
            raise StartupError(f"TLS: {error}") from None
        self._expires = _expiry_of(pair)
        self._failed: Hashable = None
        self.problem = ""
        """Why the newest certificate is not in use; "" if it is."""
        self.counts = {"handshakes": 0, "failed": 0, "plain": 0, "crowded_out": 0, "reloads": 0}
        """Counters of connections, which `peer.network.tls.listener` raises, and of reloads."""
        self._again = asyncio.Event()

    @property
    def context(self) -> ssl.SSLContext:
        """The TLS context for new connections."""
        return self._context

    @property
    def authority(self) -> bytes | None:
        """The certificate of the cluster's own authority, as PEM; None if another authority issues the certificates."""
        return self._source.authority

    @property
    def expires_at_s(self) -> float:
        """When the certificate in use expires, in seconds since 1970."""
        return self._expires.timestamp()

    @property
    def lifetime_s(self) -> float:
        """The certificate's own period of validity. Its renewal follows that, even if the issuer expires earlier."""
        return (self._leaf.not_valid_after_utc - self._leaf.not_valid_before_utc).total_seconds()

    @property
    def names(self) -> list[str]:
        """The DNS names and IP addresses of the certificate in use."""
        return names_in(self._leaf)

    def info(self) -> records.Certificate:
        """The fields that the cluster's status shows. `expires_in_s` is by this peer's clock."""
        from cryptography import x509

        authority = self._source.authority
        return {
            "mode": self._source.mode,
            "names": self.names,
            "not_after": self._expires.strftime("%Y-%m-%dT%H:%M:%SZ"),
            "expires_in_s": round(self.expires_at_s - self._clock()),
            "lifetime_s": round(self.lifetime_s),
            "fingerprint": fingerprint_of(self._leaf),
            "authority": fingerprint_of(x509.load_pem_x509_certificate(authority)) if authority else None,
            "problem": self.problem,
            "connections": dict(self.counts),
        }

    def take_from(self, source: Source) -> None:
        """Have `watch` load from another source, at once."""
        self._source = source
        self._again.set()

    async def watch(self) -> NoReturn:
        """Call `reload` in a thread every LOOK_S, and at once on SIGHUP, whose handler this installs. Runs until
        cancelled; SIGHUP is ignored from then on."""
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGHUP, self._again.set)
        try:
            while True:
                try:
                    async with asyncio.timeout(LOOK_S):
                        await self._again.wait()
                except TimeoutError:
                    pass
                asked = self._again.is_set()
                self._again.clear()
                await asyncio.to_thread(self.reload, asked=asked)  # files may be on a disk that hangs
        finally:
            # without a handler SIGHUP would end the process at once
            loop.add_signal_handler(signal.SIGHUP, ignore_hangup)

    def reload(self, *, asked: bool = False) -> None:
        """Load the certificate and use it, if the source's stamp has changed or the user `asked` for it (SIGHUP). Any
        thread may call this, but only one at a time.

        If the certificate is unusable, the former one stays in use. A certificate that has expired or is not valid yet
        counts as unusable only while the former one is valid. The reason is logged and stored in `problem` at the
        second failure with the same stamp, or at once if `asked`. An unusable certificate is tried again at each call.
        It may become usable without a new stamp: when a file's mode is changed, or when a certificate's validity
        begins.
        """
        stamp = self._source.stamp()
        if stamp == self._stamp and not asked and not self.problem:
            return
        try:
            pair = self._source.load()
            context, leaf = context_of(pair)
            self._refuse_worse(leaf)
        except Unusable as error:
            # The two files are not replaced at the same moment: the first failure may come from an old and a new one,
            # so look again.
            if not asked and stamp not in (self._failed, self._stamp):
                self._failed = stamp
                return
            if asked or str(error) != self.problem:
                log.error("%s; the certificate that expires on %s stays in use", error, _day(self._leaf))
            self._stamp, self._failed, self.problem = stamp, None, str(error)
            return
        self._stamp, self._failed, self.problem = stamp, None, ""
        self._context, self._leaf, self._expires = context, leaf, _expiry_of(pair)
        self.counts["reloads"] += 1
        log.info("new connections use the certificate %s, valid until %s", fingerprint_of(leaf), _day(leaf))

    def _refuse_worse(self, leaf: x509.Certificate) -> None:
        """Raise Unusable if the new certificate is not valid now, but the one in use is."""
        now_s = self._clock()
        if not (_begun_s(self._leaf, now_s) >= 0 and _left_s(self._leaf, now_s) > 0):
            return
        if _left_s(leaf, now_s) <= 0:
            raise Unusable(f"the new certificate expired on {_day(leaf)}")
        if _begun_s(leaf, now_s) < 0:
            raise Unusable(
                f"the new certificate is not valid before {leaf.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
            )


def context_of(pair: Pair) -> tuple[ssl.SSLContext, x509.Certificate]:
    """Return a TLS context that presents this certificate, and the parsed certificate. Raises Unusable; the
    certificate's dates are not checked."""
    from cryptography import x509
    from cryptography.hazmat.primitives import serialization

    try:
        leaf = x509.load_pem_x509_certificates(pair.chain)[0]
    except ValueError:
        raise Unusable(
            "the certificate file has no certificate in PEM format; put the server's own one first"
        ) from None
    try:
        key = serialization.load_pem_private_key(pair.key, None)
    except TypeError:
        raise Unusable(
            "the key is encrypted, and a peer cannot ask for its password: store it unencrypted"
        ) from None
    except ValueError:
        raise Unusable("the key file has no private key in PEM format") from None
    if key.public_key() != leaf.public_key():
        raise Unusable("the key belongs to another certificate; give the two that were made together")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.set_alpn_protocols(["http/1.1"])
    # OpenSSL reads certificates only from files. A file in memory holds exactly what was checked, and keeps the key off
    # the disk.
    try:
        with system.file_in_memory() as file:
            file.write(pair.key.rstrip() + b"\n" + pair.chain)
            file.flush()
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    except ssl.SSLError as error:
        raise Unusable(f"the certificate cannot be used: {error.reason or error}") from None
    return context, leaf


def _expiry_of(pair: Pair) -> datetime:
    """When a usable certificate expires, or its issuer if that is in the chain and expires first. Certificates further
    up do not count, since clients often know another path from there."""
    from cryptography import x509

    leaf, *others = x509.load_pem_x509_certificates(pair.chain)
    issuers = [one.not_valid_after_utc for one in others if one.subject == leaf.issuer]
    return min(leaf.not_valid_after_utc, max(issuers, default=leaf.not_valid_after_utc))


def fingerprint_of(certificate: x509.Certificate) -> str:
    """SHA-256 over the certificate, as `openssl x509 -fingerprint -sha256` writes it."""
    from cryptography.hazmat.primitives import serialization

    return hashlib.sha256(certificate.public_bytes(serialization.Encoding.DER)).digest().hex(":").upper()


def names_in(certificate: x509.Certificate) -> list[str]:
    """The DNS names and IP addresses among a certificate's subject alternative names; [] if these are missing or
    malformed."""
    from cryptography import x509

    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError:
        return []
    return [str(name.value) for name in found if isinstance(name, x509.DNSName | x509.IPAddress)]


def _left_s(certificate: x509.Certificate, now_s: float) -> float:
    """Seconds until the certificate expires; negative afterwards."""
    return (certificate.not_valid_after_utc - datetime.fromtimestamp(now_s, UTC)).total_seconds()


def _begun_s(certificate: x509.Certificate, now_s: float) -> float:
    """Seconds since the certificate became valid; negative before."""
    return (datetime.fromtimestamp(now_s, UTC) - certificate.not_valid_before_utc).total_seconds()


def _day(certificate: x509.Certificate) -> str:
    """The date on which the certificate expires, in UTC."""
    return certificate.not_valid_after_utc.strftime("%Y-%m-%d")


def _state(path: Path) -> Hashable:
    """A value that changes when the file is replaced or rewritten; the errno if it cannot be examined."""
    try:
        found = path.stat()
    except OSError as error:
        return error.errno
    return found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns


def _read(path: Path, blocks_in: Callable[[bytes, str], str]) -> bytes:
    """Read the PEM blocks of a file. Raises Unusable, also if it is not a regular file or is larger than MOST_BYTES."""
    try:
        # Without O_NONBLOCK, opening a pipe that nothing writes to would block this thread, and the end of the process,
        # for ever.
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                raise Unusable(f"{path} is not a regular file")
            content = file.read(MOST_BYTES + 1)
    except OSError as error:
        raise Unusable(f"{path} cannot be read: {error.strerror}") from None
    if len(content) > MOST_BYTES:
        raise Unusable(f"{path} is too large to be a certificate or a key")
    try:
        return blocks_in(content, str(path)).encode()
    except Invalid as error:
        raise Unusable(str(error)) from None


def ignore_hangup() -> None:
    """Do nothing. This is the handler of SIGHUP while no certificate is in use, because the signal would end the
    process."""
