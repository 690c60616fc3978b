import asyncio

import pytest

from splitbrain.harness.systems.support.logins import read_login

VARIABLES = {"user": ("USER",), "password": ("PASSWORD", "SECRET")}


class Containers:
    def __init__(self, environments):
        self.nodes, self._environments = list(environments), environments

    async def read_variable(self, node, name):
        return self._environments[node].get(name)

    async def await_port(self, node, usual_port, timeout):
        return None


@pytest.mark.parametrize(
    ("first", "second", "login"),
    [
        ({"PASSWORD": "a"}, {"USER": "copier", "PASSWORD": "b"}, {"password": "a"}),
        ({"USER": "copier"}, {"SECRET": "b"}, {"password": "b"}),
        ({"USER": "shop"}, {"USER": "copier"}, {"user": "shop"}),
    ],
)
def test_a_login_comes_from_one_node(first, second, login):
    assert asyncio.run(read_login(Containers({"n1": first, "n2": second}), VARIABLES)) == login
