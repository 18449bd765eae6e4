"""The files of a dev cluster: directories, ports, command lines and pid files. Starts no peers.

`D/peer-1`, `D/peer-2`, ... are ordinary data directories of peers, and `D/peer-1.log` is the output of one. `D/dev.json`
holds the options that the cluster was founded with. The running `atoll dev` holds the lock on `D/dev.lock`.
"""

import atexit
import fcntl
import json
import os
import signal
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from atoll.base.textfile import read_text
from atoll.errors import Invalid
from peer.base.rootkey import ROOT_OFF
from tools.clikit.owner import owner_of, signal_owner

if TYPE_CHECKING:
    from atoll.client.trust import Trust

HOST = "127.0.0.1"
PORTS_APART = 10
BLOCK_PORTS = 100
"""Ports are reserved in blocks of this size, which begin at its multiples."""
MAX_PEERS = 100
LOG_KEEP_BYTES = 1 << 20

# Benchmarks and tests start peers, too, and the user's other settings must not change their results. `atoll dev` adds
# those (`tools.dev.settings`).
PASSED_ON = frozenset({"ATOLL_ROOT_ACCESS_KEY", "ATOLL_ROOT_SECRET_KEY_FILE", "ATOLL_LOG_LEVEL"})


class DevError(click.ClickException):
    """A dev cluster cannot start or do what was asked. The message says what to do."""


@dataclass(frozen=True, slots=True)
class Place:
    """One peer's directory and ports: `port` is for S3, the next one for the API, the one after it for other peers."""

    name: str
    directory: Path
    port: int
    scheme: str = "http"
    host: str = HOST

    @property
    def api_port(self) -> int:
        """The port of the peer's API: one above the S3 port."""
        return self.port + 1

    @property
    def peer_port(self) -> int:
        """The port for other peers, over TCP and UDP: two above the S3 port."""
        return self.port + 2

    @property
    def s3_url(self) -> str:
        """The address of the peer's S3 port."""
        return f"{self.scheme}://{self.host}:{self.port}"

    @property
    def api_url(self) -> str:
        """The address of the peer's API."""
        return f"{self.scheme}://{self.host}:{self.api_port}"

    @property
    def log(self) -> Path:
        """The path of the peer's log. It is beside the directory, because a peer refuses a new directory that contains
        other files."""
        return self.directory.with_name(f"{self.name}.log")

    @property
    def initialised(self) -> bool:
        """Whether a peer was founded or has joined here. It then restarts with `--data` alone."""
        return (self.directory / "peer.json").exists()

    @property
    def removed(self) -> bool:
        """Whether the peer has left the ring at an operator's request."""
        return bool(self.document("cluster.json").get("left"))

    def document(self, name: str) -> dict[str, Any]:
        """A JSON file of the peer's directory; empty if it cannot be read."""
        try:
            return dict(json.loads((self.directory / name).read_bytes()))
        except OSError, ValueError, TypeError:
            return {}

    def stays_out(self, member_ids: Sequence[str], all_have_folders: bool) -> bool:
        """Whether the peer was removed from the ring of these members, and nobody has started it again."""
        if not self.directory.exists():
            # Its log shows that it has run. If no member's folder is missing, the peer is none of them.
            return all_have_folders and self.log.exists()
        if live_pid(self) is not None or ((self.directory / "return.json").exists() and not self.removed):
            return False
        # A peer that was dead when it was removed does not know of it.
        own_id = self.document("peer.json").get("id")
        return self.removed or bool(own_id and member_ids and own_id not in member_ids)


