"""Stores a fit as the next version of Faceloom's own weights, with the hash, origin and licence of every input."""

import argparse
import json
import os
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict
from pathlib import Path

from bench.verdicts.labelling import OURS
from faceloom.weights import models
from faceloom.weights.own import PROVENANCE_SUFFIX, WeightsConfig, WeightsProvenance, list_versions, locate_weights

Sources = Sequence[Sequence[str]]
"""The values of ``--source``: a file or folder, its origin, and its licence."""
_UNKNOWN = "origin not stated", "no known licence"


def add_source_option(parser: argparse.ArgumentParser) -> None:
    """Add ``--source``, whose values become ``sources``."""
    parser.add_argument(
        "--source",
        dest="sources",
        nargs=3,
        action="append",
        default=[],
        metavar=("PATH", "ORIGIN", "LICENCE"),
        help="for a new version of the weights: where others get the inputs in this file or folder, and their licence; "
        "may be repeated. Other inputs are listed as having no known licence",
    )


def choose_newest() -> WeightsConfig:
    """The versions that the fitting scripts measure, so that a fit can be judged before builds take it."""
    return WeightsConfig(**{name: list_versions(name)[-1] for name in WeightsConfig.model_fields})


def store_version(
    name: str, write: Callable[[Path], object], files: Iterable[Path], sources: Sources, networks: Iterable[str] = ()
) -> int:
    """Let ``write`` make the file of the next version of ``name``, and return that version.

    The fit has read ``files``, with the ``networks`` of these names in ``models.toml``.
    """
    inputs = _describe_files(files, sources)
    origins, licences = (_count_files(each[key] for each in inputs) for key in ("origin", "licence"))
    for row in (models.files()[network] for network in networks):
        inputs.append({"file": row.file, "sha256": row.sha256, "origin": f"model {row.name}", "licence": row.licence})
    version = max(list_versions(name), default=0) + 1
    write(path := locate_weights(name, version))
    about = WeightsProvenance(models.file_sha256(path), origins, licences, inputs)
    locate_weights(name, version, PROVENANCE_SUFFIX).write_text(json.dumps(asdict(about), indent=1) + "\n")
    print(f"wrote {path}\nlicences of its inputs: {licences}")
    print(
        f"try it with --set weights.{name}={version}; to give it to new builds, make that the default in WeightsConfig"
    )
    return version


def _describe_files(files: Iterable[Path], sources: Sources) -> list[dict[str, str]]:
    """Files are named from their source's folder on, so that no path of this machine is published."""
    known = {_normalise(OURS): ("Faceloom's bench/verdicts/labels, model-labelled", "Apache-2.0")}
    known |= {_normalise(path): (origin, licence) for path, origin, licence in sources}
    rows = []
    for file in dict.fromkeys(map(_normalise, files)):
        root = next((each for each in (file, *file.parents) if each in known), file.parent)
        origin, licence = known.get(root, _UNKNOWN)
        name = file.relative_to(root.parent).as_posix()
        rows.append({"file": name, "sha256": models.file_sha256(file), "origin": origin, "licence": licence})
    return rows


def _normalise(path: str | Path) -> Path:
    return Path(os.path.abspath(path))  # noqa: PTH100 - a link must stay in its folder


def _count_files(words: Iterable[str]) -> str:
    counts = Counter(words)
    return "; ".join(f"{word}: {count} of {counts.total()} files" for word, count in counts.most_common())
