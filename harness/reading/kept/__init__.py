"""Kept failures: the entries of a project's `kept-failures/`, and the rules that apply to them.

Nothing here runs a cluster. The pytest plugin imports this file in every session, so it imports nothing.
"""

DIRECTORY = "kept-failures"
FILE = "failure.toml"
