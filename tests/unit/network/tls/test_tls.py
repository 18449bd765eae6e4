"""TLS certificates are issued, loaded, refused and replaced as docs/security.md says. The tests use no sockets, and a
simulated clock."""

import os
import ssl
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

import pytest
from cryptography import x509

from atoll.errors import Invalid, StartupError
from peer.health.status import reasons
from peer.network.tls.authority import LIFE, Authority
from peer.network.tls.certificates import Certificates, Files, Pair, Unusable, context_of, names_in
from peer.runtime.preflight import refuse_options
from peer.runtime.settings import PeerConfig, merged
from peer.runtime.tls_options import certificates, check, names_of
from tests.support.network.certificates import key_pem, new_authority, new_key, put_pair

KEY = bytes(range(32))
NOW_S = datetime(2030, 6, 1, tzinfo=UTC).timestamp()
DAY_S = 86_400.0


def leaf_of(pair: Pair) -> x509.Certificate:
    return x509.load_pem_x509_certificates(pair.chain)[0]


def meet(server: ssl.SSLContext, authority: bytes, name: str, *, strict: bool = True) -> ssl.SSLObject:
    """Perform a handshake in memory. Return the client's side. Raises ssl.SSLError as a client would."""
    client = ssl.create_default_context(cadata=authority.decode())
    if strict:
        client.verify_flags |= ssl.VERIFY_X509_STRICT
    client.set_alpn_protocols(["h2", "http/1.1"])
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    one = client.wrap_bio(to_client, to_server, server_hostname=name)
    other = server.wrap_bio(to_server, to_client, server_side=True)
    for _ in range(10):
        for side in (one, other):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    one.do_handshake()
    return one


# --- the cluster's own authority


def test_every_peer_makes_the_same_authority() -> None:
    """Goal: the cluster's key and id determine the authority's certificate to the byte, in every version of Atoll."""
    authority = Authority(KEY, "ab" * 16)
    assert authority.pem == Authority(KEY, "ab" * 16).pem
    assert (
        authority.fingerprint
        == "F0:D6:C0:85:DB:31:38:87:82:E5:98:DA:88:9E:9C:43:98:BE:DE:18:D5:11:8D:13:B2:99:25:5B:69:27:78:54"
    )
    others = {Authority(KEY, "cd" * 16).fingerprint, Authority(bytes(32), "ab" * 16).fingerprint}
    assert len(others | {authority.fingerprint}) == 3


@pytest.mark.parametrize("name", ["localhost", "127.0.0.1", "::1", "10.0.0.7", "peer-1", "a.s3.example.org"])
def test_an_issued_certificate_is_trusted_for_the_names_of_its_peer_only(name: str) -> None:
    """Goal: a client that trusts the authority accepts every name of a peer with strict checks, and gets HTTP/1.1 over TLS
    1.3. Other names and authorities are refused."""
    config = PeerConfig(
        data=Path("x"),
        host="0.0.0.0",
        advertise="10.0.0.7",
        name="peer-1",
        tls="auto",
        domain="s3.example.org",
    )
    authority = Authority(KEY, "ab" * 16)
    pair = authority.issue(names_of(config), datetime.now(UTC).timestamp())
    session = meet(context_of(pair)[0], authority.pem, name)
    assert (session.version(), session.selected_alpn_protocol()) == ("TLSv1.3", "http/1.1")
    with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
        meet(context_of(pair)[0], authority.pem, "peer-2")
    with pytest.raises(
        ssl.SSLCertVerificationError, match=r"unable to get local issuer|self-signed|signature"
    ):
        meet(context_of(pair)[0], Authority(bytes(32), "ab" * 16).pem, name)


def test_invalid_wildcard_and_duplicate_names_are_left_out_of_a_certificate() -> None:
    """Goal: names that are not valid host names, wildcard addresses and duplicates are left out of a certificate."""
    config = PeerConfig(data=Path("x"), host="::", advertise="fe80::1", name="Büro, 2. Stock", tls="auto")
    found = names_in(leaf_of(Authority(KEY, "c").issue([*names_of(config), "FE80:0::1", ""], NOW_S)))
    assert "fe80::1" in found and len(found) == len(set(found))
    assert not {"::", "", "Büro, 2. Stock"} & set(found)


