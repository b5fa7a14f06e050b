"""What a build must do differently for a dataset that an earlier release has begun."""

from collections.abc import Iterator
from pathlib import Path

from faceloom.curation.config import CurationConfig
from faceloom.curation.stored_settings import has_former_window_lengths
from faceloom.shards.contents.presence import forget_lost_files
from faceloom.shards.side_tables.worse_copies import COPIES_NAME


def list_outdated_settings(config: CurationConfig) -> Iterator[str]:
    """Yield the prefixes of the settings that a rebuild must not inherit from a build with these settings."""
    # A build of an earlier release has no `export.frames`, and its window lengths may differ from those that --frames
    # gives now. As overrides, they would take precedence over --frames.
    if has_former_window_lengths(config):
        yield from ("export.frames", "export.takes", "export.fps", "window.min_frames")

    # Earlier releases did not measure the audio for every trainer, so the rebuild's clips could be out of sync.
    if config.export.seconds and not config.sound.measure:
        yield "sound."

    # Earlier releases did not end the takes of the generic targets where another voice begins.
    if config.export.takes and config.measures.get("speaker", {}).get("max_listening_s") is None:
        yield from ("measures.speaker.max_", "sound.allow_silent")


def accept_missing_copies(dataset: Path) -> None:
    """Let a dataset without an inventory lack its table of copies: its release may have been killed before it searched."""
    forget_lost_files(dataset, COPIES_NAME)
