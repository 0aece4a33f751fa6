"""What Linux tells about processes, ports and files."""

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

TICKS = os.sysconf("SC_CLK_TCK")


def stat(pid: int) -> list[str]:
    """Returns the fields of /proc/PID/stat after the name: state, parent, and so on."""
    return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()


def with_descendants(pids: list[int]) -> list[int]:
    parents = {}
    for entry in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):  # The process has ended meanwhile.
            parents[int(entry)] = int(stat(int(entry))[1])
    found = list(pids)
    for pid in found:
        found += [child for child, parent in parents.items() if parent == pid]
    return found


def cpu_seconds(pids: list[int]) -> float:
    """Returns the user and system time of all threads, and of the children that have ended, such as compilers."""
    total = 0.0
    for pid in pids:
        with suppress(OSError):
            # The clock of clock_getcpuclockid(3) has the sum that /proc has, without rounding it to 1/100 s.
            total += time.clock_gettime(~pid << 3 | 2) + sum(map(int, stat(pid)[13:15])) / TICKS
    return total


def compiler_seconds(pids: list[int]) -> dict[int, float]:
    """Returns the CPU time of each thread in which a JVM among these processes compiles code, by its id."""
    found = {}
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with suppress(OSError):  # The thread has ended meanwhile.
                if (thread / "comm").read_text().startswith(("C1 Compiler", "C2 Compiler")):
                    found[int(thread.name)] = int((thread / "schedstat").read_text().split()[0]) / 1e9
    return found


def memory_bytes(pids: list[int], field: str) -> int:
    """Returns the sum of VmRSS or VmHWM."""
    total = 0
    for pid in pids:
        with suppress(OSError):
            lines = Path(f"/proc/{pid}/status").read_text().splitlines()
            total += sum(int(line.split()[1]) * 1024 for line in lines if line.startswith(field + ":"))
    return total


def reset_peak_memory(pids: list[int]) -> None:
    """Sets VmHWM to VmRSS."""
    for pid in pids:
        with suppress(FileNotFoundError):  # The process has ended meanwhile.
            Path(f"/proc/{pid}/clear_refs").write_text("5")


def read_bytes(pids: list[int]) -> int:
    """Returns the bytes that were read from a disk, and not from the page cache."""
    total = 0
    for pid in pids:
        with suppress(OSError):
            lines = Path(f"/proc/{pid}/io").read_text().splitlines()
            total += sum(int(line.split()[1]) for line in lines if line.startswith("read_bytes:"))
    return total


def busy_seconds() -> float:
    """Returns the CPU seconds that all processes of the machine have used, and that its host has taken."""
    with open("/proc/stat") as file:
        user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, file.readline().split()[1:9])
    return (user + nice + system + irq + softirq + steal) / TICKS


def listeners(port: int) -> set[str]:
    """Returns the sockets that listen on a port, as the links in /proc/PID/fd name them."""
    found = set()
    for table in filter(Path.exists, [Path("/proc/net/tcp"), Path("/proc/net/tcp6")]):
        for fields in map(str.split, table.read_text().splitlines()[1:]):
            if fields[3] == "0A" and int(fields[1].rsplit(":", 1)[1], 16) == port:
                found.add(f"socket:[{fields[9]}]")
    return found


def owns_port(pids: list[int], port: int) -> bool:
    sockets = listeners(port)
    for pid in pids:
        for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
            with suppress(OSError):
                if os.readlink(descriptor) in sockets:
                    return True
    return False


def disk_bytes(directory: Path) -> int:
    """Returns the bytes on disk, without holes."""
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with suppress(OSError):  # The file was deleted meanwhile.
                total += os.lstat(os.path.join(folder, name)).st_blocks * 512
    return total


def files(directory: Path) -> set[Path]:
    return {Path(folder, name) for folder, _, names in os.walk(directory) for name in names}


def evict(paths: Iterable[Path]) -> None:
    """Drops these files from the page cache. They are synced first, because the kernel keeps dirty pages."""
    for path in paths:
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
