"""Declare each kind of entry in ``derivatives/``: what its folder holds, and how a takedown treats it.

A *rebuild* is a build that reuses another (``--reuse``), and records that one as its *origin*. A *repack* is a dataset
whose samples were copied from others, which it records as its *originals*.

To add a kind, name it in :data:`Kind` and give it a row in :data:`DERIVATIVE_KINDS`. If it needs a new :data:`Content`,
mypy lists the places that must handle that.
"""

from dataclasses import dataclass
from typing import Final, Literal

Kind = Literal["export", "repack", "second cut", "run", "evaluation", "origin", "original", "unfinished"]
"""The stored values of an entry's ``kind``."""
REBUILD: Final = "second cut"
"""The stored kind of a rebuild."""
Content = Literal["dataset", "export", "run", "sample files", "unfinished dataset"]
"""What a folder holds. This decides how it is recognised, and how a takedown tells whether it has the footage.
``sample files`` are any files that are named after the ids of the samples that they show.
"""
VALIDATION_FOLDER = "validation"
"""The folder of a training run that holds its validation videos."""


@dataclass(frozen=True)
class DerivativeKind:
    """The properties that all entries of one kind share.

    Attributes:
        relation: The words that a message puts before the path of the dataset that has the entry.
        points_back: Whether the entry points to a dataset that this one was made from.
        is_followed: Whether a takedown looks at the folder at all.
        manual_remedy: What the user must do about footage in the folder, if a takedown cannot clean it.
        is_temporary: Whether the folder is expected to disappear, so that this is not reported.
        warns_if_unrecorded: Whether to log a warning if the entry cannot be written.
        is_named_by_id: Whether a new dataset at the same path gets an entry of its own, instead of replacing this one.
        inherited_as: The kind and the subfolder that a rebuild records for this derivative of its origin, if these
            differ from the derivative's own.
    """

    content: Content
    relation: str
    points_back: bool = False
    is_followed: bool = True
    manual_remedy: str = ""
    is_temporary: bool = False
    warns_if_unrecorded: bool = True
    is_named_by_id: bool = False
    inherited_as: tuple[Kind, str] | None = None

    @property
    def is_derived_dataset(self) -> bool:
        """Whether the folder is a dataset that was made from the one with the entry, and points back to it."""
        return self.content == "dataset" and not self.points_back


DERIVATIVE_KINDS: dict[Kind, DerivativeKind] = {
    "export": DerivativeKind("export", "export of"),
    "repack": DerivativeKind("dataset", "repack of", is_named_by_id=True),
    REBUILD: DerivativeKind("dataset", "build that reuses"),
    # A run keeps its checkpoints in any case, so a rebuild records only its validation videos.
    "run": DerivativeKind("run", "training run on", inherited_as=("evaluation", VALIDATION_FOLDER)),
    "evaluation": DerivativeKind(
        "sample files",
        "evaluation of",
        manual_remedy="an evaluation has copied some of the samples here; delete those files, their results and the "
        "evaluation's page",
    ),
    "origin": DerivativeKind("dataset", "build reused by", points_back=True),
    # What is taken down from a repack need not leave its build. A training run reports it if it cannot find that build.
    "original": DerivativeKind(
        "dataset", "original of", points_back=True, is_followed=False, warns_if_unrecorded=False
    ),
    # This is the folder of a repack that is being written, or whose command was killed. If the repack cannot be
    # recorded, it warns when it is finished.
    "unfinished": DerivativeKind(
        "unfinished dataset",
        "unfinished repack of",
        manual_remedy="a repack was interrupted here, so delete this folder; if the repack is still running, wait for it",
        is_temporary=True,
        warns_if_unrecorded=False,
    ),
}
