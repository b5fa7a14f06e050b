"""Captions from a vision-language model that runs on the workers of a Ray cluster."""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import ray

from faceloom.host._cpu_time import LARGE_MODEL_PARAMETERS, warn_about_cpu_time
from faceloom.managing.captions._captioning import CaptionAnswer, CaptionWorkload, DatasetCaptioning, request_caption
from faceloom.managing.captions.sources import Sample, _find_model
from faceloom.runtime._gpus import make_gpu_actor
from faceloom.runtime._nodes.needs import NodeRequirement
from faceloom.runtime._nodes.placing import apply_placement
from faceloom.runtime._runner import SinglePoolRunner
from faceloom.runtime.failures import Failure
from faceloom.runtime.progress import Progress
from faceloom.runtime.workers import WorkersConfig, pool_size
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards.dataset import DatasetRecord

_REMEDIES = {"": "use a smaller model, or fix the machine, and run the same command again"}

_PROMPT_TOKENS = 1400
"""Four frames of 480×720, with a token for 32×32 px as in Qwen3-VL."""


class _Captioner:
    def __init__(self, model: str, prompt: str, max_tokens: int | None) -> None:
        from faceloom.managing.captions.local_model import of_local_model  # the driver does without torch

        self._source = of_local_model(model, prompt, max_tokens)

    def caption(self, sample: Sample) -> tuple[CaptionAnswer, None]:
        return request_caption(self._source, sample), None


_CaptionWorker: Any = make_gpu_actor(_Captioner)


class CaptionModelRunner(SinglePoolRunner[Sample, CaptionAnswer]):
    """Asks ``model``, a folder that all nodes have or an id on the Hugging Face hub, about the samples of ``root``.

    Raises :class:`UserError` if there is no such model, or no finished dataset.
    """

    _label = "captioned"
    _remedies = _REMEDIES
    _work: CaptionWorkload

    def __init__(
        self, root: Path, model: str, prompt: str, max_tokens: int | None, report: Callable[[Progress], None]
    ) -> None:
        self._samples = {file.part: file.samples for file in DatasetRecord.load_complete(root).shards}
        lease = lease_for_writing(root, "captions", "captions")
        super().__init__("captions", lease, root, report, Progress(sum(self._samples.values())))
        self._name, self._folder = _find_model(model)
        self._watch._needs = [NodeRequirement.from_path("folder", root)]  # only the driver writes
        self._prompt = prompt
        self._arguments = str(Path(model).absolute()) if Path(model).is_dir() else model, prompt, max_tokens

    def run(self, *, replace: bool) -> Counter[str]:
        """Like :func:`faceloom.managing.captions.run.give_captions`, on the cluster that this process is connected to."""
        with self._watch:
            work = DatasetCaptioning(self._output, self._name, self._prompt, replace=replace)
            self._ask(work)
            return work.finish()

    def run_workload(self, work: CaptionWorkload, sizes: dict[int, int] | None = None) -> None:
        """Ask about the samples of ``work`` instead. Its parts have these ``sizes``, if they are not the dataset's."""
        if sizes is not None:
            self._samples, self.progress.clips = sizes, sum(sizes.values())
        with self._watch:
            self._ask(work)

    def _ask(self, work: CaptionWorkload) -> None:
        pool = _pool()
        self._work = work
        parameters = sum(file.stat().st_size for file in Path(self._folder).glob("*.safetensors")) / 2  # at 16 bits
        if not pool.gpus and parameters >= LARGE_MODEL_PARAMETERS:
            warn_about_cpu_time(f"each caption by {self._name}", 2 * parameters * _PROMPT_TOKENS, pool.cpus)

        def start() -> Any:
            return apply_placement(_CaptionWorker, num_cpus=pool.cpus, num_gpus=pool.gpus).remote(*self._arguments)

        size = partial(pool_size, pool, worker="a caption worker", section="run")
        try:
            self._make_single_pool_engine(
                "caption", self._blocks(), start, "caption", pool, size, wait_s=pool.wait_s
            ).run()
        finally:
            # An answer may take a minute, so an interrupted run keeps those of unfinished parts, too.
            for part in list(work.open):
                self.write(part, [], [])

    def identity(self, sample: Sample) -> str:
        """The sample's clip id."""
        return sample.clip_id

    def decided(self, _sample: Sample, answer: CaptionAnswer) -> None:
        """Keep the answer."""
        self._work.take(answer)

    def _make_failed_result(self, sample: Sample, failure: Failure) -> CaptionAnswer:
        return CaptionAnswer(sample.clip_id, failure=failure)

    def _commit(self, part: int, _answers: list[CaptionAnswer], _payloads: list[ray.ObjectRef]) -> None:
        self._work.save(part)

    def _blocks(self) -> Iterator[tuple[int, list[Sample]]]:
        for part, samples in self._work.parts():
            self.progress.clips -= self._samples[part] - len(samples)
            if samples:
                yield part, samples
            else:
                self.write(part, [], [])


def _pool() -> WorkersConfig:
    """A worker for each GPU. Without GPUs, a worker takes a whole node, because each holds a copy of the model."""
    if ray.cluster_resources().get("GPU"):
        return WorkersConfig(gpus=1)
    return WorkersConfig(cpus=max([1, *(node["Resources"].get("CPU", 0) for node in ray.nodes() if node["Alive"])]))
