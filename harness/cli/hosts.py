"""`splitbrain hosts HOSTS`: print the nodes that `--hosts=HOSTS` would test, without connecting to them."""

from __future__ import annotations

import argparse
import sys
from typing import Any

from splitbrain.harness.options import add_limit_option
from splitbrain.harness.support.terminal import make_lines_printable

_BROKEN_INPUT = 65


def add_hosts_command(commands: Any) -> None:
    """Add `hosts` to the subparsers of `splitbrain`."""
    parser = commands.add_parser(
        "hosts",
        description="List the machines that --hosts=HOSTS would test, without connecting to them.",
    )
    parser.add_argument(
        "hosts",
        metavar="HOSTS",
        help="comma-separated host names, an Ansible inventory, or an SSH configuration file; FILE:GROUP "
        "selects one group",
    )
    add_limit_option(parser.add_argument)
    parser.set_defaults(run=_run_hosts_command)


def _run_hosts_command(options: argparse.Namespace) -> int:
    from splitbrain.harness.worlds import SetupError
    from splitbrain.harness.worlds.ssh import hosts

    try:
        found = hosts.load_hosts_with_notes(options.hosts, may_query_dns=False)
    except SetupError as error:
        sys.stderr.write(make_lines_printable(f"splitbrain hosts: {error}\n"))
        return _BROKEN_INPUT
    sys.stderr.writelines(make_lines_printable(f"splitbrain hosts: {note}\n") for note in found.notes)
    sys.stdout.writelines(make_lines_printable(f"{host.describe()}\n") for host in found.hosts)
    return 0
