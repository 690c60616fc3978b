"""Known secrets are hidden in each of their forms, and nothing else is."""

import base64
import html
import json
import shlex
import textwrap
from urllib.parse import quote, quote_plus

import pytest

from splitbrain.checkers.invariant import Query, Result
from splitbrain.harness.log_errors.messages import mask_operands
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.support.secrecy import Secrets, context, process
from splitbrain.harness.verdict import Evidence, Verdict

ODD = "q7'Zp\"w/<é>&k +\\9x"
TOKEN = "tk9Qw8Er7Ty6Ui5Op4As3Df2Gh1Jk0LzXcVbNm"
FILLER = "an ordinary line\n" * 400
"""It makes a text long enough for the search that large files get."""


@pytest.mark.parametrize("filler", ["", FILLER])
@pytest.mark.parametrize(
    "form",
    [
        ODD,
        json.dumps(ODD)[1:-1],
        json.dumps(json.dumps(ODD)[1:-1])[1:-1],
        json.dumps(ODD, ensure_ascii=False)[1:-1],
        repr(ODD)[1:-1],
        repr(json.dumps(ODD)[1:-1])[1:-1],
        html.escape(ODD),
        quote(ODD),
        quote_plus(ODD),
        shlex.quote(ODD)[1:-1],
        *(base64.b64encode(f"{user}:{ODD}".encode()).decode() for user in ("a", "ab", "abc")),
    ],
)
def test_each_encoding_is_hidden(form, filler):
    assert Secrets([ODD]).hide_values(f"{filler}got {form} here") == f"{filler}got (hidden) here"


@pytest.mark.parametrize("filler", ["", FILLER])
@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (f"key {TOKEN[:12]}", "key (hidden)"),
        (f"key {TOKEN[:20]}… (cut)", "key (hidden)… (cut)"),
        (f"...{TOKEN[-10:]} ends", "...(hidden) ends"),
        (textwrap.fill(f"key {TOKEN} ends", 11), "key (hidden)\n\n\n\nends"),
        (f"│ {TOKEN[:3]} │\n│ {TOKEN[3:]} │", "│ (hidden)\n │"),
        (f"INFO {TOKEN[:20]}\nINFO {TOKEN[20:]}", "INFO (hidden)\nINFO (hidden)"),
        (
            "mysql -pswordfish \x1b[31mswordfish a%20swordfish",
            "mysql -p(hidden) \x1b[31m(hidden) a%20(hidden)",
        ),
        ("as sword\nfish, as swordfi…", "as (hidden)\n, as (hidden)…"),
        ("as swordf(hidden)", "as (hidden)(hidden)"),
        ("pin 48151623.", "pin (hidden)."),
    ],
)
def test_a_cut_or_wrapped_secret_is_hidden_and_the_lines_stay(text, shown, filler):
    hidden = Secrets([TOKEN, "swordfish", "48151623"]).hide_values(filler + text)
    assert hidden.split() == (filler + shown).split()
    assert hidden.count("\n") == (filler + text).count("\n")


def test_short_and_common_values_leave_words_numbers_and_names_alone(tmp_path):
    values = [
        "a",
        "ok",
        "1",
        "8080",
        "true",
        "valid",
        "error",
        "postgres",
        "10.0.0.1",
        "512mb",
        str(tmp_path),
    ]
    values += ["shop", "rang", "123456", "order-2027-0001", "marketing2027", "https://api.example.com/v1/x9"]
    text = (
        f"a valid error, ok: true at 10.0.0.1:8080 for postgres with 512mb in {tmp_path}; "
        "shop-1 has a strange order-2027-0002 of 91234567 or 0.123456 for marketing at "
        "https://api.example.com/v1/"
    )
    assert Secrets(values, public=["shop-1"]).hide(text) == text


def test_a_common_password_is_hidden_by_its_context():
    text = "postgres://postgres:postgres@db password=test"
    assert Secrets(["postgres", "test"]).hide(text) == "postgres://postgres:(hidden)@db password=(hidden)"


def test_the_harnesss_sentences_stay_but_a_quoted_log_gets_every_rule():
    own = "n1 needs a password: set REDIS_PASSWORD; tokens: n3 accepted it; add --setting=password=VALUE"
    assert Secrets().hide(own) == own
    assert Secrets().hide("it ended: n1| bad password: tangerine") == "it ended: n1| bad password: (hidden)"


def test_one_of_many_tokens_that_begin_alike_is_found():
    secrets = Secrets(f"eyJhbGciOi{number:06x}Zq{number * 7919:x}" for number in range(2000))
    assert secrets.hide_values(f"{FILLER}<{secrets.values[777]}>") == f"{FILLER}<(hidden)>"


