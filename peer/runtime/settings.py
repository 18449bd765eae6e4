"""All options of a peer, merged from flags, environment, configuration file and data directory.

`atoll peer` (tools/cli/machine/peer_command.py) makes a PeerConfig and passes it to `peer.runtime.run.run_peer`. The running
peer writes its options to DIR/peer.json (`PeerConfig.to_json`), and `remembered` reads them for a restart. So a restart
needs no option but the directory.

A new option is remembered, unless it is in `_ONCE` or `_SECRET`. docs/internals/architecture.md has the recipe for one.
"""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, get_args, get_type_hints
from urllib.parse import urlsplit

from gossip.record import HOST_BYTES, NAME_BYTES
from peer.base.addresses import Network, address_text
from peer.base.etag import DEFAULT_CHUNK_BYTES
from peer.base.system import is_file
from peer.errors import Invalid, StartupError
from peer.http.limits import HttpLimits
from peer.http.sites import DEFAULT_DOMAIN, Sites, name_in
from ring.hashing import DEFAULT_PARTITION_POWER, MAX_PARTITION_POWER, MIN_PARTITION_POWER
from ring.members import MAX_TEXT_BYTES, MAX_WEIGHT
from ring.table import MAX_REPLICAS

DEFAULT_PORT = 7400
PEER_FILE = "peer.json"
LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_FORMATS = ("auto", "text", "json")
SMTP_LOG = "log"
"""The value of `--smtp` with which mails are only written to the log."""
REGISTRATION = ("off", "confirm", "open")
MIN_CHUNK_BYTES = 64 * 1024
MAX_CHUNK_BYTES = DEFAULT_CHUNK_BYTES
"""A buffer of the pools holds one chunk of at most this size (peer/base/buffers.py)."""

