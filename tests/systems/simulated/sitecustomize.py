"""Makes Linux look like ``SIMULATED_SYSTEM``, darwin or win32, to Faceloom's code. Libraries still see Linux."""

import builtins
import errno
import os
import resource
import sys
from importlib import import_module
from types import SimpleNamespace

SYSTEM = os.environ["SIMULATED_SYSTEM"]
LINUX_ONLY = {
    "os": "sched_getaffinity sched_setaffinity posix_fallocate posix_fadvise fdatasync memfd_create getxattr O_TMPFILE",
    "time": "CLOCK_BOOTTIME",
    "errno": "EREMOTEIO",
}
UNIX_ONLY = {
    "os": "fork register_at_fork getuid geteuid pread preadv pwrite sysconf statvfs uname nice killpg O_DIRECTORY",
    "time": "clock_gettime",
    "signal": "SIGKILL SIGHUP SIGUSR1 SIGURG SIGALRM SIGPIPE pthread_kill",
}
UNIX_MODULES = {"fcntl", "resource", "pwd", "grp", "termios"}
O_BINARY = 1 << 30


def called_by_faceloom():
    frame = sys._getframe(2)
    while frame.f_globals.get("__name__", "").startswith("pathlib"):
        frame = frame.f_back
    return frame.f_globals.get("__name__", "").startswith("faceloom")


def hide(module, names):
    hidden = {name: vars(module).pop(name) for name in names.split() if name in vars(module)}

    def find(name):
        if name not in hidden or called_by_faceloom():
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return hidden[name]

    module.__getattr__ = find


def hide_files(event, arguments):
    if event == "open" and str(arguments[0]).startswith(("/proc/", "/sys/")) and called_by_faceloom():
        raise FileNotFoundError(errno.ENOENT, "No such file or directory", arguments[0])


def import_on_windows(name, *arguments, real=builtins.__import__, **named):
    if name in UNIX_MODULES and called_by_faceloom():
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    return real(name, *arguments, **named)


def open_on_windows(path, flags, *arguments, real=os.open, **named):
    assert flags & O_BINARY or not called_by_faceloom(), f"{path} would be read as text"
    return real(path, flags & ~O_BINARY, *arguments, **named)


def sysctlbyname(name, value, size, *_):
    value.value = {b"kern.bootsessionuuid": b"5A1B2C3D-0000-4000-8000-00000000000F"}[name]
    return -(size._obj.value < 37)


def getrusage_on_macos(who, real=resource.getrusage):
    usage = real(who)
    return SimpleNamespace(ru_maxrss=usage.ru_maxrss * 1024) if called_by_faceloom() else usage


import_module("faceloom.errors")
sys.platform = SYSTEM
import_module("faceloom.host.system")
sys.platform = "linux"
sys.addaudithook(hide_files)
for name in LINUX_ONLY | UNIX_ONLY:
    hide(import_module(name), f"{LINUX_ONLY.get(name, '')} {UNIX_ONLY.get(name, '') if SYSTEM == 'win32' else ''}")
if SYSTEM == "win32":
    builtins.__import__, os.open, os.O_BINARY = import_on_windows, open_on_windows, O_BINARY
else:
    import_module("faceloom.host.macos")._load_library = lambda: sys.modules[__name__]
    resource.getrusage = getrusage_on_macos
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
