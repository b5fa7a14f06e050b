"""Export empty videos, without Ray."""

from types import SimpleNamespace

from faceloom.exports.clips.takes import Extraction
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import read_outcomes
from faceloom.exports.plan import prepare
from faceloom.exports.runner import ExportRunner
from faceloom.runtime.failures import Failure


class Pretending(ExportRunner):
    """Writes empty videos, without Ray."""

    failing = ()

    def _engine(self, _resources):
        return SimpleNamespace(run=self._cut_all)

    def _cut_all(self):
        for block, clips in self.plan.blocks_left():
            self.commit(block, [self._cut(clip) for clip in clips], [])

    def _cut(self, clip):
        if clip.exclusion_reason:
            return Extraction(clip, exclusion_reason=clip.exclusion_reason)
        if clip.clip.source_key in self.failing:
            return Extraction(clip, Failure("cut", "VideoError", "it broke"))
        (self.plan.out / self.plan.target.file("video", clip.clip_id)).write_bytes(b"")
        return Extraction(clip)


def export(dataset, failing=(), **options):
    """The ids of the videos, and the message for each source."""
    arguments = dataset, dataset.with_name("export"), "diffsynth", ExportOptions(17, caption="a person", **options)
    plan = prepare(*arguments)
    if not plan.finished:
        runner = Pretending(plan, lambda _: None)
        runner.failing = failing
        runner.run({})
    assert prepare(*arguments).finished
    rows = [row for table in read_outcomes(plan.out, plan.num_blocks) for row in table.to_pylist()]
    videos = {path.stem for path in plan.out.rglob("*.mp4") if "dropped" not in path.parts}
    listed = (plan.out / "metadata.json").read_text()
    assert videos == {row["clip_id"] for row in rows if row["clip_id"] in listed}
    return videos, {row["source_key"]: row["message"] for row in rows}