LIMITS: dict[str, tuple[str, float, float, str]] = {
    "idle_body_s": ("--idle-body", 1, 3600, "s"),
    "pressed_body_s": ("--idle-body-pressed", 0.1, 3600, "s"),
    "idle_connection_s": ("--idle-connection", 1, 3600, "s"),
    "drain_s": ("--drain", 0, 600, "s"),
    "json_bytes": ("--json-limit", 1024, 16 << 20, " bytes"),
    "form_fields": ("--form-fields", 1, 100_000, ""),
}
"""The options that limit the API: field -> option, least and most value, unit."""
HEALING: dict[str, tuple[str, float, float, str]] = {
    "garbage_after_s": ("--garbage-after", 0.1, 604_800, "s"),
    "erase_after_s": ("--erase-after", 0.1, 31_536_000, "s"),
    "evict_after_s": ("--evict-after", 0, 31_536_000, "s"),
    "scrub_every_s": ("--scrub-every", 0.1, 31_536_000, "s"),
    "scrub_bytes_per_s": ("--scrub-rate", 4096, 1 << 40, " bytes"),
    "upkeep_every_s": ("--upkeep-every", 0.1, 604_800, "s"),
    "lifecycle_day_s": ("--lifecycle-day", 0.1, 86_400, "s"),
}
"""The options of the background work, in the same form."""
ACCOUNTS: dict[str, tuple[str, float, float, str]] = {
    "session_idle_s": ("--session-idle", 1, 31_536_000, "s"),
    "session_most_s": ("--session-life", 1, 31_536_000, "s"),
    "sign_in_tries": ("--sign-in-tries", 3, 1_000_000, ""),
}
"""The options of accounts (`peer.accounts.service.AccountOptions`), in the same form."""
_HTTP = HttpLimits()


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerConfig:
    """All options of one peer. Sizes are in bytes and times in seconds, addresses are (host, port), and paths are as
    they were given.

    Raises Invalid if the options are wrong or contradict each other.
    """

    data: Path
    found: bool = False
    """Found a new cluster if no peer has run in the directory. Excludes `join`."""
    join: tuple[tuple[str, int], ...] = ()
    """Addresses of other peers to ask for admission. They may contain the peer's own."""
    replace: str = ""
    """The name or id of a dead member whose place this peer takes when it joins."""

    host: str = "127.0.0.1"
    """The address to listen on. A wildcard needs `advertise`."""
    advertise: str = ""
    """The host that clients and other peers connect to; empty: `host`."""
    s3_port: int = DEFAULT_PORT
    api_port: int = DEFAULT_PORT + 1
    peer_port: int = DEFAULT_PORT + 2
    name: str = ""
    """A label for people; empty: the peer makes one from its id."""
    zone: str = ""
    """The failure domain; empty: the machine's host name."""
    capacity_bytes: int | None = None
    """The peer's weight in the ring, and the most bytes of chunks that it stores. None: the weight is the size of the
    file system when the peer joins, and chunks have no limit but the disk."""
    cluster_key_file: Path | None = None
    """The file from which a joining peer reads the cluster key; None: DIR/cluster.key."""

    # Founding only; a peer that joins or restarts takes these from the epoch.
    replicas: int = 3
    partition_power: int = DEFAULT_PARTITION_POWER
    chunk_bytes: int = DEFAULT_CHUNK_BYTES
    root_access_key: str = ""
    """Empty: a random one is made. The founder writes the key to DIR/root.json."""
    root_secret_key: str = field(default="", repr=False)
    first_user: str = ""
    """The name of an operator account to create if the cluster has none (`peer.accounts.signin.first`); empty: none is
    created."""
    first_user_password: str = field(default="", repr=False)

    tls_cert: Path | None = None
    tls_key: Path | None = None
    tls: str = ""
    """"auto" for certificates of the cluster's own authority, empty for none or for `tls_cert` and `tls_key`."""
    domain: str = ""
    """S3 requests to the host BUCKET.DOMAIN are for that bucket; empty: all requests name the bucket in their path."""
    site_domain: str = DEFAULT_DOMAIN
    """The host BUCKET.SITE_DOMAIN has that bucket's website; empty: there are no websites."""
    public_url: str = ""
    """The URL at which people reach the HTTP API, for links in answers and mails; empty: that of the advertised host."""
    trusted_proxies: str = "off"
    """The addresses and networks of reverse proxies (`peer.http.proxies`), separated by commas; "off": none."""
    encryption_key_file: Path | None = None
    """The file with the master keys of encrypted buckets (`peer.runtime.masterkeys`)."""
    encryption_key_command: str = ""
    """A command that prints the master keys, instead of a file."""
    insecure: bool = False
    """Allow other machines to reach the API without TLS."""
    metrics_public: bool = False
    """Serve /metrics without credentials."""
    log_level: str = "info"
    log_format: str = "auto"
    """The format of the log (`peer.base.logs`). "auto" is text on a terminal, JSON otherwise."""

    # Limits of the API (peer.http.limits.HttpLimits says what each does).
    idle_body_s: float = _HTTP.idle_body_s
    pressed_body_s: float = _HTTP.pressed_body_s
    idle_connection_s: float = _HTTP.idle_connection_s
    drain_s: float = _HTTP.drain_s
    json_bytes: int = _HTTP.json_bytes
    form_fields: int = _HTTP.form_fields

    garbage_after_s: float = 300.0
    """How long a chunk is kept after the last reference to it is gone, for reads that are under way."""
    erase_after_s: float = 21_600.0
    """How long deleted bytes may then stay in the segment to which new chunks are written."""
    evict_after_s: float = 900.0
    """The other peers remove a peer from the ring after it has been dead for this time; 0: never."""
    scrub_every_s: float = 30 * 86_400.0
    """The interval at which the peer reads and verifies all of its chunks, if `scrub_bytes_per_s` allows it."""
    scrub_bytes_per_s: int | None = None
    """None: as fast as it takes to end in a tenth of that time (`peer.replication.healing.scrub`)."""
    upkeep_every_s: float = 3600.0
    """The pause between two searches for objects, and for records of accounts, that have expired."""
    lifecycle_day_s: float = 86_400.0
    """The length of a day in lifecycle rules."""

    session_idle_s: float = 7 * 86_400.0
    """A session ends when it was not used for this time."""
    session_most_s: float = 30 * 86_400.0
    """A session ends this long after signing in, even if it is used."""

    sign_in_tries: int = 10
    """How many wrong passwords an hour one network may try for one account."""
    smtp: str = ""
    """The mail server (`peer.accounts.mail.smtp`). SMTP_LOG: mails are only written to the log. Empty: no mails are sent."""
    smtp_password_file: Path | None = None
    smtp_password: str = field(default="", repr=False)
    """Used instead of `smtp_password_file`."""
    mail_from: str = ""
    """The sender's address in mails; empty: atoll at the mail server."""
    alert: str = field(default="", repr=False)
    """Who is told of faults (`peer.alerts.receivers`); empty or "off": nobody. It may hold secrets, but is remembered,
    so that no restart ends the alerts unnoticed."""
    code_hook: str = ""
    """A command or URL that sends codes (`peer.accounts.mail.hook`)."""
    registration: str = "off"
    """Whether people may create accounts without an operator (`peer.accounts.signin.registration`)."""
    registration_domains: str = ""
    """The e-mail domains allowed for such accounts, separated by commas; empty: all."""

    def __post_init__(self) -> None:
        """Raise Invalid for the first wrong option."""
        for problem in _problems(self):
            raise Invalid(problem, code="InvalidArgument")

    @property
    def advertised_host(self) -> str:
        """The host that other peers and clients connect to."""
        return self.advertise or self.host

    @property
    def ports(self) -> tuple[int, int, int]:
        """The ports for S3, the API and other peers."""
        return self.s3_port, self.api_port, self.peer_port

    @property
    def serves_tls(self) -> bool:
        """Whether the S3 and API ports serve TLS."""
        return bool(self.tls or self.tls_cert)

    @property
    def links_url(self) -> str:
        """The base URL of links, without a final slash: `public_url`, or else that of this peer's API."""
        scheme = "https" if self.serves_tls else "http"
        own = f"{scheme}://{address_text(self.advertised_host, self.api_port)}"
        return (self.public_url or own).rstrip("/")

    @property
    def sites(self) -> Sites:
        """Where websites are served. The default domain yields to the peer's other names; then there are none."""
        public = urlsplit(self.public_url)
        own = ("localhost", self.host, self.advertise, public.hostname or "")
        scheme, port = "https" if self.serves_tls else "http", self.s3_port
        is_default = self.site_domain == DEFAULT_DOMAIN
        is_proxied = not is_default and bool(self.public_url) and public.port != self.api_port
        sites = Sites(
            self.site_domain.lower().removesuffix("."),
            frozenset(map(name_in, own)),
            name_in(self.domain),
            *((public.scheme, public.port) if is_proxied else (scheme, port)),
        )
        return Sites() if is_default and sites.problem else sites

    @property
    def limits(self) -> HttpLimits:
        """The HTTP limits of the API and S3 ports."""
        return HttpLimits(**{name: getattr(self, name) for name in LIMITS})

    def to_json(self) -> dict[str, Any]:
        """The options that a restart needs, for DIR/peer.json, with absolute paths. The options in _SECRET are left
        out, as are `data` and what only founding or joining uses."""
        kept = {item.name: getattr(self, item.name) for item in fields(self) if item.name in REMEMBERED}
        return {_DEFAULTS: 2} | {
            name: str(value.absolute()) if isinstance(value, Path) else value for name, value in kept.items()
        }


