"""Goal: `atoll sim ring` measures how balanced tables are and how much moves, and prints whether that is
within the limits."""

import re

from click.testing import CliRunner

from tests import ROOT
from tools.lab.sim.ring_table import measure, ring_table


def test_ten_equal_members_are_measured_as_balanced_with_little_movement() -> None:
    """Goal: ten equal members are balanced. A new member gets its fair share, and after a leave at most 20 % more moves
    than the replicas that left."""
    row = measure(10, 1, "equal", replicas=3, partition_power=8, seed=1)
    assert row.balanced and 0.9 < row.lowest <= 1 <= row.highest < 1.1
    assert row.join.moved == row.join.minimum == 256 * 3 // 11
    assert 76 <= row.leave.minimum <= row.leave.moved <= 77 * 1.2


def test_a_leave_moves_nothing_if_fewer_members_than_replicas_are_left() -> None:
    """Goal: if fewer members are left than replicas are wanted, nothing moves, and the minimum is 0."""
    row = measure(3, 3, "uneven", replicas=3, partition_power=8, seed=1)
    assert (row.leave.moved, row.leave.minimum) == (0, 0)


def test_a_row_is_printed_for_each_combination_of_size_zones_and_weights() -> None:
    """Goal: sizes and zones can be chosen. Each combination with each kind of weights has its own line, which is not
    shortened."""
    chosen = ["--size", "3", "--size", "10", "--zones", "1", "--zones", "3", "--partition-power", "8"]
    result = CliRunner().invoke(ring_table, chosen)
    assert result.exit_code == 0
    lines = result.stdout.splitlines()
    rows = [line for line in lines if " equal " in line or " uneven " in line]
    assert len(rows) == 8 and all(row.rstrip().endswith("yes") and "…" not in row for row in rows)
    assert any("256 partitions, 3 replicas" in line for line in lines)


def test_an_invalid_option_exits_with_code_2_and_is_named() -> None:
    """Goal: an invalid option ends the command with exit code 2 and an error that names the option."""
    result = CliRunner().invoke(ring_table, ["--size", "1"])
    assert result.exit_code == 2
    assert "--size" in result.stderr


def test_the_documented_table_of_space_is_what_the_command_prints() -> None:
    """Goal: erasure.md has the table of `--space`, in which a new disk moves at most 1.2 times its share."""
    result = CliRunner().invoke(ring_table, ["--space"])
    assert result.exit_code == 0
    printed = [re.split(" {2,}", line.strip()) for line in result.stdout.splitlines() if "×" in line]
    page = (ROOT / "docs/erasure.md").read_text().partition("atoll sim ring --space")[2]
    table = re.search(r"(^\|.*\n)+", page, re.MULTILINE)
    assert (
        table and [line.strip("| ").split(" | ") for line in table[0].splitlines() if "×" in line] == printed
    )
    assert len(printed) == 6 and all(1 <= float(row[-1]) <= 1.2 for row in printed[1:])
