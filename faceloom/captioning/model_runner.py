"""Caption samples with a vision-language model that runs on the workers of a Ray cluster.

The driver hands out the samples, and saves the answers one block at a time.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from faceloom.captioning.selection import CaptionAnswer, CaptionWorkload, DatasetCaptioning, request_caption
from faceloom.captioning.sources import find_model
from faceloom.captions.samples import Sample
from faceloom.host.messages.cpu_time import LARGE_MODEL_PARAMETERS, warn_about_cpu_time
from faceloom.runtime.executor import Ref, count_resources, list_nodes
from faceloom.runtime.pools.workers import WorkersConfig, pool_size
from faceloom.runtime.progress import Progress
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.derivation.plan import SampleWorkers
from faceloom.shards.derivation.runner import SampleRunner
from faceloom.shards.format.leases import lease_for_writing

_REMEDIES = {"": "use a smaller model, or fix the machine, and run the same command again"}
"""The advice for a sample that was given up, by the name of the error. The empty name stands for all errors."""

_PROMPT_TOKENS = 1400
"""The approximate length of a prompt, for estimating the time: four 480×720 frames at 32×32 px per token, as in Qwen3-VL.
"""


class _CaptionWorker:
    """The worker that holds one copy of the model."""

    def __init__(self, model: str, prompt: str, max_tokens: int | None) -> None:
        from faceloom.captioning.local_model import of_local_model  # The driver must not need torch.

        self._source = of_local_model(model, prompt, max_tokens)

    def process(self, sample: Sample) -> tuple[CaptionAnswer, None]:
        """Return the model's answer for a sample, and None because there is no payload to pass on."""
        return request_caption(self._source, sample), None


class CaptionModelRunner(SampleRunner[Sample, CaptionAnswer]):
    """Captions the samples of a dataset with a model on the Ray cluster to which this process is connected.

    The base class creates the engine, which calls :meth:`decided` with each answer, and ``write`` for each finished
    block. ``write`` checks that the run still holds its lease (lock file), and calls :meth:`commit`. The base's
    ``watch`` is the context that holds this lease, and its ``output`` is the dataset's folder.

    Args:
        root: The folder of the dataset.
        model: A folder that all nodes have, or the id of a model on the Hugging Face hub.
        max_tokens: The maximum length of an answer, or None for the default.
        report: Called with the progress.

    Raises:
        UserError: If there is no such model, or no finished dataset.
    """

    label = "captioned"
    """The outcome under which the progress counts successful samples."""
    result_class = CaptionAnswer
    _work: CaptionWorkload

    def __init__(
        self, root: Path, model: str, prompt: str, max_tokens: int | None, report: Callable[[Progress], None]
    ) -> None:
        self._samples = {file.part: file.samples for file in DatasetRecord.load_complete(root).shards}
        """The number of samples in each block."""
        # The arguments are the command's name, and the area of the dataset that is locked.
        lease = lease_for_writing(root, "captions", "captions")
        super().__init__("captions", lease, root, report, Progress(sum(self._samples.values())))
        self._name, self._folder = find_model(model)
        self.allow_read_only_nodes()
        self._prompt = prompt
        self._worker_arguments = str(Path(model).absolute()) if Path(model).is_dir() else model, prompt, max_tokens

    def run(self, *, replace: bool) -> Counter[str]:
        """Caption the samples that need a caption, or all samples if ``replace`` is set.

        Returns:
            The number of samples by the source of their caption. The key "" counts those without a caption.
        """
        with self.watch:
            work = DatasetCaptioning(self.output, self._name, self._prompt, replace=replace)
            self._run_workers(work)
            return work.finish()

    def run_workload(self, work: CaptionWorkload, sizes: dict[int, int] | None = None) -> None:
        """Caption the samples that another workload supplies, and hand the answers to it.

        Args:
            sizes: The number of samples in each of the workload's blocks, if they differ from the dataset's.
        """
        if sizes is not None:
            self._samples = sizes
            self.progress.clips = sum(sizes.values())
        with self.watch:
            self._run_workers(work)

    def _run_workers(self, work: CaptionWorkload) -> None:
        """Start the workers, and caption the samples of a workload. Warn first if a large model has to run on CPUs."""
        pool = _choose_worker_resources()
        self._work = work

        # Estimate the size of the model from its files, assuming 16 bits per parameter.
        num_parameters = sum(file.stat().st_size for file in Path(self._folder).glob("*.safetensors")) / 2
        if not pool.gpus and num_parameters >= LARGE_MODEL_PARAMETERS:
            # Reading the prompt takes about two operations per parameter and token.
            warn_about_cpu_time(f"each caption by {self._name}", 2 * num_parameters * _PROMPT_TOKENS, pool.cpus)

        workers = SampleWorkers(
            name="caption",
            worker_class=_CaptionWorker,
            arguments=self._worker_arguments,
            config=pool,
            count=partial(pool_size, pool, worker="a caption worker", section="run"),
            remedies=_REMEDIES,
            uses_gpu=True,
            wait_s=pool.wait_s,
        )
        try:
            self.process_blocks(workers, self._blocks())
        finally:
            # An answer may take a minute, so an interrupted run keeps those of unfinished blocks, too.
            for block in list(work.open):
                self.write(block, [], [])

    def decided(self, _sample: Sample, answer: CaptionAnswer) -> None:
        """Pass a worker's answer to the workload, which holds it until its block is saved."""
        self._work.take(answer)

    def commit(self, block: int, _answers: list[CaptionAnswer], _payloads: list[Ref]) -> None:
        """Save a block. The workload already has its answers."""
        self._work.save(block)

    def _blocks(self) -> Iterator[tuple[int, list[Sample]]]:
        """Yield the blocks that have samples to caption, and save the others at once.

        Samples that need no caption are subtracted from the progress total.
        """
        for block, samples in self._work.iter_blocks():
            self.progress.clips -= self._samples[block] - len(samples)
            if samples:
                yield block, samples
            else:
                self.write(block, [], [])


def _choose_worker_resources() -> WorkersConfig:
    """Return the resources of a worker: one GPU, or, in a cluster without GPUs, all CPUs of the largest node.

    A CPU worker takes a whole node because each worker holds a copy of the model.
    """
    if count_resources().get("GPU"):
        return WorkersConfig(gpus=1)
    return WorkersConfig(cpus=max([1, *(resources.get("CPU", 0) for resources in list_nodes().values())]))
