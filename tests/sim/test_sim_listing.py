"""The checker of listings accepts correct pages and reports wrong ones."""

from tools.lab.sim.judges.linear import Op
from tools.lab.sim.judges.listing import PageSeen, judge

KEYS = ("a", "b", "c")


def put(key: str, start: float, end: float, value: str, outcome: str = "ok") -> Op:
    return Op("w", "put", key, start, end, outcome, value)


def delete(key: str, start: float, end: float) -> Op:
    return Op("w", "delete", key, start, end)


def page(start: float, finish: float, *keys: str, first: str = "", bound: str | None = None) -> PageSeen:
    entries = tuple((key, None) for key in keys)
    return PageSeen("l", start, finish, first, None, bound, entries)


def kinds(history: list[Op], *pages: PageSeen) -> list[str]:
    return [fault.kind for fault in judge(history, pages, KEYS)]


def test_correct_pages_are_accepted() -> None:
    """Goal: a page is accepted if it has the keys that are present, none that are absent, and any that are changing."""
    history = [put("a", 0, 1, "1"), put("b", 2, 8, "2"), delete("a", 9, 10)]
    assert kinds(history, page(3, 4, "a"), page(5, 6, "a", "b"), page(11, 12, "b")) == []
    assert kinds(history, page(3, 4, "a", bound="a")) == []
    assert kinds(history, page(11, 12, "b", first="b")) == []
    assert kinds(history, page(9, 10, "b"), page(9, 10, "a", "b")) == []


def test_a_page_that_misses_a_present_key_is_reported() -> None:
    """Goal: a page without a key that was present throughout the scan breaks P4."""
    history = [put("a", 0, 1, "1"), put("b", 0, 1, "1")]
    assert kinds(history, page(2, 3, "a")) == ["P4"]
    assert kinds(history, page(2, 3, "a", bound="a")) == []


def test_a_page_with_a_deleted_or_never_written_key_is_reported() -> None:
    """Goal: a page with a key that was absent throughout the scan breaks P4; a key never written is reported as well."""
    history = [put("a", 0, 1, "1"), delete("a", 2, 3)]
    assert kinds(history, page(4, 5, "a")) == ["P4"]
    assert kinds([], page(4, 5, "z")) == ["page"]


def test_a_page_with_a_replaced_value_is_reported() -> None:
    """Goal: a page that shows a value already replaced breaks P4."""
    history = [put("a", 0, 1, "1"), put("a", 2, 3, "2")]
    old = PageSeen("l", 4, 5, "", None, None, (("a", "1"),))
    assert kinds(history, old) == ["P4"]


def test_pages_that_go_back_in_time_are_reported_as_a_fault_of_order() -> None:
    """Goal: two pages that are correct alone but not one after the other are reported as a fault of order, not of P4."""
    history = [put("a", 0, 9, "1")]
    assert kinds(history, page(1, 2, "a"), page(3, 4)) == ["order"]


def test_a_key_that_is_not_linearizable_is_reported_instead_of_the_listing() -> None:
    """Goal: where reads and writes of a key already break P3, that is reported, not the listing."""
    history = [put("a", 0, 1, "1"), Op("r", "get", "a", 2, 3, "absent")]
    assert kinds(history, page(4, 5, "a")) == ["P3"]


def test_a_page_with_unsorted_repeated_or_out_of_range_keys_is_reported() -> None:
    """Goal: a page with keys out of order, repeated or out of its range is reported."""
    history = [put("a", 0, 1, "1"), put("b", 0, 1, "1")]
    assert "page" in kinds(history, page(2, 3, "b", "a"))
    assert "page" in kinds(history, page(2, 3, "a", "a", "b"))
    assert "page" in kinds(history, page(2, 3, "a", "b", first="b"))
