"""Small histories of every form that others write, each with its verdict (tests/histories/README.md)."""

import gzip
from pathlib import Path

import pytest

from splitbrain.checkers.elle.cli import main as elle_py
from splitbrain.harness import cli

FOLDER = Path(__file__).parents[2] / "histories"

VERDICTS = {
    "porcupine-etcd.log": ("cas-register", "invalid", "Stale read"),
    "jepsen-tutorial.log": (
        "cas-register",
        "invalid",
        'no client wrote "0", only 0 (a string is not a number)',
    ),
    "jepsen-history.txt": ("cas-register", "valid", ""),
    "json-lines.json": ("register", "invalid", "a string is not a number"),
    "porcupine-kv.txt": ("kv", "valid", ""),
    "knossos-cas.edn": ("cas-register", "invalid", "read 3"),
    "knossos-mutex.edn": ("mutex", "invalid", ""),
    "knossos-multi-register.edn": ("multi-register", "valid", ""),
    "porcupine-register.edn": ("register", "valid", "if it began with 0"),
    "porcupine-stale.edn": ("register", "invalid", "0 is the initial value"),
    "elle-manual.edn": ("list-append", "invalid", "G1c"),
    "elle-nameless.edn": ("list-append", "valid", ""),
    "elle-cli-append.json": ("list-append", "invalid", "G-single-item-realtime"),
    "postgresql-repeatable-read.json": (
        "list-append:snapshot-isolation",
        "valid",
        "G2-item found, which is allowed",
    ),
    "elle-registers.edn": ("rw-register", "invalid", "lost-update"),
    "jepsen-counter.edn": ("counter", "valid", ""),
    "jepsen-set.edn": ("set-full", "valid", ""),
    "jepsen-set-lost.edn": ("set-full", "invalid", ""),
    "jepsen-bank.edn": ("bank", "invalid", "sum to 15, not 20"),
    "jepsen-long-fork.edn": ("long-fork:2", "invalid", ""),
    "jepsen-comments.edn": ("comments", "invalid", ""),
}


def test_every_small_history_has_a_verdict() -> None:
    assert sorted(path.name for path in FOLDER.iterdir() if path.suffix != ".md") == sorted(VERDICTS)


@pytest.mark.parametrize("name", VERDICTS)
def test_a_small_history_gets_its_verdict(capsys: pytest.CaptureFixture[str], name: str) -> None:
    model, verdict, why = VERDICTS[name]
    cli.main(["check", f"--model={model}", str(FOLDER / name)])
    told = capsys.readouterr().out
    assert told.startswith(f"{FOLDER / name}: {verdict}: "), told
    assert why in told


@pytest.mark.parametrize("name", ["elle-manual.edn", "elle-nameless.edn", "elle-cli-append.json"])
def test_a_compressed_history_with_a_byte_order_mark_is_the_same(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, name: str
) -> None:
    packed = tmp_path / f"{name}.gz"
    packed.write_bytes(gzip.compress(b"\xef\xbb\xbf" + (FOLDER / name).read_bytes()))
    for path in (FOLDER / name, packed):
        elle_py(["-m", "list-append", str(path)])
    first, second = capsys.readouterr().out.splitlines()
    assert first.partition(" \t ")[2] == second.partition(" \t ")[2] in ("true", "false")
