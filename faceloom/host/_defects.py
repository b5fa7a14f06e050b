"""Names this installation, and says what to do if it does not work."""

import platform
from contextlib import suppress
from functools import cache
from importlib import metadata

import faceloom
from faceloom.fingerprint import fingerprint
from faceloom.host.installation import _iter_requirements, _strip_folders, version

REINSTALL_ADVICE = "install the tested versions from Faceloom's checkout: pip install --constraint constraints.txt ."


@cache
def identify_installation() -> str:
    """A short id that changes with the version of Faceloom, of Python and of each library that Faceloom requires."""
    origin = None
    with suppress(metadata.PackageNotFoundError):
        origin = metadata.distribution("faceloom").read_text("direct_url.json")  # has the commit, or the wheel's hash
    libraries = {each.name: version(each.name) for each in _iter_requirements()}
    return fingerprint(code=[faceloom.__version__, origin], python=platform.python_version(), libraries=libraries)[:12]


def describe_broken_install(task: str, error: Exception) -> str:
    """The message for a ``task`` that must not fail, but has. It names no folder."""
    return f"this installation cannot {task} ({type(error).__name__}: {_strip_folders(str(error))}); {REINSTALL_ADVICE}"


def describe_missing_package(error: ImportError) -> str | None:
    """The message for a required package that a smaller installation lacks; None if ``error`` has another cause."""
    if not isinstance(error, ModuleNotFoundError) or all(version(each.name) for each in _iter_requirements()):
        return None
    return (
        f"this command needs the module {error.name}, which is not installed; for the full installation, run in "
        "Faceloom's checkout: pip install ."
    )
