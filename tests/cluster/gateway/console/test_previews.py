"""The queue, the cache and the child processes that make previews."""

import asyncio
import contextlib
import io
import os
import signal
import subprocess
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import uvloop
from PIL import Image

from atoll.errors import Invalid, Unavailable
from peer.base.buffers import Lease
from peer.base.machine import Board
from peer.base.memory import MB, Budget
from peer.gateway.console.previews import service
from peer.gateway.console.previews.kinds import KINDS
from peer.gateway.console.previews.service import Preview, Previews, Source
from tests.support.console.photos import photo
from tests.support.waiting import until

PHOTO = photo(40, 30)


class Asker:
    """Asks for previews of one photo under many ids. `read`: the ids whose bytes were read, in order."""

    def __init__(self) -> None:
        self.previews = Previews()
        self.read: list[str] = []
        self.flows = asyncio.Event()
        self.flows.set()

    def get(
        self, name: str, *, tenant: str = "", wanted: bool = True, guest: bool = False
    ) -> asyncio.Task[Preview]:
        async def read() -> AsyncGenerator[Lease]:
            self.read.append(name)
            await self.flows.wait()
            with Lease(memoryview(PHOTO)) as lease:
                yield lease

        source = Source(name, tenant, len(PHOTO), False, read, lambda: wanted, for_guest=guest)
        return asyncio.create_task(self.previews.get(source, KINDS[0], "small"))


@contextlib.asynccontextmanager
async def asking() -> AsyncIterator[Asker]:
    asker = Asker()
    try:
        yield asker
    finally:
        await asker.previews.close()


def children(parent: int = 0) -> list[int]:
    """The processes for previews that `parent` has started, by default this process."""
    tasks = Path(f"/proc/{parent or os.getpid()}/task").iterdir()
    found = []
    for pid in [pid for task in tasks for pid in (task / "children").read_text().split()]:
        with contextlib.suppress(OSError):
            found += [int(pid)] if b"previews.child" in Path(f"/proc/{pid}/cmdline").read_bytes() else []
    return found


def test_a_thumbnail_is_made() -> None:
    """Goal: `make test-rest` runs this with the newest dependencies too, which may need more than a worker is allowed."""

    async def scenario() -> None:
        async with asking() as asker:
            assert (await asker.get("a")).content_type == "image/jpeg"

    uvloop.run(scenario())


def test_tenants_take_turns_and_queue_and_cache_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "CHILDREN", 1)
    monkeypatch.setattr(service, "WAITING_OF_TENANT", 4)
    monkeypatch.setattr(service, "WAITING", 5)

    async def scenario() -> None:
        async with asking() as asker:
            made = await asker.get("first")
            monkeypatch.setattr(
                service, "CACHE_BYTES", 2 * (len(made.content) + len(made.facts) + 1 + service.ENTRY_BYTES)
            )
            asked = [asker.get(f"a{number}", tenant="a", wanted=number != 2) for number in range(5)]
            asked += [asker.get("b", tenant="b"), asker.get("c", tenant="c")]
            ended = [type(one) for one in await asyncio.gather(*asked, return_exceptions=True)]
            assert ended == [
                Preview,
                Preview,
                ConnectionResetError,
                Preview,
                Unavailable,
                Preview,
                Unavailable,
            ]
            for name in ("a1", "a3", "b"):
                await asker.get(name)
            assert asker.read == ["first", "a0", "b", "a1", "a3", "b"]

    uvloop.run(scenario())


def test_guests_leave_room_and_turns_to_users(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "CHILDREN", 1)
    monkeypatch.setattr(service, "WAITING_OF_TENANT", 2)
    monkeypatch.setattr(service, "WAITING", 8)

    async def scenario() -> None:
        async with asking() as asker:
            guests = [asker.get(str(at), tenant=tenant, guest=True) for at, tenant in enumerate("aabbccdd")]
            await asker.get("user", tenant="a")
            await asyncio.gather(*guests, return_exceptions=True)
            assert asker.read == ["0", "user", "2", "1", "3"]

    uvloop.run(scenario())


def test_a_child_has_nothing_of_the_peer_and_ends_when_idle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ATOLL_ROOT_SECRET_KEY", "secret")

    async def scenario() -> None:
        async with asking() as asker:
            assert not children()
            await asker.get("a")
            (child,) = children()
            assert b"ATOLL" not in Path(f"/proc/{child}/environ").read_bytes()
            await until(lambda: sorted(os.listdir(f"/proc/{child}/fd")) == ["0", "1", "2"])
            monkeypatch.setattr(service, "CHILD_IDLE_S", 0)
            monkeypatch.setattr(service, "CACHE_IDLE_S", 0)
            await asker.get("a")
            await until(lambda: not children())
            await asker.get("a")
            assert asker.read == ["a", "a"]

    uvloop.run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["worker", "child", "silence"])
