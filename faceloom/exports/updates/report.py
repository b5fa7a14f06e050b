"""Report to the user what an update has changed in an export."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from faceloom.exports.targets.contents import DATASET_TOML
from faceloom.exports.targets.target import Target
from faceloom.exports.updates.still_files import StillChanges
from faceloom.exports.updates.strays import UNKNOWN
from faceloom.host.messages.plural import pluralize


@dataclass
class ExportChanges:
    """What an update has changed in an export.

    Attributes:
        set_aside: The number of exported clips that were set aside.
        brought_back: The number of set-aside clips that were restored.
        removed: The number of clips that were removed together with their files.
        prompts: The number of changed prompts, including those of stills.
        edited: The caption files that did not get their new prompt, because the user has edited them.
        copies: The backups of edited files that had to be written again. Some may no longer exist, because after a
            reviewer's trim, the backup of a caption file is moved to the new clip.
        may_have_cache: Whether the trainer may have cached latents of this export.
    """

    set_aside: int = 0
    brought_back: int = 0
    removed: int = 0
    prompts: int = 0
    edited: list[Path] = field(default_factory=list)
    copies: list[Path] = field(default_factory=list)
    may_have_cache: bool = True
    stills: StillChanges = field(default_factory=StillChanges)
    num_mending: int = 0
    """The number of clips that were set aside until they have all their files again."""
    unknown: int = 0
    """The number of removed clips whose files were moved to :data:`UNKNOWN` instead of being deleted."""
    num_strays: int = 0
    """The number of files that :func:`remove_strays` has moved or deleted, because they did not agree with the export's
    tables.
    """
    unexplained: list[str] = field(default_factory=list)
    """The ids in the names of files that :func:`remove_strays` has left alone, because the dataset does not know them."""
    discarded: list[Path] = field(default_factory=list)
    """The backups of edited files that a takedown has deleted, because they may name what it removes."""
    changed_sides: int = 0
    """The number of exported clips that have moved between validation and training."""
    split_notes: list[str] = field(default_factory=list)
    """Messages on how ``--hold-out-people`` has split the samples."""

    def format_summary(self, num_extracted: int = 0, num_removed: int = 0) -> str:
        """Return a summary such as "3 clips moved to dropped/, 1 restored", or "" if nothing has changed.

        Args:
            num_extracted: The number of newly extracted clips to include.
            num_removed: A number of removed clips to add to :attr:`removed`.
        """
        clip_counts = {"moved to dropped/": self.set_aside, "restored": self.brought_back, "cut": num_extracted}
        clip_counts["removed"] = self.removed + num_removed
        clip_counts["moved between validation and training"] = self.changed_sides
        phrases: list[str] = []
        for label, count in clip_counts.items():
            if count:
                phrases.append(f"{count if phrases else pluralize(count, 'clip')} {label}")
        still_counts = {"added": self.stills.added, "removed": self.stills.removed, "resized": self.stills.resized}
        phrases += [f"{pluralize(count, 'still')} {label}" for label, count in still_counts.items() if count]
        return ", ".join(phrases + [f"{pluralize(self.prompts, 'prompt')} changed"] * bool(self.prompts))

    def iter_notes(self, target: Target) -> Iterator[str]:
        """Yield a note for each thing that is left for the user to do."""
        yield from self.split_notes
        if self.unknown:
            yield (
                f"note: the dataset no longer has the samples of {pluralize(self.unknown, 'clip')}; the files "
                f"stay in the export's {UNKNOWN}/ folder until you delete them, or until the next takedown"
            )
        if self.edited:
            # With a generic target (`one_folder`), the caption file also records where the clip comes from, so it
            # should not be deleted.
            advice = (
                "copy the new caption into the file" if target.one_folder else "delete the file to have it regenerated"
            )
            yield (
                f"note: {pluralize(len(self.edited), 'prompt')} that you have edited in the export, such as "
                f"{self.edited[0]}, did not get the new caption; {advice}"
            )
        if backups := [path for path in self.copies if path.exists()]:  # A renamed clip may have taken one back.
            advice = "to make permanent changes, use faceloom review"
            if backups[0].name.startswith(DATASET_TOML):
                advice = "copy your settings into the new file"
            yield (
                f"note: {pluralize(len(backups), 'file')} that you had edited had to be regenerated; your version "
                f"was backed up, for example as {backups[0]}; {advice}"
            )
        if self.discarded:
            yield (
                f"note: your edits to {pluralize(len(self.discarded), 'file')}, such as {self.discarded[0].stem}, were "
                "discarded without a backup, because they may describe removed footage; repeat those that you need"
            )
        if (
            self.format_summary()
            and self.may_have_cache
            and (remedy := target.trainer.advise_on_cache(bool(self.prompts)))
        ):
            yield f"note: the trainer does not detect these changes; if you have already built its cache, {remedy}"