_DEFAULTS = "defaults"
_FORMER_DEFAULTS = {"scrub_every_s": 86_400.0, "scrub_bytes_per_s": 20 << 20}
"""Up to 0.8.0 a peer wrote these to DIR/peer.json although nobody had chosen them, and no key _DEFAULTS."""
_ONCE = {"data", "found", "join", "replace", "cluster_key_file", "replicas", "partition_power", "chunk_bytes"}
_SECRET = {"root_access_key", "root_secret_key", "smtp_password", "first_user", "first_user_password"}
REMEMBERED = frozenset(item.name for item in fields(PeerConfig)) - _ONCE - _SECRET
"""The fields that a restart takes from DIR/peer.json, unless new options replace them."""


def _kind_in(hint: Any) -> type:
    """The type that a field has when it is not None."""
    (kind,) = {*(get_args(hint) or (hint,))} - {type(None)}
    assert isinstance(kind, type)
    return kind


_KINDS = {name: _kind_in(hint) for name, hint in get_type_hints(PeerConfig).items() if name in REMEMBERED}


def remembered(data: Path) -> dict[str, Any]:
    """The options that an earlier start has written to DIR/peer.json; {} if there was none.

    Raises StartupError if the file cannot be read, or if an option in it has a wrong type or value. Unknown names and
    null values are left out. Paths are returned as text.
    """
    path = data / PEER_FILE
    try:
        kept = json.loads(path.read_bytes())
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except OSError as problem:
        raise StartupError(
            f"cannot read {path}: {problem.strerror}; run as the user the data belongs to"
        ) from None
    except (ValueError, RecursionError):
        kept = None
    if not isinstance(kept, dict):
        raise StartupError(damaged_message(path))
    found = {name: value for name, value in kept.items() if name in REMEMBERED and value is not None}
    if _DEFAULTS not in kept:
        found = {name: value for name, value in found.items() if value != _FORMER_DEFAULTS.get(name)}
    for name, value in found.items():
        if not _is_kind(value, _KINDS[name]):
            shown = "not valid" if name == "alert" else ascii(value)[:80]
            raise StartupError(damaged_message(path, f": {name} is {shown}"))
    try:
        PeerConfig(data=data, **found)
    except Invalid as problem:
        raise StartupError(damaged_message(path, f" ({problem})")) from None
    return found


