"""A file gives the same text in each supported encoding, or an error that names the cause."""

from pathlib import Path

import pytest
from hypothesis import assume, example, given
from hypothesis import strategies as st

from splitbrain.harness.support.text_files import UnsupportedEncoding, decode_text, read_text

PATH = Path("file")
WIDE = ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"]
CHARACTERS = st.characters(codec="utf-8", exclude_characters="\0\ufeff")
TEXT = st.text(CHARACTERS)
ASCII = st.text(st.characters(min_codepoint=9, max_codepoint=126), min_size=1)


@given(TEXT, st.sampled_from(["utf-8", "utf-8-sig"]))
@example("Ã©", "utf-8")
@example("# coding: cp1252\né", "utf-8")
def test_valid_utf8_is_never_taken_for_anything_else(text, encoding):
    assert decode_text(PATH, text.encode(encoding)) == text


@given(st.text(CHARACTERS, min_size=2), st.text("\0a\n"))
def test_zero_bytes_in_damaged_utf8_do_not_make_it_utf16(start, rest):
    assert decode_text(PATH, (start + rest).encode()) == start + rest


@given(ASCII, TEXT, st.sampled_from(WIDE))
@example("n", "", "utf-16-le")
@example("[[web]", "“x”#", "utf-16-be")
def test_utf16_and_utf32_need_no_mark_if_they_start_with_ascii(start, rest, encoding):
    assume(start[1:] or rest[:1] < "\u0100")  # in UTF-16, "a" and U+0100 begin like UTF-32
    assert decode_text(PATH, (start + rest).encode(encoding)) == start + rest


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("Größe", "cp1252"),
        ("Łódź", "cp1250"),
        ("şğ", "cp1254"),
        ("東京", "shift_jis"),
        ("テスト", "shift_jis"),
        ("привет", "cp1251"),
        ("北京", "gbk"),
        ("서울", "euc_kr"),
        ("Αθήνα", "cp1253"),
    ],
)
def test_a_code_page_is_refused_and_never_garbled(text, encoding):
    data = f'nodes = 1\nenv = {{ CITY = "{text}" }}\nport = 8080\n'.encode(encoding)
    with pytest.raises(UnsupportedEncoding, match=r"^file:2: .*save the file as UTF-8$"):
        decode_text(PATH, data)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le"])
@pytest.mark.parametrize("lines", [1, 1000, 700_000])
def test_one_accented_letter_is_found_far_from_the_start(encoding, lines):
    text = "0,invoke,write,1\n" * lines + "0,ok,write,é\n" + "0,ok,write,1\n" * 77
    assert decode_text(PATH, text.encode(encoding)).splitlines()[lines] == "0,ok,write,é"


@pytest.mark.parametrize(
    ("data", "said"),
    [
        pytest.param(b"\xc3\xa9\n\xe9\n", "file:2: not UTF-8", id="two encodings"),
        pytest.param("привет\n".encode() + "привет".encode("cp1251"), "file:2: not UTF-8", id="Cyrillic"),
        pytest.param('"привет"\n"привет'.encode()[:-1], "file:2: not UTF-8", id="cut in a letter"),
        pytest.param(b'["\xc3\xa9", "\xe9"]', "file:1: not UTF-8", id="two in one line"),
        pytest.param(b'"\\u043f"\n"\xef"', "file:2: not UTF-8", id="an escape"),
        pytest.param(b"\xef\xbb\xbfa\n\xe9\n", "file:2: not UTF-8", id="a false mark"),
        pytest.param(b"a\n\x81\n", "file:2: not UTF-8, UTF-16", id="no such character"),
        pytest.param(b"a\n" * 6_000_000 + b"\x81", "file:6000001: not UTF-8", id="late in a large file"),
        pytest.param("text".encode("utf-16")[:-1], "file:1: not UTF-8, UTF-16", id="cut short"),
        pytest.param(b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR", "file:1: not UTF-8, UTF-16", id="binary"),
    ],
)
def test_other_bytes_are_refused(data, said):
    with pytest.raises(UnsupportedEncoding, match=f"^{said}.*: save the file as UTF-8$"):
        decode_text(PATH, data)


def test_line_ends_and_the_marks_of_joined_files_are_dropped(tmp_path):
    (path := tmp_path / "file").write_bytes("a\r\n".encode("utf-8-sig") + "b\rc\n".encode("utf-8-sig"))
    assert read_text(path) == "a\nb\nc\n"
