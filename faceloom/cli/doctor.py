"""``faceloom doctor``: what this machine has, which models are missing, what will be slow, and what to fix."""

import os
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
from faceloom.cli.answers import print_json, text_console
from faceloom.cli.options import AsJson
from faceloom.errors import CheckFailed, UserError
from faceloom.host import installation, machine
from faceloom.host._commands import format_command
from faceloom.host._defects import REINSTALL_ADVICE, describe_broken_install
from faceloom.host._old_gpus import list_old_gpu_names
from faceloom.host.device import computes_bfloat16
from faceloom.host.machine import Gpu
from faceloom.runtime.subprocesses import apart
from faceloom.weights import models

commands = typer.Typer()

_PACKAGES = ("torch", "torchvision", "ray", "diffusers", "transformers", "accelerate", "av", "opencv-python", "numpy")
_SHARED_MEMORY = Path("/dev/shm")  # noqa: S108 - only its size is read
_LEAST_SHARED = 1 << 30
_GIB = 2**30
_VIDEO = "writing and reading video"
_FACES = "the face network"
_LANDMARKER = "face_landmarker"
_TRIAL_S = 300


@dataclass(frozen=True)
class ModelState:
    """Models that are needed together."""

    models: str
    needed_by: str
    ready: bool
    get: str
    """How to get them, if they are not ready."""


@commands.command("doctor", epilog="Example: faceloom doctor --json")
def doctor(as_json: AsJson = False) -> None:
    """Show what this machine has, which models are missing, what will be slow, and how to fix what is broken.

    Writes and reads a short video, and runs the face network if it is downloaded. Exits with 1 if something is broken that
    all work on footage needs. --json is for bug reports: it names no user and no folder.
    """
    found = machine.gpus()
    broken = [*_broken()]
    advice = [*_advice(found)]
    works, broken = ([], broken) if broken else _try_libraries_apart()
    if not broken and _FACES not in works:
        advice.append(f"{_FACES} was not tried; get it with: faceloom models fetch {_LANDMARKER}")
    states = [] if broken else [*_model_states()]  # these need the packages that may be broken
    if as_json:
        print_json(
            {
                **_facts(found),
                "models": [asdict(state) for state in states],
                "expect": _expectations(found),
                "works": works,
                "broken": broken,
                "advice": advice,
            }
        )
    else:
        _print(found, works, states, advice)
    if broken:
        raise CheckFailed("\n".join(broken))


def _facts(found: Sequence[Gpu]) -> dict[str, Any]:
    """What the machine has. Sizes are in GiB."""
    disks = {"here": Path.cwd()}
    with suppress(UserError):  # `_broken` tells it
        disks["for models"] = models.cache_folder()
    return {
        "faceloom": faceloom.__version__,
        "python": platform.python_version(),
        "system": f"{platform.system()} {platform.machine()}",
        "cores": machine.cores(),
        "bfloat16": computes_bfloat16(),
        "memory": round(machine.memory_bytes() / _GIB, 1),
        "free_disk": {name: _free_gib(folder) for name, folder in disks.items()},
        "gpus": [asdict(gpu) for gpu in found],
        "packages": {name: installation.version(name) for name in _PACKAGES},
    }


def _free_gib(folder: Path) -> float:
    """Free space of the disk that ``folder`` is on, or will be on once it exists."""
    there = next(each for each in (folder, *folder.parents) if each.exists())
    return round(shutil.disk_usage(there).free / _GIB, 1)


def _broken() -> Iterator[str]:
    """What keeps Faceloom from working on footage at all, with the remedy."""
    yield from installation.faults()
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        yield "no folder for temporary files can be written; set TMPDIR to one that can"
        return
    try:
        models.cache_folder()
    except UserError:
        yield "no folder can hold models; set XDG_CACHE_HOME to one that can be written"
        return
    wrong = [state.model.name for state in map(models.locate, models.files()) if state.path and not state.usable]
    if wrong:
        yield f"not the files that were tested: {', '.join(wrong)}; fix this with: faceloom models fetch {' '.join(wrong)}"


def _try_libraries_apart() -> tuple[list[str], list[str]]:
    """What works and what is broken. A library that was built for another processor ends its process."""
    (answer,) = apart(_try_libraries, [_LANDMARKER], 1, _TRIAL_S)
    return answer or ([], [f"a library for video or faces has crashed or hung; {REINSTALL_ADVICE}"])


def _try_libraries(landmarker: str) -> tuple[list[str], list[str]]:
    works = []
    try:
        from faceloom.curation._running.self_test import check_face_model, check_video

        check_video()
        works.append(_VIDEO)
        if task_file := models.locate(landmarker).path:
            check_face_model(task_file)
            works.append(_FACES)
    except UserError as error:
        return works, [str(error)]
    except Exception as error:  # an import may raise anything
        return works, [describe_broken_install("load its libraries", error)]
    return works, []


def _advice(found: Sequence[Gpu]) -> Iterator[str]:
    """What keeps the machine from being used fully, with the remedy."""
    if found and (fault := installation.cuda_fault(found[0].driver)):
        yield fault
    if found and (fault := installation._check_conv3d_bug()):
        yield fault
    if found and os.environ.get("CUDA_VISIBLE_DEVICES", "0") in ("", "-1"):
        yield "CUDA_VISIBLE_DEVICES hides the GPU from all programs; unset it"
    if _SHARED_MEMORY.exists() and shutil.disk_usage(_SHARED_MEMORY).total < _LEAST_SHARED:
        yield "there is little shared memory, which Ray and ranks on GPUs use; start the container with: --shm-size 8g"