def damaged_message(path: Path, why: str = "") -> str:
    """The message for a damaged DIR/peer.json, with the remedy. `why` is inserted after "is damaged"."""
    return f"{path} is damaged{why}; remove it and start once more with the options of the first start"


def _is_kind(value: Any, kind: type) -> bool:
    """Whether a value from JSON has the type that `PeerConfig.to_json` writes for a field of this type. A text or path
    must also be printable."""
    if kind in (str, Path):
        return isinstance(value, str) and value.isprintable()
    return isinstance(value, kind if kind is not float else int | float) and (
        kind is bool or not isinstance(value, bool)
    )


def is_initialised(data: Path) -> bool:
    """Whether DIR/peer.json exists, which a peer writes once it has entered a ring."""
    return is_file(data / PEER_FILE)


def uninitialised_message(data: Path) -> str:
    """The error for an empty directory without --found or --join. The exit code is then 2."""
    return (
        f"{data} holds no peer yet. If a disk belongs there, mount it. Otherwise start one of these:\n"
        f"  the first peer of a new cluster:   atoll peer --data {data} --found\n"
        f"  one more peer of a running one:    atoll peer --data {data} --join HOST:PEERPORT "
        "--cluster-key-file FILE"
    )


def is_wildcard(host: str) -> bool:
    """Whether listening on `host` means listening on every address of the machine."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False


def _problems(config: PeerConfig) -> Iterator[str]:
    """What is wrong with a configuration, each with its remedy. Only what can be checked without looking at the machine."""
    yield from _address_problems(config)
    yield from _label_problems("--name", config.name, NAME_BYTES)
    yield from _label_problems("--zone", config.zone, MAX_TEXT_BYTES)
    yield from _size_problems(config)
    yield from _limit_problems(config)
    yield from _port_problems(config)
    yield from _other_problems(config)
    yield from _text_problems(config)


def _address_problems(config: PeerConfig) -> Iterator[str]:
    if config.found and config.join:
        yield "--found and --join exclude each other: found a cluster with its first peer, and join with all others"
    if config.replace and not config.join:
        yield "--replace NODE goes with --join HOST:PEERPORT"
    if is_wildcard(config.host) and not config.advertise:
        yield f"--host {config.host} listens on all addresses; give the one that others should use with --advertise HOST"
    if is_wildcard(config.advertise):
        yield f"--advertise {config.advertise}: others cannot connect to a wildcard; give this machine's address"
    for option, host in (("--host", config.host), ("--advertise", config.advertise)):
        if host and not _is_host(host):
            yield f"{option} {host!r}: give a host name or an IP address, without port"
    if config.domain and not _is_name(config.domain):
        yield f"--domain {config.domain!r}: give a DNS name, without port, as in s3.example.org"
    if not config.host:
        yield "--host is empty; 127.0.0.1 listens for this machine only"


def _port_problems(config: PeerConfig) -> Iterator[str]:
    first = config.s3_port
    if config.ports == (first, first + 1, first + 2) and config.peer_port > 65535:
        yield f"--port {first}: the API and the peers take the two ports above it, so 65533 is the last one"
    for name, port in zip(("s3", "api", "peer"), config.ports, strict=True):
        if not 1 <= port <= 65535:
            yield f"--{name}-port {port}: a port lies between 1 and 65535"
    if len(set(config.ports)) != 3:
        yield f"S3, API and peers need three different ports, not {', '.join(map(str, config.ports))}"


def _other_problems(config: PeerConfig) -> Iterator[str]:
    if config.public_url and not _is_url(config.public_url):
        yield f"--public-url {config.public_url}: give the address of the API as in https://files.example.org"
    if config.site_domain not in ("", DEFAULT_DOMAIN) and (why := config.sites.problem):
        yield f"--site-domain {config.site_domain!r}: {why}; websites need a domain of their own, as in sites.example.net"
    if config.encryption_key_file and config.encryption_key_command:
        yield "--encryption-key-file and --encryption-key-command exclude each other"
    if (config.tls_cert is None) != (config.tls_key is None):
        yield "--tls-cert and --tls-key belong together"
    if config.tls not in ("", "auto"):
        yield f"--tls {config.tls}: `auto` or `off`, or give --tls-cert and --tls-key"
    if config.tls and config.tls_cert:
        yield "--tls auto makes certificates; it excludes --tls-cert and --tls-key"
    if config.log_level not in LOG_LEVELS:
        yield f"--log-level {config.log_level}: one of {', '.join(LOG_LEVELS)}"
    if config.log_format not in LOG_FORMATS:
        yield f"--log-format {config.log_format}: one of {', '.join(LOG_FORMATS)}"
    if config.registration == "confirm" and not config.smtp:
        yield "--registration confirm sends mails; name a mail server with --smtp"
    if config.registration not in REGISTRATION:
        yield f"--registration {config.registration}: one of {', '.join(REGISTRATION)}"
    if bool(config.first_user) != bool(config.first_user_password):
        yield (
            "the first user and the file with the password belong together "
            "(ATOLL_FIRST_USER, ATOLL_FIRST_USER_PASSWORD_FILE)"
        )
    if bool(config.root_access_key) != bool(config.root_secret_key):
        yield (
            "the root access key and the file with its secret belong together "
            "(ATOLL_ROOT_ACCESS_KEY, ATOLL_ROOT_SECRET_KEY_FILE)"
        )
    try:
        parse_networks(config.trusted_proxies)
    except Invalid as problem:
        yield str(problem)


def _text_problems(config: PeerConfig) -> list[str]:
    """Which remembered texts and paths are not printable. A restart would take DIR/peer.json for damaged (`_is_kind`)."""
    return [
        f"--{name.replace('_', '-')} may have only printable characters; remove line breaks and tabs"
        for name, kind in _KINDS.items()
        if kind in (str, Path) and not str(getattr(config, name)).isprintable()
    ]


def _size_problems(config: PeerConfig) -> Iterator[str]:
    """What is wrong with the numbers with which a cluster is founded, and with the peer's capacity."""
    capacity, power = config.capacity_bytes, config.partition_power
    if not 1 <= config.replicas <= MAX_REPLICAS:
        yield f"--replicas {config.replicas}: between 1 and {MAX_REPLICAS}; 3 survives one failure"
    if not MIN_PARTITION_POWER <= power <= MAX_PARTITION_POWER:
        yield f"--partition-power {power}: between {MIN_PARTITION_POWER} and {MAX_PARTITION_POWER}"
    if not MIN_CHUNK_BYTES <= config.chunk_bytes <= MAX_CHUNK_BYTES or config.chunk_bytes % 4096:
        yield f"--chunk-size {config.chunk_bytes}: a multiple of 4 KiB between 64 KiB and 4 MiB"
    if capacity is not None and capacity <= 0:
        yield f"--capacity {capacity}: a peer needs room; give its size, as in 500GB"
    if capacity is not None and capacity > MAX_WEIGHT:
        yield f"--capacity {capacity}: at most {MAX_WEIGHT} bytes, which is 9223 PB"


