"""``--reuse``: what a new build takes over from an earlier one, which is only read."""

from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from faceloom._history import FORMER_SETTINGS
from faceloom._takedown.derivatives.finding import record_origin
from faceloom.building._recipe import BuildRecipe
from faceloom.config import leaves, values
from faceloom.curation._planning.pieces import get_matching_piece_settings
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.manifest._unboxed import is_clip_taken_down
from faceloom.curation.manifest.clips import open_manifest
from faceloom.errors import UserError
from faceloom.host._commands import format_command, quote_path
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS
from faceloom.shards._contents.presence import raise_if_files_lost
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.analysis import list_analysed_parts
from faceloom.shards._side_tables.derivatives import Derivative, register_derivative
from faceloom.shards._side_tables.people import has_person_choice, read_people
from faceloom.shards._side_tables.receipts import KeptOut, file_key, kept_out, read_receipts, write_receipt
from faceloom.shards._side_tables.relations import RELATIONS_NAME
from faceloom.shards._side_tables.worse_copies import COPIES_NAME
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.layers import LAYERS_FOLDER
from faceloom.shards.schema import ADDED_LAYERS
from faceloom.storage._whole_files import file_names, make_folder, read_bytes, resolve

_READ_CLIPS = 4096


@dataclass(frozen=True)
class EarlierBuild:
    """The ``dataset`` of an earlier build, for the ``new`` one."""

    dataset: Path
    new: Path

    @classmethod
    def from_path(cls, given: Path, new: Path) -> "EarlierBuild":
        """``given`` is the folder of a build, or its dataset. Raises :class:`UserError` if it is neither, or the new one."""
        dataset = find_dataset(given)
        if RECORD_NAME not in file_names(dataset):
            raise UserError(f"--reuse {given}: there is no build; give the --out of an earlier `faceloom build`")
        if resolve(dataset) == resolve(new):
            raise UserError(f"--reuse {given} is this build itself; choose another --out")
        if resolve(dataset) in resolve(new).parents:
            raise UserError(f"--out lies in {dataset}, which is only read; choose another --out")
        # Not DatasetRecord.load, which would finish an interrupted takedown. Until then, its receipt may be missing.
        path = dataset / RECORD_NAME
        remedy = "restore it, or build without --reuse"
        try:
            record = DatasetRecord.from_bytes(read_bytes(path), path, remedy)
        except OSError as error:
            raise UserError(f"--reuse {given}: cannot read {path}: {error.strerror or error}; {remedy}") from None
        if record.has_next:
            raise UserError(
                f"--reuse {given}: a takedown from it is not finished; finish it first: "
                f"faceloom status {quote_path(dataset)}"
            )
        raise_if_files_lost(dataset, but=[COPIES_NAME, RELATIONS_NAME])  # a new cut reads neither
        read_decisions(dataset)  # a bad line is refused now, and not after the curation
        return cls(dataset, new)

    def list_required_overrides(self, config: CurationConfig) -> list[str]:
        """What a new build with ``config`` must set so that its clips are those that were analysed."""
        return get_matching_piece_settings(self.dataset, config) if list_analysed_parts(self.dataset) else []

    def inherit_settings(self, recipe: BuildRecipe) -> list[str]:
        """List the former settings that a new build keeps to reuse this one's work, unless ``recipe`` chooses others."""
        if not list_analysed_parts(self.dataset):
            return []
        config = recorded_config(DatasetRecord.load(self.dataset).config)
        asked = recipe.make_config()
        is_reused = {
            "analysis": True,
            "samples": not (recipe.target or asked.sample_video.model_fields_set),
            "flow": config.flow.model != "none",
            "cpu flow": config.flow.every > 1 and not (recipe.target or "model" in asked.flow.model_fields_set),
            "takedowns": bool(kept_out(self.dataset)),
        }
        was = leaves(values(config))
        return [
            row.override
            for row in FORMER_SETTINGS
            if row.inherited_with and is_reused[row.inherited_with] and was[row.key] == row.value
            if not (row.value is False and recipe.is_enabled_by_user(*row.key.split(".")))
        ]

    def read_takedowns(self) -> KeptOut:
        """What was taken down from the earlier dataset, and so stays out of the new one. Writes nothing.

        Raises :class:`UserError` if the new one may have such clips already.
        """
        taken_down = kept_out(self.dataset)
        missed = kept_out(self.new).find_lacking(taken_down.keys)
        if missed and ClipTable(self.new).parts:
            command = format_command("takedown", self.dataset, self.new)
            # A track is known by the id of its first sample, which another cut does not share.
            tracks = "; a track has another id there, so name it again with --track" if _closes(missed) else ""
            raise UserError(
                f"clips were taken down from {self.dataset} since {self.new} was begun; remove them there, too: "
                f"{command}{tracks}"
            )
        return taken_down

    def refuse_renamed(self, manifest: Path) -> None:
        """Raise :class:`UserError` if ``manifest`` has a file that lost clips, under a name that the receipts do not know."""
        if not (taken_down := kept_out(self.dataset)):
            return
        clips = chain.from_iterable(open_manifest(manifest).blocks(_READ_CLIPS))
        let_in = [
            clip
            for clip in clips
            if file_key(clip.path) in taken_down.keys and not is_clip_taken_down(clip, taken_down)
        ]
        if not let_in:
            return
        ledger = ClipTable(self.dataset).read(["dataset", "source_key"])
        known = set(zip(ledger["dataset"].to_pylist(), ledger["source_key"].to_pylist(), strict=True))
        for clip in let_in:
            if (clip.dataset, clip.source_key) not in known:
                raise UserError(
                    f"clips of {clip.path} were taken down from {self.dataset}, but would come back as "
                    f"{clip.dataset}/{clip.source_key}; give the footage as it was given to that build, or leave it out"
                )

    def pass_on_takedowns(self) -> None:
        """Give the new dataset the receipts of the earlier one. Raises :class:`UserError` like :meth:`read_takedowns`."""
        if not kept_out(self.new).find_lacking(self.read_takedowns().keys):
            return
        make_folder(self.new)
        with lease_for_writing(self.new, "build", "build"):
            # One takedown may have named two of the builds that are joined.
            own = {each.name: each.keys for each in read_receipts(self.new)}
            for receipt in read_receipts(self.dataset):
                keys = tuple(sorted({*receipt.keys, *own.get(receipt.name, ())}))
                write_receipt(self.new, receipt.model_copy(update={"keys": keys}))

    def register(self) -> None:
        """Tell each dataset of the other: before the new one's first block, and again once it has an id."""
        record = DatasetRecord.load(self.new) if RECORD_NAME in file_names(self.new) else None
        new_id = record._id if record and record.complete else None
        register_derivative(self.dataset, Derivative.from_output(self.dataset, "second cut", self.new, new_id))
        record_origin(self.new, self.dataset)

    def list_notes(self) -> list[str]:
        """What the user should know before the run."""
        notes = []
        if not list_analysed_parts(self.dataset):
            notes.append(f"{self.dataset} has no stored analysis, so all footage is analysed again")
        if keys := kept_out(self.dataset).keys:
            whole = "; a video from which one person was removed stays out as a whole" if _closes(keys) else ""
            notes.append(f"what was taken down from {self.dataset} stays out of this build{whole}")
        return notes

    def describe_uninherited(self) -> list[str]:
        """What was chosen in the earlier dataset or added to it, and is missing in the new one."""
        notes = []
        if has_person_choice(read_people(self.dataset, ["chosen"])) and not has_person_choice(
            read_people(self.new, ["chosen"])
        ):
            notes.append(
                f"note: {self.dataset} has chosen people, but this build keeps everybody; to choose, add --person"
            )
        for kind in (kind for kind in DATASET_FILE_KINDS if kind.reuse == "left" and kind.command):
            for name in sorted(_entries(self.dataset, kind.name) - _entries(self.new, kind.name)):
                command = "add" if name.removeprefix(f"{LAYERS_FOLDER}/") in ADDED_LAYERS else kind.command
                notes.append(
                    f"note: {self.dataset / name} is not taken over; `faceloom {command}` makes it for this cut"
                )
        return notes


def _entries(dataset: Path, name: str) -> set[str]:
    """The file ``name``, or the layers or measures in that folder."""
    if (dataset / name).is_file():
        return {name}
    return {f"{name}/{entry}" for entry in file_names(dataset / name) if "." not in entry}


def _closes(keys: frozenset[str]) -> bool:
    return any(key.startswith("closed:") for key in keys)
