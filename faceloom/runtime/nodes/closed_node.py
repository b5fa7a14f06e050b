"""Keep other users out of the Ray cluster that one command starts for itself.

Without a token, anyone who can reach one of Ray's ports can run code.
"""

import os
import secrets
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from ray._private import ray_constants

from faceloom.host.user_folders import in_home
from faceloom.runtime.nodes.lean_node import patch_attribute


@contextmanager
def restrict_node_access() -> Iterator[None]:
    """Make a node that starts within this block listen only on loopback, and require a token.

    The user's own settings of Ray take precedence.
    """
    has_user_token = os.environ.get("RAY_AUTH_TOKEN") or os.environ.get("RAY_AUTH_TOKEN_PATH")
    if os.environ.get("RAY_AUTH_MODE", "token").lower() == "token" and not has_user_token:
        # Prefer the token file, because a variable would hide that file from a cluster that this process joins later.
        token_file = in_home(".ray/auth_token")
        if token_file is None or not _secure_token(token_file):
            os.environ["RAY_AUTH_TOKEN"] = secrets.token_hex(32)
    with ExitStack() as undo:
        # Listening only on loopback is Ray's default on macOS. The setting is undone after the block, because this
        # process may join a cluster later.
        if (cluster_variable := ray_constants.ENABLE_RAY_CLUSTERS_ENV_VAR) not in os.environ:
            patch_attribute(undo, ray_constants, "ENABLE_RAY_CLUSTER", False)
            undo.callback(os.environ.pop, cluster_variable)
            os.environ[cluster_variable] = "0"
        yield


def _secure_token(file: Path) -> bool:
    """Try to ensure that ``file`` holds a token that only this user can read, and return whether that succeeded.

    An earlier installation of Ray may have left a file that everyone can read.
    """
    try:
        if not file.exists():
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            # Link a finished file, so that commands that start together all find the same, complete token.
            with tempfile.NamedTemporaryFile(dir=file.parent, buffering=0) as temporary_file, suppress(FileExistsError):
                temporary_file.write(secrets.token_hex(32).encode())
                file.hardlink_to(temporary_file.name)
        if file.stat().st_uid != os.getuid():
            return False
        if file.stat().st_mode & 0o077 and not file.is_symlink():  # a team may share a link's target
            file.chmod(0o600)
        return not file.stat().st_mode & 0o077
    except OSError:
        return False
