"""The benchmark's command line."""

from __future__ import annotations

import argparse
import json
import random
import shlex
import shutil
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import nullcontext
from dataclasses import asdict
from itertools import count, islice
from pathlib import Path
from threading import Event
from typing import Any

from benchmarks import explanations
from benchmarks.explanations.cases import CASES, Case
from benchmarks.explanations.hunts import run_hunt
from benchmarks.known_bugs.hunts import SPLITBRAIN, HuntError
from benchmarks.known_bugs.releases import InstallError, Release
from splitbrain.harness.store import StoreError
from tests.support import screenshot

_PAGE_SECONDS = 110
"""A busy machine needs longer to draw a page than Selenium waits by default."""


def write_texts(key: dict[str, Any], directory: Path, *, from_pages: bool) -> None:
    """Write the masked text of each case that has failed and has none yet."""
    directory.mkdir(exist_ok=True)
    with screenshot.start_browser() if from_pages else nullcontext() as browser:
        # In the order of CASES, the files' times would tell them apart.
        for case in sorted(CASES, key=lambda one: key[one.name]["text"]):
            entry = key[case.name]
            file = directory / f"{entry['text']}.md"
            if "run" not in entry or file.exists():
                continue
            try:
                if browser is None:
                    text = Path(entry["run"], "issue.md").read_text()
                else:
                    browser.set_script_timeout(_PAGE_SECONDS)
                    screenshot.open_page(browser, Path(entry["run"], "report.html"))
                    text = browser.execute_script("return document.body.innerText")
                file.write_text(case.mask(text))
            except OSError as error:
                print(f"{case.name}: {error}", file=sys.stderr)


def hunt_case(case: Case, label: str, options: argparse.Namespace, stop: Event) -> dict[str, Any]:
    """Hunt until the case fails, and return its entry in the key. Raises HuntError."""
    stores, began = options.output / "stores" / label, time.monotonic()
    unused = (seed for seed in count(1) if not (stores / str(seed)).exists())
    for seed in islice(unused, options.attempts):
        command = [options.splitbrain, *case.build_arguments(seed)]
        print(f"{case.name}: hunting with seed {seed}", flush=True)
        found = run_hunt(case, command, stores / str(seed), stop, awaits_reruns=not options.pages)
        if isinstance(found, str):
            print(f"{case.name}: {found}", flush=True)
            continue
        return {
            "answer": asdict(case.answer),
            "source": case.source,
            "run": str(found.run),
            "trial": str(found.trial),
            "fault_count": sum(found.faults.values()),
            "faults": found.faults,
            "command": shlex.join(command),
            "seconds": round(time.monotonic() - began),
        }
    raise HuntError(f"no trial counts; see {stores}, or run the command again for more seeds")


def run_pass(cases: list[Case], options: argparse.Namespace) -> bool:
    """Collect the texts that are missing, and return whether each case has one. Raises InstallError."""
    options.output.mkdir(parents=True, exist_ok=True)
    file, stop = options.output / "key.json", Event()
    if not file.exists():
        shuffled = enumerate(random.sample(CASES, len(CASES)), 1)
        file.write_text(json.dumps({case.name: {"text": f"{number:02}"} for number, case in shuffled}))
    key = json.loads(file.read_text())
    waiting = [case for case in cases if "run" not in key[case.name]]
    for case in waiting:
        if isinstance(case.system, Release):
            case.system.install()
    pool = ThreadPoolExecutor(options.jobs)
    try:
        names = {
            pool.submit(hunt_case, one, key[one.name]["text"], options, stop): one.name for one in waiting
        }
        for future in as_completed(names):
            name = names[future]
            try:
                key[name] |= future.result()
            except (HuntError, StoreError, OSError) as error:
                print(f"{name}: {error}", file=sys.stderr)
            else:
                file.write_text(json.dumps(key, indent=2) + "\n")
                print(f"{name}: found after {key[name]['seconds']} s", flush=True)
    finally:
        stop.set()
        pool.shutdown(cancel_futures=True)
    texts = options.output / "texts"
    write_texts(key, texts, from_pages=options.pages)
    done = sum((texts / f"{key[case.name]['text']}.md").exists() for case in cases)
    print(f"{done} of {len(cases)} texts are in {texts}; the answers are in {file}")
    return done == len(cases)


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m benchmarks.explanations",
        description=explanations.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("output", type=lambda text: Path(text).resolve(), metavar="OUTPUT")
    parser.add_argument("--splitbrain", default=SPLITBRAIN[0], help="the executable; default: %(default)s")
    parser.add_argument("--cases", nargs="+", choices=[one.name for one in CASES], metavar="NAME")
    parser.add_argument("--jobs", type=int, default=4, help="hunts at a time; default: %(default)s")
    parser.add_argument("--attempts", type=int, default=5, help="seeds for a case; default: %(default)s")
    parser.add_argument("--pages", action="store_true", help="take report.html instead of issue.md")
    parser.add_argument("--commands", action="store_true", help="print the hunts' commands")
    options = parser.parse_args()
    if min(options.jobs, options.attempts) < 1:
        parser.error("--jobs and --attempts must be at least 1")
    if options.pages and (missing := screenshot.find_missing_dependency()):
        parser.error(missing)
    if (program := shutil.which(options.splitbrain)) is None:
        parser.error(f"--splitbrain: {options.splitbrain} is not an executable")
    options.splitbrain = str(Path(program).absolute())
    return options


def main() -> int:
    options = _parse()
    cases = [case for case in CASES if not options.cases or case.name in options.cases]
    if options.commands:
        print(*(shlex.join([options.splitbrain, *case.build_arguments(1)]) for case in cases), sep="\n")
        return 0
    return 0 if run_pass(cases, options) else 1


if __name__ == "__main__":
    # A shell script's background job ignores SIGINT, and so would the hunts that this process must stop.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        sys.exit(main())
    except InstallError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("stopped by Ctrl-C; run the command again to continue")
