"""All options of a peer, merged from flags, environment, configuration file and data directory.

`atoll peer` (tools/cli/machine/peer_command.py) makes a PeerConfig and passes it to `peer.runtime.run.run_peer`. The running
peer writes its options to DIR/peer.json (`PeerConfig.to_json`), and `remembered` reads them for a restart. So a restart
needs no option but the directory. Options that let strangers in, or delete early, count only while they are given.

Each field of PeerConfig declares its option (`peer.runtime.option`). The flag, its variable, its key in a configuration
file, the check of its bounds or choices and its row in docs/settings.md follow from that. Other rules are in `_problems`.
"""

# ruff: noqa: RUF009 (the calls in PeerConfig return dataclass fields)

import ipaddress
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields
from functools import lru_cache
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from atoll.base.addresses import Network, address_text, redacted
from atoll.base.etag import DEFAULT_CHUNK_BYTES
from atoll.errors import Invalid, StartupError, invalid_argument
from gossip.record import HOST_BYTES, NAME_BYTES
from peer.base.rootkey import SECRET_URLS
from peer.base.system import is_file
from peer.gateway.http.limits import HttpLimits
from peer.gateway.http.sites import DEFAULT_DOMAIN, Sites, name_in
from peer.runtime import option
from peer.runtime.option import Option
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


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerConfig:
    """All options of one peer. Sizes are in bytes and times in seconds, addresses are (host, port), and paths are as
    they were given.

    Raises Invalid if the options are wrong or contradict each other.
    """

    data: Path = field(metadata={Option: Option("--data", "DIR", "The peer's directory.", remembered=False)})
    found: bool = option.switch("--found", "Create a new cluster, if DIR is empty.", remembered=False)
    join: tuple[tuple[str, int], ...] = option.declare(
        (),
        Option(
            "--join",
            "HOST:PEERPORT...",
            "Join the cluster of any of these peers.",
            multiple=True,
            remembered=False,
        ),
    )
    """May contain the peer's own address."""
    replace: str = option.text(
        "--replace", "NODE", "When joining, replace this dead peer (name or id).", remembered=False
    )

    host: str = option.text("--host", "HOST", "Listen on this address.", "127.0.0.1")
    advertise: str = option.text(
        "--advertise", "HOST", "The address at which others reach this peer; needed with --host 0.0.0.0."
    )
    s3_port: int = option.port("--s3-port", "Set the S3 port separately.", DEFAULT_PORT)
    api_port: int = option.port("--api-port", "Set the API port separately.", DEFAULT_PORT + 1)
    peer_port: int = option.port("--peer-port", "Set the port for other peers separately.", DEFAULT_PORT + 2)
    name: str = option.text("--name", "NAME", "The name that status shows for this peer.")
    """Empty: the peer makes one from its id."""
    zone: str = option.text(
        "--zone", "ZONE", "The failure domain; replicas go to different zones.  [the host name]"
    )
    capacity_bytes: int | None = option.optional_size(
        "--capacity",
        "The most to store here, as in 500GB; also sets its share of the data.  [the file system]",
    )
    """None: the weight is the size of the file system when the peer joins, and chunks have no limit but the disk."""
    cluster_key_file: Path | None = option.file(
        "--cluster-key-file", "For --join: the cluster.key of the first peer.", remembered=False
    )
    """None: DIR/cluster.key."""

    # Founding only; a peer that joins or restarts takes these from the epoch.
    replicas: int = option.count("--replicas", "How many copies of each object to keep.", 3, remembered=False)
    partition_power: int = option.count(
        "--partition-power",
        "Divide the data into 2^N partitions; 8 to 16.",
        DEFAULT_PARTITION_POWER,
        remembered=False,
    )
    chunk_bytes: int = option.size(
        "--chunk-size",
        "Large objects are stored in chunks of this size.",
        f"{DEFAULT_CHUNK_BYTES >> 20}MiB",
        remembered=False,
    )
    root_access_key: str = option.text(
        "--root-access-key", "KEY", "The root's access key, instead of a random one.", remembered=False
    )
    root_secret_key: str = option.secret(
        "ATOLL_ROOT_SECRET_KEY", "--root-secret-key-file", "File with the root's secret key; `-` reads stdin."
    )
    founding: tuple[tuple[str, str], ...] = field(default=(), repr=False, compare=False)
    """No option: what the operator gave of the above and of `--code`, rather than their defaults (`founding.given_in`)."""
    first_user: str = option.text(
        "--first-user", "NAME", "Create this operator if the cluster has none.", remembered=False
    )
    first_user_password: str = option.secret(
        "ATOLL_FIRST_USER_PASSWORD",
        "--first-user-password-file",
        "File with that user's password; `-` reads stdin.",
    )

    tls_cert: Path | None = option.file("--tls-cert", "Serve S3 and API over TLS; with --tls-key.")
    tls_key: Path | None = option.file("--tls-key", "The certificate's key.")
    tls: str = option.text("--tls", "auto|off", "Serve over TLS, with the cluster's own certificates.  [off]")
    """Empty for `off`, and with `tls_cert`."""
    domain: str = option.text("--domain", "DOMAIN", "Also accept S3 requests to BUCKET.DOMAIN.")
    site_domain: str = option.text(
        "--site-domain", "DOMAIN", "Serve the websites of buckets at BUCKET.DOMAIN.", DEFAULT_DOMAIN
    )
    """Empty: there are no websites."""
    public_url: str = option.text(
        "--public-url", "URL", "The address that users open in a browser; links begin with it."
    )
    trusted_proxies: str = option.text(
        "--trusted-proxies",
        "NETWORKS",
        "Trust X-Forwarded-For and -Proto from these networks, separated by commas.",
        "off",
    )
    encryption_key_file: Path | None = option.file(
        "--encryption-key-file", "File with the master key of encrypted buckets."
    )
    encryption_key_command: str = option.text(
        "--encryption-key-command", "COMMAND", "A command that prints the master key."
    )
    insecure: bool = option.switch("--insecure/--secure", "Allow plain HTTP from other machines.")
    metrics_public: bool = option.switch(
        "--metrics-public/--metrics-private",
        "Serve /metrics without credentials.  [private]",
        remembered=False,
    )
    log_level: str = option.choice("--log-level", "", "info", LOG_LEVELS)
    log_format: str = option.choice(
        "--log-format", "[auto: text on a terminal, else JSON]", "auto", LOG_FORMATS
    )
    access_log: str = option.text(
        "--access-log", "FILE", "Log each request there; - is standard output.", remembered=False
    )

    # The fields of HttpLimits. After the help: default, least, most.
    idle_body_s: float = option.time(
        "--idle-body", "Abort a transfer that stalls for this long.", "60s", "1s", "1h"
    )
    pressed_body_s: float = option.time(
        "--idle-body-pressed", "The same, while other requests wait for memory.", "5s", "100ms", "1h"
    )
    idle_connection_s: float = option.time(
        "--idle-connection", "Close a connection that is idle for this long.", "75s", "1s", "1h"
    )
    drain_s: float = option.time(
        "--drain", "At shutdown, wait this long for running requests.", "10s", "0s", "10m"
    )
    json_bytes: int = option.size("--json-limit", "The largest JSON body.", "1MiB", "1KiB", "16MiB")
    form_fields: int = option.count("--form-fields", "The most fields of an uploaded form.", 1000, 1, 100_000)

    garbage_after_s: float = option.time(
        "--garbage-after", "Keep deleted data this long, so that downloads can finish.", "5m", "100ms", "7d"
    )
    erase_after_s: float = option.time(
        "--erase-after", "Then erase deleted data from the disk within this time.", "6h", "100ms", "365d"
    )
    evict_after_s: float | None = option.time_or_auto(
        "--evict-after",
        "Remove a peer that was dead for this time, if that is safe; 0: never; auto: 15m, or 1d for a far machine.",
        "0s",
        "365d",
    )
    scrub_every_s: float = option.time(
        "--scrub-every",
        "Read and verify all stored data once in this time, if --scrub-rate allows.",
        "30d",
        "100ms",
        "365d",
    )
    scrub_bytes_per_s: int | None = option.optional_size(
        "--scrub-rate", "The most bytes per second for the scrub.  [enough to finish in time]", "4KiB", "1TiB"
    )
    upkeep_every_s: float = option.time(
        "--upkeep-every", "How often lifecycle rules are applied.", "1h", "100ms", "7d"
    )
    """Also the pause between two searches for expired records of accounts."""
    lifecycle_day_s: float = option.time(
        "--lifecycle-day",
        "The length of a day in lifecycle rules; shorter for tests.",
        "24h",
        "100ms",
        "24h",
        remembered=False,
    )

    session_idle_s: float = option.time(
        "--session-idle", "Users sign in again after so long without a request.", "7d", "1s", "365d"
    )
    session_most_s: float = option.time(
        "--session-life", "Users sign in again after this time in any case.", "30d", "1s", "365d"
    )
    sign_in_tries: int = option.count(
        "--sign-in-tries", "Wrong passwords per hour for an account from one network.", 10, 3, 1_000_000
    )
    smtp: str = option.text(
        "--smtp", "URL", "The mail server, smtp://USER@HOST; `log` writes mails to the log."
    )
    smtp_password_file: Path | None = option.file(
        "--smtp-password-file", "File with the mail server's password."
    )
    smtp_password: str = option.secret("ATOLL_SMTP_PASSWORD")
    """Used instead of `smtp_password_file`."""
    mail_from: str = option.text("--mail-from", "ADDRESS", "The sender of mails.")
    alert: str = option.declare(
        "",
        Option(
            "--alert",
            "TO,...",
            "Send alerts to these mail addresses or webhook URLs, or to those listed in /a/file.",
            multiple=True,
        ),
        in_repr=False,
    )
    """Empty or "off": nobody. It may hold secrets, but is remembered, so that no restart ends the alerts unnoticed."""
    code_hook: str = option.text(
        "--code-hook", "COMMAND|URL", "Sends one-time codes by other means than mail, such as SMS."
    )
    registration: str = option.choice(
        "--registration",
        "Who can create an account: only operators, anyone who confirms an e-mail, or anyone.",
        "off",
        REGISTRATION,
        remembered=False,
    )
    registration_domains: str = option.text(
        "--registration-domains", "DOMAIN...", "Only e-mail addresses in these domains, separated by commas."
    )

    def __post_init__(self) -> None:
        """Raise Invalid for the first wrong option."""
        for problem in _problems(self):
            raise invalid_argument(problem)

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
        """The options that a restart needs, for DIR/peer.json, with absolute paths."""
        kept = {item.name: getattr(self, item.name) for item in fields(self) if item.name in REMEMBERED}
        return {_DEFAULTS: 3} | {
            name: str(value.absolute()) if isinstance(value, Path) else value for name, value in kept.items()
        }


