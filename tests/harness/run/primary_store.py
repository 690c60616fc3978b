"""The system file of a store whose primary is fixed."""

import sys

from tests.support.commands import ROOT

STORE = f"""
command = "{sys.executable} -SE {ROOT}/tests/support/fixed_primary.py {{node}} {{data}}"
nodes = 3
port = 8080
rate = 30
promises = ["register"]
http.read = {{ request = "GET /keys/{{key}}", missing = 404 }}
http.write = {{ request = "PUT /keys/{{key}}", body = "{{value}}" }}
"""
ANY_ONE = 'available = { without = ["one"], within = "2s" }'


def write_file(directory, keys):
    (directory / "store.toml").write_text(STORE + keys)
    return str(directory / "store.toml")
