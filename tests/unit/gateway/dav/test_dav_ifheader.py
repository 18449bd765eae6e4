"""The If header is read as RFC 4918 has it, or refused."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import Invalid
from peer.gateway.dav.ifheader import MAX_RESOURCES, MAX_TERMS, Clause, Term, parse_if

TEXT = st.text("Not:/()[]a", min_size=1, max_size=5)
TERMS = st.lists(st.builds(Term, TEXT, st.booleans(), st.booleans()), min_size=1, max_size=3).map(tuple)


@given(
    st.lists(st.builds(Clause, st.sampled_from(["", "/a (1)", "/b"]), TERMS), max_size=4),
    st.text(" \t", max_size=2),
)
def test_what_is_written_is_read_back(clauses: list[Clause], space: str) -> None:
    words, last = [], ""
    for resource, terms in sorted(clauses):
        words += [f"<{resource}>" * (resource != last), "("]
        for text, is_etag, negated in terms:
            words += ["Not" * negated, f'["{text}"]' if is_etag else f"<{text}>"]
        words.append(")")
        last = resource
    assert parse_if(space.join(words)) == sorted(clauses)


@given(st.lists(st.sampled_from([*'()<>[]" a\udcff', "Not", "W/", "<t>", '["e"]', "(<t>)"])).map("".join))
def test_any_text_is_read_or_refused(header: str) -> None:
    with suppress(Invalid):
        clauses = parse_if(header)
        assert bool(clauses) == bool(header) and all(clause.terms for clause in clauses)


@pytest.mark.parametrize(
    "header", ["()", "<a>", "(<a>", "(<a>) x", "(Not)", "(Not Not <a>)", '(["a])', "(<a>) <b>"]
)
def test_a_malformed_header_is_refused(header: str) -> None:
    with pytest.raises(Invalid):
        parse_if(header)


def test_the_header_is_bounded() -> None:
    for header in ("(<t>)" * (MAX_TERMS + 1), "".join(f"<{n}>(<t>)" for n in range(MAX_RESOURCES + 1))):
        with pytest.raises(Invalid, match="more than"):
            parse_if(header)
