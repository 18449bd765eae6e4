"""Uses the client and the commands in the current folder, with the default profile and its empty bucket `box`."""

import asyncio
import io
import os
import subprocess
import sys
import tarfile
from contextlib import redirect_stderr, redirect_stdout, suppress
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

from atoll import AsyncClient, Client, load_profile
from atoll.client.content.pieces import SpanSource
from tools.cli.root import COMMANDS, LINUX_ONLY, run
from tools.clikit.profiles import write_profile
from tui.browser.saving import file_name

BYTES = b"\r\n\n\x1a\x00\xff" * 10_000
"""What a text mode would change."""
RESERVED = (
    "a:b",
    "C:x",
    "..\\x",
    "\\x",
    "CON",
    "d/nul.txt",
    "com¹ .x",
    "aux/x",
    "ok.",
    "ok ",
    ".. /x",
    "a?",
    "\t",
)


def atoll(*words: str, code: int = 0) -> str:
    with (
        redirect_stdout(io.TextIOWrapper(raw := io.BytesIO(), "utf-8", write_through=True)) as said,
        redirect_stderr(said),
    ):
        got = run(words)
    assert got == code, (words, got, raw.getvalue().decode())
    return raw.getvalue().decode()


def files(folder: str) -> dict[str, bytes]:
    paths = filter(Path.is_file, Path(folder).rglob("*"))
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in paths}


def keys(client: Client, prefix: str) -> set[str]:
    return {entry.key.removeprefix(prefix) for entry in client.list("box", prefix)}


def commands_load() -> None:
    assert "Files and buckets" in atoll("--help")
    for name in COMMANDS:
        if name in LINUX_ONLY:
            (line,) = atoll(name, "--data", "x", code=2).splitlines()
            assert f"`atoll {name}` needs Linux" in line
        else:
            atoll(name, "--help")
    import_module("peer.services.backup.target.s3_store")


def backups_are_read() -> None:
    """The paths of its records are longer than the 260 characters that Windows takes by default."""
    home = Path("b" * 100).absolute()
    with tarfile.open(Path(__file__).parents[3] / "data/backup-1-inventory.tar.xz") as archive:
        for member in filter(tarfile.TarInfo.isfile, archive):
            path = Path(("\\\\?\\" if os.name == "nt" else "") + str(home / member.name))
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(archive.extractfile(member).read())
    options = ("--from", str(home / "target"), "--identity", str(home / "identity.txt"))
    assert "deleted  gone" in atoll("backup", "ls", "photos", *options)
    atoll("backup", "get", "photos", "saved", *options)
    assert set(files("saved")) == {"2026/ä b.jpg", "changed", "stays"}
    with patch("peer.services.backup.target.listings.MAX_FILES", 1):
        atoll("backup", "check", "--all", *options)
    atoll("backup", "ls", "photos/never", *options, code=3)
    atoll("backup", "ls", "--from", str(home / "unplugged"), code=3)


def client_works(client: Client) -> None:
    async def with_asyncio() -> None:
        async with AsyncClient.from_profile() as other:
            await other.put("box", "two", Path("one"))
            await (await other.get("box", "two")).save(Path("two"))

    client.put("box", "one", BYTES)
    client.get("box", "one").save(Path("one"), overwrite=False)
    client.get("box", "one").save(Path("one"))
    asyncio.run(with_asyncio())
    assert Path("two").read_bytes() == BYTES
    assert b"".join(SpanSource(Path("one"), 7, 20).blocks()) == BYTES[7:27]


def commands_work(client: Client) -> None:
    wanted = {"a": BYTES, "d/e/日本 ü": b"2"}
    Path("src/d/e").mkdir(parents=True)
    for name, content in wanted.items():
        Path("src", name).write_bytes(content)
    os.utime("src/a", (10**9, 10**9))
    write_profile("spare", load_profile().endpoints, None, None)
    atoll("profile", "remove", "spare")
    assert "warning" not in atoll("cp", "-r", os.path.abspath("src"), "box/p")
    assert keys(client, "p/") == set(wanted)
    for _ in range(2):
        atoll("cp", "-r", "box/p", os.path.abspath("back"))
    assert files("back") == wanted and os.stat("back/a").st_mtime == 10**9
    atoll("get", "box/p/a", f"new{os.sep}")
    assert files("new") == {"a": BYTES}
    atoll("get", "box/p/a", os.devnull)
    atoll("mv", "box/p/d/e/日本 ü", "box/p/b")
    os.utime("back/a")
    atoll("sync", "--delete", "box/p", "back", "--exclude", os.path.join("d", "e"))
    assert len(files("back")) == 3 and os.stat("back/a").st_mtime == 10**9
    atoll("sync", "--delete", "box/p", os.path.join(".", "back"))
    assert sorted(os.listdir("back")) == ["a", "b"]
    atoll("rm", "-r", "-y", "box/p", "--patience", "1m")