@dataclass(frozen=True, slots=True)
class Layout:
    """The options of a dev cluster. They are saved when it is founded, so that a restart needs none."""

    data: Path
    peers: int
    port: int
    replicas: int
    tls: str = ""
    """The value of --tls for every peer: "auto" or "off". Empty: without the option, which means plain HTTP for a new
    cluster."""
    hosts: tuple[str, ...] = ()
    """The address of each peer, if they are not on loopback. Not saved."""

    @property
    def places(self) -> tuple[Place, ...]:
        """The directory, port and scheme of each peer."""
        scheme = "https" if self.tls == "auto" else "http"
        return tuple(
            Place(f"peer-{i + 1}", self.data / f"peer-{i + 1}", self.port + PORTS_APART * i, scheme, host)
            for i, host in enumerate(self.hosts or [HOST] * self.peers)
        )

    def is_founded(self) -> bool:
        """Whether the cluster exists. A founding initialises the first place last, so the others count only once their
        peers have run."""
        first, *others = self.places
        return first.initialised or any(place.initialised and place.log.exists() for place in others)

    def read_members(self) -> tuple[Place, ...]:
        """The places without those of removed peers; all places if none would be left. Reads files of every peer."""
        places = self.places
        rings = [place.document("cluster.json") for place in places]
        newest = max(rings, key=lambda ring: ring.get("epoch", []))
        member_ids = newest.get("members", [])
        ids_in_folders = {place.document("peer.json").get("id") for place in places}
        all_have_folders = bool(member_ids) and ids_in_folders.issuperset(member_ids)
        return tuple(place for place in places if not place.stays_out(member_ids, all_have_folders)) or places

    @property
    def ca_file(self) -> Path | None:
        """The path of the certificate of the cluster's own authority; None without TLS. The file exists only after a
        peer has started."""
        files = [place.directory / "ca.pem" for place in self.places]
        return next((file for file in files if file.exists()), files[0]) if self.tls == "auto" else None

    def trust(self) -> Trust | None:
        """A context that trusts the peers' certificates; None without TLS, or while the first peer has not created them.
        Raises Invalid if the CA file is unusable."""
        from atoll.client.trust import trust

        file = self.ca_file
        return trust(str(file)) if file is not None and file.exists() else None

    @property
    def admin_file(self) -> Path:
        """The path of the file with the password of the operator that `atoll dev` has created."""
        return self.data / "admin.password"

    @property
    def first_run_file(self) -> Path:
        """Exists until a new cluster has started once. Only until then does `atoll dev` create its operator."""
        return self.data / "first-run"

    def credentials(self) -> tuple[str, str]:
        """Root access key and secret. Raises DevError if they do not exist yet, or cannot be read."""
        return root_credentials(credentials_file(self.read_members()))

    def operator(self) -> tuple[str, str]:
        """As `credentials`; while the root key is off, a pass of this machine."""
        members = self.read_members()
        keys = root_credentials(credentials_file(members))
        if keys[0] != ROOT_OFF:
            return keys
        from tools.clikit.local_peer import machine_pass

        return machine_pass(members[0].directory)

    def place(self, name: str) -> Place:
        """The Place of the peer with this name or number, as in "peer-2" or "2". Raises DevError if there is none."""
        for place in self.places:
            if name in (place.name, place.name.removeprefix("peer-")):
                return place
        raise DevError(f"no peer {name!r} here: there are {', '.join(place.name for place in self.places)}")

    def grown(self) -> Layout:
        """The layout with one more peer, which is the last of its places. Raises DevError at MAX_PEERS."""
        if self.peers >= MAX_PEERS:
            raise DevError(f"{self.data} has {self.peers} peers; a dev cluster has no more than {MAX_PEERS}")
        return replace(self, peers=self.peers + 1)

    def save(self) -> None:
        """Write dev.json, replacing it in one step."""
        shape = asdict(self)
        del shape["data"], shape["hosts"]
        temporary = self.data / "dev.json.new"
        temporary.write_text(json.dumps(shape) + "\n")
        temporary.replace(self.data / "dev.json")


def load(data: Path) -> Layout | None:
    """The layout saved in `data`; None if no dev cluster was founded there. Raises DevError if it cannot be read."""
    path = data / "dev.json"
    try:
        shape = json.loads(read_text(path))
        numbers = int(shape["peers"]), int(shape["port"]), int(shape["replicas"])
        return Layout(data, *numbers, str(shape.get("tls", "")))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError, Invalid) as error:
        raise DevError(f"cannot read {path} ({error}): move {data} away, or repair that file") from None


def credentials_file(members: Sequence[Place]) -> Path:
    """The path of `root.json` in the first member that has one. Only members learn of a new root key."""
    files = [place.directory / "root.json" for place in members]
    return next((file for file in files if file.exists()), files[0])


def root_credentials(file: Path) -> tuple[str, str]:
    """Root access key and secret from a founder's root.json. Raises DevError if there are none."""
    from tools.clikit.session import keys_in

    try:
        return keys_in(file)
    except Invalid as error:
        raise DevError(f"no credentials in {file}: {error}") from None


def settle(
    data: Path, peers: int | None, port: int | None, replicas: int | None, tls: bool | None = None
) -> Layout:
    """The layout to run: the saved one, or for a new cluster the given values (None: the default). Later starts may
    only add peers and change TLS. `peers` does not count removed ones. Saves nothing.

    Raises:
        DevError: a given value contradicts the existing cluster, or the saved layout cannot be read.
    """
    saved = load(data)
    if saved is None:
        return Layout(data, peers or 3, 7400 if port is None else port, replicas or 3, "auto" if tls else "")
    for what, given, kept in (("port", port, saved.port), ("replicas", replicas, saved.replicas)):
        if given is not None and given != kept:
            raise DevError(
                f"the cluster in {data} was founded with --{what} {kept}: "
                f"leave --{what} out, or choose another --data for a new cluster"
            )
    present = len(saved.read_members())
    added = 0 if peers is None else peers - present
    if added < 0:
        raise DevError(
            f"the cluster in {data} has {present} peers: start them all (`atoll dev kill` ends one), "
            "or choose another --data for a smaller cluster"
        )
    chosen = saved.tls if tls is None else "auto" if tls else "off"
    return Layout(data, saved.peers + added, saved.port, saved.replicas, chosen)


