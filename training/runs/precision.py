"""Choose the precision of a training run.

Old GPUs, below compute capability 8.0, get float32. Float16 would be faster, but it needs loss scaling, and the makers
of CogVideoX-5B advise against it.
"""

from collections.abc import Mapping
from typing import Any

from faceloom.training.config import CodecConfig, TrainConfig
from faceloom.training.job import Job
from faceloom.training.runs.known_settings import find_run_record, find_start_record


def choose_precision(job: Job, on_old_gpu: bool) -> TrainConfig:
    """Return the job's configuration with ``dtype`` and ``codec.dtype`` set to ``fp32`` where that is needed.

    A new run needs it on an old GPU. A resumed run needs it if it began with it, on any GPU. A run that starts from
    another run's checkpoint follows that run in ``codec.dtype``. Values that the user has set stay.
    """

    def choose[SettingsT: (TrainConfig, CodecConfig)](
        settings: SettingsT, stored_settings: Mapping[str, Any]
    ) -> SettingsT:
        # Stored settings, if there are any, decide instead of the GPU. `model_fields_set` has only what the user has
        # set.
        needs_fp32 = stored_settings.get("dtype") == "fp32" if stored_settings else on_old_gpu
        is_unset = "dtype" not in settings.model_fields_set
        return settings.model_copy(update={"dtype": "fp32"}) if needs_fp32 and is_unset else settings

    resumed_config = find_run_record(job.out).get("config", {}) if job.resume else {}
    # A run that starts from a checkpoint takes the precision of that run's codec, because `--from` refuses another
    # codec.
    codec = choose(
        job.config.codec, (resumed_config or find_start_record(job.start).get("config", {})).get("codec", {})
    )
    return choose(job.config, resumed_config).model_copy(update={"codec": codec})
