"""The If header (RFC 4918, section 10.4). It holds if all terms of one of its clauses do."""

import re
from collections.abc import Container
from typing import Final, NamedTuple

from atoll.errors import invalid_argument
from peer.gateway.http.conditions import without_gzip

MAX_RESOURCES: Final = 64
MAX_TERMS: Final = 256
# Windows may send a token without its angle brackets.
_TERM: Final = re.compile(
    r'\s*+((?i:not)\s*+)?+(?:<([^<>\s]++)>|(opaquelocktoken:[\w-]++)|\[\s*+(W/)?+("[^"]*+"|[^"\]\s]++)\s*+\])'
)
_OPEN: Final = re.compile(r"\s*+(?:<([^<>]++)>\s*+)?\(")
_CLOSE: Final = re.compile(r"\s*+\)\s*+")


class Term(NamedTuple):
    text: str
    """A token, or an ETag without quotes. A weak one keeps its `W/`, and so matches nothing."""
    is_etag: bool
    negated: bool


class Clause(NamedTuple):
    resource: str
    """A URL; "" for that of the request."""
    terms: tuple[Term, ...]

    def holds(self, tokens: Container[str], etag: str | None) -> bool:
        return all(
            (term.text == etag if term.is_etag else term.text in tokens) != term.negated
            for term in self.terms
        )

    @property
    def etags(self) -> set[str]:
        return {term.text for term in self.terms if term.is_etag}


def parse_if(header: str) -> list[Clause]:
    clauses: list[Clause] = []
    at, resource = 0, ""
    while opening := _OPEN.match(header, at):
        end, resource, terms = opening.end(), opening[1] or resource, []
        while term := _TERM.match(header, end):
            negated, token, bare_token, weak, etag = term.groups("")
            text = token or bare_token or weak + without_gzip(etag.strip('"'))
            terms.append(Term(text, bool(etag), bool(negated)))
            end = term.end()
        if not terms or not (closing := _CLOSE.match(header, end)):
            break
        clauses.append(Clause(resource, tuple(terms)))
        at = closing.end()
    if at < len(header):
        raise invalid_argument(f'If: {header[at : at + 80]!r} is not a list such as (<token> ["etag"])')
    if len({clause.resource for clause in clauses}) > MAX_RESOURCES:
        raise invalid_argument(f"If names more than {MAX_RESOURCES} files; unlock some first")
    if sum(len(clause.terms) for clause in clauses) > MAX_TERMS:
        raise invalid_argument(f"If has more than {MAX_TERMS} tokens and ETags; send fewer")
    return clauses
