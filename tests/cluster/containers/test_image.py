"""The image, built and run by podman: alone, by Docker Compose, and on the volumes of the released image."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests import ROOT
from tests.support.deploy.containers import DEADLINE_S, IMAGE, Engine, checkout, program, s3
from tests.support.released.earlier import COMMIT, RELEASE
from tests.support.waiting import wait_until

pytestmark = pytest.mark.outside

OLD = f"localhost/atoll:{RELEASE}"
SECRET = "secret-of-the-root"
GIVEN = {
    "ATOLL_ROOT_ACCESS_KEY": "root-key",
    "ATOLL_ROOT_SECRET_KEY": SECRET,
    "ATOLL_BUCKETS": "photos,notes",
}
ALONE = "--publish=7400:7400", "--publish=7401:7401", "--volume=data:/var/lib/atoll"
PEERS = ("peer-1", "peer-2", "peer-3")
BODY = bytes(range(256)) * 1000


@pytest.fixture(autouse=True)
def _nothing_is_left(engine: Engine) -> Iterator[None]:
    yield
    engine.clear()


@pytest.fixture(scope="module")
def released(engine: Engine) -> Path:
    """The released files, whose image is built as OLD."""
    source = checkout(COMMIT, engine.home / "released")
    engine.build(OLD, source)
    return source


def holds_the_object(client: Any) -> bool:
    return bool(client.get_object(Bucket="photos", Key="kept")["Body"].read() == BODY)


def authority_of(engine: Engine, name: str) -> Path:
    (path := engine.home / "ca.pem").write_text(engine.podman("exec", name, "cat", "/var/lib/atoll/ca.pem"))
    return path


@pytest.mark.parametrize("choice", [{"ATOLL_INSECURE": "true"}, {"ATOLL_TLS": "auto"}], ids=["http", "https"])
def test_one_container_is_a_store_that_outlives_it(engine: Engine, choice: dict[str, str]) -> None:
    """Goal: a healthy container has the given key and buckets. Its volume serves a restart, and a new container with another
    name and address that is given nothing. It ends with 0 as process 1, and logs no secret."""
    engine.run("first", GIVEN | choice, *ALONE, "--read-only", "--cap-drop=ALL", IMAGE)
    engine.wait_healthy("first")
    authority = authority_of(engine, "first") if "ATOLL_TLS" in choice else None
    url = f"{'https' if authority else 'http'}://127.0.0.1:7400"
    client = s3(url, "root-key", SECRET, authority)
    assert {bucket["Name"] for bucket in client.list_buckets()["Buckets"]} == {"photos", "notes"}
    client.put_object(Bucket="photos", Key="kept", Body=BODY)
    cluster_key, address = (
        engine.podman("exec", "first", "cat", "/var/lib/atoll/cluster.key"),
        engine.address("first"),
    )
    assert engine.stop("first") == 0
    engine.podman("start", "first")
    engine.wait_healthy("first")
    assert holds_the_object(s3(url, "root-key", SECRET, authority, attempts=10))
    log = engine.log("first")
    engine.podman("rm", "--force", "--time=0", "first")
    engine.run("second", {}, *ALONE, "--hostname=elsewhere", IMAGE)
    engine.wait_healthy("second")
    assert engine.address("second") != address
    assert holds_the_object(s3(url, "root-key", SECRET, authority, attempts=10))
    log += engine.log("second")
    assert "founded cluster" in log and SECRET not in log and cluster_key not in log


def test_neither_the_probes_nor_the_server_compile_a_module(engine: Engine) -> None:
    probes = ", ".join(f"tools.container.{name}" for name in ("healthy", "serving", "may_stop"))
    code = f"import {probes}, peer.runtime.assembly"
    done = engine.attempt("run", "--rm", "--network=none", "--entrypoint=python", IMAGE, "-v", "-c", code)
    loaded = [line for line in done.stderr.splitlines() if line.startswith("# code object from")]
    assert done.returncode == 0 and loaded, done.stderr[-2000:]
    assert not [line for line in loaded if ".pyc" not in line]


def test_a_container_that_listens_only_on_ipv6_is_healthy(engine: Engine) -> None:
    variables = {"ATOLL_HOST": "::", "ATOLL_ADVERTISE": "::1", "ATOLL_INSECURE": "true"}
    engine.run("six", GIVEN | variables, "--network=none", "--volume=data:/var/lib/atoll", IMAGE)
    engine.wait_healthy("six")


def test_a_new_store_needs_a_choice_about_tls_and_keeps_a_random_key_out_of_its_log(engine: Engine) -> None:
    refused = engine.attempt("run", "--rm", *ALONE, IMAGE)
    assert (
        refused.returncode == 2 and "ATOLL_TLS=auto" in refused.stderr and "ATOLL_INSECURE" in refused.stderr
    )
    assert engine.podman("run", "--rm", *ALONE, "--entrypoint=ls", IMAGE, "-A", "/var/lib/atoll") == ""
    engine.run("it", {"ATOLL_INSECURE": "true"}, *ALONE, IMAGE)
    engine.wait_healthy("it")
    root = json.loads(engine.podman("exec", "it", "cat", "/var/lib/atoll/root.json"))
    s3("http://127.0.0.1:7400", root["access_key"], root["secret_key"]).create_bucket(Bucket="photos")
    assert root["secret_key"] not in engine.log("it")


def test_a_container_whose_buckets_cannot_be_made_yet_is_not_healthy(engine: Engine) -> None:
    """Goal: without a majority, a container is healthy as before, unless it still has to make buckets."""
    engine.podman("network", "create", "pair")
    (key := engine.home / "key").write_text("5a" * 32)
    both = {"ATOLL_JOIN": "left,right", "ATOLL_INSECURE": "true", "ATOLL_CLUSTER_KEY_FILE": "/key"}

    def start(name: str, **more: str) -> None:
        mounts = f"--volume={name}:/var/lib/atoll", f"--volume={key}:/key:ro"
        engine.run(name, both | more, "--replace", "--network=pair", f"--hostname={name}", *mounts, IMAGE)

    start("left"), start("right")
    engine.wait_healthy("left", "right")
    assert engine.stop("right") == 0
    wait_until(lambda: engine.attempt("exec", "left", "atoll", "health", "--ready").returncode, "no majority")
    assert engine.is_healthy("left") and engine.stop("left") == 0
    start("left")
    engine.wait_healthy("left")
    assert engine.stop("left") == 0
    start("left", ATOLL_BUCKETS="photos")
    wait_until(
        lambda: engine.attempt("exec", "left", "atoll", "health", "--alive").returncode == 0, "it answers"
    )
    assert not engine.is_healthy("left")
    engine.podman("start", "right")
    engine.wait_healthy("left")


def test_the_default_command_founds_and_joins_as_released(engine: Engine, released: Path) -> None:
    """Goal: with ATOLL_FOUND and ATOLL_JOIN, old and new images make one cluster, and take over each other's volumes. A
    container that listened only on loopback still does."""
    engine.podman("network", "create", "mixed")

    def start(name: str, image: str, **more: str) -> None:
        told = {
            "ATOLL_HOST": "0.0.0.0",
            "ATOLL_ADVERTISE": name,
            "ATOLL_NAME": name,
            "ATOLL_INSECURE": "true",
        }
        mounts = f"--volume={name}:/var/lib/atoll", "--volume=one:/founder:ro"
        engine.run(name, told | more, "--replace", "--network=mixed", *mounts, image)
        engine.wait_healthy(name)

    def atoll(*words: str) -> subprocess.CompletedProcess[str]:
        return engine.attempt(
            "exec", "--env=ATOLL_CREDENTIALS_FILE=/founder/root.json", "one", "atoll", *words
        )

    joins = {"ATOLL_JOIN": "one:7402", "ATOLL_CLUSTER_KEY_FILE": "/founder/cluster.key"}
    start("one", OLD, ATOLL_FOUND="true")
    start("two", IMAGE, **joins)
    start("three", OLD, **joins)
    wait_until(lambda: atoll("health").returncode == 0, "three peers", 300)
    assert atoll("mb", "photos").returncode == atoll("put", "/etc/passwd", "photos/kept").returncode == 0
    for name, more in (("one", {"ATOLL_FOUND": "true"}), ("three", joins)):
        assert engine.stop(name) == 0
        start(name, IMAGE, **more)
        wait_until(lambda: atoll("health").returncode == 0, f"{name} is back", 300)
    assert "atoll:" in atoll("cat", "photos/kept").stdout
    assert sorted(atoll("node", "list", "-o", "name").stdout.split()) == ["one", "three", "two"]

    engine.run("private", {"ATOLL_FOUND": "true"}, "--volume=private:/var/lib/atoll", IMAGE)
    engine.wait_healthy("private")
    assert engine.stop("private") == 0
    engine.run("private", {"ATOLL_INSECURE": "true"}, "--replace", "--volume=private:/var/lib/atoll", IMAGE)
    engine.wait_healthy("private")
    table = engine.podman("exec", "private", "cat", "/proc/net/tcp").splitlines()
    assert {row[1][:8] for row in map(str.split, table) if row[3] == "0A"} == {"0100007F"}


# --- Compose


class Compose:
    """Docker Compose, which talks to podman. It builds nothing, and asks only for limits that any machine grants."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.socket = engine.home / "api.sock"

    def run(self, folder: Path, *words: str, image: str = IMAGE, **variables: str) -> str:
        names = yaml.safe_load((folder / "compose.yaml").read_text())["services"]
        here = {
            "services": {name: {"image": image, "ulimits": {"nofile": 4096, "nproc": 4096}} for name in names}
        }
        (more := self.engine.home / "here.yaml").write_text(json.dumps(here))
        files = "--env-file=/dev/null", f"--file={folder / 'compose.yaml'}", f"--file={more}"
        done = subprocess.run(
            [program("docker-compose"), *files, *words],
            env=self.engine.environment | variables | {"DOCKER_HOST": f"unix://{self.socket}"},
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE_S,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def up(self, folder: Path, *words: str, **more: str) -> None:
        self.run(folder, "up", "--detach", "--no-build", *words, **more)
        self.engine.wait_healthy(*(f"atoll-{name}-1" for name in PEERS))
        wait_until(lambda: self.atoll("peer-1", "health").returncode == 0, "the cluster is healthy", 300)

    def atoll(self, name: str, *words: str) -> subprocess.CompletedProcess[str]:
        return self.engine.attempt("exec", f"atoll-{name}-1", "atoll", *words)

    def client(self, port: int) -> Any:
        root = json.loads(self.engine.podman("exec", "atoll-peer-2-1", "cat", "/secrets/root.json"))
        authority = authority_of(self.engine, "atoll-peer-1-1")
        return s3(f"https://127.0.0.1:{port}", root["access_key"], root["secret_key"], authority)

    def identity(self) -> tuple[str, list[str]]:
        status = json.loads(self.atoll("peer-3", "status", "-o", "json").stdout)
        return status["cluster_id"], sorted(self.atoll("peer-3", "node", "list", "-o", "name").stdout.split())


@pytest.fixture(scope="module")
def compose(engine: Engine) -> Compose:
    made = Compose(engine)
    service = 'podman system service --time=0 "$0" >/dev/null 2>&1 &'  # it ends with the engine
    subprocess.run(
        [*engine.inside, "sh", "-c", service, f"unix://{made.socket}"], env=engine.environment, check=True
    )
    wait_until(made.socket.exists, "podman listens")
    return made


def test_compose_founds_one_cluster_and_survives_lost_volumes(engine: Engine, compose: Compose) -> None:
    """Goal: `up` needs nothing else, and takes the root key and buckets from the shell. The loss of `secrets`, or of the
    first volume, makes no second cluster, and the manual's remedy works."""
    compose.up(ROOT, **GIVEN)
    assert SECRET in engine.podman("exec", "atoll-peer-3-1", "cat", "/secrets/root.json")
    compose.client(7400).put_object(Bucket="photos", Key="kept", Body=BODY)
    first = compose.identity()
    assert first[1] == list(PEERS)
    cluster_key = engine.podman("exec", "atoll-peer-3-1", "cat", "/secrets/cluster.key")
    log = "".join(engine.log(f"atoll-{name}-1") for name in PEERS)
    assert SECRET not in log and cluster_key not in log
    for lost in ("secrets", "peer-1"):
        compose.run(ROOT, "down")
        engine.podman("volume", "rm", f"atoll_{lost}")
        compose.up(ROOT)
        assert compose.identity() == first and holds_the_object(compose.client(7400))


def test_the_released_compose_file_works_with_this_image_and_this_file_with_its_volumes(
    engine: Engine, compose: Compose, released: Path
) -> None:
    compose.up(released, image=OLD)
    compose.client(7400).create_bucket(Bucket="photos")
    compose.client(7410).put_object(Bucket="photos", Key="kept", Body=BODY)
    first = compose.identity()
    for folder in (released, ROOT):
        compose.up(folder, "--remove-orphans")
        assert compose.identity() == first and holds_the_object(compose.client(7420))
    assert engine.inspect("atoll-peer-1-1")["Config"]["Cmd"] == ["serve"]
    compose.run(ROOT, "down", "--volumes")
    compose.up(released)
    assert compose.identity()[0] != first[0]
