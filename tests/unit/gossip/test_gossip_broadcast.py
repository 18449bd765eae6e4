"""The queue of news to gossip: bounded, newest first, and each piece is sent a limited number of times."""

from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.broadcast import Broadcasts
from tests.support.effort import examples


def test_the_least_sent_news_is_taken_first_and_of_that_the_newest() -> None:
    """Goal: news that was sent less often comes first, and of that the newest."""
    queue = Broadcasts("me", 100)
    for name in ("a", "b", "c"):
        queue.put(name, name.encode() * 30)
    assert queue.take(60, 4) == [b"c" * 30, b"b" * 30]
    queue.put("d", b"d" * 30)
    assert queue.take(60, 4) == [b"d" * 30, b"a" * 30]


def test_news_about_the_member_itself_is_sent_first() -> None:
    """Goal: a member's news about itself is always sent first."""
    queue = Broadcasts("me", 100)
    queue.put("me", b"m" * 30)
    for number in range(20):
        queue.put(f"n{number}", b"n" * 30)
        assert number >= 3 or queue.take(30, 4) == [b"m" * 30]
    assert "me" in queue
    assert queue.take(30, 4) == [b"m" * 30]
    assert "me" not in queue


def test_newer_news_replace_older() -> None:
    """Goal: the queue has only the newest piece of news about a member, and counts its transmissions anew."""
    queue = Broadcasts("me", 100)
    queue.put("a", b"1" * 30)
    queue.take(100, 2)
    queue.put("a", b"2" * 30)
    assert len(queue) == 1
    assert [queue.take(100, 2) for _ in range(3)] == [[b"2" * 30], [b"2" * 30], []]


@settings(deadline=None, max_examples=examples(100))
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("put"), st.integers(0, 30), st.integers(24, 80)),
            st.tuples(st.just("take"), st.integers(0, 400), st.integers(1, 6)),
        ),
        max_size=60,
    )
)
def test_the_queue_and_each_take_stay_within_their_size_limits(steps: list[tuple[str, int, int]]) -> None:
    """Goal: the queue never exceeds its bound. `take` never exceeds the given size or returns a piece twice, and finally
    empties the queue."""
    queue = Broadcasts("0", 10)
    for action, number, size in steps:
        if action == "put":
            queue.put(str(number), bytes([number]) * size)
            assert len(queue) <= 10
        else:
            taken = queue.take(number, size)
            assert sum(map(len, taken)) <= number
            assert len({message[0] for message in taken}) == len(taken)
    for _ in range(10 * 6):
        queue.take(1400, 6)
    assert len(queue) == 0 and queue.take(1400, 6) == []


def test_a_full_queue_drops_the_news_that_was_sent_most_often() -> None:
    """Goal: a full queue drops the piece that was sent most often, and never the member's news about itself."""
    queue = Broadcasts("me", 3)
    queue.put("me", b"m" * 30)
    queue.put("old", b"o" * 30)
    queue.take(100, 4)
    queue.put("new", b"n" * 30)
    queue.put("newer", b"r" * 30)
    assert queue.dropped == 1
    assert "old" not in queue and "me" in queue
