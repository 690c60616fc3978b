"""A guess changes only the pages that a mapped file had at the instant, and that were written back later."""

from splitbrain.harness.crash_images.mapped_pages import guess_unseen_pages
from splitbrain.harness.worlds.disk.journal import Kind, Record

RECORDS = [
    Record(Kind.RESIZE, 1, 1, 4100, "mapped", b""),
    Record(Kind.MAPPED_WRITE, 2, 2, 0, "closed", b"old"),
    Record(Kind.WRITE, 11, 2, 0, "closed", b"new"),
    Record(Kind.MAPPED_WRITE, 12, 1, 4096, "mapped", b"next, and grown"),
    Record(Kind.MAPPED_WRITE, 13, 1, 4096, "mapped", b"last"),
    Record(Kind.CREATE, 14, 2, 0, "same inode", b""),
    Record(Kind.MAPPED_WRITE, 15, 2, 0, "same inode", b"new"),
]


def test_each_unseen_page_is_guessed_once():
    _, seen, page = guess_unseen_pages(RECORDS, 10, "next")
    assert seen.kind == Kind.WRITE
    assert page == Record(Kind.WRITE, 10, 1, 4096, "mapped", b"next")
    _, _, other = guess_unseen_pages(RECORDS, 10, "random")
    assert other.data != page.data and (other.number, len(other.data)) == (4096, 4)
