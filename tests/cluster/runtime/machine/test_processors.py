"""Goal: Atoll works on the processors of a NAS, and its disks and backups can move to another processor."""

import random
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import argon2
import boto3
import pytest
from botocore.config import Config
from pyrage import x25519

from peer.base.erasure import PLAIN
from peer.gateway.console.previews import confinement
from peer.gateway.s3.checksums import ALGORITHMS, encoded
from tests import ROOT
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.world import FEW
from tests.support.console.media import heic
from tests.support.console.photos import opened, photo, saved
from tests.support.guest.processors import ARM64_ROOT, MISSING, PROCESSORS, Processor, programs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.outside
noise = random.Random(1).randbytes
OBJECTS = {
    "inline": noise(900),
    "copied": noise(100_001),
    "coded": noise(400_001),
    "text": noise(200_000).hex().encode(),
}
DECODED = 'atoll_chunk_events_total.*"decoded"'
CALL = """
import ctypes, mmap, sys
code = mmap.mmap(-1, 4096, prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
code.write(bytes.fromhex(sys.argv[1]))
ctypes.CFUNCTYPE(None)(ctypes.addressof(ctypes.c_char.from_buffer(code)))()
"""
LIBRARIES = """
import argon2, pathlib, sys
from peer.gateway.console.previews import heif, pictures
argon2.PasswordHasher().verify(sys.argv[1], "password")
for path in pathlib.Path(sys.argv[2]).glob("a.*"):
    make = heif.make if path.suffix == ".heic" else pictures.make
    path.write_bytes(make(path.read_bytes(), "small"))
"""
AS_CHILD = "import os, sys; os.execv(sys.executable, [sys.executable, '-c', *sys.argv[1:]])"


@pytest.fixture(scope="module", params=PROCESSORS)
def processor(request: pytest.FixtureRequest) -> Processor:
    return PROCESSORS[request.param]


def test_an_instruction_that_the_processor_lacks_kills_even_a_child(
    processor: Processor, tmp_path: Path
) -> None:
    """Goal: a library that needs a later processor would fail the tests below."""
    python = processor.install(tmp_path)
    for code, status in ((processor.returns, 0), (processor.lacks + processor.returns, -signal.SIGILL)):
        ran = subprocess.run([python, "-c", AS_CHILD, CALL, code.hex()], capture_output=True, timeout=300)
        assert ran.returncode == status, ran.stderr


def test_the_libraries_for_passwords_and_pictures_work(processor: Processor, tmp_path: Path) -> None:
    python = processor.install(tmp_path / "venv")
    files = {f"a.{kind}": saved(opened(photo(64, 48)), kind) for kind in ("jpeg", "png", "webp", "avif")}
    files["a.heic"] = heic()
    for name, body in files.items():
        (tmp_path / name).write_bytes(body)
    hashed = argon2.PasswordHasher(memory_cost=1024).hash("password")
    subprocess.run([python, "-c", LIBRARIES, hashed, tmp_path], cwd=ROOT, check=True, timeout=600)
    for name, body in files.items():
        preview = (tmp_path / name).read_bytes()
        assert preview != body and opened(preview).format in ("JPEG", "WEBP")


@pytest.fixture(scope="module")
def world(processor: Processor, tmp_path_factory: pytest.TempPathFactory) -> Iterator[MachineWorld]:
    """Three machines with a code and a master key. Only the first is emulated, and it gets all requests."""
    folder = tmp_path_factory.mktemp("nas")
    python = processor.install(folder / "venv")
    options = [*FEW, "--code", "2+1", "--chunk-size", "512KiB"]
    master = {"ATOLL_ENCRYPTION_KEY": noise(32).hex()}
    with MachineWorld(folder, machines=3, options=options, environment=master, start=False) as world:
        nas = world.machines[0]
        nas.python = str(python)
        for machine in world.machines:
            machine.start()
        world.wait_healthy()
        assert programs(nas.process.pid) == [processor.qemu] * 2, "supervisor and peer"
        yield world
        assert re.findall(".*(?:Traceback|qemu:|ended with signal).*", nas.log) == []


def atoll(world: MachineWorld, *words: str | Path, python: str = sys.executable) -> None:
    ran = world.atoll(*map(str, words), python=python)
    assert ran.returncode == 0, (words, ran.stdout, ran.stderr)


def total(machine: Machine, metric: str) -> float:
    """The sum of the samples whose name and labels match this pattern."""
    page = machine.call("GET", "/metrics").body.decode()
    return sum(map(float, re.findall(rf"(?m)^{metric}.* (\S+)$", page)))


def has_loaded(machine: Machine, library: str) -> bool:
    return library in Path(f"/proc/{machine.peer_pid(0)}/maps").read_text()


def store(world: MachineWorld, bucket: str, objects: dict[str, bytes]) -> None:
    with world.client(0, pin=True) as client:
        client.create_bucket(bucket, shards=1)
        atoll(world, "bucket", "set", bucket, "--encrypt", "--compress")
        for key, body in objects.items():
            client.put(bucket, key, body)


def assert_holds(world: MachineWorld, bucket: str, objects: dict[str, bytes], machine: int = 0) -> None:
    with world.client(machine, pin=True) as client:
        assert [key for key, body in objects.items() if client.get(bucket, key).read() != body] == []


