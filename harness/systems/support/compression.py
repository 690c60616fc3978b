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
                stream = zlib.decompressobj()
                if len(body := stream.decompress(body, size_max + 1)) <= size_max and not stream.eof:
                    raise EOFError("it ends early")
        except (gzip.BadGzipFile, EOFError, zlib.error) as error:
            raise ValueError(f"the body is not valid {coding}: {error}") from error
        if len(body) > size_max:
            raise ValueError(f"the decompressed body has more than {size_max} bytes")
    return body
