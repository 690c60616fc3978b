"""`proconsul validate`: check that an agent would accept these configuration files.

Source: Consul, command/validate.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import (
    Arguments,
    Command,
    CommandFailed,
    Flag,
    InvalidUsage,
    print_error,
    print_line,
)


def _validate_config_files(arguments: Arguments) -> None:
    from splitbrain.impl.config import BrokenConfig
    from splitbrain.impl.settings.flags import UsageError
    from splitbrain.impl.settings.load import load_agent_config

    if not arguments.words:
        raise InvalidUsage("give the files or directories to check")
    form = [f"-config-format={arguments['config-format']}"] if arguments["config-format"] else []
    try:
        warnings = load_agent_config([*form, *(f"-config-file={path}" for path in arguments.words)])[1]
    except (BrokenConfig, UsageError) as error:
        raise CommandFailed(f"invalid configuration: {error}") from error
    if not arguments["quiet"]:
        for warning in warnings:
            print_error(warning)
        print_line("The configuration has no errors")


COMMANDS = (
    Command(
        "validate",
        "Check configuration files",
        _validate_config_files,
        "FILE_OR_DIRECTORY...",
        "Reads configuration files as an agent would, and reports their errors.",
        (
            Flag("quiet", "Print nothing if the files are valid.", False),
            Flag("config-format", "json or hcl; overrides the files' extensions.", value="format"),
        ),
    ),
)
