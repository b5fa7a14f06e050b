"""Tell which release began a dataset, and add the columns that earlier releases did not write.

``format/migrations.py`` and ``side_tables/migrations.py`` have the conversions that must read other files.
"""

from collections.abc import Mapping
from typing import Any

_FIRST_RELEASES = ("0.5.0 or earlier", "0.6.0", "0.7.0", "0.8.0", "0.9.0 or later")
"""The releases that begin a dataset with each value of the setting ``history.fixes``."""
OPTIONAL_SOURCE_COLUMNS = ("missing", "list", "unread_photos")
"""The columns of ``sources.parquet`` that earlier releases did not write. They are read as null."""


def get_first_release(config: Mapping[str, Any]) -> str:
    """Return the releases with whose algorithms a dataset was begun, given its recorded configuration."""
    return _FIRST_RELEASES[_get_fix_level(config)]


def was_begun_with_former_angles(config: Mapping[str, Any]) -> bool:
    """Return whether a dataset was begun before 0.7.0, which changed how head angles are measured."""
    return _get_fix_level(config) < 2


def _get_fix_level(config: Mapping[str, Any]) -> int:
    """Return the number of releases that had changed the algorithms when a dataset was begun."""
    return int(config.get("history", {}).get("fixes", 0))
