"""Find and load the models that metrics need, and explain what is missing if a metric cannot be computed.

The user supplies most of the weight files, which are named as in ``faceloom/weights/models.toml``. Some have a
*stand-in*, which is a model from the Hugging Face hub that is used if the user's file is missing. dlib's weights are
the exception: Faceloom downloads them itself, so no metric lists them in ``needs``. The string ``"faceloom evaluate"``
tells the loaders which command to name in their error messages.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from faceloom.curation.character.dlib_resnet import DLIB_FILE, DlibResnet
from faceloom.curation.character.recognition import Recogniser
from faceloom.errors import UserError
from faceloom.evaluation.metrics import Metric
from faceloom.evaluation.networks.scrfd import Scrfd
from faceloom.host.gpu.device import Device, torch_device
from faceloom.host.messages.commands import format_command
from faceloom.weights import hub, models
from faceloom.weights.node_models import bring_to_node

if TYPE_CHECKING:  # importing torch takes seconds per process, and most evaluations do not have these models
    from faceloom.evaluation.networks.curricular import CurricularFace
    from faceloom.evaluation.networks.inception import Inception
    from faceloom.evaluation.networks.openpose import OpenPose


@dataclass(frozen=True)
class Networks:
    """The loaded models of the metrics. A model is None if no metric needs it or its file is missing.

    Attributes:
        scrfd: The face detector of SkyReels-A1's scripts.
        dlib: dlib's face recognition model, for ``identity_distance``.
    """

    scrfd: Scrfd | None = None
    arcface: Recogniser | None = None
    curricularface: "CurricularFace | None" = None
    inception: "Inception | None" = None
    openpose: "OpenPose | None" = None
    dlib: DlibResnet | None = None


def list_present_weights(metrics: Iterable[Metric]) -> set[str]:
    """Return the names of the user-supplied weight files that these metrics need and that exist, or have a cached
    stand-in.
    """
    required_names = {name for metric in metrics for name in metric.needs}
    return {name for name in required_names if models.locate_user_file(name) or _find_stand_in(name)}


def _find_stand_in(name: str) -> Path | None:
    """Return the weights of a file's stand-in from the local Hugging Face cache, or None if there are none."""
    stand_in = models.user_files()[name].stand_in
    folder = hub.cached(models.hub_models()[stand_in].hub_id) if stand_in else None
    return hub.weights_in(folder)[0] if folder else None


def find_weights(name: str) -> Path:
    """Return the path of the user's weight file, or else of its stand-in. Raise :class:`UserError` if neither exists."""
    return models.locate_user_file(name) or _find_stand_in(name) or models.user_path(name, "faceloom evaluate")


def fetch_dlib() -> set[str]:
    """Fetch dlib's weights if necessary, and return a set with their name, or an empty set if that fails.

    A failure is not an error, because only one metric needs them.
    """
    try:
        return set(bring_to_node({DLIB_FILE: "faceloom evaluate"}))
    except UserError:
        return set()


def describe_missing_models(metric: Metric, available: Collection[str]) -> str:
    """Return a message that says which model files a metric lacks and how to get them, or an empty string if it has all.

    Args:
        available: The names of the model files that exist.
    """
    if metric.name == "identity_distance" and DLIB_FILE not in available:
        return f"needs dlib's face recognition model; run: faceloom models fetch {DLIB_FILE}"
    missing_files = [models.user_files()[name] for name in metric.needs if name not in available]
    reasons = [
        f"needs {model_file.name}; run: {format_command('models', 'fetch', model_file.stand_in)}"
        for model_file in missing_files
        if model_file.stand_in
    ]
    if manual_files_text := ", ".join(
        f"{model_file.name} (put it at {model_file.put_at})" for model_file in missing_files if not model_file.stand_in
    ):
        reasons.append(f"needs {manual_files_text}; for sources and licences, run: faceloom models list --json")
    return "; also ".join(reasons)


def load_networks(available: Collection[str], device: Device) -> Networks:
    """Load the models whose names, as in ``models.toml``, are in ``available``.

    Raises:
        UserError: If a file cannot be loaded.
    """
    dlib = DlibResnet(models.model_path(DLIB_FILE, "faceloom evaluate")) if DLIB_FILE in available else None
    user_file_names = set(available) - {DLIB_FILE}
    if not user_file_names:
        return Networks(dlib=dlib)
    from faceloom.evaluation.networks.curricular import CurricularFace
    from faceloom.evaluation.networks.inception import Inception
    from faceloom.evaluation.networks.openpose import OpenPose

    target_device = torch_device(device, "device")
    weight_paths = {name: find_weights(name) for name in user_file_names}
    return Networks(
        scrfd=Scrfd(weight_paths["scrfd"]) if "scrfd" in weight_paths else None,
        arcface=Recogniser("arcface", weight_paths["arcface"], "faceloom evaluate")
        if "arcface" in weight_paths
        else None,
        curricularface=CurricularFace(weight_paths["curricularface"], target_device)
        if "curricularface" in weight_paths
        else None,
        inception=Inception(weight_paths["inception"], target_device) if "inception" in weight_paths else None,
        openpose=OpenPose(weight_paths["openpose-body"], target_device) if "openpose-body" in weight_paths else None,
        dlib=dlib,
    )
