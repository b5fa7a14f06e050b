"""Leave out hidden files, such as the deleted videos of phones and the old versions that editors and sync tools keep."""

from faceloom.curation.manifest.folders.contents import FolderContents
from faceloom.curation.manifest.folders.names import is_companion, is_hidden
from faceloom.shards.format.photos import is_photo
from faceloom.storage.archives.names import is_archive
from faceloom.storage.file_kinds import is_video
from faceloom.video.playlists.names import is_playlist

_HIDDEN_REASON = (
    "it is hidden, because its name or a folder's name begins with a dot; if it is footage, rename or move it"
)


def drop_hidden(contents: FolderContents, *, photos: bool) -> None:
    """Remove the hidden files from ``contents``, and report those that would otherwise be footage.

    macOS's ``._NAME`` files stay, because those with a video's suffix are reported later with a reason of their own.

    Args:
        contents: The folders, which are modified in place.
        photos: Whether photos count as footage.
    """
    # ``places`` maps each folder's path to its files. In a hidden folder, every file counts as hidden. ``leave_out``
    # only reports a file to the user, and ``remove`` takes it out of the listing.
    for folder, folder_files in contents.places.items():
        names = folder_files.names if folder_files.is_hidden else filter(is_hidden, folder_files.names)
        hidden_names = {name for name in names if not is_companion(name)}
        for name in sorted(hidden_names):
            if is_video(name) or is_archive(name) or is_playlist(name) or (photos and is_photo(name)):
                contents.leave_out(f"{folder}/{name}", _HIDDEN_REASON)
        folder_files.remove(hidden_names)
