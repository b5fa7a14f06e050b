"""Fetch model files on demand: the first command or worker that needs them on a machine downloads them.

A new user has none of the files, and a node that joins a cluster later or replaces a lost one may have an empty cache.
"""

import socket
from collections.abc import Mapping
from logging import getLogger
from pathlib import Path

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.weights.cache import cache_folder
from faceloom.weights.downloads import one_process_at_a_time, writing_to
from faceloom.weights.models import fetch, model_path, to_fetch

logger = getLogger(__name__)

_LOCK_NAME = ".fetch.lock"


def bring_to_node(wanted: Mapping[str, str]) -> dict[str, Path]:
    """Make sure that this machine has the requested pinned files, and return their paths by name.

    Files that are missing, or wrong in the cache, are fetched under a lock in the cache, so one process downloads them
    while the others wait. If that process dies, the lock is released, and no incomplete file has a model's name. One
    line is logged if anything has to be fetched.

    Args:
        wanted: Maps the name of each file to what needs it, such as a config key, for error messages.

    Raises:
        UserError: If fetching fails. The message names this machine, all missing files, and the command that fetches
            them.
    """
    if missing := to_fetch(wanted):
        logger.log(NOTE, "fetching files that this machine does not have yet: %s", ", ".join(missing))
        try:
            with writing_to(cache_folder(), "XDG_CACHE_HOME"), one_process_at_a_time(cache_folder() / _LOCK_NAME):
                # `fetch` skips the files that another process has fetched in the meantime.
                fetch(missing)
        except UserError as error:
            still_missing = to_fetch(wanted) or missing
            descriptions = ", ".join(f"{name} ({wanted[name]})" for name in still_missing)
            raise UserError(
                f"this machine, {socket.gethostname()}, does not have the models {descriptions} and cannot fetch "
                f"them: {error}\n"
                f"To download everything that is missing, run: faceloom models fetch {' '.join(still_missing)}"
            ) from None
    return {name: model_path(name, wanted_by) for name, wanted_by in wanted.items()}
