"""When the database of a returning peer may have writes that the cluster lacks."""

import pytest

from peer.runtime.divergence import has_diverged

OURS, OTHER = 11, 22  # nonces


@pytest.mark.parametrize(
    ("known_of_me", "diverged"),
    [
        ([(5, OURS)], False),
        ([(4, OTHER)], False),  # those who answer were away
        ([(6, OTHER)], False),  # this is an ordinary old copy
        ([(5, OURS), (5, OTHER)], False),  # a member that recorded this start has its writes
        ([(5, OTHER)], True),
    ],
)
def test_a_copy_has_taken_the_place_of_this_start(known_of_me: list[tuple[int, int]], diverged: bool) -> None:
    answers = {"b": [("me", boot, 9, nonce) for boot, nonce in known_of_me]}
    assert has_diverged("me", (5, OURS), [], answers) == diverged


@pytest.mark.parametrize(
    ("answering", "boot", "nonce", "diverged"),
    [
        ("b", 5, OURS, False),
        ("b", 6, OTHER, False),
        ("b", 5, OTHER, True),
        ("b", 4, OTHER, True),
        ("c", 4, OTHER, False),  # it only lags
    ],
)
def test_another_member_runs_from_a_copy(answering: str, boot: int, nonce: int, diverged: bool) -> None:
    assert has_diverged("me", (1, 1), [("b", 5, 9, OURS)], {answering: [("b", boot, 9, nonce)]}) == diverged
