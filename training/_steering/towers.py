"""Checks that the data of a run, and the model that it starts from, all have the face tokens of one SigLIP."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.shards._reading.skipped import LEFT_OUT_KEY as LEFT_OUT
from faceloom.shards.layers import layer_record_path
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.storage._whole_files import file_names
from faceloom.storage.location import location
from faceloom.training._steering.course import STARTED_FROM_KEY
from faceloom.training._steering.known import find_run_record, find_start_record
from faceloom.training.batches._towers import (
    PAPER_SIGLIP_MODEL,
    TowerIdentity,
    describe_towers,
    is_tower_among,
    probe_tower,
    read_dataset_tower,
    read_towers,
)
from faceloom.training.batches.datasets import TrainingData
from faceloom.training.batches.prepared import Recipe
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.networks.pretrained import find_part, read_json
from faceloom.training.run_folder import EXPORT_RECORD, RECORD, read_record


@dataclass(frozen=True)
class TokenProvenance:
    """The ``towers`` that made a run's training tokens, and ``notes`` on differences that do not stop it."""

    towers: tuple[TowerIdentity, ...] = ()
    notes: tuple[str, ...] = ()


def check_towers(job: Job, *, weights: bool = True) -> TokenProvenance:
    """Compare the towers of all inputs of ``job``. Raises :class:`UserError` if they differ, unless the run has begun.

    Without ``weights``, it compares only what takes no download of a model.
    """
    if job.config.data.face_tokens != "siglip":
        return TokenProvenance()
    made = {root: tower for root in job.data if (tower := read_dataset_tower(root))}
    if not made:
        return TokenProvenance()
    before = read_record(job.out) if job.resume and RECORD in file_names(job.out) else {}
    root, tower = next(iter(made.items()))
    ours = f"the face tokens of {root} come from {tower}"
    conflicts = [(f"{ours}, but those of {other} from {its}", other) for other, its in _find_others(job, made, tower)]
    start = location(before[STARTED_FROM_KEY]) if before.get(STARTED_FROM_KEY) else job.start
    if start and (known := _find_start_towers(start, weights)) and not is_tower_among(tower, known):
        conflicts.append((f"{ours}, but --from {start} was trained with {describe_towers(known)}", root))
    notes = []
    init = job.config.model.init
    known, is_certain = _find_model_towers(init, tower) if weights or "://" not in init else ((), False)
    if known and not is_tower_among(tower, known):
        learned = "was trained" if is_certain else "does not record its SigLIP, and is animated"
        told = f"{ours}, but model.init {init} {learned} with {describe_towers(known)}"
        if job.config.lora.rank and is_certain:
            conflicts.append((f"{told}, which its adapter needs too", root))
        elif not before and start is None:
            notes.append(f"{told}; the model may have to learn faces anew")
    if conflicts and not before:
        told, odd = conflicts[0]
        raise UserError(f"{told}; {_advise(odd)}")
    notes += [f"{told}; the run goes on, because it has begun" for told, _ in conflicts]
    return TokenProvenance(read_towers(before, job.out / RECORD) or tuple(dict.fromkeys(made.values())), tuple(notes))


def find_run_towers(run: Path, *, weights: bool = True) -> tuple[TowerIdentity, ...]:
    """Find the towers that made the tokens of ``run``; none if that is unknown.

    For a run of an earlier version, its datasets tell, if they are still as it read them. That may fetch its VAE's
    ``weights``.
    """
    record = find_run_record(run)
    if towers := read_towers(record, run / RECORD):
        return towers
    with suppress(UserError, ValueError):
        config = TrainConfig.model_validate(record.get("config"))
        roots = [location(root) for root in record.get("data", ())]
        if weights and roots and config.data.face_tokens == "siglip":
            recipe = Recipe(config.data, config.codec, config.reference, config.weight, seed=config.seed)
            plan = TrainingData(roots, recipe, record.get(LEFT_OUT, {}).get("data", {})).plan
            plan._adopt_window_mode(digest := record["deciding"].get("samples"))
            if plan.digest == digest:
                return tuple(dict.fromkeys(filter(None, map(read_dataset_tower, roots))))
    return ()


def _find_others(
    job: Job, made: Mapping[Path, TowerIdentity], tower: TowerIdentity
) -> list[tuple[Path, TowerIdentity]]:
    """Find the datasets, also the held-out one, whose tokens were not ``made`` by ``tower``."""
    found = dict(made)
    with suppress(UserError):  # validation says what is wrong with it, and a begun run goes on without
        if job.held_out is not None and (its := read_dataset_tower(job.held_out)):
            found[job.held_out] = its
    return [(root, its) for root, its in found.items() if not is_tower_among(its, [tower])]


def _find_start_towers(start: Path, weights: bool) -> Sequence[TowerIdentity]:
    with suppress(UserError):  # whoever reads the checkpoint says what is wrong, and a begun run may not need it
        if find_start_record(start):
            return find_run_towers(start.absolute().parent.parent, weights=weights)
    return ()


def _find_model_towers(init: str, wanted: TowerIdentity) -> tuple[Sequence[TowerIdentity], bool]:
    """Find the towers that the model ``init`` knows, and whether that is certain. A plain CogVideoX knows none."""
    transformer = None if init == "scratch" else find_part(init, "transformer")
    if transformer is None:
        return (), False
    folder = transformer.parent
    record = read_json(folder / EXPORT_RECORD) if (folder / EXPORT_RECORD).is_file() else {}
    if towers := read_towers(record, folder / EXPORT_RECORD):
        return towers, True
    is_release = not record and (folder / "pose_guider").is_dir()
    if not is_release and record.get("config", {}).get("data", {}).get("face_tokens") != "siglip":
        return (), False
    assumed = list(filter(None, [probe_tower(PAPER_SIGLIP_MODEL)]))
    if not is_tower_among(wanted, assumed):  # spares reading the usual one
        assumed = list(filter(None, map(probe_tower, sorted(folder.glob("siglip*"))))) or assumed
    return assumed, is_release


def _advise(root: Path) -> str:
    """The user fills in the model, because a dataset from elsewhere must not choose a download."""
    add = f"{format_command('add', root, TOKENS_LAYER)} --set face.siglip_model=FOLDER"
    if layer_record_path(root, TOKENS_LAYER).exists():
        add = f"{format_command('verify', root, '--forget', f'layers/{TOKENS_LAYER}')}, and then: {add}"
    return f"to make the tokens of {root} with the other SigLIP, run: {add}"
