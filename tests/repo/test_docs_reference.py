"""Goal: docs/reference/ agrees with the code, and each description in it can be read alone.

`python -m tests.repo.test_docs_reference` writes the pages.
"""

import re
import typing
from collections import Counter
from collections.abc import Iterator
from functools import cache
from typing import Any

import pytest

import atoll
from tests import ROOT
from tests.support import reference
from tests.support.api.openapi_check import DOCUMENT
from tests.support.documents import anchor
from tests.support.sources import assert_none

FOLDER = ROOT / "docs" / "reference"
BARE_PRONOUN = re.compile(
    r"(For operators( and viewers)?\. )?((It|Its|They|Their|Them)\b|(This|That|These|Those)([.,:]| (is|are|has|have)\b))"
)
pages = cache(reference.pages)


def descriptions(part: Any) -> Iterator[str]:
    """All summaries and descriptions in a part of the OpenAPI document."""
    for name, value in part.items() if isinstance(part, dict) else enumerate(part):
        if isinstance(value, dict | list):
            yield from descriptions(value)
        elif name in ("summary", "description"):
            yield value


def test_the_pages_follow_from_the_code() -> None:
    written = {path.name: path.read_text() for path in FOLDER.iterdir()}
    stale = [name for name in written | pages() if written.get(name) != pages().get(name)]
    assert not stale, "run python -m tests.repo.test_docs_reference"


def test_links_to_headings_are_unambiguous() -> None:
    for name, text in pages().items():
        counts = Counter(map(anchor, re.findall(r"^#+ (.+)$", text, re.MULTILINE)))
        assert_none(f"{name}#{fragment}" for fragment, count in counts.items() if count > 1)


def test_every_public_name_and_method_of_the_client_is_described() -> None:
    methods = {f"Client.{name}": getattr(atoll.Client, name) for name in dir(atoll.Client) if name[0] != "_"}
    for name, value in (methods | {name: getattr(atoll, name) for name in atoll.__all__}).items():
        assert value.__doc__ and not BARE_PRONOUN.match(value.__doc__), name
        assert re.search(rf"^(#+ {name}$|\| `{name}` )", pages()["python.md"], re.MULTILINE), name


def test_every_type_in_a_signature_or_attribute_has_an_entry() -> None:
    page = pages()["python.md"]
    standard = {*dir(typing), "None", "True", "False", "Path", "PathLike", "SSLContext"}
    entries = {*atoll.__all__, *re.findall(r"(?m)^### (\w+)$", page)}  # the test above finds those of __all__
    assert_none(reference.type_names(page) - standard - entries)


def test_each_operation_names_all_its_parameters_and_headers() -> None:
    """Goal: nothing is lost where an operation refers to the index, or to another operation."""
    text = "".join(page for name, page in pages().items() if name.startswith("http-api-"))
    sections = dict(re.findall(r"(?ms)^### ([A-Z]+ /\S*)$(.*?)(?=^##)", text + "##"))
    for path, item in DOCUMENT["paths"].items():
        for method, operation in item.items():
            section = sections[f"{method.upper()} {path}"]
            for other in re.findall(r"query parameters are those of \[`(.+?)`", section):
                section += sections[other]
            names = {part["name"] for part in operation.get("parameters", ())}
            for answer in operation["responses"].values():
                names.update(answer.get("headers", ()))
            names -= {"x-request-id", "x-atoll-refusal", "Retry-After"}  # only the index has these
            assert_none(f"{method} {path}: {name}" for name in names if f"`{name}`" not in section)


def test_head_is_not_described_as_if_it_sent_a_body() -> None:
    for item in DOCUMENT["paths"].values():
        if "head" in item:
            assert item["head"]["summary"] != item["get"]["summary"]
            assert item["head"]["description"] == "The answer has no body."


def test_no_page_has_notes_on_earlier_releases() -> None:
    note = re.compile(
        r"(?i)older peer|peers? of (an? )?(older|earlier|version)|before (version |format level |0\.)\d"
    )
    assert_none(f"{name}: {found[0]}" for name, text in pages().items() for found in note.finditer(text))


def test_every_operation_has_a_summary() -> None:
    operations = [operation for item in DOCUMENT["paths"].values() for operation in item.values()]
    assert_none(operation["operationId"] for operation in operations if not operation.get("summary"))


def test_no_description_begins_with_a_bare_pronoun() -> None:
    """Goal: tools show each description alone, where a pronoun has no noun to refer to."""
    assert_none(filter(BARE_PRONOUN.match, descriptions(DOCUMENT)))


@pytest.mark.parametrize("text", ["It does.", "It, as PEM.", "That is right.", "For operators. They stay."])
def test_a_bare_pronoun_is_noticed(text: str) -> None:
    nested = {"paths": [{"description": text}, {"summary": "This peer is ready."}]}
    assert list(filter(BARE_PRONOUN.match, descriptions(nested))) == [text]


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for name, text in pages().items():
        (FOLDER / name).write_text(text)