def peer_command(place: Place, layout: Layout, *, replaces: bool = False) -> list[str]:
    """The `atoll peer` command line that founds the cluster, joins it or restarts the peer, whichever `place` needs.
    `replaces`: a peer without data takes the place of the member of its name."""
    command = [sys.executable, "-m", "tools.cli", "peer", "--data", str(place.directory)]
    command += ["--tls", layout.tls] if layout.tls else []
    if place.initialised:
        return command
    command += ["--host", place.host, "--port", str(place.port), "--name", place.name]
    first = layout.places[0]
    if replaces:
        command += ["--replace", place.name]
    elif place == first and not any(other.initialised for other in layout.places):
        return [*command, "--found", "--replicas", str(layout.replicas)]
    seeds = [seed for seed in layout.read_members() if seed.initialised] or [first]
    for seed in seeds:
        command += ["--join", f"{seed.host}:{seed.peer_port}"]
    return [*command, "--cluster-key-file", str(seeds[0].directory / "cluster.key")]


def peer_environment(data: Path | None = None) -> dict[str, str]:
    """The environment of a peer: this process's, without its ATOLL_ variables except those in PASSED_ON.

    The peer runs the same installation of Atoll, whatever modules lie in the current directory, and writes its log as
    text. Registration is open, and e-mail goes to the log. With `data` it also gets the socket of the `atoll dev` that
    runs the cluster there, if that socket exists.
    """
    kept = {name: value for name, value in os.environ.items() if name in PASSED_ON or name[:6] != "ATOLL_"}
    ours = str(Path(__file__).resolve().parents[2])
    kept["PYTHONPATH"] = os.pathsep.join(filter(None, (ours, kept.get("PYTHONPATH"))))
    kept["PYTHONSAFEPATH"] = "1"
    kept["ATOLL_LOG_FORMAT"] = "text"
    kept["ATOLL_REGISTRATION"] = "open"
    kept["ATOLL_SMTP"] = "log"
    if data is not None and (path := dev_socket(data)) is not None:
        kept["ATOLL_DEV_SOCKET"] = str(path)
    return kept


def socket_link(data: Path) -> Path:
    """The path of a link to the socket of the `atoll dev` that runs the cluster (`tools.dev.server`)."""
    return data / "dev.sock"


def dev_socket(data: Path) -> Path | None:
    """The socket that `socket_link` leads to; None if there is none."""
    with suppress(OSError):
        path = socket_link(data).readlink()
        if path.is_socket():
            return path
    return None


@contextmanager
def room_for_one(layout: Layout) -> Iterator[Layout]:
    """Create the directory of one more peer, and yield the layout with it. The `with` block starts the peer. If the
    block succeeds, the layout is saved. If it raises, the directory is removed unless it contains files.

    Raises DevError at MAX_PEERS, if the ports are in use, or if the directory exists, as while another peer is being
    added.
    """
    grown = layout.grown()
    place = grown.places[-1]
    check_ports([place])
    try:
        place.directory.mkdir(mode=0o700)
    except FileExistsError:
        raise DevError(
            f"{place.directory} exists already: another `dev add` is running, or has left it behind; "
            "remove that directory if nothing runs in it"
        ) from None
    try:
        yield grown
        grown.save()
    except BaseException:
        with suppress(OSError):
            place.directory.rmdir()  # removes it only if it is empty
        raise


