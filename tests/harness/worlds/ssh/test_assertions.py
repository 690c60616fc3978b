from tests.harness.worlds.truncated_assertions import check_assertions_survive


def test_assertions_survive_truncation(opened):
    opened(check_assertions_survive)
