"""Whether Faceloom is installed as it must be.

Packages are looked up in their metadata, because importing torch alone takes seconds.
"""

import importlib
import math
import re
import warnings
from collections.abc import Iterator, Sequence
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path

from packaging.requirements import Requirement
from packaging.version import Version

from faceloom.host import machine
from faceloom.host.system_libraries import missing_library

_LEAST_DRIVER = {11: 450, 12: 525, 13: 580}
"""The oldest driver for each major version of CUDA (docs.nvidia.com/deploy/cuda-compatibility)."""
_TESTED_VERSIONS = {"torch": "2.14.1", "torchvision": "0.29.1"}
_BUILDS = ("cu130", _LEAST_DRIVER[13], range(75, 130)), ("cu126", _LEAST_DRIVER[12], range(50, 100))
"""Their builds for x86-64, with the oldest driver and the capabilities (``PYTORCH_RELEASES_CODE_CC`` in ``torch.cuda``)."""

_LOADED = {"av": "av", "cv2": "opencv-python"}
"""Modules of other languages that all work on footage needs, which may lack a library of the system. They load quickly."""


def version(package: str) -> str | None:
    """The installed version of ``package``; None if there is none."""
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return None


def faults() -> Iterator[str]:
    """Yield what is wrong with the installation, with the remedy: packages that are missing, too old, or cannot be loaded."""
    wrong = set()
    for requirement in _iter_requirements():
        name = requirement.name
        found = version(requirement.name)
        if found is None and name in _LOADED.values():
            continue  # another package may hold the same module, such as opencv-python-headless
        if found is None or not requirement.specifier.contains(found, prereleases=True):
            wrong.add(name)
            has = "is not installed" if found is None else f"is installed in version {found}"
            yield f"{name} {has}; get it with: pip install '{name}{requirement.specifier}'"
    for module, name in _LOADED.items():
        if name not in wrong:
            try:
                importlib.import_module(module)
            except ImportError as error:
                yield missing_library(str(error)) or (
                    f"{name} cannot be loaded: {_strip_folders(str(error))}; "
                    f"install it again with: pip install --force-reinstall --no-deps {name}"
                )


def cuda_fault(driver: str | None) -> str | None:
    """Why the installed torch cannot use the GPUs here with this ``driver``, and the remedy. None if it probably can."""
    cuda = _read_torch_cuda_version()
    capabilities = machine._read_capabilities()
    major = int(first) if (first := (driver or "").partition(".")[0]).isdecimal() else math.inf
    remedy = _advise_build(major, capabilities)
    if cuda is None:
        return f"this torch cannot use the GPU; {remedy}"
    if major < (least := _LEAST_DRIVER.get(int(cuda.partition(".")[0]), 0)):
        import torch

        with warnings.catch_warnings(action="ignore"):
            if not torch.cuda.is_available():  # NVIDIA's cuda-compat lets an older driver run it
                needs = f"whose CUDA {cuda} needs {least} or newer"
                return f"the GPU's driver, {driver}, is too old for this torch, {needs}; {remedy}"
    if lacking := [each for each in capabilities if not _has_kernels(each)]:
        return f"this torch has no kernels for a GPU of compute capability {lacking[0] / 10}; {remedy}"
    return None


def _check_conv3d_bug() -> str | None:
    """A warning if this torch computes Conv3d in bf16 without cuDNN (PyTorch issue 166643)."""
    torch = Version(version("torch") or "0")
    cudnn = version("nvidia-cudnn-cu12") or version("nvidia-cudnn-cu13")
    if torch.release[:2] != (2, 9) or (torch.micro and Version(cudnn or "0") >= Version("9.15")):
        return None
    return (
        "torch 2.9.0, and 2.9.1 with cuDNN before 9.15, take several times the GPU memory for Conv3d in bf16, which the VAE "
        "and the landmark guider use; install a later torch"
    )


def _advise_build(driver: float, capabilities: Sequence[int]) -> str:
    for build, least, fitting in _BUILDS:
        if driver >= least and all(each in fitting for each in capabilities):
            wheels = " ".join(f"{name}=={release}+{build}" for name, release in _TESTED_VERSIONS.items())
            return f"run: pip install {wheels} --index-url https://download.pytorch.org/whl/{build}"
    return f"update the driver to {_LEAST_DRIVER[13]} or newer, and see https://pytorch.org/get-started/locally"


def _has_kernels(capability: int) -> bool:
    """A kernel also runs on later minor versions, and PTX on all later GPUs."""
    if all(capability in fitting for *_, fitting in _BUILDS):
        return True  # without the seconds that importing torch takes
    import torch

    built = re.findall(r"(sm|compute)_(\d+)", torch._C._cuda_getArchFlags() or "")
    return any(
        int(own) <= capability and (kind == "compute" or int(own) // 10 == capability // 10) for kind, own in built
    )


def _iter_requirements() -> Iterator[Requirement]:
    """What Faceloom requires without extras; nothing if it runs from a checkout that is not installed."""
    try:
        listed = metadata.requires("faceloom") or []
    except metadata.PackageNotFoundError:
        return
    for requirement in map(Requirement, listed):
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            yield requirement


def _read_torch_cuda_version() -> str | None:
    """The version of CUDA that torch was built with; None if it was built without, or is not installed."""
    spec = find_spec("torch")
    if spec is None or spec.origin is None:
        return None
    text = Path(spec.origin).with_name("version.py").read_text("utf-8")
    found = re.search(r"^cuda\b.*= '([\d.]+)'", text, re.MULTILINE)
    return found and found[1]


def _strip_folders(text: str) -> str:
    """``text`` with the names of files alone, because folders may name users."""
    return re.sub(r"(?:/[^/\s:'\"]+)+/", "", text)
