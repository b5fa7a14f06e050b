"""Computes flow or face tokens of a stored sample, with the functions that curation uses for a draft."""

from typing import Any

from faceloom.curation._cut.finish import FlowTools, as_stored, sample_face, sample_flow
from faceloom.curation.config import CurationConfig
from faceloom.runtime._gpus import make_gpu_actor
from faceloom.runtime.memory_limit import resident_mib
from faceloom.shards._deriving.layer_work import BaseSample, Encoded, failed, read_source, whole_video
from faceloom.shards.schema import encode_field
from faceloom.storage.location import location
from faceloom.storage.transfers import attempts


class AddWork:
    """Computes what ``config`` asks for, for samples of the dataset at ``root``.

    Raises :class:`UserError` if a model is missing, or if SigLIP on this node does not have the fingerprint ``encoder``.
    """

    def __init__(self, root: str, config: CurationConfig, encoder: str | None) -> None:
        self._root = location(root)
        self._config = config
        self._tools = FlowTools.for_worker(config, encoder)

    def add(self, sample: BaseSample) -> tuple[Encoded, dict[str, bytes] | None]:
        """The outcome, and the encoded fields of the layer unless the sample failed."""
        stage = "read"
        tools = self._tools
        fields: dict[str, bytes] = {}
        try:
            with attempts(self._config.storage):
                source = read_source(self._root, sample)
            stage = "video"
            frames = whole_video(source["video.mp4"])
            meta = source["meta.json"]
            if tools.estimator is not None:
                stage = "flow"
                fields, entry, statistics = sample_flow(frames, meta, tools.estimator, source["landmarks.u16.npy"])
                fields["flow.json"] = encode_field("flow.json", {"flow": entry, "statistics": as_stored(statistics)})
            if tools.encoder is not None:
                stage = "identity"
                # Not from face.jpg, whose compression changes the tokens.
                face = sample_face(frames, meta, source["landmarks.u16.npy"])
                fields["face_tokens.npy"] = encode_field("face_tokens.npy", tools.encoder(face))
        except Exception as error:
            return failed(self._root, sample, stage, error), None
        return Encoded(sample.clip_id, worn=resident_mib() > self._config.run.flow.recycle_mib), fields


AddWorker: Any = make_gpu_actor(AddWork)
"""The same as a Ray actor. Call ``add`` with ``num_returns=2``, so that the fields are a separate object."""
