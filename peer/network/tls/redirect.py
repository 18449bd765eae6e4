"""Sends a browser that speaks plain HTTP on a TLS port to https://."""

import re

_REQUEST = re.compile(rb"(?:GET|HEAD) (/[!-~]*) HTTP/1\.[01]\r\n")
_HOST = re.compile(rb"\r\nhost: *([\w.-]+|\[[0-9a-f:.]+\])(:\d{1,5})? *\r\n", re.IGNORECASE)
_WANTS_PAGE = re.compile(rb"\r\naccept: *text/html", re.IGNORECASE)
_NOT_DIRECT = re.compile(rb"\r\n(authorization|forwarded|x-forwarded-[a-z]+):", re.IGNORECASE)


def redirect(head: bytes) -> bytes | None:
    """The answer to a browser's request for a page; None for any other request.

    A program that followed a redirect would go on sending its keys in plain text first, and a proxy would send the
    browser round in circles. The redirect is temporary, because TLS can be switched off.
    """
    request, host = _REQUEST.match(head), _HOST.search(head)
    if not (request and host and _WANTS_PAGE.search(head)) or _NOT_DIRECT.search(head):
        return None
    location = b"https://" + host[1] + (host[2] or b":80") + request[1]
    return (
        b"HTTP/1.1 307 Temporary Redirect\r\nLocation: %b\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        % location
    )
