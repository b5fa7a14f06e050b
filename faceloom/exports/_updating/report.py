"""Tells what an update has changed in an export."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from faceloom.exports._targets.contents import DATASET_TOML
from faceloom.exports._updating.still_files import StillChanges
from faceloom.exports._updating.strays import UNKNOWN
from faceloom.exports.targets import Target
from faceloom.host._plural import pluralize


@dataclass
class ExportChanges:
    """How many clips and ``prompts`` of an export have changed.

    The text files ``edited`` by the user kept their prompts. Of edited files that could not stay, there are ``copies``.
    """

    set_aside: int = 0
    brought_back: int = 0
    removed: int = 0
    prompts: int = 0
    edited: list[Path] = field(default_factory=list)
    copies: list[Path] = field(default_factory=list)
    may_have_cache: bool = True
    stills: StillChanges = field(default_factory=StillChanges)
    mending: int = 0
    """Clips that are set aside until they have all their files again."""
    unknown: int = 0
    """Removed clips that went to :data:`UNKNOWN`."""
    strays: int = 0
    unexplained: list[str] = field(default_factory=list)
    """These two are the results of :func:`remove_strays`."""

    def format_summary(self, cut: int = 0, removed: int = 0) -> str:
        """Such as "3 clips set aside, 1 brought back, 2 prompts changed"; empty if nothing has changed."""
        clips = {"set aside": self.set_aside, "brought back": self.brought_back, "cut": cut}
        clips["removed"] = self.removed + removed
        told: list[str] = []
        for what, number in clips.items():
            if number:
                told.append(f"{number if told else pluralize(number, 'clip')} {what}")
        stills = {"added": self.stills.added, "removed": self.stills.removed, "resized": self.stills.resized}
        told += [f"{pluralize(number, 'still')} {what}" for what, number in stills.items() if number]
        return ", ".join(told + [f"{pluralize(self.prompts, 'prompt')} changed"] * bool(self.prompts))

    def iter_notes(self, target: Target) -> Iterator[str]:
        """What is left for the user to do."""
        if self.unknown:
            yield (
                f"note: the dataset no longer has {pluralize(self.unknown, 'clip')}; the files are in the export's "
                f"{UNKNOWN}/ until you or the next takedown delete them"
            )
        if self.edited:
            how = "copy it there" if target.together else "delete the file to get it"
            yield (
                f"note: {pluralize(len(self.edited), 'prompt')} that you have edited in the export, such as "
                f"{self.edited[0]}, did not get the new caption; {how}"
            )
        if copies := [each for each in self.copies if each.exists()]:  # a renamed clip may have taken its text back
            how = "to make changes that last, use faceloom review"
            if copies[0].name.startswith(DATASET_TOML):
                how = "copy your settings into the new file"
            yield (
                f"note: {pluralize(len(copies), 'file')} that you had edited had to be written again; your version is "
                f"kept, such as {copies[0]}; {how}"
            )
        if (
            self.format_summary()
            and self.may_have_cache
            and (remedy := target._trainer.advise_on_cache(bool(self.prompts)))
        ):
            yield f"note: the trainer does not notice this; if you have made its cache, {remedy}"
