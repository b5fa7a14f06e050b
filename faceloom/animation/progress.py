"""The type of the progress callback. It has its own module so that a process can use it without importing the model."""

from collections.abc import Callable

ProgressCallback = Callable[[str, int, int], None]
"""A progress callback. It receives the name of the task, the number of finished units and the total number of units."""
