# A former name, for type checkers: they cannot see faceloom._compat.names.
from faceloom.weights.models import *  # noqa: F403
