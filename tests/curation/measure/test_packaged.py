"""A default filter takes its own file and one row in a table."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

from tests import videos
from tests.e2e.command import SMALL_FACES, environment_with

ROOT = Path(__file__).parents[3]
MEASURE = """
from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure

calls = []

class FaceCount(PackagedMeasure):
    min_frames: int = 10
    name = "face_count"
    statistics = {"frames": ("frames", "stored meaning")}
    limits = (Limit("few", "frames", at_least="min_frames", says="stored reason {}", label="few frames"),)
    displayed_meanings = {"frames": "displayed meaning"}
    displayed_reasons = {"few": "displayed reason {}"}
    window_inputs = ()
    is_benchmarked = True

    def __call__(self, window):
        calls.append(window.start)
        return {"frames": window.length}
"""
ROW = '    "face_count": PackagedRow("FaceCount", is_default=True),\n'
WITHOUT_SLOW_STEPS = (
    "measures.company=false",
    "measures.cover=false",
    "overlays.find=false",
    "quality.min_sharpness=0",
)
USE = """
import json, sys
from pathlib import Path
from faceloom.builder.forecast.work import list_unknown_costs
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.face_count import FaceCount, calls
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.rules.descriptions import describe_statistic
from faceloom.curation.rules.statistics import list_statistics
from faceloom.curation.rules.table import find_rule
from faceloom.video.probe import probe
from tests.curation.analysis.round_trip import stored

video, task_file, *overrides = sys.argv[1:]
clip = Clip("set", "a", video)

def select(more, earlier=None):
    config = BuildRecipe(overrides=[*overrides, *more]).make_config()
    tools = FaceTools.load(Path(task_file), config)
    pipeline = VideoPipeline(clip, tools, config, StepClock(), AnalysisStore(clip.clip_id, "a", earlier))
    pipeline.select_windows(probe(video))
    return pipeline

first = select([])
earlier = stored(first, clip, Path("earlier"))
num_calls = len(calls)
again = select(["crop.max_upscale=9", "crop.mode=portrait"], earlier)

config = BuildRecipe().make_config()
display = find_rule("face_count_few", config).display
unknown_costs = [[*list_unknown_costs(config)]]
FaceCount.is_benchmarked = False
print(json.dumps({
    "settings": config.measures["face_count"],
    "has_statistic": ["face_count_frames" in run.selection.chosen[0].window.statistics for run in (first, again)],
    "is_computed": [num_calls > 0, len(calls) > num_calls],
    "texts": [display.label, display.message, describe_statistic(list_statistics(config)["face_count_frames"], config)],
    "unknown_costs": [*unknown_costs, [*list_unknown_costs(config)]],
}))
"""


def test_a_new_file_and_one_row_make_a_default_filter(man, task_file, tmp_path):
    package = tmp_path / "faceloom"
    shutil.copytree(ROOT / "curation", package / "curation")
    for path in (ROOT / "faceloom").iterdir():
        if path.name != "curation":
            (package / path.name).symlink_to(path)
    (package / "curation/measure/face_count.py").write_text(MEASURE)
    table = package / "curation/measure/packaged.py"
    table.write_text(table.read_text().replace("PACKAGED_MEASURES = {\n", "PACKAGED_MEASURES = {\n" + ROW))
    (tmp_path / "tests").symlink_to(ROOT / "tests")

    video = videos.write(tmp_path / "a.mp4", man[:72], rate=24)
    command = [sys.executable, "-c", USE, str(video), str(task_file), *SMALL_FACES, *WITHOUT_SLOW_STEPS]
    done = subprocess.run(command, cwd=tmp_path, env=environment_with({}), stdout=subprocess.PIPE, check=True)

    assert json.loads(done.stdout) == {
        "settings": {"min_frames": 10},
        "has_statistic": [True, True],
        "is_computed": [True, False],
        "texts": ["few frames", "displayed reason {}", "displayed meaning"],
        "unknown_costs": [[], ["the measure face_count"]],
    }


def test_only_its_own_file_and_the_table_name_a_default_filter():
    sources = (path for path in (ROOT / "faceloom").rglob("*.py", recurse_symlinks=True))
    naming = {path.name for path in sources if "backlight" in path.read_text("utf-8").lower()}
    assert naming == {"backlight.py", "packaged.py"}
