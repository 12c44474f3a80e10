"""The precise processor time of another process."""

import contextlib
import ctypes
import os
import time

from .checks import Failure, require

_libc = ctypes.CDLL(None)


class ProcessorClock:
    """Counts all threads of a process, in nanoseconds, and the children of its main thread.

    The kernel has only clock ticks for the children that have ended.
    """

    def __init__(self, pid: int) -> None:
        clock = ctypes.c_int()
        require(_libc.clock_getcpuclockid(pid, ctypes.byref(clock)) == 0, f"process {pid} has ended")
        self._clock, self._pid = clock.value, pid

    def seconds(self) -> float:
        # The fields cutime and cstime of proc_pid_stat(5).
        ended = sum(map(int, _status_fields(f"/proc/{self._pid}/stat")[13:15])) / os.sysconf("SC_CLK_TCK")
        running = 0.0
        for child in self._children():
            # The child may end at any moment.
            with contextlib.suppress(Failure, OSError):
                running += ProcessorClock(child).seconds()
        return time.clock_gettime(self._clock) + running + ended

    def is_busy(self) -> bool:
        """Whether the process has a child, or a thread that runs or waits for a processor or a disk."""
        for thread in os.listdir(f"/proc/{self._pid}/task"):
            with contextlib.suppress(OSError):
                if _status_fields(f"/proc/{self._pid}/task/{thread}/stat")[0] in (b"R", b"D"):
                    return True
        return bool(self._children())

    def _children(self) -> list[int]:
        """Empty on a kernel that doesn't list children. There a child counts once it has ended."""
        with contextlib.suppress(OSError), open(f"/proc/{self._pid}/task/{self._pid}/children", "rb", 0) as file:
            return [int(child) for child in file.read().split()]
        return []


def _status_fields(path: str) -> list[bytes]:
    """The fields of proc_pid_stat(5), from the third."""
    with open(path, "rb", 0) as file:
        return file.read().rpartition(b")")[2].split()
