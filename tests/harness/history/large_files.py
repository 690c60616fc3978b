"""Makes the reader treat small files as it treats large ones."""

from splitbrain.harness.history import chunks, files, formats, native, table_events


def read_as_large(monkeypatch, chunk_bytes=300):
    monkeypatch.setattr(native, "LARGE_BYTES", 0)
    monkeypatch.setattr(formats, "get_interpreter_budget", lambda: 0)
    monkeypatch.setattr(chunks, "CHUNK_BYTES", chunk_bytes)
    monkeypatch.setattr(table_events, "LAZY_EVENTS", 0)


def is_read_in_chunks(path):
    with files.open_seekable(path) as file:
        return formats._parse_in_chunks(path, file, formats.ReadOptions(), lambda share: None) is not None
