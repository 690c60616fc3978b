"""Nothing is open because nobody has thought of it."""

from __future__ import annotations

from splitbrain.impl.features import COMMANDS, QUERIES, ROUTES
from splitbrain.impl.features.acl.endpoints import NEEDS
from splitbrain.impl.features.acl.permissions import OPEN, PERMISSIONS
from splitbrain.impl.features.acl.visibility import EVALUATORS, FILTERS
from splitbrain.impl.state import Query


def test_each_request_with_a_permission_is_listed_by_its_feature() -> None:
    """Add it to `commands` or `queries` of its module's `FEATURE`, or no server can decode it."""
    assert [one.__name__ for one in PERMISSIONS if one not in (*COMMANDS, *QUERIES)] == []


def test_each_request_has_its_permission_in_a_table() -> None:
    """Add a line to `permissions.PERMISSIONS`, or to `visibility.FILTERS` if its answers lose rows."""
    known = {*PERMISSIONS, *OPEN, *FILTERS, *EVALUATORS}
    assert [one.__name__ for one in (*QUERIES, *COMMANDS) if one not in known] == []


def test_each_answer_from_the_state_has_its_rule_in_a_table() -> None:
    """Add a line to `visibility.FILTERS`: without one, only who may manage access gets the answer."""
    asked = [one for one in QUERIES if issubclass(one, Query)]
    assert [one.__name__ for one in asked if one not in FILTERS and one not in EVALUATORS] == []


def test_each_endpoint_of_an_agent_has_its_permission_in_a_table() -> None:
    """Add a line to `endpoints.NEEDS`."""
    assert [path for path in ROUTES if path.startswith("/v1/agent/") and path not in NEEDS] == []
