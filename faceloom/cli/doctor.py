"""``faceloom doctor``: show what this machine has, which models are missing, what will be slow, and what to fix.

The report separates *faults*, which prevent all work on footage and make the command fail, from *advice*, such as how
to use the machine fully. The video and face libraries are tested in a subprocess, so that a crash in one of them can be
reported.
"""

import platform
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import typer

import faceloom
from faceloom.cli.options import AsJson
from faceloom.cli.output import print_json, text_console
from faceloom.errors import CheckFailed, UserError
from faceloom.host import installation, machine
from faceloom.host.gpu.device import computes_bfloat16
from faceloom.host.gpu.old_gpus import list_old_gpu_names
from faceloom.host.gpu.visibility import read_visible_ids
from faceloom.host.machine import Gpu
from faceloom.host.messages.advice import Suggestion
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.defects import REINSTALL_ADVICE, describe_broken_install
from faceloom.runtime.subprocesses import map_in_subprocesses
from faceloom.weights import models
from faceloom.weights.cache import cache_folder

commands = typer.Typer()

_REPORTED_PACKAGES = (
    "torch",
    "torchvision",
    "ray",
    "diffusers",
    "transformers",
    "accelerate",
    "av",
    "opencv-python",
    "numpy",
)
"""The packages whose versions are reported."""
_SHARED_MEMORY = Path("/dev/shm")  # noqa: S108 - only its size is read
_MIN_SHARED_MEMORY_BYTES = 1 << 30
"""With less shared memory than this, the user is advised to give the container more."""
_GIB = 2**30
_VIDEO_TEST_NAME = "writing and reading video"
_FACE_TEST_NAME = "the face landmark model"
_LANDMARKER_MODEL = "face_landmarker"
_SELF_TEST_TIMEOUT_S = 300
"""How many seconds the test of the libraries may take before it counts as hung."""


@dataclass(frozen=True)
class ModelState:
    """Whether a group of models that are needed together is on this machine.

    Attributes:
        models: The name of the group, as shown to the user.
        needed_by: The commands or features that need the models, in words.
    """

    models: str
    needed_by: str
    ready: bool
    get: str
    """How to get the models, if they are not ready."""


@commands.command("doctor", epilog="Example: faceloom doctor --json")
def doctor(as_json: AsJson = False) -> None:
    """Check the installation and the hardware, list missing models, and explain how to fix any problems.

    As a test, it writes and reads a short video, and runs the face landmark model if that has been downloaded. It exits with
    code 1 if a problem prevents all processing. Use --json for bug reports: the output contains no user or folder names.
    """
    gpus = machine.gpus()
    faults = [*_iter_faults()]
    advice = [*_iter_advice(gpus)]

    # The libraries are tested only if no fault is known yet. Without the face model's file, its test is skipped.
    passed_tests, faults = ([], faults) if faults else _try_libraries_in_subprocess()
    if not faults and _FACE_TEST_NAME not in passed_tests:
        fetch_command = format_command("models", "fetch", _LANDMARKER_MODEL)
        advice.append(f"{_FACE_TEST_NAME} was not tested, because it is missing; download it with: {fetch_command}")
    model_states = [] if faults else [*_model_states()]  # Listing models imports packages that may be broken.
    if as_json:
        print_json(
            {
                **_collect_machine_facts(gpus),
                "models": [asdict(state) for state in model_states],
                "expect": _describe_expected_speed(gpus),
                "works": passed_tests,
                "broken": faults,
                "advice": advice,
            }
        )
    else:
        _print_report(gpus, passed_tests, model_states, advice)
    if faults:
        raise CheckFailed("\n".join(faults))


def _collect_machine_facts(gpus: Sequence[Gpu]) -> dict[str, Any]:
    """Return the machine's software versions, processor, memory, free disk space and GPUs, as JSON values.

    The entries ``memory`` and ``free_disk`` are in GiB.
    """
    folders_by_label = {"here": Path.cwd()}
    with suppress(UserError):  # `_iter_faults` reports that there is no folder for models.
        folders_by_label["for models"] = cache_folder()
    return {
        "faceloom": faceloom.__version__,
        "python": platform.python_version(),
        "system": f"{platform.system()} {platform.machine()}",
        "cores": machine.cores(),
        "bfloat16": computes_bfloat16(),
        "memory": round(machine.memory_bytes() / _GIB, 1),
        "free_disk": {name: _measure_free_gib(folder) for name, folder in folders_by_label.items()},
        "gpus": [asdict(gpu) for gpu in gpus],
        "packages": {name: installation.version(name) for name in _REPORTED_PACKAGES},
    }


