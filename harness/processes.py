"""Child processes and temporary directories."""

import contextlib
import os
import resource
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NoReturn, Self

from .checks import DEADLINE_S, Failure, expect, require, wait_until


class Process:
    """A program in a process group of its own, which appends its output to `log`. A `with` block kills it at its end.

    The kernel kills it when the thread that started it ends, so it doesn't outlive a script that is killed.
    """

    def __init__(self, command: Sequence[str | Path], log: Path, environment: Mapping[str, str] | None = None) -> None:
        self.log = log
        with log.open("ab") as output:
            self.child = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", "--", *command],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=environment,
                process_group=0,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def is_running(self) -> bool:
        return self.child.poll() is None

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def require_running(self) -> None:
        if not self.is_running():
            raise Failure(f"{self.log.stem} has exited with {self.child.returncode}:\n{self.output()[-2000:]}")

    def wait_until(self, what: str, condition: Callable[[], object], timeout_s: float = DEADLINE_S) -> None:
        """Fails with the end of the log if the process exits first, or the time is up."""

        def holds() -> object:
            require(self.is_running(), f"exit status {self.child.returncode}, before {what}")
            return condition()

        try:
            wait_until(what, holds, timeout_s, interval_s=0.02)
        except Failure as failure:
            raise Failure(f"{failure}. {self.log.name} ends:\n{self.output()[-2000:]}") from None

    def wait_for_output(self, text: str, count: int = 1) -> None:
        wait_until(f"{text!r} in {self.log.name}", lambda: self.output().count(text) >= count, DEADLINE_S)

    def resident_bytes(self) -> int:
        return resident_bytes(self.child.pid)

    def peak_resident_bytes(self) -> int:
        """0 if it has just ended."""
        lines = Path(f"/proc/{self.child.pid}/status").read_text().splitlines()
        return next((1024 * int(line.split()[1]) for line in lines if line.startswith("VmHWM:")), 0)

    def cpu_seconds(self) -> float:
        """The processor time of the process group, with that of the children that have ended."""
        ticks = 0
        for path in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                # The fields of proc_pid_stat(5), from the third.
                fields = path.read_bytes().rpartition(b")")[2].split()
                if int(fields[2]) == self.child.pid:
                    ticks += sum(map(int, fields[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK")

    def send_signal(self, number: int) -> None:
        self.child.send_signal(number)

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


def run(
    *command: str | Path, stdin: str = "", environment: Mapping[str, str] | None = None, timeout_s: float = 60
) -> str:
    """The output of a command that must succeed."""
    words = [str(word) for word in command]
    try:
        result = subprocess.run(
            words, input=stdin, capture_output=True, text=True, env=environment, timeout=timeout_s, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise Failure(str(error)) from error
    if result.returncode != 0:
        raise Failure(f"{' '.join(words)} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout.strip()


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def new_directory(stack: contextlib.ExitStack, parent: Path | None = None) -> Path:
    return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sihai-", dir=parent)))


def variable(name: str) -> str:
    """An environment variable that must be set."""
    if not os.environ.get(name):
        raise Failure(f"{name} isn't set: see `.ci/long --help`")
    return os.environ[name]


def run_script(main: Callable[[], int | None]) -> NoReturn:
    """Exits with the status that `main` returns, or with 1 after a failure."""
    # A signal to this process group doesn't reach the children, so it must unwind the `with` blocks.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    # Some loads have thousands of connections.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
