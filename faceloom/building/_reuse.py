"""``--reuse``: what a new build takes over from an earlier one, which is only read."""

from dataclasses import dataclass
from pathlib import Path

from faceloom.curation._pieces import same_pieces
from faceloom.curation._pipeline.reuse import Earlier
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.shards._format.analysis import analysed_parts
from faceloom.shards._format.leases import writing
from faceloom.shards._format.receipts import kept_out, read_receipts, write_receipt
from faceloom.shards._format.storage import file_names, make_folder
from faceloom.shards.dataset import LEDGER_FOLDER, RECORD_NAME, DatasetRecord
from faceloom.storage.location import is_remote


@dataclass(frozen=True)
class EarlierBuild:
    """The ``dataset`` of an earlier build, for the ``new`` one."""

    dataset: Path
    new: Path

    @classmethod
    def at(cls, given: Path, new: Path) -> "EarlierBuild":
        """``given`` is the folder of a build, or its dataset. Raises :class:`UserError` if it is neither, or the new one."""
        dataset = given if RECORD_NAME in file_names(given) else given / "dataset"
        if RECORD_NAME not in file_names(dataset):
            raise UserError(f"--reuse {given}: there is no build; give the --out of an earlier `faceloom build`")
        if _resolved(dataset) == _resolved(new):
            raise UserError(f"--reuse {given} is this build itself; choose another --out")
        if _resolved(dataset) in _resolved(new).parents:
            raise UserError(f"--out lies in {dataset}, which is only read; choose another --out")
        DatasetRecord.load(dataset)
        return cls(dataset, new)

    def overrides(self, config: CurationConfig) -> list[str]:
        """What a new build with ``config`` must set so that its clips are those that were analysed."""
        return same_pieces(self.dataset, config) if analysed_parts(self.dataset) else []

    def pass_on_takedowns(self) -> None:
        """Give the new dataset the receipts of the earlier one. Raises :class:`UserError` if it may have such clips."""
        if kept_out(self.dataset).keys <= kept_out(self.new).keys:
            return
        if file_names(
            self.new / LEDGER_FOLDER
        ):  # the new build may have cut the person from a source that is closed now
            raise UserError(
                f"clips were taken down from {self.dataset} since {self.new} was begun; remove them there, too: "
                f"faceloom takedown {self.dataset} {self.new}"
            )
        make_folder(self.new)
        with writing(self.new, "build", "build"):
            for receipt in read_receipts(self.dataset):
                write_receipt(self.new, receipt)

    def notes(self) -> list[str]:
        """What the user should know before the run."""
        notes = []
        if not analysed_parts(self.dataset):
            notes.append(f"{self.dataset} has no stored analysis, so all footage is analysed again")
        if keys := kept_out(self.dataset).keys:
            closed = any(key.startswith("closed:") for key in keys)
            whole = "; a video from which one person was removed stays out as a whole" if closed else ""
            notes.append(f"what was taken down from {self.dataset} stays out of this build{whole}")
        return notes

    def index(self) -> Earlier:
        """Where the analysis of each clip is."""
        return Earlier.of(self.dataset)


def _resolved(path: Path) -> Path:
    return path if is_remote(path) else path.resolve()
