"""Load the models of a *face worker*, the process that analyses videos and extracts samples from them.

Measures that need a GPU may run in the *measure pool*, a separate group of workers that the face workers call.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.recognition import MODEL_KEY, NETWORKS, Embedder, Recogniser
from faceloom.curation.character.silhouettes import SilhouetteFinder
from faceloom.curation.config import CurationConfig, get_builtin_measures, list_pool_measures, own_measures
from faceloom.curation.measure.loading.own import LoadedMeasure, worker_device
from faceloom.curation.measure.loading.served import RemoteMeasureCall, make_remote_measure
from faceloom.curation.measure.sound import SoundTools
from faceloom.curation.overlays.overlay_search import OverlaySearch
from faceloom.curation.overlays.patches import PatchProbe
from faceloom.curation.overlays.text_networks import TextFinder
from faceloom.curation.planning.model_files import list_overlay_weights, needs_face_embeddings, needs_overlay_probe
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.landmarks.mediapipe.hand_networks import HandFinder
from faceloom.weights.models import model_path, user_path

if TYPE_CHECKING:
    from faceloom.landmarks.smirk.encoder import SmirkEncoder


@dataclass(frozen=True)
class FaceTools:
    """The models that a face worker keeps loaded between videos. An optional model is None if the settings do not need it.

    Attributes:
        finder: Detects faces and fits their landmarks.
        canonical: The reference face mesh to which poses are fitted.
        smirk: The SMIRK encoder, if that is the landmark backend.
        recogniser: The model of ``identity_check.model``, which checks that a track stays on one person.
        user_measures: The measures that the user has added.
        silhouettes: Finds the bodies of other people.
        embedder: The model of ``people.model``, which recognises a person across videos.
        overlays: Searches a shot for overlays, such as captions and logos.
        probe: Looks for overlays in a crop.
    """

    finder: FaceFinder
    canonical: CanonicalFace
    smirk: "SmirkEncoder | None"
    recogniser: Recogniser | None = None
    hands: HandFinder | None = None
    sound: SoundTools | None = None
    text: TextFinder | None = None
    """``hands``, ``sound`` and ``text`` hold what the built-in measures of those names have loaded."""
    user_measures: tuple[LoadedMeasure, ...] = ()
    silhouettes: SilhouetteFinder | None = None
    embedder: Embedder | None = None
    overlays: OverlaySearch | None = None
    probe: PatchProbe | None = None

    @classmethod
    def load(cls, task_file: Path, config: CurationConfig, ask: RemoteMeasureCall | None = None) -> "FaceTools":
        """Load the face models, and the other models that ``config`` asks for.

        Args:
            task_file: MediaPipe's FaceLandmarker bundle.
            ask: Sends a request to the measure pool. Without it, all measures are loaded in this process.
        """
        smirk = None
        if config.landmarks.backend == "smirk":
            from faceloom.landmarks.smirk.encoder import SmirkEncoder

            smirk = SmirkEncoder(user_path("smirk-encoder", "landmarks.backend"))
        model = config.identity_check.model
        recogniser = None if model == "none" else Recogniser(model, user_path(NETWORKS[model].file, MODEL_KEY))

        # A built-in measure's ``wanted_by`` is the setting that turns it on, or None if it is off. Its name is also
        # that of its field in this class.
        optional_tools: dict[str, Any] = {
            measure.name: measure.load("cpu") for measure in get_builtin_measures(config).values() if measure.wanted_by
        }

        # A measure that was read from a dataset's record has no ``code``, and cannot be loaded.
        user_measures = tuple(
            make_remote_measure(measure, ask)
            if ask and measure in list_pool_measures(config)
            else measure.open(worker_device())
            for measure in own_measures(config)
            if measure.code is not None
        )
        finder = FaceFinder(task_file, config.census, config.landmarks.runtime)
        silhouettes = SilhouetteFinder(config.character) if config.character.silhouettes else None

        overlay_files = [model_path(name, key) for name, key in list_overlay_weights(config).items()]
        if overlay_files:
            optional_tools["overlays"] = OverlaySearch(*overlay_files, weights=config.weights)
        if needs_overlay_probe(config):
            optional_tools["probe"] = PatchProbe(config.weights)
        if needs_face_embeddings(config):
            optional_tools["embedder"] = Embedder(config.people.model)
        return cls(
            finder,
            read_geometry(task_file),
            smirk,
            recogniser,
            user_measures=user_measures,
            silhouettes=silhouettes,
            **optional_tools,
        )

    def measures(self, config: CurationConfig) -> list[LoadedMeasure]:
        """Return the loaded measures in the order of their rules: first the built-in ones, then the user's."""
        measures_and_models = (
            (measure, getattr(self, measure.name)) for measure in get_builtin_measures(config).values()
        )
        return [
            *(LoadedMeasure(measure.using(model)) for measure, model in measures_and_models if model is not None),
            *self.user_measures,
        ]
