"""Forms that public projects give their histories, each beside a twin that has the other verdict."""

from pathlib import Path

import pytest

from splitbrain.harness import cli

INPUTS = Path(__file__).parent / "inputs"
VALID, INVALID = 0, 1


@pytest.fixture
def check(tmp_path, capsys):
    def check_variant(name, old="", new="", options=()):
        text = (INPUTS / name).read_text()
        assert old in text
        (tmp_path / name).write_text(new.join(text.rsplit(old, 1)) if old else text)
        code = cli.main(["check", *options, str(tmp_path / name)])
        return code, " ".join("".join(capsys.readouterr()).split())

    return check_variant


def test_a_cas_may_expect_a_value_with_its_version(check):
    assert check("versioned.edn")[0] == VALID
    assert check("versioned.edn", '{:value "b" :version 4}', '{:value "a" :version 3}')[0] == INVALID


def test_a_mismatch_of_versions_is_no_mismatch_of_values(check):
    last = "{:process 2, :type :invoke, :f :read, :value nil}"
    stale = ':f :cas, :value [{:value "b" :version 2} "c"]'
    cas = f"{{:process 3, :type :invoke, {stale}}}\n{{:process 3, :type :fail, {stale}, :error :mismatch}}\n"
    code, output = check("versioned.edn", last, cas + last)
    assert code == VALID and "only another version" in output


def test_a_timeout_may_be_the_only_event_with_the_written_value(check):
    assert check("value-in-timeout.edn")[0] == VALID
    assert check("value-in-timeout.edn", ":read, :value 2", ":read, :value 3")[0] == INVALID
    assert check("value-in-timeout.edn", ":type :info", ":type :fail")[0] == INVALID


def test_a_timeout_may_be_the_only_event_with_the_added_element(check):
    options = ["--model=set-full"]
    assert check("element-in-timeout.edn", options=options)[0] == VALID
    assert check("element-in-timeout.edn", "#{1 2}", "#{1 3}", options)[0] == INVALID


@pytest.mark.parametrize(
    "stated", [":code :mismatch", ":error :cas-mismatch", ':error [:mismatch "the value is 1"]']
)
def test_a_stated_mismatch_is_checked(check, stated):
    assert check("code-keyword.edn", ":code :mismatch", stated)[0] == INVALID


@pytest.mark.parametrize("error", ['[:precondition-failed "the value is 1"]', ":version-mismatch"])
def test_an_error_that_may_be_about_a_version_names_the_option_that_checks_it(check, error):
    variant = "precondition-failed.edn", '[:precondition-failed "the value is 1"]', error
    code, output = check(*variant)
    assert code == VALID and "--failed-cas=observed" in output
    assert check(*variant, ["--failed-cas=observed"])[0] == INVALID


def test_a_refusal_is_no_mismatch(check):
    code, output = check("code-keyword.edn", ":code :mismatch", ":error :no-leader")
    assert code == VALID and "--failed-cas=observed" not in output


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_last_line_may_end_inside_a_character(tmp_path, capsys, encoding):
    events = [
        ("invoke", "write", '"é"'),
        ("ok", "write", '"é"'),
        ("invoke", "read", "null"),
        ("ok", "read", '"é"'),
    ]
    lines = [
        f'{{"process": 0, "type": "{kind}", "f": "{f}", "value": {value}}}\n' for kind, f, value in events
    ]
    text = "".join(lines) + '{"process": 0, "type": "invoke", "f": "write", "value": "é'
    (tmp_path / "cut.jsonl").write_bytes(text.encode(encoding)[:-1])
    assert cli.main(["check", str(tmp_path / "cut.jsonl")]) == VALID
    assert "cut short" in "".join(capsys.readouterr())


def test_the_text_in_a_timeout_is_its_value_only_if_a_read_returns_it(tmp_path):
    text = (
        (INPUTS / "value-in-timeout.edn")
        .read_text()
        .replace(":value 2, :error", ':value "broken pipe", :error')
    )
    for result in '"broken pipe"', "nil":  # without a value, the write is a deletion
        (tmp_path / "history.edn").write_text(text.replace(":read, :value 2", f":read, :value {result}"))
        assert cli.main(["check", str(tmp_path / "history.edn")]) == VALID
