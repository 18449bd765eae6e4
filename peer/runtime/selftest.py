"""Tests at every start that the installed packages work in the way that a peer uses them.

A new version of a package may behave differently. Without these tests, a peer would start, then fail in every transfer,
and report other peers as the cause. Each test compares its result with a known one, because peers whose packages
disagree on a hash would place keys differently. Features of the disk (preallocation, O_DIRECT, a write-ahead log) are
tested when the data directory is opened.
"""

import sqlite3
from collections.abc import Awaitable, Callable

import mmh3
import msgpack
import xxhash
from blake3 import blake3
from sortedcontainers import SortedDict

from atoll.errors import StartupError
from peer.gateway.http.trial import serves_http
from peer.network.rpc.noise import TAG_BYTES, Handshake, SealError

SQLITE_LEAST = (3, 24, 0)  # `on conflict ... do update`


async def try_packages() -> None:
    """Test the installed packages (TRIALS), which takes some milliseconds. Raises StartupError at the first that fails,
    with the package, its version and the remedy."""
    for package, purpose, trial in TRIALS:
        try:
            result = trial()
            works = result if isinstance(result, bool) else await result
            why = "another result than expected"
        except Exception as error:  # noqa: BLE001  # whatever it is, the package is named with it
            works, why = False, f"{type(error).__name__}: {error}"
        if not works:
            raise StartupError(
                f"{_named(package)} cannot {purpose} as Atoll needs it ({why}); {_remedy(package)}"
            )


def _seals() -> bool:
    """Whether a handshake with known keys works, messages can be sealed and opened in both directions, and a changed
    one is refused."""
    key = bytes(range(32))
    caller = Handshake(initiator=True, key=key, prologue=b"atoll", ephemeral=b"\x01" * 32)
    called = Handshake(initiator=False, key=key, prologue=b"atoll", ephemeral=b"\x02" * 32)
    called.read_first(caller.write_first())
    caller.read_second(called.write_second(b"welcome"))
    (send, receive), (answer, hear) = caller.split(), called.split()
    plain, sealed, opened = b"a chunk of bytes" * 4, bytearray(64 + TAG_BYTES), bytearray(64)
    send.seal_into(memoryview(plain), memoryview(sealed))
    hear.open_into(memoryview(sealed), memoryview(opened))
    changed = bytearray(send.seal(plain))  # a new message: `sealed` would be refused for its nonce alone
    changed[0] ^= 1
    try:
        hear.open(changed)
    except SealError:
        refused = True
    else:
        refused = False
    return (
        refused
        and opened == plain
        and receive.open(answer.seal(plain)) == plain
        and caller.hash.hex() == "17372d5d03878794af4160e2c95a28330ee86c68e0aefc9aa6829d20f7d45c64"
    )


def _hashes_chunks() -> bool:
    """Whether blake3 gives a known hash, for the input as a whole and in parts."""
    whole, parts = blake3(b"atoll"), blake3()
    parts.update(memoryview(b"at"))
    parts.update(b"oll")
    return whole.digest() == parts.digest() and whole.digest(8).hex() == "0e6d16ed9983b334"


def _sums_fragments() -> bool:
    """Whether xxhash gives known hashes of an input that is long enough for its vector code."""
    data = bytes(range(256)) * 9
    sums = xxhash.xxh3_64_hexdigest(data, 1), xxhash.xxh3_128_hexdigest(data)
    return sums == ("25ca1945f9844f23", "3238fa0fb2f9f8ed5703bd07d242ea32")


def _hashes_keys() -> bool:
    """Whether mmh3 gives known hashes of 32 and 128 bits."""
    short, long = mmh3.hash(b"atoll", 1, signed=False), mmh3.mmh3_x64_128_uintdigest(b"atoll")
    return (short, long) == (764759873, 45717461859073286482125384173490547071)


def _packs() -> bool:
    """Whether msgpack packs a sample to known bytes, and unpacks it again."""
    record = [1, b"\x00", "é", None, True, 1 << 63, -1, 0.5, {"k": [2]}]
    packed = msgpack.packb(record)
    expected = "9901c40100a2c3a9c0c3cf8000000000000000ffcb3fe000000000000081a16b9102"
    return bool(msgpack.unpackb(packed) == record and packed.hex() == expected)


def _sorts() -> bool:
    """Whether SortedDict yields a range of keys in order."""
    return list(SortedDict({3: "c", 1: "a", 2: "b"}).irange(2)) == [2, 3]


def _keeps_rows() -> bool:
    """Whether SQLite is new enough, lets several threads use a connection, one at a time, and runs the statements that
    write rows."""
    if sqlite3.sqlite_version_info < SQLITE_LEAST or sqlite3.threadsafety < 1:
        return False
    rows = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
    try:
        rows.execute("create table t(k blob primary key, v blob not null) without rowid")
        for value in (b"old", b"new"):
            rows.execute(
                "insert into t(k, v) values (?,?),(?,?) on conflict(k) do update set v = excluded.v",
                (b"a", value, b"b", value),
            )
        return rows.execute("select k, v from t order by k").fetchall() == [(b"a", b"new"), (b"b", b"new")]
    finally:
        rows.close()


TRIALS: tuple[tuple[str, str, Callable[[], bool | Awaitable[bool]]], ...] = (
    ("cryptography", "seal and open messages", _seals),
    ("blake3", "hash chunks", _hashes_chunks),
    ("xxhash", "sum fragments", _sums_fragments),
    ("mmh3", "hash keys", _hashes_keys),
    ("msgpack", "pack records", _packs),
    ("sortedcontainers", "keep keys in order", _sorts),
    ("SQLite", "keep rows", _keeps_rows),
    ("aiohttp", "serve HTTP", serves_http),
)


def _named(package: str) -> str:
    """The package with its installed version, as the subject of an error message."""
    from importlib.metadata import PackageNotFoundError, version  # memory that only a failed start needs

    if package == "SQLite":
        return f"SQLite {sqlite3.sqlite_version}, which this Python uses,"
    try:
        return f"the package {package} {version(package)}"
    except PackageNotFoundError:
        return f"the package {package}"


def _remedy(package: str) -> str:
    """What to do about a package that failed its test."""
    if package == "SQLite":
        least = ".".join(map(str, SQLITE_LEAST))
        return f"run Atoll with a Python whose SQLite is {least} or newer and built for threads"
    return "install the versions that Atoll is tested with, in its checkout: pip install -r requirements.txt"
