"""MinIO, Garage, SeaweedFS and Ceph, as processes on this machine that call nobody."""

import base64
import json
import os
import secrets
import shutil
import ssl
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from uuid import uuid4

import pytest

from tests.support.network.certificates import new_authority
from tests.support.network.internet import Internet
from tests.support.ports import free_base
from tests.support.s3.comparison import Account
from tests.support.s3.programs import found
from tests.support.waiting import wait_until

START_S = 120
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
GARAGE_FSYNC = "metadata_fsync = true\ndata_fsync = true\n"
MINIO_SETTINGS = {"MinIO (defaults)": {}, "MinIO (MINIO_FS_OSYNC=on)": {"MINIO_FS_OSYNC": "on"}}
"""The default and the durable environment, by the label of their figures."""
GARAGE_SETTINGS = {
    "Garage (defaults)": "",
    "Garage (fsync, 10 MiB blocks)": f'{GARAGE_FSYNC}block_size = "10MiB"\n',
}
"""The same for lines of garage.toml. Garage advises such blocks for large files on a fast network."""


def _program(name: str) -> str:
    return found(name) or pytest.skip(f"{name} is missing; make clients installs it")


def _run(home: Path, *command: str | Path, **environment: str) -> str:
    done = subprocess.run(
        command, env={"HOME": str(home), **environment}, capture_output=True, text=True, timeout=START_S
    )
    assert done.returncode == 0, f"{command}: {done.stdout}\n{done.stderr}"
    return done.stdout


@contextmanager
def _started(home: Path, *command: str | Path, **environment: str) -> Iterator[subprocess.Popen[bytes]]:
    with (home / "log").open("w") as log:
        server = subprocess.Popen(command, env={"HOME": str(home), **environment}, stdout=log, stderr=log)
    try:
        yield server
    finally:
        server.kill()
        server.wait()


def _wait(server: subprocess.Popen[bytes], home: Path, account: Account, *, signed: bool = True) -> None:
    def answers() -> bool:
        assert server.poll() is None, (home / "log").read_text()
        with suppress(OSError):
            return account.send("GET", "", signed=signed).status < 500
        return False

    wait_until(answers, f"the start of {server.args!r}", START_S)


@contextmanager
def _serving(home: Path, account: Account, *command: str | Path, **environment: str) -> Iterator[None]:
    with _started(home, *command, **environment) as server:
        _wait(server, home, account)
        yield


def _minio_server(root: Account, *drives: str | Path) -> tuple[list[str | Path], dict[str, str]]:
    """The command and the environment of a server at the URL of `root`."""
    return [_program("minio"), "server", "--quiet", "--address", root.url.partition("//")[2], *drives], {
        "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off",
        "MINIO_ROOT_USER": root.access, "MINIO_ROOT_PASSWORD": root.secret,
    }  # fmt: skip


@contextmanager
def minio(home: Path, *drives: Path, **more: str) -> Iterator[Account]:
    """Start MinIO with these drives, by default `home`/drive, and `more` in its environment; yield its root user."""
    with minio_process(home, *drives, **more) as (root, _):
        yield root


@contextmanager
def minio_process(home: Path, *drives: Path, **more: str) -> Iterator[tuple[Account, int]]:
    """As `minio`; also yield its pid."""
    root = Account(f"http://127.0.0.1:{free_base(1)}", "root", secrets.token_hex(16))
    command, environment = _minio_server(root, *(drives or [home / "drive"]))
    home.mkdir(parents=True, exist_ok=True)
    with _started(home, *command, **environment, **more) as server:
        _wait(server, home, root)
        yield root, server.pid


