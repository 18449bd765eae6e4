"""The body of a LOCK."""


def lockinfo(scope: str = "exclusive", owner: str = "<href>Ann &amp; her laptop</href>") -> bytes:
    kind = f"<lockscope><{scope}/></lockscope><locktype><write/></locktype>"
    return f'<lockinfo xmlns="DAV:">{kind}<owner>{owner}</owner></lockinfo>'.encode()
