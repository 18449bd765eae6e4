"""What versions record about those before them (PAST-2), with any of them removed."""

from hypothesis import given
from hypothesis import strategies as st

from peer.objects.heads import DELETE_MARKER, INLINE, Head
from peer.objects.versions.past import UNRECORDED, Name, Timeline
from peer.objects.versions.replaced import with_replaced


def bare(time_us: int, *, marker: bool = False) -> Head:
    return Head(1, str(time_us), time_us, "", None, bytes(20), INLINE, b"", DELETE_MARKER if marker else 0)


def history(markers: list[bool]) -> list[Head]:
    """The oldest first, stored at the times 10, 20 and so on."""
    heads: list[Head] = []
    for marker in markers:
        new = bare(10 * len(heads) + 10, marker=marker)
        heads.append(with_replaced(new, heads[-1] if heads else None, emptied_us=0, source_born_us=0))
    return heads


def timeline(heads: list[Head], at_us: int) -> Timeline:
    line = Timeline(Name("box", b"key"), at_us)
    for head in reversed(heads):
        line.add(head)
    return line


@given(st.lists(st.tuples(st.booleans(), st.booleans()), max_size=9), st.integers(0, 100))
def test_a_state_is_right_or_known_to_be_lost(steps: list[tuple[bool, bool]], at_us: int) -> None:
    heads = history([marker for marker, _ in steps])
    left = [
        head
        for head, (marker, stays) in zip(heads, steps, strict=True)
        if stays or marker or head is heads[-1]
    ]
    whole, thinned = timeline(heads, at_us), timeline(left, at_us)
    assert not whole.is_lost and not whole.doubt
    assert thinned.is_lost or thinned.then == whole.then


@given(st.lists(st.booleans(), max_size=9), st.integers(0, 100), st.integers(0, 9))
def test_a_key_that_had_an_object_is_not_taken_for_absent_after_expiry(
    markers: list[bool], at_us: int, expired: int
) -> None:
    heads = history(markers)
    left = heads[min(expired, len(heads) - 1) :]
    then, thinned = timeline(heads, at_us).then, timeline(left, at_us)
    assert thinned.is_lost or thinned.then == then


def test_a_record_that_an_earlier_release_has_copied_counts_as_none() -> None:
    first, second = history([False, False])
    copy = bare(30)._replace(more=second.more)
    line = timeline([first, copy], 25)
    assert (line.then, line.is_lost, line.doubt) == (first, False, UNRECORDED)
    after = with_replaced(bare(40), copy, emptied_us=0, source_born_us=0)
    assert timeline([first, after], 25).is_lost
