"""Settings for sidecar files, such as captions, that lie beside a video.

``faceloom build`` reads such files, and a dataset records which kinds it reads. The fields with ``exclude_if``
are omitted from a saved configuration while they are False.
"""

from pydantic import Field

from faceloom.config import Section


class BesideConfig(Section):
    """Which files with a video's name ``faceloom build`` reads. ``faceloom curate`` reads none."""

    captions: bool = False
    """Whether a ``.txt`` file is the video's caption."""
    metadata: bool = Field(False, exclude_if=lambda metadata: not metadata)
    """Whether captions also come from tables in the folder, JSON, WebDataset keys, and a list's ``prompt`` or ``text``."""
    by_form: bool = Field(False, exclude_if=lambda by_form: not by_form)
    """Whether a text is judged by its form: annotations are refused, pronouns only bring a note, and colour codes go."""
    downloads: bool = False
    """Whether yt-dlp's ``.info.json`` gives the video's licence and address."""