def reserved_names_fail(client: Client) -> None:
    fine = {name: name.encode() for name in ("ok", "console", "com10", ".x")}
    for name in (*RESERVED, *fine):
        client.put("box", f"r/{name}", name.encode())
    for command in (("get", "-r"), ("sync", "--delete")):
        assert atoll(*command, "box/r", "./r/in", code=7).count("Windows allows no") == len(RESERVED)
        assert files("r/in") == fine and os.listdir("r") == ["in"]
    assert atoll("sync", "--delete", "./r/in", "box/r", code=7).count("not deleted") == len(RESERVED)
    assert keys(client, "r/") == {*RESERVED, *fine}
    assert "give a PATH" in atoll("get", "box/r/..\\x", "r/in", code=2)
    assert "only within the cluster" in atoll("mv", "box/r/ok", "C:\\x", code=2)
    assert [file_name(key) for key in ("..\\x", "C:x", "CON.txt")] == [".._x", "C_x", "_.txt"]


def links_are_not_followed(client: Client) -> None:
    os.makedirs("linked/in")
    os.symlink("..", "linked/in/up")
    client.put("box", "l/up/x", b"")
    atoll("get", "-r", "box/l", "linked/in", code=7)
    assert os.listdir("linked") == ["in"]


def aliases_fail(client: Client) -> None:
    import ctypes

    for name in ("A", "a", "D/x", "d/x", "a long name.text"):
        client.put("box", f"c/{name}", name.encode())
    assert atoll("get", "-r", "box/c", "c", code=7).count("another spelling") == 2
    before, short = files("c"), ctypes.create_unicode_buffer(260)
    assert len(before) == 3 and all(name.encode() == content for name, content in before.items())
    ctypes.windll.kernel32.GetShortPathNameW("c\\a long name.text", short, 260)
    assert "~" in short.value
    client.put("box", f"c/{Path(short.value).name}", b"8.3")
    for sides in (("box/c", ".\\c"), (".\\c", "box/c")):
        assert atoll("sync", "--delete", *sides, code=7).count("another spelling") == 3
    assert files("c") == before and len(keys(client, "c/")) == 6
    with suppress(FileExistsError):
        client.get("box", "c/a").save(Path("one"), overwrite=False)
    assert Path("one").read_bytes() == BYTES


def processes_work() -> None:
    def piped(*words: str, given: bytes = b"") -> bytes:
        return subprocess.check_output([sys.executable, "-m", "atoll", *words], input=given, timeout=120)

    piped("put", "-", "box/日本%PATH%", "--if-none-match", "*", given=BYTES)
    assert piped("cat", "box/日本%PATH%") == BYTES
    assert "日本%PATH%" in piped("ls", "box").decode()
    assert "日本" in piped("stat", "box/日本%PATH%").decode()
    Path("large").write_bytes(large := os.urandom(65 << 20))
    atoll("put", "large", "box/large")
    atoll("get", "box/large", "large.back")
    assert Path("large.back").read_bytes() == large
    for line in ("du box", "stat box/one", "versions box/one", "user list", "node list", "events --for 1"):
        atoll(*line.split())
    for module in ("tui.app", "tools.importing.copying", "tools.cli.admin.login_sso"):
        import_module(module)
    Path("medium").write_bytes(large[: 20 << 20])
    atoll("put", "medium", "missing/medium", code=3)  # refused before the body is sent


def tour(platform: str) -> None:
    commands_load()
    backups_are_read()
    with Client.from_profile() as client:
        client_works(client)
        commands_work(client)
        if platform == "win32":
            reserved_names_fail(client)
        if sys.platform == "win32":
            aliases_fail(client)
            processes_work()
        else:
            links_are_not_followed(client)  # Wine 8 makes no links
    print("toured")


if __name__ == "__main__":
    tour(sys.platform)
