"""Paste a printed command into a real shell."""

import os
import subprocess


def paste(command):
    """The arguments that bash gives ``faceloom``."""
    script = f"faceloom() {{ printf '%s\\0' \"$@\"; }}\n{command}"
    return os.fsdecode(subprocess.check_output(["bash", "-c", script])).split("\0")[:-1]