def test_objects_are_encrypted_and_compressed(world: MachineWorld) -> None:
    store(world, "sealed", OBJECTS)
    for machine in (0, 1):
        assert_holds(world, "sealed", OBJECTS, machine)
    with world.client(1) as client:
        wait_until(
            lambda: any(use.name == "sealed" and use.saved_bytes for use in client.usage()), "compressed"
        )
    with min((world.machines[0].disks[0] / "segments").iterdir()).open("rb") as segment:
        stored = segment.read(16 << 20).rstrip(b"\0")
    assert len(stored) > len(OBJECTS["copied"]) and OBJECTS["copied"][:64] not in stored


def test_every_checksum_of_s3_agrees_with_this_processors(world: MachineWorld) -> None:
    store(world, "sums", {})
    session = boto3.Session(ACCESS, SECRET, region_name="us-east-1")
    once = Config(retries={"total_max_attempts": 1})
    body = OBJECTS["copied"]
    with closing(session.client("s3", endpoint_url=world.machines[0].s3_url, config=once)) as s3:
        for name, algorithm in ALGORITHMS.items():
            (hasher := algorithm.new()).update(body)
            request = {"Bucket": "sums", "Key": name, algorithm.element: encoded(hasher)}
            assert s3.put_object(Body=body, **request)[algorithm.element] == request[algorithm.element]
            with pytest.raises(s3.exceptions.ClientError, match="BadDigest"):
                s3.put_object(Body=body[::-1], **request)


def test_a_peer_makes_a_preview(world: MachineWorld, processor: Processor) -> None:
    if processor.qemu == "qemu-x86_64":
        pytest.skip(
            "qemu-x86_64 7.2 misaligns the stack of signal handlers, so libuv crashes at SIGCHLD, with AVX too"
        )
    nas = world.machines[0]
    store(world, "photos", {"a.jpg": photo(64, 48)})
    answer = nas.call("GET", "/v1/buckets/photos/objects/a.jpg?preview=small", timeout_s=300)
    assert answer.status == 200 and opened(answer.body).size == (64, 48)
    assert programs(nas.peer_pid(0)) == [processor.qemu] * 2, "the peer and its child"


def test_an_encrypted_backup_is_restored_there_and_here(world: MachineWorld, tmp_path: Path) -> None:
    nas, usb, key = world.machines[0], tmp_path / "usb", tmp_path / "backup.key"
    usb.mkdir()
    key.write_text(str(identity := x25519.Identity.generate()))
    store(world, "kept", OBJECTS)
    atoll(
        world, "backup", "add", "usb", "kept", "--to", f"m1:{usb}", "--encrypt-to", str(identity.to_public())
    )
    atoll(world, "backup", "status", "--wait")
    assert total(nas, "atoll_backup_sent_bytes_total") > sum(map(len, OBJECTS.values()))
    assert has_loaded(nas, "pyrage")
    atoll(world, "backup", "remove", "usb", "--yes")
    for bucket, python in (("there", nas.python), ("here", sys.executable)):
        atoll(
            world,
            "backup",
            "restore",
            "kept",
            "--from",
            usb,
            "--identity",
            key,
            "--into",
            bucket,
            python=python,
        )
        assert_holds(world, bucket, OBJECTS, machine=1)


def test_parity_is_decoded_there_and_after_the_disk_has_moved_here(
    world: MachineWorld, processor: Processor
) -> None:
    """Goal: with a machine dead, every get needs the disk of the NAS. This ends the emulation, so it comes last."""
    nas, _, third = world.machines
    objects = OBJECTS | {"large": noise((8 << 20) - 1)}  # of 16 chunks, some have data on the third machine
    store(world, "coded", objects)
    assert total(nas, 'atoll_chunk_events_total.*"coded_puts"')
    world.wait_healthy()
    third.kill()
    before = total(nas, DECODED)
    assert_holds(world, "coded", objects)
    assert total(nas, DECODED) > before and has_loaded(nas, "libisal") and PLAIN not in nas.log

    assert nas.stop() == 0
    nas.python = sys.executable
    nas.start().wait_ready()
    assert_holds(world, "coded", objects)
    assert total(nas, DECODED) and processor.qemu not in programs(nas.process.pid)


@pytest.mark.parametrize(
    ("machine", "root"), [("aarch64", ARM64_ROOT), ("x86_64", Path("/"))], ids=["arm64", "x86-64"]
)
def test_the_numbers_of_system_calls_are_those_of_the_kernels_headers(machine: str, root: Path) -> None:
    """Goal: the seccomp filter of previews allows the calls that it names. qemu-user refuses every filter."""
    headers = root / "usr" / "include"
    if not (own := headers / f"{machine}-linux-gnu").exists():
        pytest.skip(MISSING)
    column, architecture = confinement._PROCESSORS[machine]
    numbers = {f"__NR_{name}": row[column] for name, row in confinement._CALLS.items()}
    numbers[f"AUDIT_ARCH_{machine.upper()}"] = architecture
    source = "#include <asm/unistd.h>\n#include <linux/audit.h>\n"
    source += "".join(f'_Static_assert({name} == {number}, "{name}");\n' for name, number in numbers.items())
    command = ["cc", "-fsyntax-only", "-nostdinc", f"-I{own}", f"-I{headers}", "-xc", "-"]
    ran = subprocess.run(command, input=source, capture_output=True, text=True, timeout=300)
    assert ran.returncode == 0, ran.stderr
