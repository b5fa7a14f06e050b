"""What the process of :mod:`faceloom.animation.app.upload_process` does in its tests, which imports this module."""

import errno
import os
import signal
import time

from faceloom.errors import UserError


def obedient(greeting):
    """Does what it is asked for."""

    def work(ask, report):
        if ask == "die":
            os._exit(9)
        if ask == "grow":  # as Linux ends a process when memory runs out
            os.kill(os.getpid(), signal.SIGKILL)
        if ask == "fill":
            raise MemoryError
        if ask == "write":
            raise OSError(errno.ENOSPC, "No space left on device", "/results/a.jpg")
        if ask == "hang":
            time.sleep(60)
        if ask == "refuse":
            raise UserError("x.png: no face is found")
        if ask == "break":
            raise ValueError("the inside of the server")
        if ask == "count":
            for i in range(3):
                report("counting", i, 3)
        return f"{greeting} {ask} of {os.getpid()}"

    return work


def impossible():
    raise UserError("a model is missing")
