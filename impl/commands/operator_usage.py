"""`proconsul operator usage`: count services and their instances.

Source: Consul, command/operator/usage.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.impl.commands._base import Arguments, Command, Flag, InvalidUsage, format_table, print_line
from splitbrain.impl.commands._client import HTTP_FLAGS, Client


def _print_service_usage(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    everywhere = arguments["all-datacenters"]
    if arguments["billable"] and arguments["connect"]:
        raise InvalidUsage("-billable and -connect exclude each other")
    usage = Client(arguments).request_json(
        "GET", "/v1/operator/usage", **({"global": ""} if everywhere else {})
    )["Usage"]
    datacenters = sorted(usage.items())
    if not arguments["connect"]:
        ordinary = {name: one["BillableServiceInstances"] for name, one in datacenters}
        print_line(f"Billable Service Instances Total: {sum(ordinary.values())}")
        for name, count in ordinary.items():
            print_line(f"{name} Billable Service Instances: {count}")
        rows = [(name, str(one["Services"]), str(ordinary[name])) for name, one in datacenters]
        _print_usage_table(
            "Billable Services", ("Datacenter", "Services", "Service instances"), rows, everywhere
        )
    if not arguments["billable"]:
        mesh = [
            (name, kind, str(count))
            for name, one in datacenters
            for kind, count in sorted(one["ConnectServiceInstances"].items())
        ]
        _print_usage_table("Connect Services", ("Datacenter", "Type", "Service instances"), mesh, everywhere)


def _print_usage_table(
    title: str, columns: tuple[str, ...], rows: Sequence[tuple[str, ...]], all_datacenters: bool
) -> None:
    """Print a table of service usage under a title.

    The first column of `rows` is the datacenter. If `all_datacenters` is true, the table covers all
    datacenters and ends with a row of totals. Otherwise the first column is left out.
    """
    shown = [columns, *rows]
    if all_datacenters:
        sums = [
            str(sum(map(int, column))) if column[0].isdecimal() else "" for column in zip(*rows, strict=True)
        ]
        shown += [("", "", ""), ("Total", *sums[1:])]
    print_line(f"\n{title}\n{format_table(shown if all_datacenters else [row[1:] for row in shown], gap=6)}")


COMMANDS = (
    Command("operator usage", "Show usage statistics"),
    Command(
        "operator usage instances",
        "Count services and their instances",
        _print_service_usage,
        flags=(
            Flag("billable", "Only ordinary services.", False),
            Flag("connect", "Only the instances of a service mesh.", False),
            Flag("all-datacenters", "Count in all datacenters.", False),
            *HTTP_FLAGS,
        ),
    ),
)
