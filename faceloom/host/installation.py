"""Check that Faceloom's dependencies are installed correctly, and that torch suits the machine's GPUs.

Versions are read from package metadata where possible, because importing torch alone takes seconds. A GPU's compute
*capability* is written as an integer, such as 80 for 8.0.
"""

import importlib
import math
import re
import warnings
from collections.abc import Iterator, Sequence
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from faceloom.host import machine
from faceloom.host.system_libraries import missing_library

if TYPE_CHECKING:
    from packaging.requirements import Requirement

_MIN_DRIVER_BY_CUDA = {11: 450, 12: 525, 13: 580}
"""The oldest NVIDIA driver for each major version of CUDA (docs.nvidia.com/deploy/cuda-compatibility)."""
_TESTED_VERSIONS = {"torch": "2.16.0", "torchvision": "0.29.2"}
_LAST_CUDA_12_VERSIONS = {"torch": "2.14.1", "torchvision": "0.29.1"}
_TORCH_BUILDS = (
    ("cu132", _TESTED_VERSIONS, _MIN_DRIVER_BY_CUDA[13], range(75, 130)),
    ("cu126", _LAST_CUDA_12_VERSIONS, _MIN_DRIVER_BY_CUDA[12], range(50, 100)),
)
"""The x86-64 builds of torch to recommend: each one's name, versions, oldest driver, and supported compute capabilities.

The capabilities come from ``PYTORCH_RELEASES_CODE_CC`` in ``torch.cuda``.
"""

_NATIVE_MODULES = {"av": "av", "cv2": "opencv-python"}
"""The compiled modules that all work on footage needs, with their packages.

They are checked by importing them, which is quick, because a system library that they need may be missing.
"""


def version(package: str) -> str | None:
    """Return the installed version of a package, or None if it is not installed."""
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return None


def faults() -> Iterator[str]:
    """Yield a message with a remedy for each required package that is missing, has the wrong version, or cannot be
    loaded.
    """
    faulty_packages = set()
    for requirement in iter_requirements():
        name = requirement.name
        installed_version = version(requirement.name)
        if installed_version is None and name in _NATIVE_MODULES.values():
            continue  # Another package, such as opencv-python-headless, may provide the module.
        if installed_version is None or not requirement.specifier.contains(installed_version, prereleases=True):
            faulty_packages.add(name)
            status = (
                "is not installed" if installed_version is None else f"has the unsupported version {installed_version}"
            )
            yield f"{name} {status}; fix this with: pip install '{name}{requirement.specifier}'"

    for module, name in _NATIVE_MODULES.items():
        if name not in faulty_packages:
            try:
                importlib.import_module(module)
            except ImportError as error:
                yield missing_library(str(error)) or (
                    f"{name} cannot be loaded: {strip_folders(str(error))}; "
                    f"install it again with: pip install --force-reinstall --no-deps {name}"
                )


def cuda_fault(driver: str | None) -> str | None:
    """Return why the installed torch cannot use this machine's GPUs and how to fix it, or None if it probably can.

    Args:
        driver: The version of the NVIDIA driver, or None if it is unknown.
    """
    cuda_version = _read_torch_cuda_version()
    capabilities = machine.read_capabilities()
    driver_major = int(major_text) if (major_text := (driver or "").partition(".")[0]).isdecimal() else math.inf
    remedy = _recommend_torch_build(driver_major, capabilities)
    if cuda_version is None:
        return f"the installed torch was built without CUDA, so it cannot use the GPU; {remedy}"
    if driver_major < (min_driver := _MIN_DRIVER_BY_CUDA.get(int(cuda_version.partition(".")[0]), 0)):
        import torch

        with warnings.catch_warnings(action="ignore"):
            if not torch.cuda.is_available():  # With NVIDIA's cuda-compat, an older driver works too.
                requirement = f"whose CUDA {cuda_version} needs {min_driver} or newer"
                return f"the GPU's driver, {driver}, is too old for the installed torch, {requirement}; {remedy}"
    if unsupported := [capability for capability in capabilities if not _has_kernels(capability)]:
        return f"the installed torch has no kernels for a GPU of compute capability {unsupported[0] / 10}; {remedy}"
    return None


def _recommend_torch_build(driver: float, capabilities: Sequence[int]) -> str:
    """Return the command that installs a torch build for this major driver version and these GPUs, or else advice to
    update.
    """
    for build, versions, min_driver, supported in _TORCH_BUILDS:
        if driver >= min_driver and all(capability in supported for capability in capabilities):
            wheels = " ".join(f"{name}=={release}+{build}" for name, release in versions.items())
            return f"run: pip install {wheels} --index-url https://download.pytorch.org/whl/{build}"
    return f"update the driver to {_MIN_DRIVER_BY_CUDA[13]} or newer, and see https://pytorch.org/get-started/locally"


def _has_kernels(capability: int) -> bool:
    """Return whether the installed torch has kernels for a GPU of this compute capability.

    A compiled kernel (``sm``) also runs on later minor versions, and PTX (``compute``) runs on all later GPUs.
    """
    if all(capability in supported for *_, supported in _TORCH_BUILDS):
        return True  # Every tested build supports it, so skip the slow import of torch.
    import torch

    architectures = re.findall(r"(sm|compute)_(\d+)", torch._C._cuda_getArchFlags() or "")  # noqa: SLF001
    return any(
        int(built_for) <= capability and (kind == "compute" or int(built_for) // 10 == capability // 10)
        for kind, built_for in architectures
    )


def iter_requirements() -> Iterator["Requirement"]:
    """Yield Faceloom's requirements without extras, or nothing if it runs from a checkout that is not installed."""
    from packaging.requirements import Requirement

    try:
        requirement_texts = metadata.requires("faceloom") or []
    except metadata.PackageNotFoundError:
        return
    for requirement in map(Requirement, requirement_texts):
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            yield requirement


def _read_torch_cuda_version() -> str | None:
    """Return the CUDA version of the installed torch without importing it, or None if torch is missing or has no CUDA."""
    spec = find_spec("torch")
    if spec is None or spec.origin is None:
        return None
    text = Path(spec.origin).with_name("version.py").read_text("utf-8")
    match = re.search(r"^cuda\b.*= '([\d.]+)'", text, re.MULTILINE)
    return match and match[1]


def strip_folders(text: str) -> str:
    """Reduce the absolute paths in a text to their file names, because folders may reveal user names."""
    return re.sub(r"(?:/[^/\s:'\"]+)+/", "", text)
