"""The settings for files beside a video. ``faceloom build`` reads such files, and a dataset records whether it does."""

from faceloom.config import Section


class BesideConfig(Section):
    """Which files with a video's name ``faceloom build`` reads. ``faceloom curate`` reads none."""

    captions: bool = False
    """Whether a ``.txt`` file is the video's caption."""
    downloads: bool = False
    """Whether yt-dlp's ``.info.json`` gives the video's licence and address."""
