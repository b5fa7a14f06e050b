"""Encode one sample into latents: read its fields, draw its landmarks, and run the codec."""

import cv2
import numpy as np

from faceloom.errors import UserError
from faceloom.landmarks.backend import load_backend
from faceloom.landmarks.config import BackendName
from faceloom.shards.derivation.layer_ledger import SampleOutcome
from faceloom.shards.derivation.samples import BaseSample, describe_failure, read_source, whole_video
from faceloom.shards.schema import encode_field
from faceloom.storage.location import location
from faceloom.training.config import EncodeConfig
from faceloom.training.encoding.codec import load_codec
from faceloom.training.encoding.drawings import LANDMARK_FIELDS, draw_landmarks, get_reference_frame

SOURCE_FIELDS = frozenset({"video.mp4", *LANDMARK_FIELDS})
"""The fields of the base layer that latents are made from."""


class SampleEncoder:
    """A worker that encodes the samples of one dataset. Creating it downloads the VAE if that is needed and missing.

    Args:
        root: The dataset's folder or URL.
        backend: The landmark backend for which the dataset was recorded.
        codec: The fingerprint that the codec has where the command runs.

    Raises:
        UserError: If a model is missing, or if the codec has another fingerprint on this node.
    """

    def __init__(self, root: str, config: EncodeConfig, backend: BackendName, codec: str) -> None:
        # The workers already run in parallel, so further threads would only slow each other down.
        cv2.setNumThreads(1)
        if config.codec.codec == "vae":
            import torch

            from faceloom.training.encoding.vae import fetch_vae

            fetch_vae(config.codec)
            torch.set_num_threads(config.run.threads)
        self._root = location(root)
        self._render = config.landmarks
        self._layout = config.layout
        self._codec = load_codec(config.codec, compiles=config.run.compile)
        if self._codec.fingerprint != codec:
            raise UserError(
                f"the codec has fingerprint {self._codec.fingerprint[:12]} on this node but {codec[:12]} on the machine "
                "that runs the command; put the same files on every node"
            )
        self._backend = load_backend(backend, root)

    def process(self, sample: BaseSample) -> tuple[SampleOutcome, dict[str, bytes] | None]:
        """Encode the video, the landmark drawings and the reference frame of a sample.

        Returns:
            The outcome, and the serialised fields of the new layer by name. The fields are None if the sample failed.
        """
        # ``stage`` names the step that is recorded if the sample fails.
        stage = "read"
        try:
            fields = read_source(self._root, sample)
            stage = "video"
            frames = whole_video(fields["video.mp4"])
            stage = "landmarks"
            drawings = draw_landmarks(fields, self._backend, self._render, self._layout)
            stage = "codec"
            # Take the reference from the decoded video, like the video's own latents, because `reference.jpg` was
            # compressed once more.
            reference = frames[get_reference_frame(fields["meta.json"], self._render)]

            # In this layout, the reference takes the place of frame 0, as it does in the drawings.
            if self._layout == "ref1+48":
                frames = np.concatenate([reference[None], frames[1:]])
            latents = {
                "video_moments.safetensors": self._codec.encode_video(frames),
                "landmark_latents.safetensors": self._codec.encode_landmarks(drawings),
                "reference_moments.safetensors": self._codec.encode_reference(reference),
            }
            return SampleOutcome(sample.clip_id), {name: encode_field(name, value) for name, value in latents.items()}
        except Exception as error:
            # `describe_failure` raises the error again if the machine is to blame, so that another worker tries the sample.
            return SampleOutcome(sample.clip_id, describe_failure(self._root, stage, error)), None
