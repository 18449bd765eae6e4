"""The table of space with real peers: each row against known contents, and the commands that it names."""

import json
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.loop_disks import Shelf
from tests.support.faults.wrong_clock import WrongClock
from tests.support.status.space import MIB, begin_upload, expect, noise, rows_when, text
from tests.support.waiting import wait_until

TITLE = "Where the space went"
InTerminal = Callable[..., str]


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    return Atoll(tmp_path, monkeypatch)


@pytest.fixture
def in_terminal(atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> InTerminal:
    def run(*arguments: str) -> str:
        with monkeypatch.context() as patch:
            patch.setattr("tools.clikit.output.sys", _Terminal())
            ran = atoll(*arguments)
        assert ran.code == 0, ran
        return ran.out

    return run


class _Terminal:
    """Stands in for `sys`, with a stdout that claims to be a terminal."""

    def __getattr__(self, name: str) -> object:
        return {"stdout": self, "isatty": lambda: True}.get(name) or getattr(sys.stdout, name)


def follow(world: ClusterWorld, atoll: Atoll, code: str, number: int = 0, **values: str) -> str:
    """Run a command of a row's hint, with values for its placeholders."""
    hint = next(row["hint"] for row in world.json_of("/v1/cluster")["space"]["rows"] if row["code"] == code)
    command = re.sub(r"[A-Z]{2,}", lambda word: values[word[0]], hint.split("`")[1::2][number])
    ran = atoll(*command.split()[1:], *([] if "lifecycle" in command else ["--yes"]))
    assert ran.code == 0, ran
    return ran.out + ran.err


def key_of(world: ClusterWorld, name: str, role: str) -> tuple[str, str]:
    assert world.call("POST", "/v1/users", json.dumps({"name": name, "role": role}).encode()).status == 201
    key = world.call("POST", "/v1/keys", json.dumps({"user": name}).encode()).json
    return key["access_key"], key["secret_key"]


def test_each_row_follows_what_clients_do(tmp_path: Path, atoll: Atoll, in_terminal: InTerminal) -> None:
    with ClusterWorld(tmp_path / "peers", 3) as world, world.client() as client:
        atoll.use_real(world)
        client.create_bucket("box")
        client.put("box", "d/a", noise(5 * MIB))
        client.put("box", "small", noise(1000))
        expect(
            world, current=5 * MIB + 1000, old=0, unfinished=0, compression=0, redundancy=10 * MIB, deleted=0
        )

        # The references of its parts are dropped when an upload is completed, but their chunks are no garbage.
        assert world.call("POST", begin_upload(world, "box/d/b", 1, MIB), b"{}").status < 300
        begin_upload(world, "box/left", 2, MIB)
        expect(world, current=6 * MIB + 1000, unfinished=2 * MIB, redundancy=16 * MIB, deleted=0)

        shown = in_terminal("du")
        assert re.search(rf"box/\n +2.0 MiB  in unfinished uploads.*atoll uploads box.*\n\n{TITLE}", shown)
        assert re.search(
            r"\n +2.0 MiB  Unfinished uploads .*?`atoll uploads BUCKET --abort`", shown, re.DOTALL
        )
        assert "unfinished" in (shown := in_terminal("du", "box/d")) and TITLE not in shown
        assert re.search(r"UNFINISHED\n.*box .* 2.0 MiB\n", in_terminal("usage"), re.DOTALL)
        assert len(atoll("du").lines) == len(json.loads(in_terminal("du", "-o", "json"))) == 1
        assert "UNFINISHED" not in atoll("usage").out and "part_bytes" in atoll("usage", "-o", "json").out

        follow(world, atoll, "unfinished", BUCKET="box")
        expect(world, unfinished=0, redundancy=12 * MIB, deleted=6 * MIB)
        follow(world, atoll, "current", BUCKET="box", FOLDER="d")
        rows = expect(world, current=1000, redundancy=2000, deleted=24 * MIB)
        assert rows["databases"] > 0 and rows["reserve"] > 0

        client.set_versioning("box", enabled=True)
        first = client.put("box", "v", noise(2 * MIB))
        client.put("box", "v", noise(MIB))
        expect(world, current=MIB + 1000, old=2 * MIB, redundancy=6 * MIB)
        follow(world, atoll, "old", BUCKET="box", KEY="v", ID=str(first.version))
        expect(world, current=MIB + 1000, old=0, redundancy=2 * MIB, deleted=30 * MIB)

        follow(world, atoll, "compression", BUCKET="box")
        client.put("box", "log", text(4 * MIB))
        saved = -rows_when(world, lambda rows: 1.5 * MIB < -rows["compression"] < 2 * MIB)["compression"]
        expect(world, current=5 * MIB + 1000, redundancy=2 * (5 * MIB - saved))


@pytest.mark.slow
def test_a_tenant_sees_its_own_uploads_and_only_a_viewer_the_table(
    tmp_path: Path, in_terminal: InTerminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world:
        monkeypatch.setenv("ATOLL_ENDPOINT", world.api_url())
        keys = {role: key_of(world, f"a-{role}", role) for role in ("user", "viewer")}
        for role, key in keys.items():
            headers = {"Authorization": "Bearer {}:{}".format(*key)}
            assert world.call("PUT", f"/v1/buckets/of-{role}", None, headers).status < 300
            begin_upload(world, f"of-{role}/left", 1, MIB, headers)
        expect(world, unfinished=2 * MIB)
        for role, key in keys.items():
            monkeypatch.setenv("ATOLL_ACCESS_KEY", key[0])
            monkeypatch.setenv("ATOLL_SECRET_KEY", key[1])
            shown = in_terminal("du")
            assert re.findall(r"1.0 MiB  in unfinished uploads.*(of-\w+)", shown) == [f"of-{role}"]
            assert (TITLE in shown) == (role == "viewer")


@pytest.mark.slow
def test_status_notes_uploads_that_are_older_than_a_week(
    tmp_path: Path, atoll: Atoll, in_terminal: InTerminal
) -> None:
    clock = WrongClock(tmp_path)
    clock.set(days=-9)
    with ClusterWorld(tmp_path / "peers", 1, replicas=1, under=lambda _: clock.command) as world:
        atoll.use_real(world, 0)
        world.call("PUT", "/v1/buckets/box")
        begin_upload(world, "box/left", 2, MIB)
        expect(world, unfinished=2 * MIB)
        assert "notes" not in world.json_of("/v1/cluster")
        world.stop(0)
        clock.set(days=0)
        world.restart(0)
        begin_upload(world, "box/new", 1, MIB)
        wait_until(lambda: "Note: 1 unfinished upload older than a week: 2.0 MiB." in atoll("status").out)
        assert re.search(r"box .* 3.0 MiB\n", in_terminal("usage", "--all"))
        assert atoll("uploads", "box", "--abort", "--yes").code == 0
        wait_until(lambda: "notes" not in world.json_of("/v1/cluster"))


@pytest.mark.slow
def test_beside_a_dead_peer(tmp_path: Path, atoll: Atoll, in_terminal: InTerminal) -> None:
    with ClusterWorld(tmp_path / "peers", 3) as world:
        atoll.use_real(world)
        with world.client() as client:
            client.create_bucket("box")
            for number in range(12):
                client.put("box", str(number), noise(MIB))
        begin_upload(world, "box/left", 1, MIB)
        expect(world, current=12 * MIB, unfinished=MIB, redundancy=26 * MIB)

        world.kill(2)
        assert world.json_of("/v1/cluster")["space"]["caveat"]
        expect(world, "Approximate: peer-3 does not", current=12 * MIB, unfinished=MIB, redundancy=13 * MIB)
        assert "Approximate: peer-3" in in_terminal("du")


@pytest.mark.slow
def test_on_disks_of_its_own_the_rows_explain_df(tmp_path: Path, atoll: Atoll) -> None:
    """Goal (SPACE-1, SPACE-2): through deletions, a lifecycle rule and recoding, the remainder stays under 2 % of what
    `df` shows as used."""
    environment = {"ATOLL_LIFECYCLE_DAY": "1s", "ATOLL_UPKEEP_EVERY": "1s", "ATOLL_GARBAGE_AFTER": "20s"}
    world = ClusterWorld(tmp_path / "peers", 4, environment=environment)
    points = [world.place(index).directory for index in range(4)]

    def df(column: str) -> int:
        shown = subprocess.check_output(["df", "-B1", f"--output={column}", *points], text=True)
        return sum(map(int, shown.split()[1:]))

    def explains(**expected: float) -> dict[str, int]:
        expect(world, **expected)
        rows = rows_when(
            world, lambda rows: abs(rows["other"]) < 0.02 * df("used") and rows["free"] == df("avail")
        )
        assert sum(rows.values()) == df("size")
        print(
            {code: round(size / MIB, 1) for code, size in rows.items()}, f"{rows['other'] / df('used'):.2%}"
        )
        return rows

    with Shelf(tmp_path) as shelf:
        for point in points:
            point.mkdir(parents=True)
            shelf.new(point)
        with world, world.client() as client:
            atoll.use_real(world)
            explains(current=0, redundancy=0)
            for bucket in ("box", "logs"):
                client.create_bucket(bucket)
            client.set_versioning("logs", enabled=True)
            follow(world, atoll, "compression", BUCKET="logs")
            for _ in range(2):
                client.put("logs", "log", text(24 * MIB))
            client.put("box", "gone/a", noise(40 * MIB))
            client.put("box", "film", noise(60 * MIB))
            for number in range(400):
                client.put("box", f"small/{number}", noise(20_000))
                client.put("box", f"medium/{number}", noise(100_000))
            begin_upload(world, "box/left", 5, 20 * MIB)
            small = 400 * 120_000
            explains(current=124 * MIB + small, old=24 * MIB, unfinished=100 * MIB)

            follow(world, atoll, "current", BUCKET="box", FOLDER="gone")
            (tmp_path / "rules.json").write_text('{"rules": [{"expire_old": {"days": 1}}]}')
            follow(world, atoll, "old", 1, BUCKET="logs", FILE="rules.json")
            rows = explains(current=84 * MIB + small, old=0)
            large = 184 * MIB + rows["compression"]
            explains(redundancy=2 * (large + small))

            assert "usable" in follow(world, atoll, "redundancy")
            for code, cost in (("2+1", 0.5), ("2+2", 1), ("off", 2)):
                world.set_code(code)
                explains(redundancy=cost * large + 2 * small)

            (points[0] / "foreign").write_bytes(noise(50 * MIB))
            rows_when(world, lambda rows: abs(rows["other"] - 50 * MIB) < 3 * MIB)


@pytest.mark.slow
def test_the_blocks_that_ext4_keeps_for_root_are_reserve_and_the_hint_frees_them(tmp_path: Path) -> None:
    world = ClusterWorld(tmp_path / "peers", 1, replicas=1)
    point = world.place(0).directory
    point.mkdir(parents=True)

    def reserve_after(command: str) -> tuple[int, str]:
        world.stop(0)
        image = shelf.unmount(point)  # some kernels refuse writes to a mounted device
        subprocess.run(command.replace("DEVICE", str(image)).split(), check=True, capture_output=True)
        shelf.mount(image, point)
        world.restart(0)
        size = rows_when(world, lambda rows: abs(rows["other"]) < MIB)["reserve"]
        rows = world.json_of("/v1/cluster")["space"]["rows"]
        return size, next(row["hint"] for row in rows if row["code"] == "reserve")

    with Shelf(tmp_path) as shelf:
        shelf.new(point)
        with world:
            before, hint = reserve_after("tune2fs -m 5 DEVICE")
            after, hint = reserve_after(hint.split("`")[1].removeprefix("sudo "))
            assert before - after > 50 * MIB and "tune2fs" not in hint
