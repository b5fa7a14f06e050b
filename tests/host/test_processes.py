"""What identifies a process in a lease, which a running command of an earlier release may have written."""

import os
from pathlib import Path

import psutil
import pytest

from faceloom.host import processes


@pytest.mark.parametrize("clock_step_s", [0, 3600])
def test_the_start_is_the_kernels_count_of_ticks_also_after_the_clock_was_set(monkeypatch, clock_step_s):
    boot_time = psutil.boot_time() + clock_step_s
    monkeypatch.setattr(psutil._pslinux, "boot_time", lambda: boot_time)
    ticks = Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19]
    assert processes.identify_start(os.getpid()) == int(ticks)
