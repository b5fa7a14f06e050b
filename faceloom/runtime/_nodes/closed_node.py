"""Keeps the cluster of one command to itself. Whoever reaches a port of Ray without a token can run code."""

import os
import secrets
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import ray
from ray._private import ray_constants

from faceloom.host.user_folders import in_home
from faceloom.runtime._nodes.lean_node import _patch_attribute


@contextmanager
def restrict_node_access() -> Iterator[None]:
    """A node that starts within this block listens only on loopback, and asks for a token. The user's settings of Ray win."""
    if "RAY_AUTH_MODE" not in os.environ:  # Ray 2.60 does the same, but 2.52 does not
        os.environ["RAY_AUTH_MODE"] = "token"
        ray._config.initialize("")  # Ray has read the environment when it was imported
    is_given = os.environ.get("RAY_AUTH_TOKEN") or os.environ.get("RAY_AUTH_TOKEN_PATH")
    if os.environ["RAY_AUTH_MODE"].lower() == "token" and not is_given:
        # The file comes first: a variable would hide it from a cluster that this process joins later.
        file = in_home(".ray/auth_token")
        if file is None or not _secure_token(file):
            os.environ["RAY_AUTH_TOKEN"] = secrets.token_hex(32)
    with ExitStack() as undo:
        # Ray's default on macOS. It ends with the block, because this process may join a cluster later.
        if (switch := ray_constants.ENABLE_RAY_CLUSTERS_ENV_VAR) not in os.environ:
            _patch_attribute(undo, ray_constants, "ENABLE_RAY_CLUSTER", False)
            undo.callback(os.environ.pop, switch)
            os.environ[switch] = "0"
        yield


def _secure_token(file: Path) -> bool:
    """Try to have a token in ``file`` that only this user can read. Ray up to 2.60 would write one that all can read."""
    try:
        if not file.exists():
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            # Commands that start together must all find the same, whole token.
            with tempfile.NamedTemporaryFile(dir=file.parent, buffering=0) as new, suppress(FileExistsError):
                new.write(secrets.token_hex(32).encode())
                file.hardlink_to(new.name)
        if file.stat().st_uid != os.getuid():
            return False
        if file.stat().st_mode & 0o077 and not file.is_symlink():  # a team may share a link's target
            file.chmod(0o600)
        return not file.stat().st_mode & 0o077
    except OSError:
        return False
