"""Gives a recorded run the user's `--agent` and `--setting`, as for a release with a fix."""

from __future__ import annotations

import argparse
import shlex
from typing import TypeVar

import msgspec

from splitbrain.harness import registry, store
from splitbrain.harness.options import WrongOption
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.store import redaction
from splitbrain.harness.support.secrecy import note_secrets
from splitbrain.harness.systems import get_unknown_setting_error, is_setting
from splitbrain.harness.worlds.catalogue import get_world_traits

_Recorded = TypeVar("_Recorded", Scenario, store.TestRecord)


def apply_agent_and_settings(options: argparse.Namespace, recorded: _Recorded) -> _Recorded:
    extra = dict(recorded.extra)
    given: list[str] = [f"--agent={options.agent}", *(f"--setting={one}" for one in options.setting)]
    note_secrets(redaction.list_option_secrets(recorded) + redaction.list_argument_secrets(given))
    for setting in options.setting:
        name, _, value = setting.partition("=")
        if not is_setting(setting):
            raise WrongOption(f"--setting={setting}: must be NAME=VALUE, or NAME= to remove it")
        if not value:
            if extra.pop(name, None) is None:
                raise WrongOption(
                    f"--setting={setting}: the scenario has {', '.join(extra) or 'no settings'}"
                )
        elif why := get_unknown_setting_error(registry.create_system(recorded.system), setting):
            raise WrongOption(f"--setting={setting}: {why}")
        else:
            extra[name] = value
    if options.agent is None:
        return msgspec.structs.replace(recorded, extra=extra)
    if get_world_traits(options.world or recorded.world).is_simulated:
        raise WrongOption("--agent: the simulator runs no program; add --world=netns")
    return msgspec.structs.replace(recorded, extra=extra, agent=shlex.split(options.agent) or None, bug="")
