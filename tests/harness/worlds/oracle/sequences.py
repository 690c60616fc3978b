"""Sequences of file calls for programs.py: generated ones, and one for each rule of the disk's model."""

SETUP = [("write", "a", 0, 5000), ("write", "b", 0, 100), ("fsync", "a"), ("fsync", "b"), ("fsync", ".")]

_RENAME = ("rename", "b", "c")
_COMMIT = [("create", "other"), ("fsync", "other")]
BY_RULE = {
    "pages in any order": [("write", "a", 4096, 16), ("write", "a", 0, 16), ("fsync", "a")],
    "sectors in any order": [("write", "a", 500, 24), ("fsync", "a")],
    "no tear in a sector": [("write", "b", 100, 16), ("fsync", "b")],
    "a synced append commits a rename": [_RENAME, ("write", "a", 5000, 16), ("fdatasync", "a")],
    "a synced overwrite does not": [_RENAME, ("write", "a", 0, 16), ("fdatasync", "a")],
    "nor does the file's own fdatasync": [_RENAME, ("fdatasync", "c")],
    "a truncation follows a rename": [_RENAME, ("ftruncate", "a", 0), ("fsync", "a")],
    "a size without its data": [("write", "b", 100, 16), *_COMMIT],
    "a hole in the tail": [("write", "a", 5000, 8000), ("writeback", "a", 12288, 4096), *_COMMIT],
    "a synchronous write saves no other page": [("write", "a", 4096, 16), ("dsync", "a", 0, 16), *_COMMIT],
    "a synchronous append leaves a hole": [("write", "a", 5000, 8000), ("dsync", "a", 13000, 16), *_COMMIT],
    "a rename without its data": [("write", "c", 0, 16), ("rename", "c", "b"), ("fsync", ".")],
}

_CALLS = (
    *("append", "append", "append", "write", "write", "writeback", "ftruncate", "posix_fallocate", "punch"),
    *("create", "rename", "rename", "unlink", "fsync", "fdatasync", "fdatasync", "sync directory"),
)


def generate_calls(random, count=8):
    """Return calls that follow `SETUP`. They are small, so that a sample has all of our states."""
    sizes, calls = {"a": 5000, "b": 100}, []
    while len(calls) < count:
        call, path, other = random.choice(_CALLS), random.choice([*sizes]), random.choice("abc")
        offset = random.randrange(sizes[path] + 1)
        if call in ("append", "write", "posix_fallocate"):
            length = random.choice((16, 600) if call == "write" else (16, 600, 5000))
            offset = offset if call == "write" else sizes[path]
            calls.append(("write" if call == "append" else call, path, offset, length))
            sizes[path] = max(sizes[path], offset + length)
        elif call in ("writeback", "punch"):
            calls.append((call, path, offset - offset % 4096, 4096))
        elif call == "ftruncate":
            sizes[path] = random.choice((0, max(0, sizes[path] - 600), sizes[path] + 600))
            calls.append((call, path, sizes[path]))
        elif call == "create" and other not in sizes:
            calls.append((call, other))
            sizes[other] = 0
        elif call == "rename" and other != path:
            calls.append((call, path, other))
            sizes[other] = sizes.pop(path)
        elif call == "unlink" and len(sizes) > 1:
            calls.append((call, path))
            del sizes[path]
        elif "sync" in call:
            calls.append(("fsync", ".") if call == "sync directory" else (call, path))
    return [*calls, ("fsync", random.choice([*sizes]))]
