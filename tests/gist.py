"""Prints why steps of tests/run have failed, in so few lines that the end of a log holds them all.

Arguments: a file with the output of each such step.
"""

import re
import sys
from pathlib import Path

LINES = 30
LEAST_LINES_EACH = 5
COLUMNS = 300

FAILED_TEST = re.compile(r"^---- ([^\n]+) stdout ----$(.*?)(?=^---- |^failures:$|\Z)", re.M | re.S)
# Later panics follow from the first, and nodes print their logs as they are dropped.
FIRST_PANIC = re.compile(
    r"^thread '[^\n]* panicked at .*?"
    r"(?=^thread '|^note: run with|^[Ss]tack backtrace:|^the server with process id|\Z)",
    re.M | re.S,
)


def failures(path):
    """Each failed test of a step with its message, or else the step with its first error."""
    output = path.read_text(errors="replace")
    tests = FAILED_TEST.findall(output)
    if not tests:
        error = re.search(r"^error.*", output, re.M | re.S)
        return [(path.name, error[0] if error else output)]
    panics = [(name, FIRST_PANIC.search(text), text) for name, text in tests]
    return [(name, panic[0] if panic else text) for name, panic, text in panics]


def shorten(text, count):
    """Keeps both ends: a message begins with what was expected, and ends with its deepest cause."""
    lines = [line for line in text.splitlines() if line.strip(" ^")]
    if len(lines) > count:
        head = count // 2
        lines[head : len(lines) - (count - head - 1)] = ["..."]
    half = COLUMNS // 2
    return [it if len(it) <= COLUMNS else f"{it[:half]} ... {it[-half:]}" for it in lines]


found = [failure for path in sys.argv[1:] for failure in failures(Path(path))]
shown = found[: LINES // LEAST_LINES_EACH]
for name, text in shown:
    print(f"FAILED: {name}")
    for line in shorten(text, LINES // len(shown) - 1):
        print(f"    {line}")
if len(found) > len(shown):
    print("FAILED too:", ", ".join(name for name, _ in found[len(shown) :]))