def _limit_problems(config: PeerConfig) -> list[str]:
    """Which options of LIMITS, HEALING and ACCOUNTS are out of their bounds. NaN always is."""
    found = []
    for name, (option, least, most, unit) in (LIMITS | HEALING | ACCOUNTS).items():
        value = getattr(config, name)
        if value is None and name == "scrub_bytes_per_s":
            continue
        if not (isinstance(value, int | float) and least <= value <= most):
            found.append(f"{option} {value}{unit}: between {least:g} and {most:.10g}{unit}")
    return found


def _label_problems(option: str, text: str, limit: int) -> list[str]:
    """What is wrong with a name or zone, which is shown in tables and logs and sent in packets. `limit` is in bytes of
    UTF-8."""
    try:
        size = len(text.encode())
    except UnicodeEncodeError:
        return [f"{option} {text!r} is not valid UTF-8"]
    if size > limit:
        return [f"{option} has {size} bytes of UTF-8; at most {limit} are allowed"]
    if not text.isprintable() or text != text.strip():
        return [f"{option} {text!r}: use printable characters, without white space at the ends"]
    return []


_HOST_NAME = re.compile(
    r"[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?)*\.?"
)


def _is_name(text: str) -> bool:
    """Whether `text` has the form of a host name, and is not an IP address."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return _is_host(text)
    return False


def _is_host(text: str) -> bool:
    """Whether `text` has the form of an IP address or a host name. Nothing is resolved."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        digits = text.replace(".", "").isdigit()  # such as 999.1.1.1: a mistyped address, not a name
        return len(text) <= HOST_BYTES and not digits and _HOST_NAME.fullmatch(text) is not None
    return True