_DEFAULTS = "defaults"
_FORMER_DEFAULTS = {"scrub_every_s": 86_400.0, "scrub_bytes_per_s": 20 << 20}
"""Up to 0.8.0 a peer wrote these to DIR/peer.json although nobody had chosen them, and no key _DEFAULTS."""
_FORMER_EVICT_AFTER_S = 900.0
"""The same up to 0.25.0, with _DEFAULTS 2."""
OPTIONS: dict[str, Option] = {
    item.name: item.metadata[Option] for item in fields(PeerConfig) if item.metadata
}
_KINDS = {name: declared.kind for name, declared in OPTIONS.items() if declared.remembered}
REMEMBERED = frozenset(_KINDS)
"""The fields that a restart takes from DIR/peer.json, unless new options replace them."""
SECRETS = {name: declared.secret for name, declared in OPTIONS.items() if declared.secret}
"""The secret fields, and their variables."""
_BOUNDS = {
    name: (declared.flag, declared.amount(bounds[0]), declared.amount(bounds[1]), declared.unit)
    for name, declared in OPTIONS.items()
    if (bounds := declared.bounds)
}
LIMITS = {item.name: _BOUNDS[item.name] for item in fields(HttpLimits)}
ACCOUNTS = {name: _BOUNDS[name] for name in ("session_idle_s", "session_most_s", "sign_in_tries")}