def _measure_free_gib(folder: Path) -> float:
    """Return the free space in GiB of the disk that ``folder`` is on, or will be on once it exists."""
    existing_folder = next(candidate for candidate in (folder, *folder.parents) if candidate.exists())
    return round(shutil.disk_usage(existing_folder).free / _GIB, 1)


def _iter_faults() -> Iterator[str]:
    """Yield a message, with its remedy, for each fault: a broken installation, no folder for temporary files or for
    models, or a downloaded file whose checksum is not the pinned one.
    """
    yield from installation.faults()
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        yield "there is no writable folder for temporary files; set TMPDIR to one"
        return
    try:
        cache_folder()
    except UserError:
        yield "there is no writable folder for models; set XDG_CACHE_HOME to one"
        return

    # A missing model is not a fault. These files are present, but do not have the expected content.
    mismatched_models = [
        state.model.name for state in map(models.locate, models.files()) if state.path and not state.usable
    ]
    if mismatched_models:
        yield (
            f"these model files have the wrong checksum: {', '.join(mismatched_models)}; "
            f"fix this with: faceloom models fetch {' '.join(mismatched_models)}"
        )


def _try_libraries_in_subprocess() -> tuple[list[str], list[str]]:
    """Test the video and face libraries in a subprocess, and return the names of the passed tests, and the faults.

    A library that was built for another processor kills the process that runs it. A crash or a timeout is returned as a
    fault.
    """
    # Run one item in one worker process. The result is None if that process dies or exceeds the timeout.
    (result,) = map_in_subprocesses(_try_libraries, [_LANDMARKER_MODEL], 1, _SELF_TEST_TIMEOUT_S)
    return result or ([], [f"a video or face library crashed or stopped responding; {REINSTALL_ADVICE}"])


def _try_libraries(landmarker: str) -> tuple[list[str], list[str]]:
    """Write and read a short video, and run the face model if its file is on this machine. Stop at the first error.

    Args:
        landmarker: The name of the face model in the model registry.

    Returns:
        The names of the tests that passed, and a list of at most one error message.
    """
    passed_tests = []
    try:
        from faceloom.curation.execution.self_test import check_face_model, check_video

        check_video()
        passed_tests.append(_VIDEO_TEST_NAME)
        if task_file := models.locate(landmarker).path:
            check_face_model(task_file)
            passed_tests.append(_FACE_TEST_NAME)
    except UserError as error:
        return passed_tests, [str(error)]
    except Exception as error:  # Importing a broken package may raise any exception.
        return passed_tests, [describe_broken_install("load its libraries", error)]
    return passed_tests, []


def _iter_advice(gpus: Sequence[Gpu]) -> Iterator[str]:
    """Yield a message, with its remedy, for each problem that keeps the machine from being used fully."""
    if gpus and (fault := installation.cuda_fault(gpus[0].driver)):
        yield fault
    if not gpus and read_visible_ids() is not None and machine.list_installed_gpus():
        yield "CUDA_VISIBLE_DEVICES hides the GPU from all programs; unset it"
    if _SHARED_MEMORY.exists() and shutil.disk_usage(_SHARED_MEMORY).total < _MIN_SHARED_MEMORY_BYTES:
        yield "there is too little shared memory for Ray and multi-GPU training; start the container with: --shm-size 8g"


def _model_states() -> Iterator[ModelState]:
    """Yield the state of the main groups of models, with what needs each and how to get it.

    They cover the default curation models, the demo's footage, large models of the Hugging Face hub, and the files that
    users must supply themselves.
    """
    from faceloom.curation.config import CurationConfig
    from faceloom.curation.planning.model_files import weights
    from faceloom.weights import hub

    for names, group_name, needed_by in (
        ([*weights(CurationConfig())], "MediaPipe and RAFT", "build, curate, landmarks, animate"),
        ([name for name in models.files() if name.startswith("demo/")], "the demo's footage", "demo"),
    ):
        missing_names = [name for name in names if not models.locate(name).usable]
        fetch_advice = f"downloaded on first use, or now with: faceloom models fetch {' '.join(missing_names)}"
        yield ModelState(group_name, needed_by, not missing_names, fetch_advice)
    for name, needed_by in (("siglip-so400m", "build, animate"), ("cogvideox-5b-i2v", "encode, train")):
        model = models.hub_models()[name]
        fetch_advice = f"downloaded on first use, or now with: faceloom models fetch {name}"
        yield ModelState(model.hub_id, needed_by, hub.is_ready(model), fetch_advice)
    model = models.hub_models()["inception-v3"]
    yield ModelState(
        model.hub_id, "the FID metric of evaluate", hub.is_ready(model), format_command("models", "fetch", model.name)
    )
    release = "Skywork/SkyReels-A1"
    is_cached = hub.cached(release, "transformer") is not None
    yield ModelState(
        release, f"animate --checkpoint {release}", is_cached, f"hf download {release} --exclude 'text_encoder/*'"
    )

    # Users must obtain these files from their owners. Of the second group, a file that has a `stand_in` (a hub model
    # that is used in its absence) is not required.
    smirk_files = [name for name in models.user_files() if name.startswith(("smirk", "flame"))]
    other_user_files = [
        name for name, model in models.user_files().items() if name not in smirk_files and not model.stand_in
    ]
    fetch_advice = "`faceloom models list --json` shows where to download each file"
    for names, group_name, needed_by in (
        (smirk_files, "SMIRK and FLAME", "curate --set landmarks.backend=smirk"),
        (
            other_user_files,
            "face recognition and metrics",
            "curate --set identity_check.model=…, some metrics of evaluate",
        ),
    ):
        yield ModelState(group_name, needed_by, all(map(models.locate_user_file, names)), fetch_advice)


