"""An archive counts as the folder that has its name without the suffix."""

import re

from faceloom.curation.manifest._finding.contents import Contents
from faceloom.curation.manifest._finding.names import compose, is_system_folder
from faceloom.curation.manifest._survey import Folder, Survey
from faceloom.storage._archives.names import is_archive, is_later_part, name_stem, split_member

_OWN_SHARD = re.compile(r"/(?:shards|next)/part-\d{5,}\.[^/]+\.tar$|/part-\d{5,}\.base\.tar$")
"""By name, since a repack writes its record last."""


def find_archives(contents: Contents) -> list[str]:
    """The paths of the archives, or of their first parts. Hidden ones and Faceloom's own shards are no footage."""
    found: list[str] = []
    for folder, place in contents.places.items():
        names = {name for name in place.names if is_archive(name) and not name.startswith(".") and not place.is_hidden}
        found += (f"{folder}/{name}" for name in names if not is_later_part(name, names))
    return sorted(path for path in found if not _OWN_SHARD.search(path))


def find_top(survey: Survey, archive: str) -> str:
    """The folder that was packed: ``talks.zip!/talks`` if everything lies in that, or else ``talks.zip!``."""
    top = survey.list_folder(f"{archive}!") or Folder()
    inside = [name for name in (*top.names, *top.folders) if not name.startswith(".") and not is_system_folder(name)]
    is_named_so = [*map(compose, inside)] == [compose(name_stem(archive.rpartition("/")[2]))]
    return f"{archive}!/{inside[0]}" if is_named_so and inside[0] in top.folders else f"{archive}!"


def unpack_path(path: str) -> str:
    """Where a member, or a folder of members, would lie if it were unpacked into the folder of its archive."""
    inside = split_member(path)
    return f"{inside[0].rpartition('/')[0]}/{inside[1]}".rstrip("/") if inside else path
