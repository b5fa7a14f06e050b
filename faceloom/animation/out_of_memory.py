"""Convert out-of-memory errors into a one-sentence message that tells the user what to do."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from faceloom.animation.memory_plan import MemoryPlan
from faceloom.errors import UserError
from faceloom.host.gpu.errors import is_gpu_full

_HOST_OOM_PATTERN = re.compile(r"can't allocate memory|Insufficient memory")
"""Matches the messages with which torch and OpenCV report that main memory ran out. They have no exception class for it."""


class OutOfMemoryError(UserError, MemoryError):
    """An out-of-memory error whose message includes the remedy.

    It is also a ``MemoryError``, so that a batch retries the animation on another worker.
    """

    @property
    def remedy(self) -> str:
        """The advice in the message, without the first part that says which memory ran out."""
        return str(self).partition("; ")[2]


@contextmanager
def explain_out_of_memory(plan: MemoryPlan | None) -> Iterator[None]:
    """Convert an out-of-memory error in a ``with`` block, or in a decorated function, to :class:`OutOfMemoryError`.

    Args:
        plan: The model's memory plan, from which settings that need less memory are suggested. With None, the advice is
            generic.
    """
    try:
        yield
    except OutOfMemoryError:
        raise
    except Exception as error:
        if is_gpu_full(error):
            device_text = "the GPU"
            plan_applies = plan is not None
        elif isinstance(error, MemoryError) or _HOST_OOM_PATTERN.search(str(error)):
            device_text = "this machine"
            plan_applies = plan is not None and plan.cpu
        else:
            raise
        remedy = plan.remedy if plan and plan_applies else "close other programs, or use smaller files"
        raise OutOfMemoryError(f"{device_text} ran out of memory; {remedy}") from error
