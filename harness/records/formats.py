"""Today's version of each stored format. docs/compatibility.md lists them, and `upgrade` reads older ones.

A file without a version has version 1.
"""

TEST = 8
"""test.json. Format 1 has no `judging`; `harness.first_format` completes it. Format 2 has no
`judging.evidence`, `share`, `roles` or options for Kubernetes, format 3 no `egress` or
`said.works_without_messages`, format 4 no `fallback` or `origin`, and format 5 no `said.membership.wan`,
and no `covers_clean_stops` in exemptions. Format 6 has no `lease` or `permits_loss` in its promise.
Format 7 has no `leadership`, `drives_application`, `client_functions`, `own_world` or `peak_rate`, and
`cluster_started` only at a higher speed or in a crash image."""
VERDICTS = 7
"""verdicts.json. Format 1 has no `tested`, `untested` or codes.
Format 2 names crashes as release 0.3.0 did. Format 3 has no excuses, and names failures in English.
Format 4 has no `doubts` or findings in verdicts, and no `mismatch` in standings. Format 5 has no periods in
exits, and no `start_line_name` in errors. Format 6 has no `hint`."""
HISTORY = 8
"""history.jsonl. Each of its lines is an event, so test.json holds its version. Format 1 has no codes,
and format 2 no responses, and no `fault_id`, which tells overlapping faults apart. Format 3 has no
`ended_nodes`, `acts_like` or `failed` in faults, no `phase` or `overdue` in checks, and no `trickle`.
Format 4 has `exits` only in the fault `terminate`. Format 5 has no function `control` of the nemesis, and no
`is_deciding` in checks. Format 6 has no fault `silent-kill`, no `has_missed_data` or `has_synced` in
power cuts, and no `leaders` in `script-end`. Format 7 has no `unreached` in power cuts, and no links of the
client."""
TRACE = 1
"""protocol.jsonl. test.json holds its version too."""
VIOLATION = 1
"""violation.json."""
DIGEST = 4
"""A line of runs.jsonl. Each line has a version, because the files of several stores can be concatenated.
Format 1 has no `causes`, format 2 names crashes as release 0.3.0 did, and format 3 has no
`fallback`, and English names in place of keys."""
NIGHT = 8
"""night.json. Format 1 has no hunts, format 2 no codes, format 3 no `--egress` or `role`, and format 4 no
`fallback` or `symptom_names`, and English names in place of keys. Format 5 has no `mismatch` in standings,
no `consequences`, `bounds`, `stale` or `applies` in kept failures, and no checklist. Format 6 has no code
for a system that cannot start, and does not record which promises of availability a trial has tested.
Format 7 has no `test` in its entries."""
VARIANTS = 1
"""The version of variants.json."""
CALLS = 3
"""calls.json. Format 1 has no IDs or pushed messages, and has "ok" in place of "answered". Format 2 has no
injected errors."""
REPEATS = 2
"""repeats.json. Format 1 has an English name in place of a key."""
SETUP = 2
"""setup.json. Format 1 has no `client` or `steps`, and only the commands of each node."""
SECRET_INDEX = 1
"""A line of redactions.jsonl."""
PRIVATE_OPTIONS = 1
"""nodes/options.json."""
CRASH_IMAGE = 5
"""crash.image. Its first line holds the version. Format 1 has an English name in place of a key,
format 2 always has the nodes' files, format 3 has no `start_lines`, and format 4 a test.json of format 7."""
PLACES = 2
"""A table in places/. Format 1 has no services and no `recorded`, and masks only the numbers in a call."""
EMBEDDED_RUN = 2
"""The archive in report.html. Its first member, format.json, holds the version. Format 1 has no scripts or
scenarios."""
SAMPLES = 2
"""samples.json. Format 1 has 0 in place of a figure that was not measured."""
SIGHTINGS = 1
"""sightings.json."""
SCENARIO = 11
"""Version 2 added `healed`, `rejoined` and `lookups`, and version 3 `script`. Version 4 added `client`,
`assertions`, `names` and `placement`, version 5 `startup`, and version 6 `script.background`. Version 7
added `egress` in `placement`, the `key` of faults and steps, `wait` and `overlaps`. It also covers what 0.3.0
wrote as version 6: `request` and `terminate` faults, and `names` without `placement`. Version 8 added
`optional`, `key`, `origin`, `own_kinds`, and a key in `script.symptom`. Version 9 added the fault
`readdress`, the action `error` of `request`, and `kept_disks` in power cuts. Version 10 added the fault
`silent-kill` in its place. Version 11 added the changes `add` and `remove` of `membership`."""
KEPT_FAILURE = 2
"""failure.toml. Format 1 has no `consequences`, `lost_before`, `lost_after` or `lost_while_down`."""

NEWEST = {
    "test.json": TEST,
    "verdicts.json": VERDICTS,
    "history.jsonl": HISTORY,
    "protocol.jsonl": TRACE,
    "violation.json": VIOLATION,
    "runs.jsonl": DIGEST,
    "night.json": NIGHT,
    "variants.json": VARIANTS,
    "calls.json": CALLS,
    "repeats.json": REPEATS,
    "setup.json": SETUP,
    "redactions.jsonl": SECRET_INDEX,
    "options.json": PRIVATE_OPTIONS,
    "crash.image": CRASH_IMAGE,
    "places.json": PLACES,
    "report.html": EMBEDDED_RUN,
    "samples.json": SAMPLES,
    "sightings.json": SIGHTINGS,
    "scenario.json": SCENARIO,
    "failure.toml": KEPT_FAILURE,
}
"""The versions by the usual name of their file."""
