"""Decompresses the body of an HTTP response."""

from __future__ import annotations

import gzip
import io
import zlib

_UNSUPPORTED = ("br", "zstd", "compress")


def decompress_body(body: bytes, content_encoding: str, size_max: int) -> bytes:
    """Undo the codings that a `Content-Encoding` lists. Raises ValueError with the reason.

    A word that names no compression, such as `identity` or a character set, has no effect.
    """
    for coding in reversed(content_encoding.lower().replace(",", " ").split()):
        if coding in _UNSUPPORTED:
            remedy = f"remove {coding} from the header Accept-Encoding"
            raise ValueError(f"the body is compressed with {coding}, which is not supported; {remedy}")
        try:
            if coding in ("gzip", "x-gzip"):
                with gzip.GzipFile(fileobj=io.BytesIO(body)) as file:
                    body = file.read(size_max + 1)
            elif coding == "deflate":
                body = _inflate(body, size_max + 1)
        except (gzip.BadGzipFile, EOFError, zlib.error) as error:
            raise ValueError(f"the body is not valid {coding}: {error}") from error
        if len(body) > size_max:
            raise ValueError(f"the decompressed body has more than {size_max} bytes")
    return body


def _inflate(body: bytes, size: int) -> bytes:
    """Return up to `size` bytes. Some servers leave out zlib's header (RFC 1950), which has a checksum."""
    header = int.from_bytes(body[:2])
    has_header = (header >> 8) & 0x0F == zlib.DEFLATED and header % 31 == 0
    stream = zlib.decompressobj(zlib.MAX_WBITS if has_header else -zlib.MAX_WBITS)
    plain = stream.decompress(body, size)
    if len(plain) < size and not stream.eof:
        raise EOFError("it ends early")
    return plain
