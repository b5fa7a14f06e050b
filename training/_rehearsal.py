"""A rehearsal takes a run through all its stages in minutes: a step, a checkpoint, a resume and another step of each."""

from dataclasses import replace
from pathlib import Path

from faceloom.errors import UserError
from faceloom.storage._whole_files import file_names, remove_folder
from faceloom.training.job import Job
from faceloom.training.run_folder import CHECKPOINTS, METRICS, RECORD, read_record

REHEARSAL_PASSED_MESSAGE = "the rehearsal passed: every stage took a step, saved, resumed and took another"
MARK = "rehearsal"
"""The key in ``run.json`` by which a rehearsal knows its own folder."""


def make_rehearsal_job(job: Job) -> Job:
    """``job`` as a rehearsal, in a folder of its own inside that of the run."""
    return replace(job, out=job.out / MARK, resume=True, rehearsal=True)


def shorten_job(job: Job, ranks: int) -> Job:
    """``job`` with as little work as reaches its peak of memory.

    That takes two steps, because the first makes the optimizer's state, of two micro-batches, because the first makes the
    gradients.
    """
    config = job.config
    changes = {
        "stages": tuple(stage.model_copy(update={"steps": 2}) for stage in config.stages),
        "batch": config.batch.model_copy(update={"size": min(config.batch.size, 2 * config.batch.micro * ranks)}),
        "metrics": config.metrics.model_copy(update={"every": 1, "tensorboard": False, "wandb": None}),
        "validation": config.validation.model_copy(
            update={"timesteps": config.validation.timesteps[:1], "video_steps": 1}
        ),
    }
    return replace(job, config=config.model_copy(update=changes), start=None)


def clear_rehearsal(out: Path) -> None:
    """Remove what an earlier rehearsal left in ``out``. Raises :class:`UserError` if a real run is there."""
    if RECORD not in file_names(out):
        return
    if not read_record(out).get(MARK):
        raise UserError(f"{out} holds a run that is not a rehearsal; choose another --out")
    remove_folder(out / CHECKPOINTS)
    for name in (METRICS, RECORD):
        (out / name).unlink(missing_ok=True)
