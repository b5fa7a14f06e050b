"""Leaves out what is hidden: deleted videos of phones, and the old versions that editors and sync tools keep."""

from faceloom.curation.footage._composite.names import is_playlist
from faceloom.curation.manifest._finding.contents import FolderContents
from faceloom.curation.manifest._finding.names import is_companion, is_hidden, is_video
from faceloom.shards._format.photos import is_photo
from faceloom.storage._archives.names import is_archive

_HIDDEN = "hidden, since its name or a folder's begins with a dot; if it is footage, rename or move it"


def drop_hidden(contents: FolderContents, *, photos: bool) -> None:
    """Forget all hidden files, and name those that would be footage. Companions of macOS have a reason of their own."""
    for folder, place in contents.places.items():
        names = place.names if place.is_hidden else filter(is_hidden, place.names)
        hidden = {name for name in names if not is_companion(name)}
        for name in sorted(hidden):
            if is_video(name) or is_archive(name) or is_playlist(name) or (photos and is_photo(name)):
                contents.leave_out(f"{folder}/{name}", _HIDDEN)
        place.remove(hidden)