def started(home: Path, clock: list[float], key: bytes = KEY, **options: str) -> Certificates:
    """What a peer of `atoll serve --tls auto` shows after a start."""
    config = PeerConfig(data=home, tls="auto", **{"name": "nas-disk1", "zone": "nas", **options})
    shown = certificates(config, [key], "c" * 32, home, True, lambda: clock[0])
    assert shown is not None
    return shown


def test_a_certificate_is_renewed_yearly_and_never_comes_near_its_end(tmp_path: Path) -> None:
    """Goal: also after a clock that was ahead is set right. The authority does not expire."""
    clock = [NOW_S]
    shown, renewed = started(tmp_path, clock), []
    for day in range(4 * 365):
        clock[0] += DAY_S
        before = shown.info()["fingerprint"]
        shown.reload()
        info = shown.info()
        renewed += [day] * (info["fingerprint"] != before)
        assert info["expires_in_s"] >= 30 * DAY_S and info["lifetime_s"] <= 398 * DAY_S
        assert not reasons.warnings_of([("peer-1", {"tls": info}, ())])
    assert [after - before for before, after in pairwise(renewed)] == [365] * 3
    clock[0] -= 3000 * DAY_S  # it had been wrong
    shown.reload()
    assert 0 < shown.info()["expires_in_s"] <= LIFE.total_seconds()
    assert Authority(KEY, "c").certificate.not_valid_after_utc.year == 9999


def test_a_restart_keeps_the_certificate_and_stores_no_key(tmp_path: Path) -> None:
    first, later = started(tmp_path, [NOW_S]), started(tmp_path, [NOW_S + 30 * DAY_S], name="nas-disk2")
    assert first.info()["fingerprint"] == later.info()["fingerprint"]
    assert [path.name for path in tmp_path.iterdir()] == ["ca.pem"]


def test_different_certificates_share_neither_serial_number_nor_key(tmp_path: Path) -> None:
    """Goal: Firefox refuses, without a way around it, a certificate that repeats issuer and serial number."""
    leaves = [
        one._leaf
        for one in (
            started(tmp_path, [NOW_S]),
            started(tmp_path, [NOW_S], key=bytes(32)),
            started(tmp_path, [NOW_S + 365 * DAY_S]),
            started(tmp_path, [NOW_S], zone="other"),
        )
    ]
    leaves += [Authority(key, "c" * 32).certificate for key in (KEY, bytes(32))]
    assert len({one.issuer for one in leaves}) == 1
    assert len({one.serial_number for one in leaves}) == len(leaves)
    assert len({one.public_key().public_numbers().x for one in leaves}) == len(leaves)


# --- given files


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(*put_pair(tmp_path, new_authority().issue("localhost")))


def test_unusable_certificate_and_key_files_are_refused_with_the_reason(tmp_path: Path) -> None:
    """Goal: each kind of unusable file is refused with its reason, and no password is asked for."""
    certificate, key = new_authority().issue("localhost")
    for pair, says in (
        (Pair(certificate, key_pem(new_key())), "another certificate"),
        (Pair(certificate, key_pem(new_key(), b"hush")), "encrypted"),
        (Pair(certificate, b""), "no private key in PEM format"),
        (Pair(certificate, certificate), "no private key in PEM format"),
        (Pair(key, key), "no certificate in PEM format"),
        (Pair(b"\0" * 100, key), "no certificate in PEM format"),
    ):
        with pytest.raises(Unusable, match=says):
            context_of(pair)
    with pytest.raises(StartupError, match=r"missing\.pem cannot be read: No such file"):
        Certificates(Files(tmp_path / "missing.pem", tmp_path / "key.pem"))
    with pytest.raises(StartupError, match="Is a directory"):
        check(PeerConfig(data=tmp_path, tls_cert=tmp_path, tls_key=tmp_path))
    (tmp_path / "big").write_bytes(bytes(2 << 20))
    with pytest.raises(StartupError, match="too large"):
        Certificates(Files(tmp_path / "big", tmp_path / "big"))
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(StartupError, match="not a regular file"):
        Certificates(Files(tmp_path / "pipe", tmp_path / "pipe"))