@contextmanager
def secure_minio(home: Path, *drives: Path, **more: str) -> Iterator[tuple[Account, int]]:
    """As `minio_process`, with TLS and a key for SSE-S3. The authority's certificate is `home`/ca.pem."""
    authority = new_authority()
    (certs := home / "certs").mkdir(parents=True)
    (home / "ca.pem").write_bytes(authority.pem)
    for name, content in zip(("public.crt", "private.key"), authority.issue("127.0.0.1"), strict=True):
        (certs / name).write_bytes(content)
    tls = ssl.create_default_context(cafile=home / "ca.pem")
    root = Account(f"https://127.0.0.1:{free_base(1)}", "root", secrets.token_hex(16), tls=tls)
    command, environment = _minio_server(root, "--certs-dir", certs, *drives)
    key = f"master:{base64.b64encode(secrets.token_bytes(32)).decode()}"
    with _started(
        home, *command, **environment, **more, MINIO_KMS_SECRET_KEY=key, MINIO_CI_CD="on"
    ) as server:
        _wait(server, home, root)
        yield root, server.pid


class _Nodes:
    """Servers that a test can stop, kill and freeze like the peers of a `ClusterWorld`."""

    servers: dict[int, subprocess.Popen[bytes]]

    def signal(self, node: int, number: int) -> None:
        self.servers[node].send_signal(number)

    def stop(self, node: int) -> None:
        self.servers[node].terminate()
        self.servers[node].wait(START_S)

    def kill(self, node: int) -> None:
        self.servers[node].kill()
        self.servers[node].wait(START_S)


class MinioNodes(_Nodes):
    """A server with one drive at each address, with one parity fragment. MinIO takes no loopback addresses for that.
    The servers have `more` in their environment, and end with `running`."""

    def __init__(self, running: ExitStack, home: Path, hosts: Sequence[str], **more: str) -> None:
        secret, port = secrets.token_hex(16), free_base(1)
        # With MINIO_CI_CD, drives may be mere directories.
        self._more = {"MINIO_STORAGE_CLASS_STANDARD": "EC:1", "MINIO_CI_CD": "on", **more}
        self._running, self._homes = running, [home / host for host in hosts]
        self.accounts = [
            Account(f"http://{host}:{port + at}", "root", secret) for at, host in enumerate(hosts)
        ]
        self.servers = {}
        for node, its in enumerate(self._homes):
            (its / "drive").mkdir(parents=True)
            self.start(node)
        self.wait_healthy()

    def start(self, node: int) -> None:
        drives = [f"{root.url}{its}/drive" for root, its in zip(self.accounts, self._homes, strict=True)]
        command, environment = _minio_server(self.accounts[node], *drives)
        self.servers[node] = self._running.enter_context(
            _started(self._homes[node], *command, **environment, **self._more)
        )

    def wait_healthy(self) -> None:
        """Wait until each server answers, and says that it may be stopped for maintenance."""
        for node, server in self.servers.items():
            _wait(server, self._homes[node], self.accounts[node])
        question = "GET", "minio/health/cluster", {"maintenance": "true"}
        wait_until(
            lambda: all(root.send(*question, signed=False).status == 200 for root in self.accounts),
            "each server of MinIO may stop",
        )


@contextmanager
def minio_cluster(home: Path, hosts: Sequence[str], **more: str) -> Iterator[tuple[list[Account], list[int]]]:
    """Start `MinioNodes`; yield the root user of each, and their pids."""
    with ExitStack() as running:
        nodes = MinioNodes(running, home, hosts, **more)
        yield nodes.accounts, [server.pid for server in nodes.servers.values()]


@contextmanager
def minio_in_homes(directory: Path, net: Internet, disks: int) -> Iterator[Account]:
    """Start a server with so many drives in each home; yield the root user at the first."""
    secret, homes = secrets.token_hex(16), [directory / str(number) for number in net.homes]
    drives = [
        f"http://{net.address(number)}:9000{homes[number]}/{disk}"
        for number in net.homes
        for disk in range(disks)
    ]
    command, environment = _minio_server(Account("http://:9000", "root", secret), *drives)
    with ExitStack() as running:
        servers = []
        for number, home in enumerate(homes):
            home.mkdir(parents=True)
            within = (*net.within(number), *command)
            servers.append(running.enter_context(_started(home, *within, **environment, MINIO_CI_CD="on")))
        roots = [Account(f"http://{net.lan_address(number)}:9000", "root", secret) for number in net.homes]
        for one in zip(servers, homes, roots, strict=True):
            _wait(*one)
        yield roots[0]


