"""What a wheel holds, whichever way it is built."""

import ast
import shutil
import subprocess
import sys
import zipfile
from functools import cache
from importlib.metadata import packages_distributions
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hatchling.builders.sdist import SdistBuilder
from hatchling.builders.wheel import WheelBuilder
from packaging.utils import canonicalize_name

from tests.archives import unpack

ROOT = Path(__file__).parents[1]
LINKED = ("curation", "landmarks", "shards", "training")


@cache
def in_wheel(root: Path) -> dict[str, bytes]:
    """The files that a wheel built in ``root`` holds, less those that describe it."""
    with TemporaryDirectory() as folder:
        (wheel,) = WheelBuilder(str(root)).build(directory=folder, versions=["standard"])
        with zipfile.ZipFile(wheel) as archive:
            return {name: archive.read(name) for name in archive.namelist() if ".dist-info/" not in name}


def unpack_source(root: Path, folder: Path) -> Path:
    (archive,) = SdistBuilder(str(root)).build(directory=str(folder), versions=["standard"])
    unpack(archive, folder)
    return folder / Path(archive).name.removesuffix(".tar.gz")


@pytest.fixture(scope="module")
def without_links(tmp_path_factory) -> Path:
    """What git makes with ``core.symlinks=false``: each link is a file that holds its target."""
    clone = tmp_path_factory.mktemp("clone")
    for name in ("faceloom", *LINKED):
        shutil.copytree(ROOT / name, clone / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, clone)
    for name in LINKED:
        (clone / "faceloom" / name).unlink()
        (clone / "faceloom" / name).write_text(f"../{name}")
    return clone


def test_a_wheel_holds_every_module_of_the_checkout():
    ours = {f"faceloom/{path.relative_to(ROOT)}" for name in LINKED for path in (ROOT / name).rglob("*.py")}
    ours |= {str(path.relative_to(ROOT)) for path in (ROOT / "faceloom").rglob("*.py")}
    ours |= {str(path.relative_to(ROOT)) for path in (ROOT / "faceloom/configs").glob("*.yaml")}
    assert ours | {"faceloom/weights/models.toml", "faceloom/py.typed"} <= in_wheel(ROOT).keys()


def test_a_wheel_installs_only_faceloom():
    assert {name.partition("/")[0] for name in in_wheel(ROOT)} == {"faceloom"}


def test_a_wheel_from_the_source_archive_holds_the_same_files(tmp_path):
    assert in_wheel(unpack_source(ROOT, tmp_path)) == in_wheel(ROOT)


def test_a_clone_without_links_gives_the_same_wheel_also_through_its_source_archive(without_links, tmp_path):
    assert in_wheel(without_links) == in_wheel(ROOT)
    assert in_wheel(unpack_source(without_links, tmp_path)) == in_wheel(ROOT)


def test_a_clone_without_links_can_be_imported_in_place_as_an_editable_installation_does(without_links):
    program = f"import importlib\nfor name in {LINKED}: print(importlib.import_module('faceloom.' + name).__file__)"
    found = subprocess.check_output([sys.executable, "-c", program], cwd=without_links, env={}, text=True)
    assert found.splitlines() == [str(without_links / name / "__init__.py") for name in LINKED]


@pytest.fixture(scope="module")
def installed(tmp_path_factory) -> Path:
    """A folder that holds Faceloom as an installed wheel does."""
    folder = tmp_path_factory.mktemp("installed")
    wheel = next(iter(WheelBuilder(str(ROOT)).build(directory=str(folder / "dist"), versions=["standard"])))
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder / "site")
    return folder / "site"


def test_a_users_program_is_checked_against_our_types(installed, tmp_path):
    # Modules that import nothing heavy: mypy would read all of torch first.
    (tmp_path / "program.py").write_text(
        "from faceloom.weights.models import model_path\nsize: int = model_path('face_landmarker', 'my program')\n"
    )
    (tmp_path / "mypy.ini").write_text(
        "[mypy]\n[mypy-faceloom.builder.*,faceloom.curation.*,huggingface_hub.*,torch.*]\nfollow_imports = skip\n"
    )
    checked = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "program.py"],
        cwd=tmp_path,
        env={"PYTHONPATH": str(installed)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert 'expression has type "Path", variable has type "int"' in checked.stdout
    assert "Found 1 error in 1 file" in checked.stdout


def test_pip_which_fetches_the_models_comes_with_the_package():
    # Environments of uv have none of their own.
    required = WheelBuilder(str(ROOT)).metadata.core.dependencies_complex.values()
    assert "pip" in {one.name for one in required}


def test_every_imported_package_is_declared():
    project = WheelBuilder(str(ROOT)).metadata.core
    extras = [group for name, group in project.optional_dependencies_complex.items() if name != "dev"]
    declared = {
        canonicalize_name(one.name) for group in (project.dependencies_complex, *extras) for one in group.values()
    }
    imported = set()
    for name, source in in_wheel(ROOT).items():
        for node in ast.walk(ast.parse(source)) if name.endswith(".py") else ():
            if isinstance(node, ast.Import):
                imported |= {alias.name.partition(".")[0] for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                imported.add(node.module.partition(".")[0])
    providers = packages_distributions()
    assert "numpy" in imported
    assert not {
        module
        for module in imported - sys.stdlib_module_names - {"faceloom"}
        if declared.isdisjoint(map(canonicalize_name, providers.get(module, [module])))
    }


def test_what_messages_and_docs_say_to_install_is_what_the_extras_ask_for():
    extras = WheelBuilder(str(ROOT)).metadata.core.optional_dependencies
    for extra, places in {
        "app": ("faceloom/animation/app/page.py", "docs/guides/animation.md", "docs/start/installing.md"),
        "smirk": ("landmarks/smirk/encoder.py", "docs/start/installing.md"),
        "s3": ("faceloom/storage/urls.py", "docs/guides/storage.md", "docs/start/installing.md"),
    }.items():
        # These two come with the others.
        requirements = [each for each in extras[extra] if not each.startswith(("botocore", "starlette"))]
        for place, requirement in product(places, requirements):
            assert f"'{requirement}'" in (ROOT / place).read_text("utf-8"), place
