"""Options, plans and scenarios: as editors save them, and refused in one line when they are oversized."""

import pytest

from splitbrain.harness import limits
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.cli import main
from splitbrain.harness.options import parse_options, validate
from splitbrain.harness.scenarios import scenario

RUN = '[[runs]]\nworld = "sim"\nworkload = "register"\n'
DEEP = "[" * 100_000 + "]" * 100_000


def scenario_with(fields):
    return '{"workload": "register",\n"time_limit": 1,\n' + fields + "}\n"


def refusal(capsys, code, *words):
    assert main(list(words)) == code
    out, err = capsys.readouterr()
    assert not out
    assert err.count("\n") == 1
    assert len(err) < 1100
    return err


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_encoding_and_line_ends_do_not_matter(tmp_path, encoding, newline):
    clean, saved = tmp_path / "clean", tmp_path / "saved"

    def save(text):
        clean.write_text(text, "utf-8")
        saved.write_text(text, encoding, newline=newline)

    save("# größer\n" + RUN)
    expected, found = plan.read(clean, [], 1), plan.read(saved, [], 1)
    assert (found.entries, found.record.text) == (expected.entries, expected.record.text)
    save(scenario_with('"operations": [[0, 0, "write", "größer", 1]]'))
    assert scenario.read(saved) == scenario.read(clean)


PLANS = {
    "yaml": ("# nightly\nbudget: 8h\nruns:\n  - world: sim\n", "plans are TOML"),
    "yaml document": ("---\nruns: []\n", "plans are TOML"),
    "no text": (RUN + "# gr\x81n\n", "night.toml:4: not UTF-8"),
    "deep": (RUN + f"nodes = {DEEP}", "100 levels"),
    "rather deep": (RUN + "nodes = " + "[" * 120 + "]" * 120, "100 levels"),
    "deep key": ("a." * 100_000 + "a = 1", "100 levels"),
    "number": (RUN + "seeds = " + "9" * 5000, "1,000 digits"),
    "hexadecimal": (RUN + "nodes = 0x" + "f" * 5000, "1,000 digits"),
    "nodes": (RUN + "nodes = 100000", "1,000 nodes"),
    "budget": (f'budget = "{"1" * 50_000}x"\n' + RUN, "budget: must be a time"),
    "infinite budget": (f'budget = "{"1" * 400}h"\n' + RUN, "budget: must be a time"),
    "product": (
        RUN + "".join(f"{key} = {[*range(1, 101)]}\n" for key in ("concurrency", "rate", "time-limit")),
        "10,000 combinations",
    ),
    "size": (f'budget = "{"x" * (1 << 20)}"', "1 MB"),
}


@pytest.mark.parametrize("case", PLANS)
def test_a_bad_plan_is_refused_in_one_line(tmp_path, capsys, case):
    text, expected = PLANS[case]
    path = tmp_path / "night.toml"
    path.write_text(text, "latin-1")
    assert expected in refusal(capsys, 64, "night", str(path), "--list", f"--store={tmp_path}")


def test_a_pasted_character_in_a_plan_is_named(tmp_path):
    (tmp_path / "night.toml").write_text(RUN + "nodes =\xa03\n", "utf-8")
    with pytest.raises(plan.PlanError, match=r"line 4, column 8\): retype the no-break space"):
        plan.read(tmp_path / "night.toml", [], 1)


SCENARIOS = {
    "newer": ('"version": 99', "use the newer version"),
    "newer fields": ('"novel": 1, "nodes": ["a"], "version": 99', "use the newer version"),
    "syntax": ('"nodes": 5,', "scenario.json:3: JSON is malformed"),
    "unknown field": ('"novel": 1', "unknown field `novel`"),
    "deep": (f'"operations": [[0, 0, "write", "k", {DEEP}]]', "100 levels"),
    "number": (f'"operations": [[0, 0, "write", "k", {"9" * 5000}]]', "1,000 digits"),
    "nodes": ('"nodes": 10000000000', "1,000 nodes"),
    "clients": ('"concurrency": 10000000', "10,000 clients"),
    "time": ('"operations": [[1e300, 0, "read"]]', "operations: the time exceeds"),
    "recovery": ('"recovered": 1e300', "recovered: the time exceeds"),
}


@pytest.mark.parametrize("command", ["replay", "shrink"])
@pytest.mark.parametrize("case", SCENARIOS)
def test_a_bad_scenario_is_refused_in_one_line(tmp_path, capsys, command, case):
    fields, expected = SCENARIOS[case]
    path = tmp_path / "scenario.json"
    path.write_text(scenario_with(fields))
    assert expected in refusal(capsys, 65, command, str(path))


def test_an_oversized_scenario_is_refused(tmp_path, capsys):
    path = tmp_path / "scenario.json"
    with path.open("wb") as file:
        file.truncate(limits.SCENARIO_SIZE.default + 1)
    assert "256 MB" in refusal(capsys, 65, "replay", str(path))


@pytest.mark.parametrize("option", ["--concurrency=10000000", "--nodes=100000", "--datacenters=10000000000"])
def test_too_many_nodes_or_clients_are_refused(capsys, option):
    message = refusal(capsys, 64, "sweep", "--seeds=1", option)
    assert option in message
    assert "exceeds the limit" in message


def test_the_limits_themselves_are_accepted():
    validate.validate_options(parse_options(["--world=netns", "--nodes=1000", "--concurrency=10000"]))
    validate.validate_options(
        parse_options(["--world=sim", "--nodes=100", "--nemesis=kill", "--time-limit=1e6"])
    )
