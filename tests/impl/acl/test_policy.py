"""What policies allow, beside a plain reading of Consul's documentation."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.impl.acl.authority import Authorizer, PermissionDenied
from splitbrain.impl.acl.policy import Access, PolicyError, Rule, parse_policy

NAMES = st.text("ab/", max_size=3)
LEVELS = st.sampled_from([Access.DENY, Access.READ, Access.WRITE])
KEY_RULES = st.lists(
    st.builds(Rule, st.just("key"), NAMES, st.booleans(), st.sampled_from(Access)), max_size=6
)


def authority(*policies: str, default_allows: bool = False) -> Authorizer:
    rules = [rule for policy in policies for rule in parse_policy(policy)]
    return Authorizer(rules, default_allows, "6a1253d2-1785-24fd-91c2-f8e78c745511")


def by_the_documentation(rules: Sequence[Rule], default_allows: bool, access: Access, key: str) -> bool:
    """An exact rule comes first, then the longest prefix. Among equal rules, a denial wins."""
    deciding = [rule for rule in rules if not rule.is_prefix and rule.name == key]
    if not deciding:
        prefixes = [rule for rule in rules if rule.is_prefix and key.startswith(rule.name)]
        longest = max((len(rule.name) for rule in prefixes), default=0)
        deciding = [rule for rule in prefixes if len(rule.name) == longest]
    if not deciding:
        return default_allows
    levels = [rule.access for rule in deciding]
    return Access.DENY not in levels and max(levels) >= access


@given(KEY_RULES, st.booleans(), st.sampled_from([Access.READ, Access.LIST, Access.WRITE]), NAMES)
def test_the_exact_rule_decides_then_the_longest_prefix_then_the_default(
    rules: list[Rule], default_allows: bool, access: Access, key: str
) -> None:
    may = Authorizer(rules, default_allows, "").is_allowed(access, "key", key)
    assert may == by_the_documentation(rules, default_allows, access, key)


@given(KEY_RULES, st.booleans(), NAMES)
def test_a_tree_may_be_written_if_each_key_that_could_be_in_it_may(
    rules: list[Rule], default_allows: bool, prefix: str
) -> None:
    holder = Authorizer(rules, default_allows, "")
    below = [prefix + "".join(rest) for length in range(5) for rest in product("ab/.", repeat=length)]
    assert holder.can_write_all_keys_with_prefix(prefix) == all(
        holder.is_allowed(Access.WRITE, "key", key) for key in below
    )


@pytest.mark.parametrize(("denied", "asked"), [("pay", "PAY"), ("Pay", "pay"), ("Pay", "paY")])
def test_what_is_denied_is_denied_in_capitals_too(denied: str, asked: str) -> None:
    """The catalog has one service "pay", whoever writes it how."""
    holder = authority(f'service_prefix "" {{ policy = "write" }}\nservice "{denied}" {{ policy = "read" }}')
    assert [holder.is_allowed(access, "service", asked) for access in (Access.READ, Access.WRITE)] == [
        True,
        False,
    ]
    assert holder.is_allowed(Access.WRITE, "service", "Other")
    keys = authority('key_prefix "" { policy = "write" }\nkey "a" { policy = "read" }')
    assert keys.is_allowed(Access.WRITE, "key", "A"), "which is another one"


def test_policies_are_read_in_hcl_and_in_json() -> None:
    rules = (Rule("key", "app/", True, Access.LIST), Rule("operator", "", False, Access.READ))
    assert parse_policy('operator = "read"\nkey_prefix "app/" { policy = "list" }') == rules
    assert parse_policy('{"operator": "read", "key_prefix": {"app/": {"policy": "list"}}}') == rules


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("key", "At 1:4: expected = or {, found the end of the text"),
        ('key "a" { polcy = "read" }', 'key "a": policy is missing: use one of deny, read, list, write'),
        ('event "a" { policy = "list" }', "event \"a\": policy is 'list': use one of deny, read, write"),
        ('operator = "list"', "operator is 'list': use one of deny, read, write"),
        (
            'service "a" { policy = "read", intentions = 1 }',
            'service "a": intentions is 1: use one of deny, read, write',
        ),
        ('node = "read"', 'node: expected a name and a block, as in node "x" { policy = "read" }'),
    ],
)
def test_a_wrong_policy_is_refused_with_its_place(text: str, error: str) -> None:
    with pytest.raises(PolicyError) as raised:
        parse_policy(text)
    assert str(raised.value) == f"Failed to parse ACL rules: {error}"


def test_a_default_of_allow_does_not_allow_to_manage_access() -> None:
    holder = authority(default_allows=True)
    assert holder.is_allowed(Access.WRITE, "operator")
    assert not holder.is_allowed(Access.READ, "acl")


def test_mesh_and_peering_follow_the_operators_rule_without_one_of_their_own() -> None:
    holder = authority('operator = "write"', 'mesh = "read"')
    assert [holder.is_allowed(Access.WRITE, name) for name in ("mesh", "peering")] == [False, True]


def test_a_denial_names_the_accessor_and_what_is_lacking() -> None:
    with pytest.raises(PermissionDenied) as raised:
        authority().require_access(Access.WRITE, "key", "a")
    assert str(raised.value) == (
        "Permission denied: token '6a1253d2-1785-24fd-91c2-f8e78c745511' needs 'key:write' on \"a\""
    )