def _is_url(text: str) -> bool:
    """Whether `text` is an http or https URL to which a path can be appended: ASCII, without user, query or
    fragment."""
    try:
        parts = urlsplit(text)
        host, _ = parts.hostname, parts.port
    except ValueError:
        return False
    plain = text.isascii() and text.isprintable() and not set(text) & set(' "<>\\?#@')
    return plain and parts.scheme in ("http", "https") and host is not None and _is_host(host)


def parse_networks(text: str) -> tuple[Network, ...]:
    """The networks in the value of `--trusted-proxies`; none for "off". Raises Invalid."""
    return () if text == "off" else tuple(map(_network, text.replace(",", " ").split()))


def _network(text: str) -> Network:
    """One network or address; IPv4 if it is written as IPv4-mapped IPv6. Raises Invalid."""
    try:
        network = ipaddress.ip_network(text)
    except ValueError:
        raise Invalid(
            f"--trusted-proxies {text[:80]!r}: give addresses or whole networks, as in 10.0.0.5,10.1.0.0/24,::1, or `off`"
        ) from None
    if isinstance(network, ipaddress.IPv6Network) and network.subnet_of(
        ipaddress.IPv6Network("::ffff:0:0/96")
    ):
        network = ipaddress.IPv4Network((network.network_address.packed[12:], network.prefixlen - 96))
    if not network.prefixlen:
        raise Invalid(
            f"--trusted-proxies {text} would let every client choose its own address; name only the proxies"
        )
    return network


