"""Check that a run's datasets and its initial model all use face tokens from the same SigLIP model."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.shards.layers import layer_record_path
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.storage.location import location
from faceloom.storage.whole_files import file_names
from faceloom.training.batches.towers import (
    PAPER_SIGLIP_MODEL,
    TowerIdentity,
    describe_towers,
    is_tower_among,
    probe_tower,
    read_dataset_tower,
    read_towers,
)
from faceloom.training.course import STARTED_FROM_KEY
from faceloom.training.job import Job
from faceloom.training.networks.pretrained import find_part, read_json
from faceloom.training.run_folder import EXPORT_RECORD, RECORD, read_record
from faceloom.training.runs.known_settings import find_run_record, find_start_record
from faceloom.training.runs.migrations import infer_run_towers


@dataclass(frozen=True)
class TokenProvenance:
    """Where a run's face tokens come from.

    Attributes:
        towers: The SigLIP models that made the tokens of the training data.
        notes: Messages about mismatches that do not stop the run.
    """

    towers: tuple[TowerIdentity, ...] = ()
    notes: tuple[str, ...] = ()


def check_towers(job: Job, *, weights: bool = True) -> TokenProvenance:
    """Compare the SigLIP models behind the job's datasets, its ``--from`` checkpoint and its initial model.

    A mismatch with the initial model is only a conflict when an adapter is trained on it and its SigLIP is known for
    certain.

    Args:
        weights: Whether models may be downloaded. Without it, the comparisons that need a download are skipped.

    Raises:
        UserError: If there is a conflict. A run that has already begun only gets a note.
    """
    if job.config.data.face_tokens != "siglip":
        return TokenProvenance()
    towers_by_dataset = {root: tower for root in job.data if (tower := read_dataset_tower(root))}
    if not towers_by_dataset:
        return TokenProvenance()

    # The record is empty unless the run has already begun. All comparisons are with the tower of the first dataset that
    # has one.
    earlier_record = read_record(job.out) if job.resume and RECORD in file_names(job.out) else {}
    root, tower = next(iter(towers_by_dataset.items()))
    data_text = f"the face tokens of {root} come from {tower}"
    conflicts = [
        (f"{data_text}, but those of {other_root} come from {other_tower}", other_root)
        for other_root, other_tower in _find_mismatched_datasets(job, towers_by_dataset, tower)
    ]

    # Each conflict is a message, and the dataset whose tokens the user should make again.
    start = location(earlier_record[STARTED_FROM_KEY]) if earlier_record.get(STARTED_FROM_KEY) else job.start
    if start and (known_towers := _find_start_towers(start, weights)) and not is_tower_among(tower, known_towers):
        conflicts.append((f"{data_text}, but --from {start} was trained with {describe_towers(known_towers)}", root))

    # Compare with the initial model. An adapter needs its base model's tower. Otherwise a mismatch gets a note, and
    # only if the run really starts from that model, rather than from a checkpoint.
    notes = []
    init = job.config.model.init
    known_towers, is_certain = _find_model_towers(init, tower) if weights or "://" not in init else ((), False)
    if known_towers and not is_tower_among(tower, known_towers):
        relation_text = (
            "was trained" if is_certain else "does not record its SigLIP model, and is assumed to have been trained"
        )
        message = f"{data_text}, but model.init {init} {relation_text} with {describe_towers(known_towers)}"
        if job.config.lora.rank and is_certain:
            conflicts.append((f"{message}, which its adapter needs too", root))
        elif not earlier_record and start is None:
            notes.append(f"{message}; the model may have to relearn how to read faces")
    if conflicts and not earlier_record:
        message, dataset_to_fix = conflicts[0]
        raise UserError(f"{message}; {_suggest_new_tokens(dataset_to_fix)}")
    notes += [f"{message}; the run continues, because it has already started" for message, _ in conflicts]

    # A resumed run keeps the towers that it has recorded.
    return TokenProvenance(
        read_towers(earlier_record, job.out / RECORD) or tuple(dict.fromkeys(towers_by_dataset.values())), tuple(notes)
    )


def find_run_towers(run: Path, *, weights: bool = True) -> tuple[TowerIdentity, ...]:
    """Return the SigLIP models that made a run's face tokens, or an empty tuple if they are unknown.

    Args:
        weights: Whether the run's VAE may be downloaded, which :func:`infer_run_towers` needs.
    """
    record = find_run_record(run)
    return read_towers(record, run / RECORD) or (infer_run_towers(record) if weights else ())


def _find_mismatched_datasets(
    job: Job, towers_by_dataset: Mapping[Path, TowerIdentity], tower: TowerIdentity
) -> list[tuple[Path, TowerIdentity]]:
    """Return each dataset, including the held-out one, whose tokens come from another model than ``tower``, with that
    model.
    """
    all_towers = dict(towers_by_dataset)
    with suppress(UserError):  # Validation reports the error, and a begun run continues without this data.
        if job.held_out is not None and (dataset_tower := read_dataset_tower(job.held_out)):
            all_towers[job.held_out] = dataset_tower
    return [
        (root, dataset_tower)
        for root, dataset_tower in all_towers.items()
        if not is_tower_among(dataset_tower, [tower])
    ]


def _find_start_towers(start: Path, weights: bool) -> Sequence[TowerIdentity]:
    """Return the SigLIP models of the run to which the checkpoint ``start`` belongs, or nothing if they are unknown.

    Args:
        weights: Whether finding them may download a model.
    """
    with suppress(UserError):  # The checkpoint's reader reports the error, and a begun run may not need it.
        if find_start_record(start):
            return find_run_towers(start.absolute().parent.parent, weights=weights)
    return ()


def _find_model_towers(init: str, data_tower: TowerIdentity) -> tuple[Sequence[TowerIdentity], bool]:
    """Return the SigLIP models with which the model ``init`` was trained, and whether that is certain.

    There are none for ``scratch``, a model that is not found, a plain CogVideoX, and an export that was trained on
    other face tokens. An export that records them gives them with certainty. For the release, and an export that
    does not, the paper's SigLIP is assumed. If that is not ``data_tower`` and the model has readable ``siglip*``
    folders, those are assumed instead. An assumption counts as certain only for the release.
    """
    transformer = None if init == "scratch" else find_part(init, "transformer")
    if transformer is None:
        return (), False
    folder = transformer.parent
    record = read_json(folder / EXPORT_RECORD) if (folder / EXPORT_RECORD).is_file() else {}
    if towers := read_towers(record, folder / EXPORT_RECORD):
        return towers, True

    # The release has no export record, and unlike a plain CogVideoX it has a folder for its landmark encoder.
    is_release = not record and (folder / "pose_guider").is_dir()
    if not is_release and record.get("config", {}).get("data", {}).get("face_tokens") != "siglip":
        return (), False
    assumed_towers = list(filter(None, [probe_tower(PAPER_SIGLIP_MODEL)]))
    if not is_tower_among(data_tower, assumed_towers):  # This avoids hashing the usual SigLIP.
        assumed_towers = list(filter(None, map(probe_tower, sorted(folder.glob("siglip*"))))) or assumed_towers
    return assumed_towers, is_release


def _suggest_new_tokens(root: Path) -> str:
    """Return advice on how to recompute a dataset's face tokens with another SigLIP model.

    The user must fill in the model, because a dataset from elsewhere must not choose what is downloaded.
    """
    commands = f"{format_command('add', root, TOKENS_LAYER)} --set face.siglip_model=FOLDER"
    if layer_record_path(root, TOKENS_LAYER).exists():
        commands = f"{format_command('verify', root, '--forget', f'layers/{TOKENS_LAYER}')}, and then: {commands}"
    return f"to recompute the tokens of {root} with the other SigLIP model, run: {commands}"
