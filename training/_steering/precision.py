"""Chooses the precision of a run.

Old GPUs get float32. Float16 would be faster, but needs loss scaling, and CogVideoX-5B's makers advise against it.
"""

from collections.abc import Mapping
from typing import Any, TypeVar

from faceloom.training._steering.known import find_run_record, find_start_record
from faceloom.training.config import CodecConfig, TrainConfig
from faceloom.training.job import Job

_Settings = TypeVar("_Settings", TrainConfig, CodecConfig)


def choose_precision(job: Job, on_old_gpu: bool) -> TrainConfig:
    """Choose ``dtype`` and ``codec.dtype`` of ``job``, unless the user has. A begun run keeps both, on any GPU."""

    def choose(settings: _Settings, stored: Mapping[str, Any]) -> _Settings:
        is_full = stored.get("dtype") == "fp32" if stored else on_old_gpu
        is_open = "dtype" not in settings.model_fields_set
        return settings.model_copy(update={"dtype": "fp32"}) if is_full and is_open else settings

    begun = find_run_record(job.out).get("config", {}) if job.resume else {}
    # --from refuses another codec.
    codec = choose(job.config.codec, (begun or find_start_record(job.start).get("config", {})).get("codec", {}))
    return choose(job.config, begun).model_copy(update={"codec": codec})