def _model_states() -> Iterator[ModelState]:
    """All models of ``models.toml``, and those of the Hugging Face hub, by what they are needed for."""
    from faceloom.curation.config import CurationConfig
    from faceloom.curation.model_files import weights
    from faceloom.weights import hub

    for names, what, needed_by in (
        ([*weights(CurationConfig())], "MediaPipe and RAFT", "curate, landmarks, animate"),
        ([name for name in models.files() if name.startswith("demo/")], "the demo's footage", "demo"),
    ):
        missing = [name for name in names if not models.locate(name).usable]
        get = f"downloaded on first use, or now with: faceloom models fetch {' '.join(missing)}"
        yield ModelState(what, needed_by, not missing, get)
    for name, needed_by in (("siglip-so400m", "build, animate"), ("cogvideox-5b-i2v", "encode, train")):
        row = models.hub_models()[name]
        get = f"downloaded on first use, or now with: faceloom models fetch {name}"
        yield ModelState(row.hub_id, needed_by, hub.is_ready(row), get)
    row = models.hub_models()["inception-v3"]
    yield ModelState(row.hub_id, "the FID of evaluate", hub.is_ready(row), format_command("models", "fetch", row.name))
    release = "Skywork/SkyReels-A1"
    cached = hub.cached(release, "transformer") is not None
    yield ModelState(
        release, f"animate --checkpoint {release}", cached, f"hf download {release} --exclude 'text_encoder/*'"
    )
    smirk = [name for name in models.user_files() if name.startswith(("smirk", "flame"))]
    others = [name for name, row in models.user_files().items() if name not in smirk and not row.stand_in]
    get = "`faceloom models list --json` says where to get each file"
    for names, what, needed_by in (
        (smirk, "SMIRK and FLAME", "curate --set landmarks.backend=smirk"),
        (others, "face recognition and metrics", "curate --set identity_check.model=…, some metrics of evaluate"),
    ):
        yield ModelState(what, needed_by, all(map(models.locate_user_file, names)), get)


def _expectations(found: Sequence[Gpu]) -> dict[str, str]:
    """What will be fast or slow, by command."""
    if found and not installation.cuda_fault(found[0].driver):
        from faceloom.animation.memory_plan import plan_memory

        free = found[0].free_mib
        old = list_old_gpu_names()
        half = "fp16" if found[0].name in old else "bf16"
        memory = free and f"with SkyReels-A1: {plan_memory(free * 2**20, dtype=half).told}"
        trained = f"fp32, with twice the memory, as the {old[0]} has no fused attention for bf16" if old else "bf16"
        return {
            "curate": "optical flow takes most of the time; compute it on the GPU with: --set run.flow.gpus=1",
            "train": f"in {trained}; `faceloom train --plan --gpu NAME` says how much memory and time a run takes",
            "animate": memory or f"runs on the GPU, in {half}",
        }
    flow = "optical flow takes most of the time"
    if computes_bfloat16():
        flow += ", though this processor is quick at it"
    return {
        "curate": f"{flow}; make it cheaper with: --config cpu",
        "train": "too slow without a GPU, except for small models such as `--config preview`",
        "animate": "too slow without a GPU, except with such tiny models",
    }


def _print(found: Sequence[Gpu], works: Sequence[str], states: Sequence[ModelState], advice: Sequence[str]) -> None:
    facts = _facts(found)
    packages = [f"{name} {version}" for name, version in facts["packages"].items() if version]
    ready = [state.models for state in states if state.ready]
    console = text_console()
    for label, text in (
        ("versions", f"faceloom {facts['faceloom']}, Python {facts['python']}, {', '.join(packages)}"),
        ("cores", f"{facts['cores']}, {'with' if facts['bfloat16'] else 'without'} bfloat16"),
        ("memory", f"{facts['memory']} GiB"),
        ("free disk", ", ".join(f"{free} GiB {where}" for where, free in facts["free_disk"].items())),
        ("GPU", "; ".join(map(_described, found)) or "none"),
        ("", ""),
        *_expectations(found).items(),
        ("", ""),
        *([("works", ", ".join(works))] if works else []),
        *([("ready", ", ".join(ready) or "no models")] if states else []),
        *(("missing", f"{each.models}, for {each.needed_by}\n{'':11}{each.get}") for each in states if not each.ready),
        *(("advice", each) for each in advice),
    ):
        # Lines are not broken here, so that commands can be copied.
        console.print(f"{label:<9}  {text}".rstrip(), soft_wrap=True)


def _described(gpu: Gpu) -> str:
    parts = [gpu.name]
    if gpu.memory_mib is not None:
        parts.append(f"{gpu.memory_mib / 1024:.1f} GiB")
    if gpu.free_mib is not None:
        parts.append(f"{gpu.free_mib / 1024:.1f} GiB free")
    if gpu.driver is not None:
        parts.append(f"driver {gpu.driver}")
    return ", ".join(parts)
