"""A program that changes a node's data directory at random. Its argument is the seed."""

CHANGES = """
import os, random, sys
random.seed(sys.argv[1])
os.chdir("data")
path = lambda: "/".join(random.choices("abcd", k=random.choice((1, 2, 2))))
files = [os.open("first", os.O_RDWR | os.O_CREAT)]
file, size = lambda: random.choice(files), lambda: random.randrange(1, 9000)
for _ in range(400):
    try:
        random.choice([
            lambda: files.append(os.open(path(), os.O_RDWR | os.O_CREAT | random.choice((0, os.O_TRUNC)))),
            lambda: os.pwrite(file(), random.randbytes(size()), size()),
            lambda: os.ftruncate(file(), size()),
            lambda: os.posix_fallocate(file(), size(), size()),
            lambda: os.fsync(file()),
            lambda: os.rename(path(), path()),
            lambda: os.link(path(), path()),
            lambda: os.symlink("nowhere/at/all", path()),
            lambda: os.unlink(path()),
            lambda: os.mkdir(path()),
            lambda: os.rmdir(path()),
        ])()
    except OSError:
        pass
"""
