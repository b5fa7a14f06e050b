"""Compute the optical flow or the face tokens of a stored sample, with the functions that curation uses for new samples."""

from faceloom.curation.config import CurationConfig
from faceloom.curation.extraction.finish import FlowTools, as_stored, sample_face, sample_flow
from faceloom.runtime.pools.memory_limit import resident_mib
from faceloom.shards.derivation.layer_ledger import SampleOutcome
from faceloom.shards.derivation.samples import BaseSample, describe_failure, read_source, whole_video
from faceloom.shards.schema import encode_field
from faceloom.storage.location import location
from faceloom.storage.transfers import attempts


class AddWorker:
    """Computes the fields that ``config`` asks for, for samples of the dataset at ``root``.

    Args:
        encoder: The fingerprint that SigLIP must have, or None for a layer of flow.

    Raises:
        UserError: If a model is missing, or if SigLIP on this node has another fingerprint.
    """

    def __init__(self, root: str, config: CurationConfig, encoder: str | None) -> None:
        self._root = location(root)
        self._config = config
        self._tools = FlowTools.for_worker(config, encoder)

    def process(self, sample: BaseSample) -> tuple[SampleOutcome, dict[str, bytes] | None]:
        """Compute the layer's fields for one sample.

        Returns:
            The sample's outcome, and its encoded fields by name. If the sample fails, the outcome holds the error, and
            the fields are None. Otherwise, the outcome's ``needs_recycling`` asks for this worker to be replaced if it
            uses too much memory.
        """
        # `stage` names the current step for the report of a failure. Of the tools, `estimator` computes flow and
        # `encoder` face tokens. The one that this layer does not need is None.
        stage = "read"
        tools = self._tools
        fields: dict[str, bytes] = {}
        try:
            with attempts(self._config.storage):
                source_fields = read_source(self._root, sample)
            stage = "video"
            frames = whole_video(source_fields["video.mp4"])
            meta = source_fields["meta.json"]
            if tools.estimator is not None:
                stage = "flow"
                fields, flow_entry, statistics = sample_flow(
                    frames, meta, tools.estimator, source_fields["landmarks.u16.npy"]
                )
                fields["flow.json"] = encode_field(
                    "flow.json", {"flow": flow_entry, "statistics": as_stored(statistics)}
                )
            if tools.encoder is not None:
                stage = "identity"
                # Align the face again instead of reading face.jpg, whose compression would change the tokens.
                face = sample_face(frames, meta, source_fields["landmarks.u16.npy"])
                fields["face_tokens.npy"] = encode_field("face_tokens.npy", tools.encoder(face))
        except Exception as error:
            return SampleOutcome(sample.clip_id, describe_failure(self._root, stage, error)), None
        return SampleOutcome(sample.clip_id, needs_recycling=resident_mib() > self._config.run.flow.recycle_mib), fields
