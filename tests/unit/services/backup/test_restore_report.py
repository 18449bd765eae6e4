"""The notes that a restore prints."""

from tools.restoring.sending.report import MAX_NAMED, RestoreReport


def test_a_repeated_restore_counts_what_it_does_not_name() -> None:
    report = RestoreReport(1, print)
    report.is_repeated = True
    for number in range(MAX_NAMED + 395):
        report.remark_if_maybe_deleted_on_purpose(f"docs/{number}")
    *named, rest = report.pop_remarks()
    assert len(named) == MAX_NAMED and "restored 395 more" in rest and "times" not in rest
    assert not report.pop_remarks()
