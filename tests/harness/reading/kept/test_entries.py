import pytest

from splitbrain.harness.campaigns.night.gate import read_kept_records
from splitbrain.harness.reading.kept.entries import InvalidEntry, find_directory, load_entries, read_entry
from splitbrain.harness.reading.kept.matching import match_run

FORMAT_1 = """\
format = 1
status = "open"
reason = "Replication is asynchronous."
system = "../../app.toml"
keys = ["lost-write"]
needs = ["kill@db", "pause"]
repeats = [4, 5]

[[routes]]
keys = ["stale-read"]
needs = [["partition"], ["maintenance:compaction"]]
repeats = [1, 2]
file = "script-2.json"
"""


def write(project, text=FORMAT_1, encoding="utf-8"):
    (directory := project / "kept-failures" / "lost").mkdir(parents=True)
    (directory / "failure.toml").write_text(text, encoding)
    return directory


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_an_entry_has_the_keys_and_needs_of_all_its_routes(tmp_path, encoding):
    entry = read_entry(write(tmp_path, FORMAT_1.replace("\n", "\r\n"), encoding))
    assert (entry.name, entry.system) == ("lost", str(tmp_path / "app.toml"))
    assert entry.keys == ("lost-write", "stale-read")
    assert entry.needs == (("kill@db", "pause"), ("partition",), ("maintenance:compaction",))
    assert [route.repeats for route in entry.routes] == [(4, 5), (1, 2)]


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("format = 1", "format = 3", ":1: format: .*upgrade"),
        ('"open"', '"closed"', ':2: status: .*"fixed"'),
        ('"open"', "fixed", "line 2.*needs quotes"),
        ("reason", "raeson", ":3: .*did you mean reason"),
        ('"lost-write"', '"Lost writes"', ":5: keys"),
        ('needs = ["kill@db", "pause"]', "", "needs: it is missing"),
        ("kill@db", "kill:db", ":6: .*@SERVICE"),
        ("kill@db", "crash-point", ":6: .*write power"),
        ('"pause"', '["pause"]', ":6: needs"),
        ("[4, 5]", "[5, 4]", ":7: repeats"),
        ("partition", "partiton", ":11: .*did you mean partition"),
        ("script-2", "../script", ":13: file"),
        ("file =", "status =", ":13: .*move it above"),
    ],
)
def test_a_mistake_gets_its_line_and_a_remedy(tmp_path, old, new, message):
    with pytest.raises(InvalidEntry, match=f"failure.toml.*{message}"):
        read_entry(write(tmp_path, FORMAT_1.replace(old, new)))


def test_the_directory_is_found_within_the_project_or_beside_the_system_file(tmp_path):
    kept = write(tmp_path).parent
    for name in (".git", "src", "other/.git"):
        (tmp_path / name).mkdir(parents=True)
    assert find_directory(start=tmp_path / "src") == kept
    assert find_directory(start=tmp_path / "other") is None
    assert len(load_entries(str(tmp_path / "app.toml"), tmp_path / "other")) == 1
    assert load_entries("etcd", tmp_path) == []


def test_a_route_that_only_adds_faults_to_another_does_not_make_them_known(tmp_path):
    entry = read_entry(write(tmp_path, FORMAT_1.replace('"pause"', '"partition"')))
    match = match_run([entry], {"lost-write": {"kill@db", "partition"}}, {})["lost-write"]
    assert (match.standing, match.unexplained) == ("open", {"kill@db"})


@pytest.mark.parametrize(("second", "workload"), [("set", "set"), ("counter", "")])
def test_an_entry_with_routes_in_two_workloads_is_tied_to_neither(tmp_path, second, workload):
    directory = write(tmp_path)
    (directory / "script.json").write_text('{"workload": "set"}')
    (directory / "script-2.json").write_text(f'{{"workload": "{second}"}}')
    assert [kept.workload for kept in read_kept_records([str(tmp_path / "app.toml")])] == [workload]
