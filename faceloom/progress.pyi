# A former name, for type checkers: they cannot see faceloom._compat.names.
from faceloom.runtime.progress import *  # noqa: F403