def test_the_old_certificate_is_served_until_both_files_are_replaced(tmp_path: Path, files: Files) -> None:
    """Goal: while only one of the two files is replaced, the old certificate stays, without a warning. Then new connections
    get the new one."""
    shown = Certificates(files)
    before, old_context = shown.info()["fingerprint"], shown.context
    certificate, key = new_authority().issue("localhost")
    (tmp_path / "cert.pem").write_bytes(certificate)
    shown.reload()
    assert shown.problem == "" and shown.context is old_context
    (tmp_path / "key.pem").write_bytes(key)
    shown.reload()
    assert shown.problem == "" and shown.info()["fingerprint"] != before and shown.context is not old_context
    assert shown.counts["reloads"] == 1
    shown.reload()
    assert shown.counts["reloads"] == 1


def test_a_bad_replacement_certificate_is_reported_and_not_used(
    tmp_path: Path, files: Files, caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: if a replacement is broken, missing or expired, the old certificate stays. The problem is logged once and
    reported until it is solved. After SIGHUP it is reported at once."""
    shown = Certificates(files)
    before = shown.info()["fingerprint"]
    (tmp_path / "key.pem").write_bytes(key_pem(new_key()))
    for _ in range(5):
        shown.reload()
    assert "another certificate" in shown.problem and shown.info()["fingerprint"] == before
    assert caplog.text.count("another certificate") == 1
    (warning,) = reasons.warnings_of([("peer-1", {"tls": shown.info()}, ())])
    assert warning.code == "tls_certificate" and "another certificate" in warning.message
    (tmp_path / "key.pem").unlink()
    shown.reload(asked=True)
    assert "No such file" in shown.problem
    put_pair(tmp_path, new_authority().issue("localhost", days=-1, since_days=9))
    shown.reload(asked=True)
    assert "expired on" in shown.problem and shown.info()["fingerprint"] == before
    put_pair(tmp_path, new_authority().issue("localhost"))
    shown.reload()
    assert shown.problem == "" and shown.info()["fingerprint"] != before


def test_a_certificate_that_is_not_yet_valid_is_used_once_it_is(
    tmp_path: Path, files: Files, caplog: pytest.LogCaptureFixture
) -> None:
    """Goal: a certificate that is not valid yet is logged once, and used when its time has come."""
    clock = [datetime.now(UTC).timestamp()]
    shown = Certificates(files, lambda: clock[0])
    before = shown.info()["fingerprint"]
    put_pair(tmp_path, new_authority().issue("localhost", since_days=-10))
    for _ in range(5):
        shown.reload()
    assert "not valid before" in shown.problem and shown.info()["fingerprint"] == before
    assert caplog.text.count("not valid before") == 1
    clock[0] += 11 * DAY_S
    shown.reload()
    assert shown.problem == "" and shown.info()["fingerprint"] != before


def test_a_warning_is_given_before_and_after_a_certificate_expires(tmp_path: Path) -> None:
    """Goal: there is a warning 13 days before a certificate's end, but none at 20 days, and another one after the end. An
    expired certificate can still be loaded at a start."""
    paths = put_pair(tmp_path, new_authority().issue("localhost", days=20, since_days=70))
    at_s = datetime.now(UTC).timestamp()
    clock = [at_s]
    shown = Certificates(Files(*paths), lambda: clock[0])

    def told() -> str:
        return " ".join(one.message for one in reasons.warnings_of([("p", {"tls": shown.info()}, ())]))

    assert told() == ""
    clock[0] = at_s + 7 * DAY_S
    assert "expires on" in told() and "13.0 days" in told()
    clock[0] = at_s + 21 * DAY_S
    assert "has expired on" in told()
    late = Certificates(Files(*paths), lambda: clock[0])
    assert late.info()["expires_in_s"] < 0
    assert reasons.warnings_of([("p", {"tls": None}, ()), ("q", {}, ())]) == []


def test_an_issuer_that_expires_before_its_certificate_is_warned_of(tmp_path: Path) -> None:
    authority = new_authority()  # it lasts 400 days
    certificate, key = authority.issue("localhost", days=800)
    files = Files(*put_pair(tmp_path, (certificate + authority.pem, key)))
    shown = Certificates(files, lambda: datetime.now(UTC).timestamp() + 390 * DAY_S)
    (warning,) = reasons.warnings_of([("p", {"tls": shown.info()}, ())])
    assert "in 10.0 days" in warning.message


def test_an_issuer_that_expires_soon_does_not_make_a_new_certificate_short_lived(tmp_path: Path) -> None:
    authority = new_authority(days=10)
    certificate, key = authority.issue("localhost", days=90)
    shown = Certificates(Files(*put_pair(tmp_path, (certificate + authority.pem, key))))
    assert reasons.warnings_of([("p", {"tls": shown.info()}, ())])


@pytest.mark.parametrize(
    ("lifetime_days", "days", "warns"),
    [
        *((6, 5, False), (6, 2, False), (6, 1, True), (8, 8, False), (8, 2.1, False), (8, 1.9, True)),
        *((42, 10.6, False), (42, 10.4, True), (90, 14.1, False), (90, 13.9, True)),
    ],
)
def test_a_certificate_is_warned_of_only_when_its_renewal_is_overdue(
    tmp_path: Path, lifetime_days: int, days: float, warns: bool
) -> None:
    pair = new_authority().issue("localhost", days=days, since_days=lifetime_days - days)
    shown = Certificates(Files(*put_pair(tmp_path, pair)))
    assert bool(reasons.warnings_of([("p", {"tls": shown.info()}, ())])) == warns


def test_old_protocols_are_refused(files: Files) -> None:
    """Goal: TLS 1.2 is the minimum, and compression and renegotiation are off."""
    context = Certificates(files).context
    assert context.minimum_version == ssl.TLSVersion.TLSv1_2
    assert context.options & ssl.OP_NO_RENEGOTIATION and context.options & ssl.OP_NO_COMPRESSION


# --- options


def test_a_new_tls_option_replaces_the_stored_one_and_tls_allows_a_public_address() -> None:
    """Goal: a new TLS option replaces the stored one. With TLS a peer may listen beyond loopback without --insecure."""
    kept = {"tls_cert": "/c", "tls_key": "/k"}
    assert merged({"tls": "auto"}, kept) == {"tls": "auto"}
    assert merged({"tls": "off"}, kept) == {"tls": ""} == merged({"tls": "off"}, {"tls": "auto"})
    assert merged({}, {"tls": "auto"}) == {"tls": "auto"}
    assert merged({"tls_cert": Path("/n"), "tls_key": Path("/m")}, {"tls": "auto"}).get("tls", "") == ""
    with pytest.raises(Invalid, match="excludes"):
        PeerConfig(data=Path("x"), tls="auto", tls_cert=Path("c"), tls_key=Path("k"))
    config = PeerConfig(data=Path("x"), host="0.0.0.0", advertise="10.0.0.1", tls="auto")
    refuse_options(config)
    assert config.serves_tls and config.to_json()["tls"] == "auto"
    with pytest.raises(StartupError, match="--tls auto"):
        refuse_options(PeerConfig(data=Path("x"), host="0.0.0.0", advertise="10.0.0.1"))


@pytest.mark.parametrize(
    "error",
    [
        x509.DuplicateExtension("twice", x509.SubjectAlternativeName.oid),
        x509.UnsupportedGeneralNameType("x400"),
    ],
    ids=["duplicate", "unsupported"],
)
def test_a_certificate_with_unreadable_extensions_has_no_names(error: Exception) -> None:
    """Goal: the errors that cryptography documents for `Certificate.extensions` do not reach the caller."""

    class Odd:
        @property
        def extensions(self):
            raise error

    assert names_in(Odd()) == []
