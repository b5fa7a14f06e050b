"""Set up a rehearsal: a trial that takes a training run through all its stages in minutes.

Each stage takes one step, saves a checkpoint, resumes from it and takes another step.
"""

from dataclasses import replace
from pathlib import Path

from faceloom.errors import UserError
from faceloom.storage.whole_files import file_names, remove_folder
from faceloom.training.job import Job
from faceloom.training.run_folder import CHECKPOINTS, METRICS, RECORD, read_record

REHEARSAL_PASSED_MESSAGE = "the rehearsal passed: every stage took a step, saved, resumed and took another"
MARK = "rehearsal"
"""The key in ``run.json`` that marks a run as a rehearsal. It is also the name of the rehearsal's folder."""


def make_rehearsal_job(job: Job) -> Job:
    """Return a copy of ``job`` that is marked as a rehearsal, has ``resume`` set, and writes to a subfolder of the run's."""
    return replace(job, out=job.out / MARK, resume=True, rehearsal=True)


def shorten_job(job: Job, ranks: int) -> Job:
    """Return a copy of ``job`` that does as little work as it takes to reach the run's peak memory.

    Each stage takes two steps, because the first one creates the optimizer's state. Each step has up to two
    micro-batches per rank, because the first one creates the gradients. The copy does not start from another run's
    checkpoint, and reports to neither TensorBoard nor W&B.
    """
    config = job.config
    overrides = {
        "stages": tuple(stage.model_copy(update={"steps": 2}) for stage in config.stages),
        "batch": config.batch.model_copy(update={"size": min(config.batch.size, 2 * config.batch.micro * ranks)}),
        "metrics": config.metrics.model_copy(update={"every": 1, "tensorboard": False, "wandb": None}),
        "validation": config.validation.model_copy(
            update={"timesteps": config.validation.timesteps[:1], "video_steps": 1}
        ),
    }
    return replace(job, config=config.model_copy(update=overrides), start=None)


def clear_rehearsal(out: Path) -> None:
    """Remove the checkpoints, metrics and record of an earlier rehearsal from ``out``.

    Raises:
        UserError: If the folder holds a real run.
    """
    if RECORD not in file_names(out):
        return
    if not read_record(out).get(MARK):
        raise UserError(f"{out} contains a run that is not a rehearsal; choose another --out")
    remove_folder(out / CHECKPOINTS)
    for name in (METRICS, RECORD):
        (out / name).unlink(missing_ok=True)