def test_previews_go_on_after_a_fault(
    run: Callable[..., Any], monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    async def scenario() -> None:
        async with asking() as asker:
            await asker.get("a")
            (child,) = children()
            asker.flows.clear()
            with monkeypatch.context() as patched:
                patched.setattr(service, "WORK_S", 0.1 if fault == "silence" else 60)
                failing = asker.get("b")
                if fault != "silence":
                    await until(lambda: children(child))
                    os.kill(children(child)[0] if fault == "worker" else child, signal.SIGKILL)
                    await until(lambda: child not in children())
                    asker.flows.set()
                with pytest.raises((Unavailable, Invalid)):
                    await failing
            asker.flows.set()
            assert (await asker.get("c")).content_type == "image/jpeg"

    run(scenario())


@pytest.mark.parametrize(
    ("decoder", "error", "logged"),
    [
        ("import no_such_module", Unavailable, "cannot start, or has ended"),
        ("def make(data, size):\n    import wave", Invalid, "No module named 'wave'"),
        ("import os\ndef make(data, size):\n    os.stat('/')", Invalid, "PermissionError"),
    ],
    ids=["in the child", "in the confined worker", "a refused system call"],
)
@pytest.mark.skipif(os.uname().machine not in ("x86_64", "aarch64"), reason="no filter for this processor")
def test_a_decoder_that_fails_by_itself_is_logged_once(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    decoder: str,
    error: type[Exception],
    logged: str,
) -> None:
    (tmp_path / "decoder.py").write_text(decoder)
    monkeypatch.syspath_prepend(tmp_path)
    replace = (
        "import peer.gateway.console.previews.child as c; c.KINDS = [c.KINDS[0]._replace(module='decoder')]; "
    )
    monkeypatch.setattr(service, "_START", service._START.replace("from peer", f"{replace}from peer"))

    async def scenario() -> None:
        async with asking() as asker:
            for name in "ab":
                with pytest.raises(error, match=r"gave no answer|decoder failed"):
                    await asker.get(name)

    uvloop.run(scenario())
    assert caplog.text.count(logged) == 1


CONFINED = """
import os, socket, sys
from peer.gateway.console.previews import confinement
confinement.CPU_S = 1
confinement.confine()
for name, act in {
    "read": lambda: open(sys.argv[1]), "delete": lambda: os.unlink(sys.argv[1]), "socket": socket.socket,
    "signal": lambda: os.kill(os.getpid(), 0), "memory": lambda: bytes(confinement.MEMORY_BYTES),
}.items():
    try:
        act()
    except (PermissionError, MemoryError):
        os.write(1, f"{name} ".encode())
while True:
    pass
"""


@pytest.mark.skipif(os.uname().machine not in ("x86_64", "aarch64"), reason="no filter for this processor")
def test_a_worker_can_only_compute_and_not_for_long(tmp_path: Path) -> None:
    (own := tmp_path / "file").touch()
    ran = subprocess.run([sys.executable, "-c", CONFINED, own], capture_output=True, text=True, timeout=120)
    assert (ran.stdout, ran.returncode) == ("read delete socket signal memory ", -signal.SIGKILL), ran.stderr


def test_previews_of_a_machine_stay_within_its_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    board, large = Board(), io.BytesIO()
    Image.new("1", (6000, 6000)).save(large, "PNG")

    async def scenario() -> None:
        async with asking() as first, asking() as second:
            for slot, asker in enumerate((first, second)):
                shared: Any = SimpleNamespace(board=board, slot=slot)
                asker.previews = Previews(Budget(550 * MB, 2), shared)
            first.flows.clear()
            running = first.get("a")
            await until(lambda: first.read)
            with monkeypatch.context() as patch, pytest.raises(Unavailable):
                patch.setattr(service, "WAIT_S", 0.05)
                await second.get("b")
            first.flows.set()
            await asyncio.gather(running, second.get("b"))
            monkeypatch.setitem(globals(), "PHOTO", large.getvalue())
            with pytest.raises(Invalid, match=r"too large .* MB of memory"):
                await first.get("large")
            Image.new("L", (8000, 6000)).save(sound := io.BytesIO(), "JPEG", progressive=True)
            monkeypatch.setitem(globals(), "PHOTO", sound.getvalue())
            with pytest.raises(Invalid, match=r"too much time or memory .* MB of memory"):
                await first.get("progressive")
            assert not any(board.previews)

    uvloop.run(scenario())