def test_a_record_keeps_its_numbers_and_what_the_harness_decides_by():
    evidence = Evidence(summary="read exited", kind="exited", details={"n": 48151623, "rows": ["48151623"]})
    results = Results(
        outcome="invalid",
        summary="as exited",
        verdicts=[Verdict(checker="exited", valid="invalid", summary="", evidence=[evidence])],
        problems=[ProblemRecord(kind="crash", code="exited", message="as exited")],
        operations=48151623,
        counts={},
        seconds=1.0,
    )
    hidden = Secrets(["exited", "48151623"]).hide_in(results)
    assert (hidden.summary, hidden.operations, hidden.problems[0].code) == ("as (hidden)", 48151623, "exited")
    assert hidden.verdicts[0].evidence == [
        Evidence(summary="read (hidden)", kind="exited", details={"n": 48151623, "rows": ["(hidden)"]})
    ]
    assert Secrets([TOKEN]).hide_in(results) is results


@pytest.mark.parametrize("value", ["tangerine", "Zq4711x", "open sesame", "a[b{cdefg", "x" * 200])
def test_a_name_does_not_depend_on_the_secret(value):
    with process.keep_out_of_names(Secrets([value])):
        assert mask_operands(f"cannot log in as {value} to the broker") == "cannot log in as to the broker"


@pytest.mark.parametrize(
    "message",
    [
        "failed to load secret: permission denied",
        "cannot read the api key secret: not found",
        "cannot refresh credentials: authentication failed",
    ],
)
def test_the_cause_after_the_name_of_a_secret_stays_in_a_crashs_name(message):
    with process.keep_out_of_names(Secrets()):
        assert Secrets().hide_output(mask_operands(message)) == message
    assert Secrets().hide_output("bad secret: permission1") == "bad secret: (hidden)"


def test_a_value_that_is_also_a_checkers_word_leaves_the_data_readable():
    details = {"places": 3, "Zq4711x": {"tangerine": 1}}
    verdict = Verdict(checker="crash-images", valid="valid", summary="", details=details)
    hidden = Secrets(["places", "tangerine", "Zq4711x"]).hide_in(verdict)
    assert hidden.details == {"places": 3, "(hidden-1)": {"(hidden-2)": 1}}
    fields = [*Query.__struct_fields__, *Result.__struct_fields__]
    assert Secrets(fields).values == [], "a report's history would be malformed"


def test_the_key_of_an_adapters_data_is_no_secret():
    code = 'SET_KEY = "members"\nSTRIPE_KEY = "tangerine"\nDATA_KEY = "Zq4711x"\n'
    assert context.list_quoted_secrets(code) == ["tangerine", "Zq4711x"]


@pytest.mark.parametrize(
    ("name", "value", "shown"),
    [
        ("APP_DSN", "https://5a02c1d9e4b74f60a8d3b2c1@errors.test/42", "https://(hidden)@errors.test/42"),
        ("APP_TENANT", "7c03e1d2-9b4a-4f6e-8a1c-2d5f7b9e0a3c", "(hidden)"),
        ("APP_LOGIN", "p@s5!X9#k2Lm$7q", "(hidden)"),
        ("GITHUB_SHA", "3f9a1c2b4d5e6f708192a3b4c5d6e7f809112233", None),
        ("PATH", "/nix/store/a1b2c3d4e5f6g7h8i9j0k1l2-python3/bin:/u01/x9y8z7w6v5u4", None),
        ("APP_IMAGE", "app:1.2.3-rc1-alpine3@sha256:" + "a1b2c3d4" * 8, None),
        ("APP_BUG", "CommitsOldTermEntriesByCount", None),
        ("PYTEST_CURRENT_TEST", "test_a.py::test_it[a1b2c3d4e5f6] (call)", None),
    ],
)
def test_a_random_inherited_value_is_hidden_unless_it_names_the_build(name, value, shown):
    secrets = Secrets(context.list_inherited_secrets({name: value}))
    assert secrets.hide_values(value) == (shown or value)


@pytest.mark.parametrize("prefix", ["ghp_", "github_pat_", "glpat-", "sk_test_", "sk-ant-", "hvs.", "npm_"])
def test_a_token_of_a_well_known_form_is_hidden_but_not_within_a_word(prefix):
    token = prefix + "MadeUp" * 7
    assert Secrets().hide_output(f"got {token} and\\n{token}") == "got (hidden) and\\n(hidden)"
    for text in (f"got x{token}", f"got {prefix}short"):
        assert Secrets().hide_output(text) == text


def test_a_token_is_hidden_whole_although_a_part_of_it_is_known():
    header = "eyJhbGciOiJIUzI1NiJ9"
    line = f"vérifié {header}.eyJzdWIiOiJhZG1pbiJ9.PlainSignature"
    assert Secrets([header]).hide_output(line) == "vérifié (hidden)"


def test_a_known_value_is_hidden_whole_although_a_part_of_it_is_marked():
    assert Secrets(["walrus9 tango"]).hide_output("password=walrus9 tango") == "password=(hidden)"
