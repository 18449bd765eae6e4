"""Goal: answers are XML that every client reads, and requests are read strictly and within bounds."""

import html
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import Invalid
from peer.gateway.s3.xml import MAX_BYTES, MAX_TAGS, document, element, read

NAMESPACE = b'<Delete xmlns="http://s3.amazonaws.com/doc/2006-03-01/">'


@given(st.text(st.characters(max_codepoint=0x10FFFF)))
def test_any_text_gives_well_formed_xml(text: str) -> None:
    """Goal: any text leaves an answer readable; only characters that XML cannot hold are replaced."""
    found = ElementTree.fromstring(document("A", element("Key", text))).findtext("{*}Key")
    assert found is not None
    for told, sent in zip(found, text, strict=True):
        assert told in (sent, "\ufffd")
        assert (
            told == sent or ord(sent) < 32 or 0xD800 <= ord(sent) <= 0xDFFF or ord(sent) in (0xFFFE, 0xFFFF)
        )


def test_an_answer_is_serialised_to_exactly_the_expected_bytes() -> None:
    """Goal: answers are these bytes exactly, because some clients search them with regular expressions."""
    answer = document(
        "ListBucketResult",
        element("Name", "a&b"),
        element("ETag", '"x"'),
        element("Key", "a\rb"),
        element("KeyCount", 0),
        element("IsTruncated", False),
        element("Marker", None),
        element("Prefix", ""),
        element("Owner", element("ID", "1"), element("Type", "2", attributes={"xsi:type": '"'})),
    )
    assert answer == (
        b'<?xml version="1.0" encoding="UTF-8"?>\n'
        b'<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Name>a&amp;b</Name>'
        b"<ETag>&quot;x&quot;</ETag><Key>a&#13;b</Key><KeyCount>0</KeyCount><IsTruncated>false</IsTruncated><Prefix></Prefix>"
        b'<Owner><ID>1</ID><Type xsi:type="&quot;">2</Type></Owner></ListBucketResult>'
    )


@pytest.mark.parametrize(
    "start", [b"<Delete>", NAMESPACE, b'<?xml version="1.0" encoding="UTF-8"?>\n' + NAMESPACE]
)
def test_a_request_is_parsed_with_or_without_a_namespace(start: bytes) -> None:
    body = (
        start
        + b"<!-- two --><Quiet>true</Quiet>\n <Object><Key>a&#13;&quot;b</Key></Object><Object/></Delete>"
    )
    found = read(body, "Delete")
    found.only("Object", "Quiet")
    assert found.need("Quiet") == "true"
    assert [entry.get("Key") for entry in found.all("Object")] == ['a\r"b', None]
    for wrong in (
        lambda: found.only("Object"),
        lambda: found.one("Object"),
        lambda: found.need("Key"),
        lambda: found.all("Object")[0].text,
    ):
        with pytest.raises(Invalid) as raised:
            wrong()
        assert raised.value.code == "MalformedXML"


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"<Delete>",
        b"<Other/>",
        b"<Delete>&nbsp;</Delete>",
        b'<!DOCTYPE Delete [<!ENTITY a "aaaa">]><Delete>&a;</Delete>',
        b'<!DOCTYPE Delete SYSTEM "x"><Delete/>',
        "<Delete/>".encode("utf-16"),
        '<!DOCTYPE Delete [<!ENTITY a "aaaa">]><Delete>&a;</Delete>'.encode("utf-16"),
        b"<Delete>" + b"<a/>" * MAX_TAGS + b"</Delete>",
        b"<Delete>" + b" " * MAX_BYTES + b"</Delete>",
    ],
    ids=lambda body: html.escape(body[:20].decode("latin-1")),
)
def test_malformed_or_oversized_xml_and_doctypes_are_refused(body: bytes) -> None:
    with pytest.raises(Invalid) as raised:
        read(body, "Delete")
    assert raised.value.code == "MalformedXML"


scraps = st.sampled_from(
    [b"<Delete>", b"</Delete>", b"<Key>", b"</Key>", b"&", b"&#0;", b"&lt;", b"<![CDATA[", b"]]>", b"<?x ?>"]
)


@given(st.lists(scraps | st.binary(max_size=5), max_size=15).map(b"".join))
def test_random_fragments_are_parsed_or_refused_as_malformed_xml(body: bytes) -> None:
    try:
        assert read(body, "Delete").name == "Delete"
    except Invalid as error:
        assert error.code == "MalformedXML"