def _describe_expected_speed(gpus: Sequence[Gpu]) -> dict[str, str]:
    """Return a sentence for each of ``build``, ``train`` and ``animate`` on how it will run on this machine."""
    # A GPU that the installed torch cannot use counts as no GPU.
    if gpus and not installation.cuda_fault(gpus[0].driver):
        from faceloom.animation.memory_plan import plan_memory

        free_mib = gpus[0].free_mib
        old_gpu_names = list_old_gpu_names()  # These have a compute capability below 8.0.
        half_dtype = "fp16" if gpus[0].name in old_gpu_names else "bf16"
        # If the free memory is known, the plan's `message` describes the offloading and tiling that it calls for.
        memory_text = free_mib and f"with SkyReels-A1: {plan_memory(free_mib * 2**20, dtype=half_dtype).message}"
        precision_text = (
            f"fp32, which needs twice the memory, because the {old_gpu_names[0]} has no fused attention for bf16"
            if old_gpu_names
            else "bf16"
        )
        return {
            "build": "uses the GPU automatically for optical flow and face tokens",
            "train": f"in {precision_text}; `faceloom train --plan --gpu NAME` estimates the memory and time of a run",
            "animate": memory_text or f"runs on the GPU, in {half_dtype}",
        }
    return {
        "build": (
            "chooses cheaper settings for CPUs automatically; to skip optical flow and face tokens: "
            + Suggestion.BUILD_WITHOUT_FLOW_OR_TOKENS.format()
        ),
        "train": f"too slow without a GPU, except for small models: {Suggestion.TRAIN_PREVIEW.format()}",
        "animate": "too slow without a GPU, except with small models",
    }


def _print_report(
    gpus: Sequence[Gpu], passed_tests: Sequence[str], model_states: Sequence[ModelState], advice: Sequence[str]
) -> None:
    """Print the report as text, with a label at the start of each entry. Faults are left to the caller."""
    facts = _collect_machine_facts(gpus)
    packages = [f"{name} {version}" for name, version in facts["packages"].items() if version]
    ready_models = [state.models for state in model_states if state.ready]
    console = text_console()
    for label, text in (
        ("versions", f"faceloom {facts['faceloom']}, Python {facts['python']}, {', '.join(packages)}"),
        ("cores", f"{facts['cores']}, {'with' if facts['bfloat16'] else 'without'} bfloat16"),
        ("memory", f"{facts['memory']} GiB"),
        ("free disk", ", ".join(f"{free_gib} GiB {disk_label}" for disk_label, free_gib in facts["free_disk"].items())),
        ("GPU", "; ".join(map(_describe_gpu, gpus)) or "none"),
        ("", ""),
        *_describe_expected_speed(gpus).items(),
        ("", ""),
        *([("tested", ", ".join(passed_tests))] if passed_tests else []),
        *([("ready", ", ".join(ready_models) or "no models")] if model_states else []),
        *(
            ("missing", f"{state.models}, needed for {state.needed_by}\n{'':11}{state.get}")
            for state in model_states
            if not state.ready
        ),
        *(("advice", message) for message in advice),
    ):
        # Long lines are not wrapped, so that the commands in them can be copied.
        console.print(f"{label:<9}  {text}".rstrip(), soft_wrap=True)


def _describe_gpu(gpu: Gpu) -> str:
    """Return a GPU's name, followed by its total memory, free memory and driver version where they are known."""
    parts = [gpu.name]
    if gpu.memory_mib is not None:
        parts.append(f"{gpu.memory_mib / 1024:.1f} GiB")
    if gpu.free_mib is not None:
        parts.append(f"{gpu.free_mib / 1024:.1f} GiB free")
    if gpu.driver is not None:
        parts.append(f"driver {gpu.driver}")
    return ", ".join(parts)
