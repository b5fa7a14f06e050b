"""The comparisons ``--user-script`` and ``--crawl`` of ``bench.cutting``. Their builds have no flow or face tokens."""

import sys
import tarfile
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

from rich.table import Table

from bench.costs.cutting_builds import Built
from faceloom.weights.models import model_path

CommandTimer = Callable[[Iterable[Sequence[object]]], float]
"""Runs commands, and returns their CPU seconds."""

_CHECKOUT = Path(__file__).parents[2]
_BARE = ("face.encoder=none", "flow.model=none")
_SCRIPT_CHECKS_ONLY = (
    *("video.decomb=false", "video.vet=false", "edits.find=false", "edits.replays=false"),
    *("overlays.find=false", "overlays.probe=false", "overlays.watermarks=false", "character.silhouettes=false"),
    *("character.max_silhouette_share=null", "character.max_passer_share=null", "quality.max_held_s=null"),
    *("quality.max_clipped_share=null", "quality.min_contrast=null", "quality.max_colour_jump=null"),
    *("voice.find=false", "sound.measure=false", "sound.fix_sync=false", "sound.own_turns=false"),
    *("sound.max_unfixed_ms=null", "people.find=false", "run.store_analysis=false"),
    *(f"measures.{name}=false" for name in ("backlight", "company", "cover", "picture", "speaker")),
)
"""The settings that switch off the checks that the user's script lacks."""
_SCENE_S = 8
"""The length of each talk and each faceless scene in an edited video."""


def compare_with_user_script(footage: Path, folder: Path, measure_cpu_s: CommandTimer) -> Table:
    """Run ``user_script.py``, the default build and a build with the script's checks, and tabulate their CPU times."""
    script = [
        sys.executable,
        Path(__file__).with_name("user_script.py"),
        model_path("face_landmarker", "the benchmark"),
    ]
    start_s = measure_cpu_s([[*script, folder / "empty.tar"]])
    script_s = measure_cpu_s([[*script, folder / "script.tar", *sorted(footage.iterdir())]])
    with tarfile.open(folder / "script.tar") as tar:
        num_samples = sum(name.endswith(".mp4") for name in tar.getnames())

    work_s = script_s - start_s
    table = Table("", "samples", "CPU s", "of that, work", "work ÷ the script's", box=None)
    table.add_row("script", str(num_samples), f"{script_s:.1f}", f"{work_s:.1f}", "1")
    for name, settings in {"build": _BARE, "same checks": (*_BARE, *_SCRIPT_CHECKS_ONLY)}.items():
        built = Built.by(_CHECKOUT, footage, folder / name, [f"--set={setting}" for setting in settings])
        steps_s = sum(built.steps.values())
        table.add_row(name, str(len(built.samples)), f"{built.cpu_s:.1f}", f"{steps_s:.1f}", f"{steps_s / work_s:.2f}")
    return table


def compare_on_crawl(
    talks: Path, others: Sequence[Path], before: Path, folder: Path, run_commands: CommandTimer
) -> Table:
    """Build each kind of footage in a crawl with this checkout and another, at once, and tabulate their steps' CPU time.

    Args:
        others: Further folders of videos. Those of the first have no faces, and are also edited between the talks.
    """
    edited = folder / "edited"
    edited.mkdir()
    pairs = enumerate(zip(sorted(talks.iterdir()), cycle(sorted(others[0].iterdir()))))
    run_commands(_make_edit_command(talk, scenery, edited / f"{number}.mp4") for number, (talk, scenery) in pairs)

    table = Table("footage", "CPU s before", "now", "ratio", "samples before", "now", "of those, the same", box=None)
    options = [f"--set={setting}" for setting in _BARE]
    for number, footage in enumerate([talks, edited, *others]):
        with ThreadPoolExecutor(2) as pool:
            jobs = [
                pool.submit(Built.by, checkout, footage, folder / f"{name}_{number}", options)
                for name, checkout in {"before": before, "build": _CHECKOUT}.items()
            ]
        old, new = (job.result() for job in jobs)
        old_s, new_s = (sum(built.steps.values()) for built in (old, new))
        old_frames, new_frames = (
            {(meta["source_key"], *meta["pts_s"]) for meta in built.samples.values()} for built in (old, new)
        )
        counts = (len(old.samples), len(new.samples), len(old_frames & new_frames))
        table.add_row(footage.name, f"{old_s:.1f}", f"{new_s:.1f}", f"{new_s / old_s:.2f}", *map(str, counts))
    return table


def _make_edit_command(talk: Path, scenery: Path, output: Path) -> list[object]:
    """Return the command that joins the beginnings of a talk and of a faceless video at 720p, as an editor would."""
    fit = (
        f"trim=duration={_SCENE_S},setpts=PTS-STARTPTS,fps=30,scale=1280:720:force_original_aspect_ratio=decrease,"
        "pad=1280:720:-1:-1,setsar=1"
    )
    graph = f"[0:v]{fit}[talk];[1:v]{fit}[scenery];[talk][scenery]concat"
    inputs = ["-i", talk, "-stream_loop", -1, "-t", _SCENE_S, "-i", scenery]
    return ["ffmpeg", "-v", "error", *inputs, "-filter_complex", graph, "-an", "-preset", "veryfast", output]
