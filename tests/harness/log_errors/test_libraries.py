"""A Python program's crash is named after its own code."""

import io

import pytest

from splitbrain.harness.log_errors.traces import find_traces

INSTALLED = "/opt/venv/lib/python3.12/site-packages"
LAUNCHER = ("/opt/venv/bin/store", "<module>")
FRAMEWORK = (f"{INSTALLED}/flask/app.py", "dispatch")
LIBRARY = (f"{INSTALLED}/sortedcontainers/sorteddict.py", "pop")
EXTENSION = ("uvloop/loop.pyx", "run")
OWN = ("/app/store.py", "delete")


def read_error(*frames):
    """Parse a traceback with these frames, the outermost first."""
    lines = [f'  File "{path}", line 3, in {function}\n    pass\n' for path, function in frames]
    text = f"Traceback (most recent call last):\n{''.join(lines)}KeyError: 'a'\n"
    [trace] = find_traces(io.BytesIO(text.encode()))
    return trace.to_record("n1", ["n1"])


@pytest.mark.parametrize(
    "frames", [(OWN, LIBRARY), (LAUNCHER, FRAMEWORK, OWN, LIBRARY), (OWN, EXTENSION), (FRAMEWORK, OWN)]
)
def test_the_innermost_frame_of_the_program_is_blamed(frames):
    error = read_error(*frames)
    assert error.name == "KeyError in store.delete"
    assert error.title == "KeyError: 'a' (in store.delete)"


def test_the_name_after_the_library_is_kept_for_stored_failures():
    assert read_error(OWN, LIBRARY).start_line_name == "KeyError in sorteddict.pop"
    assert read_error(FRAMEWORK, OWN).start_line_name == ""


def test_an_installed_program_is_not_named_after_its_launcher():
    assert read_error(LAUNCHER, (f"{INSTALLED}/store/keys.py", "delete")).name == "KeyError in keys.delete"
