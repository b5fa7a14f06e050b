"""Settings for sidecar files, such as captions, that lie beside a video.

``faceloom build`` reads such files, and a dataset records which kinds it reads.
"""

from faceloom.config import Section


class BesideConfig(Section):
    """Which files with a video's name ``faceloom build`` reads. ``faceloom curate`` reads none."""

    captions: bool = True
    """Whether a ``.txt`` file with the same name as a video is used as its caption."""
    metadata: bool = True
    """Whether captions are also read from tables in the folder, JSON files, WebDataset keys, and the ``prompt`` or
    ``text`` column of a video list."""
    downloads: bool = True
    """Whether to read a video's licence and URL from yt-dlp's ``.info.json`` file."""