def remembered(data: Path) -> dict[str, Any]:
    """The options that an earlier start has written to DIR/peer.json; {} if there was none.

    Raises StartupError if the file cannot be read, or if an option in it has a wrong type or value. Unknown names and
    null values are left out. Paths are returned as text.
    """
    path = data / PEER_FILE
    try:
        kept = json.loads(path.read_bytes())
    except FileNotFoundError, NotADirectoryError:
        return {}
    except OSError as problem:
        raise StartupError(
            f"cannot read {path}: {problem.strerror}; run as the user the data belongs to"
        ) from None
    except ValueError, RecursionError:
        kept = None
    if not isinstance(kept, dict):
        raise StartupError(damaged_message(path))
    found = {name: value for name, value in kept.items() if name in REMEMBERED and value is not None}
    if _DEFAULTS not in kept:
        found = {name: value for name, value in found.items() if value != _FORMER_DEFAULTS.get(name)}
    if kept.get(_DEFAULTS, 2) == 2 and found.get("evict_after_s") == _FORMER_EVICT_AFTER_S:
        del found["evict_after_s"]
    for name, value in found.items():
        if not _is_kind(value, _KINDS[name]):
            shown = "not valid" if name in SECRET_URLS else ascii(value)[:80]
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


@lru_cache(64)  # `atoll serve` asks for each datagram to a sibling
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
    for flag, host in (("--host", config.host), ("--advertise", config.advertise)):
        if host and not _is_host(host):
            yield f"{flag} {host!r}: give a host name or an IP address, without port"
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
        yield f"--public-url {redacted(config.public_url)}: give the address of the API as in https://files.example.org"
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
    for name, declared in OPTIONS.items():
        if declared.choices and (value := getattr(config, name)) not in declared.choices:
            yield f"{declared.flag} {value}: one of {', '.join(declared.choices)}"
    if config.registration == "confirm" and not config.smtp:
        yield "--registration confirm sends mails; name a mail server with --smtp"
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
        f"{OPTIONS[name].flag} may have only printable characters; remove line breaks and tabs"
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


def _limit_problems(config: PeerConfig) -> Iterator[str]:
    """Which options are out of their bounds. NaN always is."""
    for name, (flag, least, most, unit) in _BOUNDS.items():
        value = getattr(config, name)
        if value is None and OPTIONS[name].default in ("", option.AUTO):
            continue
        if not (isinstance(value, int | float) and least <= value <= most):
            yield f"{flag} {value}{unit}: between {least:g} and {most:.10g}{unit}"


def _label_problems(flag: str, text: str, limit: int) -> list[str]:
    """What is wrong with a name or zone, which is shown in tables and logs and sent in packets. `limit` is in bytes of
    UTF-8."""
    try:
        size = len(text.encode())
    except UnicodeEncodeError:
        return [f"{flag} {text!r} is not valid UTF-8"]
    if size > limit:
        return [f"{flag} has {size} bytes of UTF-8; at most {limit} are allowed"]
    if not text.isprintable() or text != text.strip():
        return [f"{flag} {text!r}: use printable characters, without white space at the ends"]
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
        raise invalid_argument(f"--join {text!r}: give {form} 10.0.0.1:7402 or [::1]:7402")
    return host, int(port)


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
