"""Identify this installation of Faceloom, and tell the user what to do if it is broken."""

import platform
from contextlib import suppress
from functools import cache
from importlib import metadata

import faceloom
from faceloom.fingerprint import fingerprint
from faceloom.host.installation import iter_requirements, strip_folders, version

REINSTALL_ADVICE = "install the tested versions from Faceloom's checkout: pip install --constraint constraints.txt ."


@cache
def identify_installation() -> str:
    """Return a short id that changes with the version of Faceloom, of Python, or of any library that Faceloom requires."""
    origin = None
    with suppress(metadata.PackageNotFoundError):
        # Holds the commit, or the wheel's hash.
        origin = metadata.distribution("faceloom").read_text("direct_url.json")
    libraries = {requirement.name: version(requirement.name) for requirement in iter_requirements()}
    return fingerprint(code=[faceloom.__version__, origin], python=platform.python_version(), libraries=libraries)[:12]


def describe_broken_install(task: str, error: Exception) -> str:
    """Return the message for an error in a task that works in any sound installation.

    Absolute paths in the error are reduced to their file names, because folders may reveal user names.
    """
    return f"this installation cannot {task} ({type(error).__name__}: {strip_folders(str(error))}); {REINSTALL_ADVICE}"


def describe_missing_package(error: ImportError) -> str | None:
    """Return the message for an import that failed because Faceloom was installed without all its requirements.

    Returns None if the error is not about a missing module, or if all requirements are installed.
    """
    if not isinstance(error, ModuleNotFoundError) or all(
        version(requirement.name) for requirement in iter_requirements()
    ):
        return None
    return (
        f"this command needs the module {error.name}, which is not installed; for the full installation, run in "
        "Faceloom's checkout: pip install ."
    )
