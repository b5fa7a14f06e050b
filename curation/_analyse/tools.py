"""The networks of a face worker."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from faceloom.curation._overlays.overlay_search import OverlaySearch
from faceloom.curation._overlays.patches import PatchProbe
from faceloom.curation._overlays.text_networks import LineFinder, TextFinder
from faceloom.curation.character._faces import FaceFinder
from faceloom.curation.character._recognition import MODEL_KEY, NETWORKS, Embedder, Recogniser
from faceloom.curation.character._silhouettes import SilhouetteFinder
from faceloom.curation.config import CurationConfig, _list_pool_measures, built_in, own_measures
from faceloom.curation.measure._loading.own import LoadedMeasure, worker_device
from faceloom.curation.measure._loading.served import RemoteMeasureCall, make_remote_measure
from faceloom.curation.measure.sound import SoundTools
from faceloom.curation.model_files import _needs_face_embeddings, _needs_overlay_probe, _overlay_weights
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.landmarks.hand_networks import HandFinder
from faceloom.weights.models import model_path, user_path

if TYPE_CHECKING:
    from faceloom.landmarks.smirk_encoder import SmirkEncoder


@dataclass(frozen=True)
class FaceTools:
    """The models that a face worker keeps loaded between clips."""

    finder: FaceFinder
    canonical: CanonicalFace
    smirk: "SmirkEncoder | None"
    recogniser: Recogniser | None = None
    hands: HandFinder | None = None
    sound: SoundTools | None = None
    text: TextFinder | None = None
    """These three are what the built-in measures of those names have loaded."""
    own: tuple[LoadedMeasure, ...] = ()
    _silhouettes: SilhouetteFinder | None = None
    _lettering: LineFinder | None = None
    _embedder: Embedder | None = None
    _overlays: OverlaySearch | None = None
    _probe: PatchProbe | None = None

    @classmethod
    def load(cls, task_file: Path, config: CurationConfig, _ask: RemoteMeasureCall | None = None) -> "FaceTools":
        """Open the FaceLandmarker bundle and whatever else the config asks for. ``_ask`` reaches the measure pool."""
        smirk = None
        if config.landmarks.backend == "smirk":
            from faceloom.landmarks.smirk_encoder import SmirkEncoder

            smirk = SmirkEncoder(user_path("smirk-encoder", "landmarks.backend"))
        model = config.identity_check.model
        recogniser = None if model == "none" else Recogniser(model, user_path(NETWORKS[model].file, MODEL_KEY))
        loaded: dict[str, Any] = {
            measure.name: measure.load("cpu") for measure in built_in(config).values() if measure.wanted_by
        }
        own = tuple(
            make_remote_measure(each, _ask)
            if _ask and each in _list_pool_measures(config)
            else each.open(worker_device())
            for each in own_measures(config)
            if each.code is not None
        )
        finder = FaceFinder(task_file, config.census, config.landmarks.runtime)
        silhouettes = SilhouetteFinder(config.character) if config.character.silhouettes else None
        files = [model_path(name, key) for name, key in _overlay_weights(config).items()]
        if files and config.overlays.thorough:
            loaded["_overlays"] = OverlaySearch(*files, weights=config.weights)
        elif files:
            loaded["_lettering"] = LineFinder(files[0], "overlays.find")
        if _needs_overlay_probe(config):
            loaded["_probe"] = PatchProbe(config.weights)
        if _needs_face_embeddings(config):
            loaded["_embedder"] = Embedder(config.people.model)
        return cls(finder, read_geometry(task_file), smirk, recogniser, own=own, _silhouettes=silhouettes, **loaded)

    def measures(self, config: CurationConfig) -> list[LoadedMeasure]:
        """Those that are loaded, in the order of their rules."""
        loaded = ((measure, getattr(self, measure.name)) for measure in built_in(config).values())
        return [*(LoadedMeasure(measure.using(its)) for measure, its in loaded if its is not None), *self.own]