def take_lock(data: Path) -> int:
    """Lock `data`/dev.lock, creating both if necessary, and write this process's pid into it. Returns the descriptor;
    the lock is held until that is closed. Raises DevError if another process holds the lock."""
    data.mkdir(parents=True, exist_ok=True)
    handle = os.open(data / "dev.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        holder = os.read(handle, 20).decode("ascii", "replace").strip() or "unknown"
        os.close(handle)
        raise DevError(
            f"a dev cluster is running in {data} already (pid {holder}): stop it with Ctrl-C there, "
            "or choose another --data and --port"
        ) from None
    os.ftruncate(handle, 0)
    os.pwrite(handle, f"{os.getpid()}\n".encode(), 0)
    return handle


def give_up_lock(data: Path) -> None:
    """Remove the lock file, and its directory if that is empty, so that a refused start leaves nothing behind. The
    caller still has to close the descriptor."""
    (data / "dev.lock").unlink(missing_ok=True)
    with suppress(OSError):
        data.rmdir()


def is_running(data: Path) -> bool:
    """Whether an `atoll dev` runs the cluster in `data` now. False if it is a process of another user."""
    return owner_of(data / "dev.lock", data / "dev.lock") is not None


def check_ports(places: Sequence[Place]) -> None:
    """Raise DevError for the first port of these places that is in use or cannot be used."""
    for place in places:
        uses = (
            (place.port, "S3", socket.SOCK_STREAM),
            (place.api_port, "API", socket.SOCK_STREAM),
            (place.peer_port, "peers", socket.SOCK_STREAM),
            (place.peer_port, "gossip, UDP", socket.SOCK_DGRAM),
        )
        for port, use, kind in uses:
            if not 0 < port < 65536:
                raise DevError(f"port {port} ({use} of {place.name}) does not exist: choose a lower --port")
            if not is_free(port, kind):
                raise DevError(
                    f"port {port} ({use} of {place.name}) is in use on {HOST}: stop what listens there "
                    f"(`ss -lntup 'sport = :{port}'` names it), or choose other ports with --port "
                    "and another --data"
                )


def is_free(port: int, kind: socket.SocketKind) -> bool:
    """Whether a socket of this kind can use the port. Raises DevError if that needs privileges."""
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind == socket.SOCK_STREAM:
            # Like a peer, so that connections in TIME_WAIT are no obstacle.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except PermissionError:
            raise DevError(f"port {port} needs privileges: choose a --port above 1023") from None
        except OSError:
            return False
    return True


_reserved: dict[int, socket.socket] = {}  # by the first port of the block; held until this process ends


def free_port(peers: int) -> int:
    """The first port of a range in which all ports of a cluster of `peers` are free now. Raises DevError if there is
    none.

    The range stays reserved until this process ends: other processes that call this, such as tests that run at the same
    time, get other ranges. This process may get the same one again while its ports are free.
    """
    for port in range(17400, 60000, BLOCK_PORTS):
        blocks = range(port, port + PORTS_APART * peers, BLOCK_PORTS)
        for block in blocks:
            if block not in _reserved and (held := reserve(block)) is not None:
                _reserved[block] = held
                atexit.register(held.close)
        if all(block in _reserved for block in blocks):
            with suppress(DevError):
                check_ports(Layout(Path(), peers, port, 3).places)
                return port
    raise DevError("no free range of ports on this machine")


def reserve(block: int) -> socket.socket | None:
    """Reserve the block that begins at this port until the returned socket is closed. None if it is reserved already."""
    # An abstract name is valid exactly where the ports are: for all users of one network namespace.
    held = socket.socket(socket.AF_UNIX)
    try:
        held.bind(f"\0atoll-ports-{block}")
    except OSError:
        held.close()
        return None
    return held


def live_pid(place: Place) -> int | None:
    """The pid of the peer that runs in `place`; None if there is none, or if it is a process of another user. The
    process must hold the lock on the directory."""
    return owner_of(place.directory, place.directory / "peer.pid")


def signal_peer(place: Place, number: signal.Signals) -> int | None:
    """Send a signal to the peer that runs in `place`, and to no other process. Returns its pid, or None if there is none."""
    return signal_owner(place.directory, place.directory / "peer.pid", number)


def is_frozen(pid: int) -> bool:
    """Whether the process is stopped by a signal, such as SIGSTOP. False if it is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"
    except OSError:
        return False


def is_awake(place: Place) -> bool:
    """Whether a peer runs in `place` and is not frozen."""
    pid = live_pid(place)
    return pid is not None and not is_frozen(pid)


def first_awake(members: Sequence[Place]) -> Place:
    """The first member that runs and is not frozen; the first member if there is none."""
    return next(filter(is_awake, members), members[0])


def open_log(place: Place) -> BinaryIO:
    """Open a peer's log for appending. A log above LOG_KEEP_BYTES is first renamed, and replaces the one older log that is
    kept.

    Only the user may read it, because a founder's log contains the root secret.
    """
    if place.log.exists() and place.log.stat().st_size > LOG_KEEP_BYTES:
        place.log.replace(place.log.with_name(f"{place.log.name}.1"))
    log = os.open(place.log, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
    os.fchmod(log, 0o600)
    return os.fdopen(log, "ab")


def last_words(place: Place, lines: int = 3) -> list[str]:
    """Up to `lines` of the last lines in a peer's log that are not blank, for an error message. Only the last 8 KiB are
    read. [] if the log cannot be read."""
    try:
        with place.log.open("rb") as log:
            log.seek(max(place.log.stat().st_size - 8192, 0))
            text = log.read().decode("utf-8", "replace")
    except OSError:
        return []
    return [line for line in text.splitlines() if line.strip()][-lines:]
