"""Starts, awaits and stops child processes."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path


class Failure(Exception):
    """A check didn't hold."""


class Process:
    """A program in a process group of its own, which appends its output to `log`."""

    def __init__(self, command: Sequence[str], log: Path, environment: Mapping[str, str] | None = None) -> None:
        self.log = log
        with log.open("ab") as output:
            self.child = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment, start_new_session=True
            )

    def is_running(self) -> bool:
        return self.child.poll() is None

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def terminate(self, timeout_s: float) -> None:
        """Sends SIGTERM, and expects the exit status 0."""
        self.child.terminate()
        wait_until(f"{self.log.stem} exits after SIGTERM", lambda: not self.is_running(), timeout_s)
        expect(f"the exit status of {self.log.stem}", self.child.returncode, 0)

    def kill(self) -> None:
        # Once the child has been reaped, its id may be another process's.
        if self.child.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.child.pid, signal.SIGKILL)
            self.child.wait()


def run(*command: str | Path, stdin: str = "", environment: Mapping[str, str] | None = None) -> str:
    """The output of a command that must succeed."""
    words = [str(word) for word in command]
    try:
        result = subprocess.run(
            words, input=stdin, capture_output=True, text=True, env=environment, timeout=60, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise Failure(str(error)) from error
    if result.returncode != 0:
        raise Failure(f"{' '.join(words)} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout.strip()


def expect(what: str, actual: object, wanted: object) -> None:
    if actual != wanted:
        raise Failure(f"{what}: got {actual!r:.300}, not {wanted!r:.300}")


def wait_until(what: str, condition: Callable[[], object], timeout_s: float = 60) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"not within {timeout_s} s: {what}")
        time.sleep(0.1)


def unwind_on_signals() -> None:
    """Makes `with` blocks stop their children, which a signal to this process group doesn't reach."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
