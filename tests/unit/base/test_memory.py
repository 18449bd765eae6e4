"""The machine's memory, as cgroups limit it, and its peers' shares."""

from pathlib import Path

import pytest

from peer.base.memory import BASE_BYTES, DISK_BYTES, MB, PLENTY, Budget, memory_bytes

V1, V2 = "cgroup cgroup rw,memory", "cgroup2 cgroup2 rw"
ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(
    ("kind", "groups", "root", "files", "limit"),
    [
        (V2, "0::/a/b", "/", {"a/b/memory.max": "7", "a/memory.max": "9", "c/memory.max": "1"}, 7),
        (V2, "0::/a/b:c", "/", {"a/b:c/memory.max": "max", "a/memory.max": "9"}, 9),
        (V2, "0::/", "/", {"memory.max": "9", "memory.high": "8", "memory.stat": "anon 1"}, 8),
        (V2, "0::/", "/", {"memory.max": "max"}, None),
        (V1, "4:memory:/a/b\n1:cpu:/c\n0::/", "/", {"a/memory.limit_in_bytes": "7"}, 7),
        (V1, "4:cpu,memory:/docker/a/b", "/docker/a", {"b/memory.limit_in_bytes": "7"}, 7),
        (V1, "4:memory:/", "/pod/a", {"memory.stat": "rss 1\nhierarchical_memory_limit 6"}, 6),
        (V1, "4:memory:/", "/", {"memory.limit_in_bytes": "9223372036854771712"}, None),
        (V1, "nonsense", "/", {}, None),
    ],
)
def test_the_lowest_limit_counts(
    tmp_path: Path, kind: str, groups: str, root: str, files: dict[str, str], limit: int | None
) -> None:
    physical = memory_bytes(tmp_path)
    mounts = f"1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:9 {root} {tmp_path} rw shared:4 - {kind}"
    for name, text in {"cgroup": groups, "mountinfo": mounts, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert physical > 100 * MB and memory_bytes(tmp_path) == (limit or physical)


def test_more_disks_share_the_same_memory_within_bounds() -> None:
    assert [Budget(2000 * MB, disks).scaled(24) for disks in (1, 4, 8, 64)] == [24, 21, 10, 9]
    assert [PLENTY._replace(peers=disks).chunks_at_once for disks in (1, 2, 4, 12)] == [16, 8, 4, 4]
    assert Budget(0).scaled(24) == 9


def test_the_warning_begins_below_the_least_memory() -> None:
    least = BASE_BYTES + 4 * DISK_BYTES
    assert not list(Budget(least, 4).warnings())
    assert f"at least {least // MB} MB" in next(Budget(least - 1, 4).warnings())


@pytest.mark.parametrize(
    "file",
    ["docs/operate.md", "compose.yaml", "deploy/helm/atoll/values.yaml", "deploy/systemd/atoll.service"],
)
def test_manual_and_deployments_state_the_least_memory(file: str) -> None:
    assert f"{BASE_BYTES // MB} MB, and {DISK_BYTES // MB} MB for each disk" in (ROOT / file).read_text()


def test_the_memory_that_lxcfs_shows_counts(tmp_path: Path) -> None:
    (tmp_path / "meminfo").write_text("MemTotal:  65536 kB\nMemFree: 1 kB\n")
    assert memory_bytes(tmp_path / "self") == 64 << 20


@pytest.mark.parametrize("disks", [1, 2, 4, 6])
def test_the_least_memory_leaves_some_for_previews(disks: int) -> None:
    assert 30 * MB < Budget(BASE_BYTES + disks * DISK_BYTES, disks).spare_bytes < BASE_BYTES
