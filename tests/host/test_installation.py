"""What is said about an installation in which something is wrong."""

from importlib import metadata

import pytest

from faceloom.host import installation

LOADER = "libGL.so.1: cannot open shared object file: No such file or directory"


@pytest.fixture
def installed(monkeypatch):
    """Returns a function that says which versions are installed, of a Faceloom that requires two packages."""
    requires = ["av>=17.1", "rich>=14; extra == 'app'", "opencv-python>=4.11", "numpy<3,>=2"]
    monkeypatch.setattr(metadata, "requires", lambda _: requires)

    def install(**versions: str) -> None:
        monkeypatch.setattr(installation, "version", {"av": "18.1", "numpy": "2.4", **versions}.get)

    return install


def test_this_environment_is_whole():
    assert list(installation.faults()) == []


def test_a_package_that_is_missing_or_too_old_is_named_with_the_command_that_gets_it(installed):
    installed()  # another package has cv2, so opencv-python need not be there
    assert list(installation.faults()) == []
    installed(av="16.0", numpy=None)
    assert list(installation.faults()) == [
        "av has the unsupported version 16.0; fix this with: pip install 'av>=17.1'",
        "numpy is not installed; fix this with: pip install 'numpy<3,>=2'",
    ]


@pytest.mark.parametrize(
    ("error", "told"),
    [
        (LOADER, "apt-get install libgl1 libglib2.0-0"),
        ("/home/anna/env/cv2.abi3.so: undefined symbol: x", "opencv-python cannot be loaded: cv2.abi3.so: undefined"),
    ],
)
def test_a_module_that_cannot_be_loaded_is_told_with_the_remedy_and_no_folder(installed, monkeypatch, error, told):
    def load(name: str) -> None:
        if name == "cv2":
            raise ImportError(error)

    installed()
    monkeypatch.setattr(installation.importlib, "import_module", load)
    (fault,) = installation.faults()
    assert told in fault
    assert "anna" not in fault


def test_the_cuda_of_torch_is_the_one_it_was_built_with():
    import torch

    assert installation._read_torch_cuda_version() == torch.version.cuda


@pytest.mark.parametrize(
    ("cuda", "driver", "told"),
    [
        ("13.0", "580.65.06", None),
        ("12.8", "550.54", None),
        ("13.0", None, None),
        ("13.0", "570.124", "driver, 570.124, is too old for the installed torch, whose CUDA 13.0 needs 580"),
        (None, "580.65.06", "built without CUDA"),
    ],
)
def test_a_driver_that_is_too_old_and_a_torch_without_cuda_are_told(monkeypatch, cuda, driver, told):
    monkeypatch.setattr(installation, "_read_torch_cuda_version", lambda: cuda)
    fault = installation.cuda_fault(driver)
    assert fault is None if told is None else told in fault