def parse_address(text: str, usual_port: int | None = None) -> tuple[str, int]:
    """The (host, port) in `host:port` or `[::1]:port`; with `usual_port` also in `host`. Raises Invalid for other text,
    with a message about `--join`."""
    if usual_port is not None and _is_host(alone := text.strip().removeprefix("[").removesuffix("]")):
        return alone, usual_port
    host, colon, port = text.strip().rpartition(":")
    host = host.removeprefix("[").removesuffix("]") if host.startswith("[") else host
    plain = text.strip().startswith("[") or ":" not in host
    if not (
        colon and plain and _is_host(host) and port.isascii() and port.isdigit() and 1 <= int(port) <= 65535
    ):
        form = "HOST:PEERPORT, as in" if usual_port is None else "HOST or HOST:PEERPORT, as in nas-1,"
        raise Invalid(f"--join {text!r}: give {form} 10.0.0.1:7402 or [::1]:7402", code="InvalidArgument")
    return host, int(port)


_UNITS = {"": 1, "K": 10**3, "M": 10**6, "G": 10**9, "T": 10**12, "P": 10**15} | {
    "KI": 2**10,
    "MI": 2**20,
    "GI": 2**30,
    "TI": 2**40,
    "PI": 2**50,
}


def parse_size(text: str | int, what: str = "the size") -> int:
    """The bytes in `500GB`, `4 mib`, `1.5T`, `4096` or `4096 bytes`. KB is 1,000 and KiB 1,024; a fraction of a byte is
    dropped. Raises Invalid for other text. `what` names the value in its message."""
    cleaned = re.sub("(B|BYTES?)$", "", str(text).strip().upper()).strip()
    number = cleaned.rstrip("KMGTPI")
    unit = cleaned[len(number) :]
    whole, _, part = number.strip().partition(".")
    digits = whole + part
    if unit not in _UNITS or not digits.isdigit() or not digits.isascii() or len(part) > 6 or len(whole) > 30:
        raise Invalid(f"{what} {text!r}: give bytes, or a number with a unit, as in 500GB or 4MiB")
    return int(int(digits) * _UNITS[unit] // 10 ** len(part))


_TIME_UNITS = {
    unit: seconds
    for seconds, units in (
        (0.001, "ms"),
        (1.0, "s sec secs second seconds"),
        (60.0, "m min mins minute minutes"),
        (3600.0, "h hr hrs hour hours"),
        (86_400.0, "d day days"),
    )
    for unit in units.split()
}
_NUMBER = r"([0-9]{1,12}(?:\.[0-9]{1,6})?)"
_TIME = re.compile(rf"{_NUMBER} ?([a-z]+) ?")


def parse_time(text: str | float, what: str = "the time") -> float:
    """The seconds in `90`, `1.5s`, `500ms`, `2 min`, `1h30m` or `7 days`. Raises Invalid for other text. `what` names
    the value in its message."""
    cleaned = str(text).strip().lower()
    if re.fullmatch(_NUMBER, cleaned):
        return float(cleaned)
    parts = _TIME.findall(cleaned)
    if not re.fullmatch(f"(?:{_TIME.pattern})+", cleaned) or any(
        unit not in _TIME_UNITS for _, unit in parts
    ):
        raise Invalid(f"{what} {text!r}: give seconds, or a number with a unit, as in 90s, 500ms, 2h or 7d")
    return sum(float(number) * _TIME_UNITS[unit] for number, unit in parts)


def merged(given: Mapping[str, Any], kept: Mapping[str, Any]) -> dict[str, Any]:
    """The keyword arguments for PeerConfig: the options given now (`given`), and those of an earlier start (`kept`) for
    the rest.

    If any TLS option is given now, all earlier TLS options are dropped. The same holds for the two sources of master
    keys. `--tls off` means no TLS.
    """
    groups = (("tls", "tls_cert", "tls_key"), ("encryption_key_file", "encryption_key_command"))
    drop = {name for group in groups if any(map(given.get, group)) for name in group}
    base = {name: value for name, value in kept.items() if name not in drop}
    for name, value in base.items():
        if value and _KINDS[name] is Path:
            base[name] = Path(str(value))
    decided = base | dict(given)
    if decided.get("tls") == "off" and not decided.get("tls_cert"):
        decided["tls"] = ""
    return decided
