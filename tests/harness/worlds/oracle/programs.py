"""The programs whose crashes are compared. They use the working directory, and need no splitbrain.

programs.py calls JSON            makes file calls, and prints the time before the first and after each
programs.py write ENGINE SETTING  stores numbered values, and prints the time of each acknowledgement
programs.py read ENGINE SETTING   prints the numbers of the values, and fails if one is damaged
"""

import ctypes
import json
import os
import sys
import time

_WRITES = 6
_WRITE_AND_WAIT, _PUNCH_HOLE = 7, 3


def make_call(number, call, path, *arguments):
    if call in ("rename", "link", "unlink"):
        getattr(os, call)(path, *arguments)
        return
    libc = ctypes.CDLL(None)
    file = os.open(path, os.O_RDONLY if path == "." else os.O_RDWR | os.O_CREAT)
    if call == "write":
        os.pwrite(file, bytes([number]) * arguments[1], arguments[0])
    elif call == "dsync":
        os.pwritev(file, [bytes([number]) * arguments[1]], arguments[0], os.RWF_DSYNC)
    elif call == "writeback":  # what the kernel may do by itself at any time
        assert libc.sync_file_range(file, *map(ctypes.c_long, arguments), _WRITE_AND_WAIT) == 0
    elif call == "punch":
        assert libc.fallocate(file, _PUNCH_HOLE, *map(ctypes.c_long, arguments)) == 0
    elif call != "create":
        getattr(os, call)(file, *arguments)
    os.close(file)


def open_sqlite(setting):
    import sqlite3

    journal, synchronous = setting.split("-")
    database = sqlite3.connect("db", isolation_level=None)
    database.executescript(
        f"pragma synchronous={synchronous}; pragma journal_mode={journal}; pragma wal_autocheckpoint=20;"
        "create table if not exists pairs(key primary key, value)"
    )
    return (
        lambda key, value: database.execute("insert into pairs values(?, ?)", (key, value)),
        lambda: database.execute("select * from pairs"),
    )


def open_lmdb(setting):
    import lmdb

    database = lmdb.open(".", sync=setting == "sync", lock=False)

    def put(key, value):
        with database.begin(write=True) as transaction:
            transaction.put(key, value)
        if setting == "no-barrier":  # one flush for the pages and for the pointer to their root
            database.sync(True)

    return put, lambda: database.begin().cursor()


def open_leveldb(setting):
    import plyvel

    database = plyvel.DB("db", create_if_missing=True, write_buffer_size=1 << 16)
    return lambda key, value: database.put(key, value, sync=setting == "sync"), database.iterator


def open_rocksdb(setting):
    import rocksdict

    options, write = rocksdict.Options(raw_mode=True), rocksdict.WriteOptions()
    options.set_write_buffer_size(1 << 16)
    write.sync = setting == "sync"
    database = rocksdict.Rdict("db", options)
    return lambda key, value: database.put(key, value, write), database.items


ENGINES = {"sqlite": open_sqlite, "lmdb": open_lmdb, "leveldb": open_leveldb, "rocksdb": open_rocksdb}


def make_value(number):
    """Return a value that is large enough for a checkpoint or a new log within the few writes."""
    return bytes([number + 1]) * 18_000


def main(action, *arguments):
    if action == "calls":
        print(time.monotonic_ns())
        for number, call in enumerate(json.loads(arguments[0]), 1):
            make_call(number, *call)
            print(time.monotonic_ns())
        return
    put, list_pairs = ENGINES[arguments[0]](arguments[1])
    if action == "write":
        for number in range(_WRITES):
            put(b"%d" % number, make_value(number))
            print(time.monotonic_ns())
    else:
        for key, value in list_pairs():
            assert value == make_value(int(key))
            print(int(key))


if __name__ == "__main__":
    main(*sys.argv[1:])