def minio_admin(root: Account, home: Path, *command: str) -> None:
    """Run `mc admin`, for which the server is called `old`."""
    alias = root.url.replace("//", f"//{root.access}:{root.secret}@")
    mc = (_program("mc"), "--config-dir", home / "mc")
    _run(home, *mc, "admin", *command, MC_HOST_old=alias, MC_UPDATE="off", PATH="/usr/bin:/bin")


def minio_lines(root: Account, home: Path, alias: str, lines: str) -> None:
    """Run lines of a shell in `home`, where `mc` knows the server by this alias."""
    host = {f"MC_HOST_{alias}": root.url.replace("//", f"//{root.access}:{root.secret}@")}
    path = f"{Path(_program('mc')).parent}:/usr/bin:/bin"
    _run(home, "/bin/bash", "-ec", f"cd; {lines}", MC_UPDATE="off", PATH=path, **host)


def minio_user(root: Account, home: Path, name: str, *actions: str) -> Account:
    """Make a user of MinIO who may do only these actions."""
    user = Account(root.url, name, secrets.token_hex(16))
    statement = {"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::*"]}
    (home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    for command in (
        ("user", "add", "old", name, user.secret),
        ("policy", "create", "old", name, str(home / "policy.json")),
        ("policy", "attach", "old", name, "--user", name),
    ):
        minio_admin(root, home, *command)
    return user


@contextmanager
def garage(home: Path, database: str = "lmdb") -> Iterator[Account]:
    """Start Garage with its usual region and, by default, database; yield a key that may create buckets."""
    port = free_base(1)
    key = Account(f"http://127.0.0.1:{port}", f"GK{secrets.token_hex(12)}", secrets.token_hex(32), "garage")
    (home / "garage.toml").write_text(
        f'metadata_dir = "{home}/meta"\ndata_dir = "{home}/data"\ndb_engine = "{database}"\nreplication_factor = 1\n'
        f'rpc_bind_addr = "127.0.0.1:{port + 1}"\nrpc_public_addr = "127.0.0.1:{port + 1}"\n'
        f'rpc_secret = "{secrets.token_hex(32)}"\n[s3_api]\ns3_region = "garage"\napi_bind_addr = "127.0.0.1:{port}"\n'
    )
    program = (_program("garage"), "-c", home / "garage.toml")
    with _serving(home, key, *program, "server"):
        node = _run(home, *program, "node", "id", "-q").partition("@")[0]
        _run(home, *program, "layout", "assign", "-z", "here", "-c", "1G", node)
        _run(home, *program, "layout", "apply", "--version", "1")
        _run(home, *program, "key", "import", "--yes", "-n", "old", key.access, key.secret)
        _run(home, *program, "key", "allow", "--create-bucket", "old")
        yield key


@contextmanager
def garage_in_homes(directory: Path, net: Internet, settings: str = GARAGE_FSYNC) -> Iterator[Account]:
    """Start a node in each home, with a copy on each; yield a key at the first."""
    secret, nodes = secrets.token_hex(32), []
    key = Account(
        f"http://{net.lan_address(0)}:3900", f"GK{secrets.token_hex(12)}", secrets.token_hex(32), "garage"
    )
    with ExitStack() as running:
        for number in reversed(net.homes):
            (home := directory / str(number)).mkdir(parents=True)
            (home / "garage.toml").write_text(
                f'metadata_dir = "{home}/meta"\ndata_dir = "{home}/data"\nreplication_factor = {len(net.homes)}\n'
                f'{settings}rpc_secret = "{secret}"\nrpc_bind_addr = "0.0.0.0:3901"\n'
                f'rpc_public_addr = "{net.address(number)}:3901"\n'
                '[s3_api]\ns3_region = "garage"\napi_bind_addr = "0.0.0.0:3900"\n'
            )
            program = (*net.within(number), _program("garage"), "-c", home / "garage.toml")
            its_key = replace(key, url=f"http://{net.lan_address(number)}:3900")
            running.enter_context(_serving(home, its_key, *program, "server"))
            nodes.append(_run(home, *program, "node", "id", "-q").strip())
        for zone, node in enumerate(nodes):
            if node != nodes[-1]:
                _run(home, *program, "node", "connect", node)
            _run(
                home, *program, "layout", "assign", "-z", f"home-{zone}", "-c", "10G", node.partition("@")[0]
            )
        _run(home, *program, "layout", "apply", "--version", "1")
        _run(home, *program, "key", "import", "--yes", "-n", "home", key.access, key.secret)
        _run(home, *program, "key", "allow", "--create-bucket", "home")
        yield key


@contextmanager
def garage_on_drives(home: Path, port: int, *drives: Path) -> Iterator[Account]:
    """Start a node on each drive, with three copies, and stop them cleanly. The first call is for filling them quickly;
    later ones find the data, and use fsync."""
    is_new, nodes = not home.exists(), []
    fsync = "" if is_new else GARAGE_FSYNC
    with ExitStack() as running:
        for number, drive in enumerate(drives):
            (its := home / str(number)).mkdir(parents=True, exist_ok=True)
            api, rpc = (f"127.0.0.1:{port + 2 * number + step}" for step in range(2))
            (its / "garage.toml").write_text(
                f'metadata_dir = "{drive}/meta"\ndata_dir = "{drive}/data"\nreplication_factor = 3\n'
                f'{fsync}rpc_secret = "{"5" * 64}"\nrpc_bind_addr = "{rpc}"\n'
                f'rpc_public_addr = "{rpc}"\n[s3_api]\ns3_region = "garage"\napi_bind_addr = "{api}"\n'
            )
            program = (_program("garage"), "-c", its / "garage.toml")
            server = running.enter_context(_started(its, *program, "server", RUST_LOG="warn"))
            running.callback(server.wait, START_S)
            running.callback(server.terminate)
            key = Account(f"http://{api}", "GK" + "1" * 24, "2" * 64, "garage")
            _wait(server, its, key, signed=False)  # checking a signature needs the other nodes
            for earlier in nodes:
                _run(its, *program, "node", "connect", earlier)
            nodes.append(_run(its, *program, "node", "id", "-q").strip())
        if is_new:
            for node in nodes:
                _run(home, *program, "layout", "assign", "-z", "here", "-c", "8G", node.partition("@")[0])
            _run(home, *program, "layout", "apply", "--version", "1")
            _run(home, *program, "key", "import", "--yes", "-n", "nas", key.access, key.secret)
            _run(home, *program, "key", "allow", "--create-bucket", "nas")
        yield key


class GarageNodes(_Nodes):
    """Nodes with three copies, each in its own zone: one on each of up to four `drives`, or else three in `home`, which a
    fourth can join. They end with `running`."""

    def __init__(
        self, running: ExitStack, home: Path, settings: str = GARAGE_FSYNC, drives: Sequence[Path] = ()
    ) -> None:
        self._running, self._home, self._settings, self._drives = running, home, settings, drives
        self._port, self._secret = free_base(2), secrets.token_hex(32)
        key = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
        self.accounts = [Account(f"http://127.0.0.1:{self._port + 2 * node}", *key) for node in range(4)]
        self.servers = {}
        self._addresses: dict[int, str] = {}  # ID@HOST:PORT
        self._layouts = 0
        for node in range(len(drives) or 3):
            self._add(node)
        self._apply_layout()
        self._garage(0, "key", "import", "--yes", "-n", "bench", *key)
        self._garage(0, "key", "allow", "--create-bucket", "bench")

    def start(self, node: int) -> None:
        (home := self._home / str(node)).mkdir(parents=True, exist_ok=True)
        api, rpc = (f"127.0.0.1:{self._port + 2 * node + step}" for step in range(2))
        drive = self._drives[node] if self._drives else home
        (home / "garage.toml").write_text(
            f'metadata_dir = "{drive}/meta"\ndata_dir = "{drive}/data"\nreplication_factor = 3\n'
            f'{self._settings}rpc_secret = "{self._secret}"\nrpc_bind_addr = "{rpc}"\n'
            f'rpc_public_addr = "{rpc}"\nbootstrap_peers = {json.dumps(list(self._addresses.values()))}\n'
            f'[s3_api]\ns3_region = "{self.accounts[node].region}"\napi_bind_addr = "{api}"\n'
        )
        command = _program("garage"), "-c", home / "garage.toml", "server"
        self.servers[node] = self._running.enter_context(_started(home, *command, RUST_LOG="warn"))
        _wait(self.servers[node], home, self.accounts[node], signed=False)

    def wait_healthy(self) -> None:
        def sees_all(node: int) -> bool:
            healthy = self._garage(node, "status").partition("FAILED NODES")[0]
            return all(self._id(other) in healthy for other in self.servers)

        wait_until(lambda: all(map(sees_all, self.servers)), "all nodes of Garage see each other")

    def join(self) -> None:
        self._add(3)
        self._apply_layout()

    def leave(self) -> None:
        """Remove the fourth node from the layout. It keeps running, because it hands over its blocks only later."""
        self._garage(0, "layout", "remove", self._id(3))
        self._apply_layout()

    def _add(self, node: int) -> None:
        self.start(node)
        self._addresses[node] = self._garage(node, "node", "id", "-q").strip()
        self.wait_healthy()
        self._garage(0, "layout", "assign", "-z", f"zone-{node}", "-c", "10G", self._id(node))

    def _apply_layout(self) -> None:
        self._layouts += 1
        self._garage(0, "layout", "apply", "--version", str(self._layouts))
        wait_until(lambda: "stable state" in self._garage(0, "layout", "history"), "Garage has one layout")

    def _id(self, node: int) -> str:
        return self._addresses[node][:16]

    def _garage(self, node: int, *words: str) -> str:
        home = self._home / str(node)
        return _run(home, _program("garage"), "-c", home / "garage.toml", *words)


@contextmanager
def seaweedfs(home: Path) -> Iterator[Account]:
    """Start master, volume server, filer and S3 gateway of SeaweedFS as one process; yield a key that may do all."""
    with seaweedfs_cluster(home, 1) as ((key,), _):
        yield key


@contextmanager
def seaweedfs_cluster(
    home: Path, copies: int, volume_mb: int = 64
) -> Iterator[tuple[list[Account], list[int]]]:
    """As `seaweedfs`, with a further volume server and S3 gateway for each further copy. All use the one master and filer.
    Yield the key at each gateway, and the pids of all servers."""
    port = free_base(2)
    key = Account(f"http://127.0.0.1:{port}", "root", secrets.token_hex(16))
    pair = {"accessKey": key.access, "secretKey": key.secret}
    identity = {"name": "root", "credentials": [pair], "actions": ["Admin"]}
    (home / "data").mkdir(parents=True)
    (home / "s3.json").write_text(json.dumps({"identities": [identity]}))
    ports = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    with TemporaryDirectory() as sockets, ExitStack() as running:  # the paths of sockets must be short
        first = running.enter_context(_started(
            home, _program("weed"), f"-logdir={home}", "server", f"-dir={home}/data", "-ip=127.0.0.1",
            "-master.telemetry=false", "-master.peers=none", f"-master.volumeSizeLimitMB={volume_mb}", "-volume.max=1000",
            f"-master.defaultReplication=00{copies - 1}", "-s3", f"-s3.config={home}/s3.json", "-s3.port.iceberg=0",
            *(f"-{name}={port + at}" for at, name in enumerate(ports)),
            *(f"-{part}.localSocket={sockets}/{part}" for part in ("s3", "filer")),
        ))  # fmt: skip
        _wait(first, home, key)
        keys, pids = [key], [first.pid]
        for number in range(1, copies):
            (its := home / f"volume{number}").mkdir()
            own = port + len(ports) + 4 * (number - 1)
            pids.append(running.enter_context(_started(
                its, _program("weed"), f"-logdir={its}", "volume", f"-dir={its}", "-ip=127.0.0.1", "-max=1000",
                f"-port={own}", f"-port.grpc={own + 1}", f"-master=127.0.0.1:{port + 2}.{port + 3}",
            )).pid)  # fmt: skip
            (its := home / f"gateway{number}").mkdir()
            gateway = running.enter_context(_started(
                its, _program("weed"), f"-logdir={its}", "s3", f"-config={home}/s3.json", "-ip.bind=127.0.0.1",
                f"-port={own + 2}", f"-port.grpc={own + 3}", "-port.iceberg=0", f"-localSocket={sockets}/s3-{number}",
                f"-filer=127.0.0.1:{port + 6}.{port + 7}",
            ))  # fmt: skip
            keys.append(replace(key, url=f"http://127.0.0.1:{own + 2}"))
            pids.append(gateway.pid)
            _wait(gateway, its, keys[-1])
        master = Account(f"http://127.0.0.1:{port + 2}", "", "")
        wait_until(
            lambda: master.send("GET", "dir/status", signed=False).body.count(b'"Url"') == copies,
            "all volume servers have joined", START_S,
        )  # fmt: skip
        yield keys, pids


CEPH_SETTINGS = """\
[global]
fsid = {fsid}
mon host = v2:127.0.0.1:{monitor}
public addr = 127.0.0.1
cluster addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
ms bind msgr1 = false
run dir = {home}
crash dir = {home}
admin socket =
keyring = /dev/null
log file =
log to stderr = false
mon cluster log to file = false
mon data = {home}/mon
mon data avail crit = 0
osd data = {home}/osd
osd objectstore = memstore
osd crush chooseleaf type = 0
osd pool default size = 1
osd pool default pg num = 1
osd pool default pg autoscale mode = off
rgw data = {home}
rgw frontends = beast endpoint=127.0.0.1:{gateway}
rgw thread pool size = 16
rgw max listing results = {page}
"""


@contextmanager
def ceph(home: Path, page: int = 1000) -> Iterator[Account]:
    """Start a monitor, an OSD in memory and a gateway whose listings have at most `page` entries; yield a user's key.
    There is no manager, which is the daemon that could send telemetry."""
    if not shutil.which("radosgw"):
        pytest.skip("Ceph is missing; make ceph installs it")
    port, fsid = free_base(1), uuid4()
    key = Account(f"http://127.0.0.1:{port}", "root", secrets.token_hex(16))
    for part in ("mon", "osd"):
        (home / part).mkdir(parents=True)
    settings = CEPH_SETTINGS.format(fsid=fsid, home=home, gateway=port, monitor=port + 1, page=page)
    (home / "ceph.conf").write_text(settings)
    environment = {"CEPH_CONF": str(home / "ceph.conf"), "PATH": os.defpath}
    run = partial(_run, home, **environment)
    monitor = f"[v2:127.0.0.1:{port + 1}]"
    run("monmaptool", "--create", "--fsid", str(fsid), "--addv", "a", monitor, home / "monmap")
    run("ceph-mon", "--mkfs", "-i", "a", "--monmap", home / "monmap")
    with _started(home / "mon", "ceph-mon", "-f", "-i", "a", **environment):
        run("ceph", "osd", "create")
        run("ceph-osd", "--mkfs", "-i", "0")
        with _started(home / "osd", "ceph-osd", "-f", "-i", "0", **environment):
            pair = f"--access-key={key.access}", f"--secret-key={key.secret}"
            run("radosgw-admin", "user", "create", "--uid=root", "--display-name=root", *pair)
            with _serving(home, key, "radosgw", "-f", **environment):
                yield key
