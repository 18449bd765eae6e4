"""What a policy's resource covers of a place."""

from hypothesis import given
from hypothesis.strategies import text

from peer.identity.access.places import Place
from peer.identity.access.policy import Pattern


@given(text("ab/*?", max_size=5), text("ab/*", max_size=3), text("ab/", max_size=3))
def test_relative_patterns_match_the_same_keys_as_their_resource(keys: str, name: str, rest: str) -> None:
    for resource in (f"b/{keys}", f"b{keys}"):
        matches = Pattern(resource).matches(f"b/{name}{rest}")
        assert any(Pattern(one).matches(rest) for one in Place("b", name, True).patterns(resource)) == matches
        assert bool(Place("b", name + rest, False).patterns(resource)) == matches
