"""Write the reference image of an exported clip, which shows the clip's person in another frame."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.curation.crop.window import render_window
from faceloom.exports.clips.takes import REFERENCE_META, ClipSpec, KeptSample
from faceloom.exports.migrations.samples import align_meta_times
from faceloom.exports.reference_origins import ReferenceOrigin
from faceloom.exports.references.extractor import ReferenceExtractor
from faceloom.exports.reframing import ExportCrops, get_stored_crop
from faceloom.landmarks.eyes import measure_eye_opening
from faceloom.landmarks.record import dequantise
from faceloom.shards.schema import EYES_OPEN_KEY, decode_field
from faceloom.storage.whole_files import write_atomic
from faceloom.video.frame_reader import FrameReader
from faceloom.video.interlacing.repair import DecombPlan
from faceloom.video.probe import Probe


class ReferenceImageWriter:
    """Writes the reference images of an export's clips.

    Args:
        root: The dataset.
        shapes: The wanted sizes and framing. If None, each clip has the crop of its sample.
        extractor: Takes images from the candidates.
    """

    def __init__(self, root: Path, fps: int, shapes: ExportCrops | None, extractor: ReferenceExtractor) -> None:
        self._root = root
        self._fps = fps
        self._shapes = shapes
        self._extractor = extractor

    def write(self, path: Path, spec: ClipSpec) -> ReferenceOrigin | None:
        """Write a clip's reference image, and return its origin if the export records origins.

        The image comes from one of the clip's candidate samples if possible. Otherwise it is the dataset's stored
        ``reference.jpg`` if clips have the crops of their samples, or else a frame that is decoded from the clip's
        source.
        """
        kept_sample = spec.kept
        reference = kept_sample.candidates and self._extractor.extract_image(
            kept_sample.clip_id, kept_sample.candidates, spec.crop.size, self._fps
        )

        # The clips have the crops of their samples, so the dataset's stored image can be used.
        if reference is None and self._shapes is None:
            data = kept_sample.read_field_bytes(self._root, "reference.jpg")
            if path.suffix == ".png":
                data = cv2.imencode(".png", cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_COLOR))[1].tobytes()
            write_atomic(path, data)
            if kept_sample.candidates is None:
                return None
            reference_meta = self._load_reference_meta(kept_sample)
            return spec.make_reference_origin(reference_meta, _find_reference_frame(reference_meta, spec.probed))
        image, origin = reference or self._read_reference_image(spec)
        write_image(path, image)
        return origin if kept_sample.candidates else None

    def _load_reference_meta(self, kept_sample: KeptSample) -> Any:
        """Load the ``meta.json`` of the sample that provides a clip's ``reference.jpg``."""
        return decode_field("meta.json", kept_sample.read_field_bytes(self._root, REFERENCE_META))

    def _read_reference_image(self, spec: ClipSpec) -> tuple[NDArray[np.uint8], ReferenceOrigin]:
        """Decode a reference image from a clip's source, and return it as RGB with its origin.

        It is the reference frame of the sample that provides the clip's ``reference.jpg`` (another sample of the same
        face, if there is one), in that sample's stored crop. A frame of the clip itself is used instead if that crop or
        that sample's source frames have another size, if the export chooses its own crops, or if only the clip's own
        reference frame has open eyes.
        """
        reference_meta = self._load_reference_meta(spec.kept)
        only_own_eyes_open = spec.meta.get(EYES_OPEN_KEY) and not reference_meta.get(EYES_OPEN_KEY, True)
        has_stored_crops = self._shapes is None or self._shapes.matches_curation
        crop = get_stored_crop(reference_meta) if has_stored_crops and not only_own_eyes_open else None
        if crop is None or crop.size != spec.crop.size or reference_meta["source_wh"] != spec.meta["source_wh"]:
            reference_meta = spec.kept.load_field(self._root, "meta.json")
            crop = spec.crop

        frame_index = _find_reference_frame(reference_meta, spec.probed)
        if crop is spec.crop and not spec.frame_indices[0] <= frame_index <= spec.frame_indices[-1]:
            if EYES_OPEN_KEY in reference_meta:
                frame_index = self._find_open_eyes(spec, reference_meta)
            # The clip's crop was checked only on the exported frames, so stay within them.
            frame_index = int(np.clip(frame_index, spec.frame_indices[0], spec.frame_indices[-1]))
        probed = replace(spec.probed, combing=DecombPlan.from_meta(reference_meta, spec.probed.pts_s))
        return render_window(next(FrameReader(probed).frames([frame_index])), crop), spec.make_reference_origin(
            reference_meta, frame_index
        )

    def _find_open_eyes(self, spec: ClipSpec, sample_meta: dict[str, Any]) -> int:
        """Return the index of the source frame in which the eyes are widest open, among the sample's frames within the
        exported clip.
        """
        eye_opening = measure_eye_opening(
            dequantise(spec.kept.load_field(self._root, "landmarks.u16.npy")), sample_meta["source_wh"]
        )
        times_s = align_meta_times(sample_meta, spec.probed)["pts_s"]
        source_frames = np.array([np.abs(spec.probed.pts_s - time_s).argmin() for time_s in times_s])

        # `found` is False for the frames whose landmarks were interpolated, because no face was detected.
        is_usable = (
            (spec.frame_indices[0] <= source_frames)
            & (source_frames <= spec.frame_indices[-1])
            & np.array(sample_meta["found"])
        )
        return int(source_frames[np.where(is_usable, eye_opening, -1).argmax()])


def _find_reference_frame(meta: dict[str, Any], probed: Probe) -> int:
    """Return the index in the source of the reference frame of the sample that ``meta`` describes."""
    return int(np.abs(probed.pts_s - align_meta_times(meta, probed)["pts_s"][meta["reference_frame"]]).argmin())


def write_image(path: Path, rgb: NDArray[np.uint8]) -> None:
    """Write an RGB image atomically, as a PNG or a JPEG according to the suffix of ``path``."""
    # OpenCV warns if a JPEG quality is passed for a PNG.
    quality = [] if path.suffix == ".png" else [cv2.IMWRITE_JPEG_QUALITY, 95]
    write_atomic(path, cv2.imencode(path.suffix, rgb[..., ::-1], quality)[1].tobytes())
