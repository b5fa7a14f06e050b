"""The weights that ship with Faceloom, in all their versions.

The folder ``fitted/`` holds the weights as ``NAME.VERSION.SUFFIX``, and their provenance as
``NAME.VERSION.about.json``. A shipped version is never changed or removed, because datasets refer to it.
``bench/fitting/refitting.py`` writes a new version, called a *refit*.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from pydantic import ValidationInfo, field_validator

from faceloom.config import Section
from faceloom.weights.models import file_sha256

FOLDER = Path(__file__).with_name("fitted")
"""The folder that holds the weights and their provenance."""
PROVENANCE_SUFFIX = ".about.json"


class WeightsKind(NamedTuple):
    """How one model's weights are stored and used.

    Attributes:
        suffix: The extension of the weight files.
        measures: The names of the measures (the plug-ins that score windows) that load the weights.
    """

    suffix: str
    measures: tuple[str, ...] = ()


WEIGHTS_KINDS = {
    "jumps": WeightsKind(".json"),
    "laid_text": WeightsKind(".json"),
    "patches": WeightsKind(".npy"),
    "covers": WeightsKind(".json", ("cover",)),
    "company": WeightsKind(".npy", ("company",)),
    "picture": WeightsKind(".safetensors", ("picture",)),
    "music": WeightsKind(".npz", ("acoustics",)),
    "lip_sync": WeightsKind(".json", ("sound", "speaker")),
    "sync_network": WeightsKind(".npz", ("sound",)),
    "drawn_captions": WeightsKind(".npz"),
    "lips": WeightsKind(".tflite"),
}
"""The models whose weights ship with Faceloom, by name."""


@dataclass(frozen=True)
class WeightsProvenance:
    """The checksum of one version of some weights, and the data that they were fitted on."""

    sha256: str
    fitted_on: str
    input_licences: str
    inputs: Sequence[Mapping[str, Any]]
    unlisted: str | None = None
    """A description of any data that ``inputs`` does not list."""


class WeightsConfig(Section):
    """The version of each of Faceloom's own weights. A dataset keeps the versions that it was started with."""

    jumps: int = 1
    """Version of the bundled weights that detect jump cuts, for ``edits.find``."""
    laid_text: int = 1
    """Version of the bundled weights that distinguish overlaid captions from text in the scene, for ``overlays.find``."""
    patches: int = 1
    """Version of the bundled weights that detect overlays and insets in a crop, for ``overlays.probe``."""
    covers: int = 2
    """Version of the bundled weights that detect occlusion of the mouth or eyes, for the measure ``cover``."""
    company: int = 1
    """Version of the bundled weights that detect people in the background, for the measure ``company``."""
    picture: int = 1
    """Version of the bundled weights that rate detail and compression artefacts, for the measure ``picture``."""
    music: int = 1
    """Version of the bundled weights that detect music, for the measure ``acoustics``."""
    lip_sync: int = 1
    """Version of the bundled weights that find who speaks when, for ``sound`` and the measure ``speaker``."""
    sync_network: int = 1
    """Version of the bundled weights that measure lip sync, for ``sound``."""
    drawn_captions: int = 1
    """Version of the bundled text embeddings that a build uses to warn about drawn or animated faces."""
    lips: int = 1
    """Version of the bundled weights that correct the landmarks of lips that are closed but were measured as open."""

    @field_validator("*")
    @classmethod
    def _refuse_unknown(cls, version: int, info: ValidationInfo) -> int:
        """Reject a version that this installation does not have."""
        if version != 1 and version not in (known_versions := list_versions(str(info.field_name))):
            raise ValueError(
                f"this Faceloom has only version {' and '.join(map(str, known_versions))} of these weights"
            )
        return version

    def locate(self, name: str) -> Path:
        """Return the file of the configured version of the weights ``name``."""
        return locate_weights(name, getattr(self, name))

    def hash_refits(self, *names: str) -> list[str]:
        """Return the SHA-256 of each of the named weights whose version is not 1, for a cache key of the stored analysis.

        Callers add these hashes to the key, so that results are computed again with refitted weights. A key without
        such a hash stands for version 1.
        """
        return [file_sha256(self.locate(name)) for name in names if getattr(self, name) != 1]


def locate_weights(name: str, version: int, suffix: str | None = None) -> Path:
    """Return the file of one version of the weights ``name``, or the file beside it that ends in ``suffix`` instead."""
    return FOLDER / f"{name}.{version}{suffix or WEIGHTS_KINDS[name].suffix}"


def list_versions(name: str) -> list[int]:
    """Return the installed versions of the weights ``name``, oldest first."""
    return sorted(int(file.name.split(".")[1]) for file in FOLDER.glob(f"{name}.*{PROVENANCE_SUFFIX}"))


def list_measure_weights(measure: str) -> list[str]:
    """Return the names of the weights that one of Faceloom's measures loads."""
    return [name for name, kind in WEIGHTS_KINDS.items() if measure in kind.measures]


def read_provenance(name: str, version: int) -> WeightsProvenance:
    """Read the provenance of one version of the weights ``name``."""
    return WeightsProvenance(**json.loads(locate_weights(name, version, PROVENANCE_SUFFIX).read_bytes()))
