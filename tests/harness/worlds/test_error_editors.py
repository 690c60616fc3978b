"""What the editors of `request:error` make of a connection's bytes, however those are split."""

import re

import pytest

from splitbrain.harness.worlds.links.protocols import Conversation, WatchedCall
from splitbrain.harness.worlds.links.refusals import ERRORS, Refusals
from splitbrain.harness.worlds.links.wire.http1_errors import HttpEditor
from splitbrain.harness.worlds.links.wire.resp_commands import list_possible_errors
from splitbrain.harness.worlds.links.wire.resp_errors import RedisEditor
from splitbrain.harness.worlds.links.wire.resp_scripts import learn_script
from tests.harness.worlds.request_cases import DONE, GET, INCR, POST

READ_ONLY = b"ERR Write commands are not allowed from read-only scripts."
OOM = b"OOM command not allowed when used memory > 'maxmemory'."
PAGE = b"GET / HTTP/1.1\r\n\r\n"


class End(bytearray):
    is_closed = False

    def write(self, data):
        if not self.is_closed:
            self.extend(data)

    def close(self):
        self.is_closed = True


@pytest.fixture(params=[1, 7, 1 << 20])
def edit(request):
    """Return a function that refuses all but GET, and returns what the callee and the caller receive."""

    def choose(name, possible):
        return None if name.startswith("GET") else min({"503", "OOM"} & {*possible}, default=None)

    def feed(kind, *turns, traits=()):
        ends = End(), End()
        editor = kind(Conversation(1, is_new=True), traits, choose, *ends)
        for turn, data in enumerate(turns):
            for start in range(0, len(data), request.param):
                (editor.responses if turn % 2 else editor.requests).feed(data[start : start + request.param])
        return ends

    return feed


def list_statuses(data):
    return [*map(int, re.findall(rb"HTTP/1.1 (\d+)", data))]


def test_an_error_keeps_its_place_in_a_pipeline(edit):
    chunked = b"PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n"
    callee, caller = edit(HttpEditor, PAGE + POST + chunked + PAGE, DONE * 2)
    assert (callee, list_statuses(caller)) == (PAGE * 2, [204, 503, 503, 204])


def test_head_gets_no_body(edit):
    assert edit(HttpEditor, b"HEAD / HTTP/1.1\r\n\r\n")[1].endswith(b"\r\n\r\n")


def test_a_caller_that_expects_100_may_send_its_body(edit):
    head = b"PUT / HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n"
    assert list_statuses(edit(HttpEditor, head)[1]) == [100]
    assert list_statuses(edit(HttpEditor, head + b"x")[1]) == [100, 503]


@pytest.mark.parametrize(
    ("head", "traits", "is_closed"),
    [
        (b"1.1", ["closes", "keeps alive"], False),
        (b"1.0\r\nConnection: Keep-Alive", [], False),
        (b"1.1\r\nConnection: close", [], True),
        (b"1.0", [], True),
        (b"1.1", ["closes"], True),
    ],
)
def test_a_connection_is_closed_only_as_usual(edit, head, traits, is_closed):
    callee, caller = edit(HttpEditor, b"PUT / HTTP/%b\r\n\r\n" % head + PAGE, traits=traits)
    assert (caller.is_closed, callee) == (is_closed, b"" if is_closed else PAGE)


def test_an_upgraded_connection_passes(edit):
    upgrade = b"HTTP/1.1 101 Switching Protocols\r\n\r\n\x81\x00"
    assert edit(HttpEditor, PAGE, upgrade, b"\x81\x00") == (PAGE + b"\x81\x00", upgrade)


def test_the_rest_of_a_malformed_refused_request_has_no_effect(edit):
    callee, _ = edit(HttpEditor, b"PUT / HTTP/1.1\r\nContent-Length: x\r\n\r\n" + PAGE)
    assert (callee, callee.is_closed) == (b"", True)


@pytest.mark.parametrize("name", [b"'splitbrain-refused-OOM'", b"`SPLITBRAIN-REFUSED-OOM`"])
def test_only_the_complaint_is_replaced(edit, name):
    others = b"$4\r\n-1\n-\r\n>2\r\n+message\r\n:-1\r\n-WRONGTYPE no\r\n"
    callee, caller = edit(
        RedisEditor, GET + INCR + GET, others + b"-ERR unknown command %b\r\n" % name + others
    )
    assert callee == GET + b"*1\r\n$22\r\nsplitbrain-refused-OOM\r\n" + GET
    assert caller == others + b"-OOM command not allowed when used memory > 'maxmemory'.\r\n" + others


