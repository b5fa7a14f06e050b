"""A path is never read as a pattern: a folder with brackets works like any other, and its lookalike stays untouched."""

import pickle
import uuid

import fsspec
import pytest
from upath import UPath

from faceloom.curation.planning.checks import prepare_output_folder
from faceloom.errors import UserError
from faceloom.shards.layers import layer_names
from faceloom.shards.verify import verify
from faceloom.storage.location import location
from tests.s3 import BUCKET, PREFIX, error
from tests.takedown.datasets import decision, make, members

LOOKALIKE = "talks v"
FILES = ["a.json", ".b.json", "c [1].txt", "c 1.txt", "sub/part-1.json", "sub/deep/d.json", "part-2.json"]
PATTERNS = ["*", "*.json", "part-*", "*/*.json", "sub/*", "*/", "**/*.json", "a.json", "[ac]*", "none/*"]


@pytest.fixture(params=["s3", "memory", "the user's own path"])
def make_path(request, s3):
    top = f"s3://{BUCKET}" if request.param == "s3" else f"memory://{uuid.uuid4()}"
    convert = UPath if "own" in request.param else str
    yield lambda name: location(convert(f"{top}/{name}"))
    fsspec.filesystem("memory").store.clear()


@pytest.mark.parametrize("name", [PREFIX, "talks *", "talks ?"])
def test_listing_and_deleting_agree_with_pathlib(make_path, tmp_path, name):
    folder = pickle.loads(pickle.dumps(make_path(name)))  # noqa: S301
    lookalike = make_path(LOOKALIKE)
    for file in FILES:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        for root in (tmp_path, folder, lookalike):
            (root / file).write_bytes(b"x")
    (lookalike / "other.json").write_bytes(b"x")

    def list_names(root, pattern, method="glob"):
        return sorted(str(path).removeprefix(f"{root}/") for path in getattr(root, method)(pattern))

    for pattern in PATTERNS:
        assert list_names(folder, pattern) == list_names(tmp_path, pattern), pattern
    assert list(make_path("absent").glob("*")) == []

    for root in (tmp_path, folder):
        (root / "c [1].txt").unlink()
        (root / "other.json").unlink(missing_ok=True)
        with pytest.raises(FileNotFoundError):
            (root / "other.json").unlink()
    assert list_names(folder, "*", "rglob") == list_names(tmp_path, "*", "rglob")
    assert all((lookalike / file).exists() for file in [*FILES, "other.json"])


@pytest.fixture
def url(s3, tmp_path):
    """A dataset with latents. A copy beside it, whose name matches the dataset's as a pattern, must not change."""
    root = make(tmp_path / "local", [decision("a", "anna"), decision("b", "bob")], [decision("c", "bob")])
    s3.put_folder(root, LOOKALIKE)
    objects = s3.objects(f"{LOOKALIKE}/")
    yield s3.put_folder(root, PREFIX)
    assert s3.objects(f"{LOOKALIKE}/") == objects


def test_sql_verify_and_a_repack_find_all_files(url, run, s3, tmp_path):
    code, out, _ = run("audit", "sql", url, "select count(*) * 111 from ledger")
    assert (code, "333" in out) == (0, True)
    assert run("verify", url)[0] == 0
    assert run("shards", "repack", url, "--out", f"{url} (repack [1])")[0] == 0
    repacked = s3.get_folder(f"{PREFIX} (repack [1])", tmp_path / "repacked")
    assert (layer_names(repacked), verify(repacked)) == (["latents"], [])
    assert members(repacked, "latents") == members(tmp_path / "local", "latents")


def test_a_takedown_keeps_the_latents_of_other_people(url, run, s3, tmp_path):
    code, _, errors = run("takedown", url, "--person", "anna", "--reason", "asked")
    assert code == 0, errors
    after = s3.get_folder(PREFIX, tmp_path / "after")
    removed_id = decision("a", "anna").clip.clip_id
    latents = {name: data for name, data in members(tmp_path / "local", "latents").items() if removed_id not in name}
    assert latents
    assert (members(after, "latents"), verify(after)) == (latents, [])


def test_the_check_of_a_builds_output_needs_only_to_write(s3):
    out = location(f"s3://{BUCKET}/{PREFIX}")
    prepare_output_folder(out)
    assert s3.objects() == {}
    with s3.fault("^DELETE", error("403 Forbidden", "AccessDenied")):
        prepare_output_folder(out)
    with s3.fault("^PUT", error("403 Forbidden", "AccessDenied")), pytest.raises(UserError, match="AccessDenied"):
        prepare_output_folder(out)
