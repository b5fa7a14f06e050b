"""Tune the memory allocator of worker processes and limit their logs, through their environment variables."""

import os

_ALLOCATOR_VARIABLES = {"MALLOC_MMAP_THRESHOLD_": str(32 << 20), "MALLOC_TRIM_THRESHOLD_": str(64 << 20)}
"""Environment variables that keep glibc from returning each frame's memory to the system and refetching it page by page.

The values are the limits that glibc reaches by itself once a block of 32 MiB has been freed.
"""
_GLIBC_TUNABLES = (
    "glibc.malloc.hugetlb=1",  # transparent huge pages; none need be reserved
    # The thread cache would give the padding around an aligned frame to small objects. The next frame needs padding, too,
    # so it would not fit into the hole, and the heap would grow frame by frame (glibc bug 14581).
    "glibc.malloc.tcache_count=0",
)
_RAY_LOG_VARIABLES = {"RAY_ROTATION_MAX_BYTES": str(16 << 20), "RAY_ROTATION_BACKUP_COUNT": "1"}
"""Without these, Ray keeps all that a worker prints."""


def make_ray_log_variables() -> dict[str, str]:
    """Return the variables that limit the files with a Ray worker's output. The user's own values take precedence."""
    return {name: os.environ.get(name, value) for name, value in _RAY_LOG_VARIABLES.items()}


def make_allocator_variables() -> dict[str, str]:
    """Return the allocator's variables for a worker. The user's own values and tunables take precedence."""
    tunables = (*_GLIBC_TUNABLES, *os.environ.get("GLIBC_TUNABLES", "").split(":"))
    tunables_by_name = {tunable.partition("=")[0]: tunable for tunable in tunables if tunable}
    variables = {name: os.environ.get(name, value) for name, value in _ALLOCATOR_VARIABLES.items()}
    return variables | {"GLIBC_TUNABLES": ":".join(tunables_by_name.values())}