def test_a_long_value_is_not_held_until_its_end(edit):
    start = b"*3\r\n$6\r\nGETSET\r\n$1\r\nk\r\n$20000\r\n" + b"x" * 100
    assert edit(RedisEditor, start)[0] == start


def test_a_server_without_read_only_scripts_refuses_them_all(edit):
    script = b"*3\r\n$4\r\neval\r\n$8\r\nreturn 1\r\n$1\r\n0\r\n"
    callee, caller = edit(
        RedisEditor, script, b"-ERR unknown command `EVAL_RO`, with args beginning with\r\n"
    )
    assert callee == script.replace(b"4\r\neval", b"7\r\nEVAL_RO")
    assert caller == b"-OOM command not allowed when used memory > 'maxmemory'.\r\n"


@pytest.mark.parametrize(
    ("complaint", "reply"),
    [
        (b"-ERR user_script:1: %b script: 0f" % READ_ONLY, b"-ERR user_script:1: %b script: 0f" % OOM),
        (b"-store: " + READ_ONLY, b"-store: " + OOM),
        (b"-NOPERM this user has no permissions to run the 'eval_ro' command", b"-" + OOM),
        (b"-NOPERM this user has no permissions to run the 'get' command", None),
    ],
)
def test_the_read_only_variant_does_not_show_in_an_error(edit, complaint, reply):
    script = b"*3\r\n$4\r\neval\r\n$8\r\nreturn 1\r\n$1\r\n0\r\n"
    assert edit(RedisEditor, script, complaint + b"\r\n")[1] == (reply or complaint) + b"\r\n"


@pytest.mark.parametrize(
    ("script", "is_refused"),
    [
        ("if redis.call('get','k') then DEL end PUBLISH", False),
        ("local n = ARGV[1] and DEL if n then PUBLISH end", False),
        ("PUBLISH", False),
        ("if redis.call('get','k') then DEL PUBLISH end", True),
        ("DEL if ARGV[1] then PUBLISH end", True),
    ],
)
def test_a_script_that_may_only_publish_is_not_refused(script, is_refused):
    text = script.replace("DEL", "redis.call('del','k')").replace("PUBLISH", "redis.call('publish','c','m')")
    assert ("NOREPLICAS" in learn_script(text.encode())) == is_refused


@pytest.mark.parametrize("start", [b"*1\r\n$5\r\nPSYNC\r\n", b"PING\r\n", b"*1\r\n$x\r\n", b"*0\r\n"])
def test_a_connection_that_cannot_be_followed_passes(edit, start):
    assert edit(RedisEditor, start + INCR)[0] == start + INCR


@pytest.mark.parametrize(
    ("command", "is_blocking"),
    [
        ("brpop a 0", True),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", True),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s 0", False),
        ("XREAD STREAMS block 0", False),
    ],
)
def test_only_a_command_that_can_block_is_unblocked(command, is_blocking):
    assert ("UNBLOCKED" in list_possible_errors(command.split(), is_queued=False)) == is_blocking
    assert "UNBLOCKED" not in list_possible_errors(command.split(), is_queued=True)


@pytest.mark.parametrize(
    ("traits", "errors"),
    [
        ([], "UNBLOCKED LOADING BUSY MASTERDOWN MISCONF NOREPLICAS READONLY OOM"),
        (["cluster"], "UNBLOCKED TRYAGAIN LOADING BUSY MASTERDOWN CLUSTERDOWN MISCONF NOREPLICAS OOM"),
        (["sentinel"], ""),
    ],
)
def test_one_round_has_all_errors_that_the_server_can_send(traits, errors):
    refusals, sent = Refusals([["api", "db"]], "*", ERRORS, 0, 100), []
    for now in range(100):
        call = WatchedCall("BLMOVE", "api", "db")
        if error := refusals.choose(call, ERRORS, RedisEditor, traits, now):
            call.error = error
            refusals.count(call, now)
            sent.append(error)
    assert " ".join(dict.fromkeys(sent)) == errors
