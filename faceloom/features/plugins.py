"""Plan the workers of a plug-in, which is a measure or a user's layer. Both run in the pool that ``run.face`` configures."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from faceloom.curation.config import CurationConfig, MeasurePoolConfig, with_measures
from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.measure.base import Measure
from faceloom.curation.measure.loading.own import DeclaredMeasure
from faceloom.curation.measure.stored_window import StoredSample, iter_stored_samples
from faceloom.curation.overlays.config import OverlayConfig
from faceloom.curation.planning.worker_memory import estimate_worker_gib, size_face_pool
from faceloom.features.pools import compute_pool_size
from faceloom.shards.derivation.plan import SamplePlan, SampleWorkers
from faceloom.storage.transfers import StorageConfig
from faceloom.weights.node_models import bring_to_node


@dataclass(frozen=True, kw_only=True)
class PluginPlan(SamplePlan[StoredSample]):
    """A plan for calling one plug-in on the stored samples.

    Attributes:
        config: The settings of the workers, from :func:`make_measuring_config`, with the plug-in among their measures.
        declared: The plug-in's declaration and code.
        replaces: With ``--replace``, the names of all plug-ins of the command. They are stored in a job file, so that
            repeating an interrupted command does not replace a plug-in twice (``replacement_job.py``). It is empty
            without ``--replace``, and for a single measure.
    """

    config: CurationConfig
    declared: DeclaredMeasure
    replaces: tuple[str, ...] = ()

    section: ClassVar[str]
    """The section of the settings that holds those of this kind of plug-in."""
    worker_class: ClassVar[type]
    """Takes the dataset's path, the plug-in, the settings of the storage and ``run.face.recycle_mib``."""
    remedies: ClassVar[Mapping[str, str]]
    """The advice for samples on which workers were lost, as in :class:`SampleWorkers`."""

    @property
    def name(self) -> str:
        """The plug-in's name in settings, columns and fields."""
        return self.declared.declaration.name

    @property
    def storage(self) -> StorageConfig:
        """The settings for retrying remote transfers."""
        return self.config.storage

    @property
    def workers(self) -> SampleWorkers:
        """The workers, with the extra memory and time that the plug-in declares."""
        pool = size_face_pool(self.config)
        worker_gib, _ = estimate_worker_gib(self.config, False)
        return SampleWorkers(
            name=self.name,
            worker_class=self.worker_class,
            arguments=(str(self.dataset.absolute()), self.declared, self.storage, pool.recycle_mib),
            config=pool.model_copy(update={"deadline_s": pool.deadline_s + self.declared.window_s}),
            count=lambda resources: compute_pool_size(pool, "run.face", resources, 1, worker_gib),
            remedies=self.remedies,
            uses_gpu=self.declared.uses_gpu,
            wait_s=self.config.run.wait_s,
            memory_mib=pool.memory_mib,
            recycle_after=pool.recycle_clips,
        )

    def blocks_left(self) -> Iterator[tuple[int, list[StoredSample]]]:
        """Yield the number and the samples of each block that is not done."""
        return iter_stored_samples(self.dataset, self.base, self.left)

    def fetch_models(self) -> None:
        """Download the models that the plug-in lists, and whatever its own ``fetch`` method downloads."""
        bring_to_node(dict.fromkeys(self.declared.models, f"{self.section}.{self.name}"))
        self.declared.fetch()


def make_measuring_config(
    config: CurationConfig, measures: Sequence[str | Measure | type[Measure]] = ()
) -> CurationConfig:
    """Return a configuration with only those settings of ``config`` that measuring uses, and with ``measures`` added to
    its own.

    Raise :class:`UserError` if a measure is not valid.
    """
    # Curation has a pool for faces (`run.face`) and one for measures (`run.measure`). Here only the face pool runs, and
    # does nothing but measure. If it has no GPUs configured, it gets those of the measure pool.
    face_pool = config.run.face.model_copy(update={"gpus": config.run.face.gpus or config.run.measure.gpus})
    run_config = config.run.model_copy(update={"face": face_pool, "measure": MeasurePoolConfig()})
    # Copy only these sections, so that none of curation's models counts towards a worker's memory.
    reduced_config = CurationConfig(
        measures=config.measures,
        weights=config.weights,
        run=run_config,
        storage=config.storage,
        overlays=OverlayConfig(find=False),
        face=FaceConfig(encoder="none"),
    )
    return with_measures(reduced_config, measures)
