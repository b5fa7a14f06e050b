"""How much of an edited programme comes out as samples, and how many of them are faulty.

    python -m bench.yields --videos DIR [--programmes 2] [--minutes 2] [--out DIR] [--before CHECKOUT]
    python -m bench.yields --videos DIR --write DIR
    python -m bench.yields --videos DIR --edits
    python -m bench.yields --videos DIR --faults [KIND ...] [--talkers 3] [--out DIR]
    python -m bench.yields --videos DIR --watermarks FONT [FONT ...] [--clean DIR] [--out DIR]

The programmes are edited from the single talkers in ``--videos``: talkers in turn, cutaways, titles, and two or three people
side by side whose voices alternate. Those who are not heard go on talking, which is the hard case for telling who speaks.

- Every second of a talker counts as clean, even if it breaks a rule in the source. In each panel of each shot, so many
  windows of 49 frames *fit*. The *yield* is the frames of valid samples as a share of those, at most all in each panel.
- A sample is *faulty* if it spans a cut or a seam, shows two panels and so a second face, or shows nobody.
- Roles are scored for samples that have one speaker in three quarters of their time.

``faceloom build`` runs without flow and tokens. ``--before`` is a checkout of an earlier version, whose ``curate`` runs with
its default rules. PySceneDetect's shots are cut into pieces of a window's length. ``--out`` keeps everything, and resumes.

``--edits`` instead makes jump cuts that remove 0.7 to 2 s, and flashes, zooms and wipes of 0.3 s, in each talker's own video.
An edit is *found* if a shot ends within 0.15 s of it.

``--faults`` instead gives a few seconds of each talker one fault, such as a logo or a passer, and notes its pixels in every
frame. A clip for musubi-tuner is *faulty* if it shows one of them. The table has a build's checks on and off, the largest
share of a picture that the fault takes, and the rules that left a scene without a clip. ``--out`` keeps the videos.

Passers and heads are cut out of another talker's video; the passers face the camera and do not move their legs. Three
scenes of each kind show what is missed, but not how often.

``--watermarks`` instead makes 30 videos of 3 s from the talkers who give a clip of 33 frames. Each gets a name across the
face at 30 % opacity, in a random colour, size, place and slant, and is compressed with x264 at CRF 26. The measures and
the patch probe are off, because they take long and could only reject more. ``--clean`` adds the false alarms: the search
alone sees the first 4 s of each video there, as it is, and compressed with x264 at CRF 23 and 32.

The recorded marks lie on two talkers, in five weights of Cantarell and six fonts of DejaVu. The recorded clean clips are
crops of mostly still heads, 12 with glasses. All false alarms of version 0.5.0 are in two of the eight that shaped the
search.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from rich.table import Table
from scenedetect import ContentDetector, detect

from bench.costs.curation import console, list_videos
from bench.filtering.composites import KEEP_REPLAYS
from bench.filtering.yields_edits import edits_table
from bench.filtering.yields_faults import KINDS, faults_table
from bench.filtering.yields_programmes import WIDTH, Shot, Talker, plan, talkers_of, write
from bench.filtering.yields_watermarks import tabulate_false_alarms, tabulate_watermarks
from faceloom.curation.ledger import read_ledger
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import read_field, read_index
from faceloom.shards.schema import FPS, FRAMES, decode_field

_BARE = ("--set", "flow.model=none", "--set", "face.encoder=none", "--set", "sample_video.preset=ultrafast")
_CHEAP = ("--set", "flow.model=raft-small", "--set", "flow.scale=0.25", "--set", "flow.iterations=1")


@dataclass(frozen=True)
class Piece:
    """A sample of ``programme``: the times of its first and last frame, the columns that it shows, and who speaks."""

    programme: str
    first_s: float
    last_s: float
    columns: tuple[float, float]
    role: str | None = None


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=Path, required=True, metavar="DIR", help="videos of people who talk")
    parser.add_argument("--programmes", type=int, default=2)
    parser.add_argument("--minutes", type=float, default=2.0, help="of each programme")
    parser.add_argument("--out", type=Path, metavar="DIR")
    parser.add_argument("--write", type=Path, metavar="DIR", help="only write the programmes")
    parser.add_argument("--before", type=Path, metavar="CHECKOUT")
    parser.add_argument("--edits", action="store_true", help="jump cuts and transitions")
    parser.add_argument("--faults", nargs="*", choices=KINDS, metavar="KIND", help=f"all, or of: {', '.join(KINDS)}")
    parser.add_argument("--talkers", type=int, default=3, help="for each kind of fault")
    parser.add_argument("--watermarks", nargs="+", type=Path, metavar="FONT", help="TrueType or OpenType files")
    parser.add_argument("--clean", type=Path, metavar="DIR", help="with --watermarks: videos of faces without a mark")
    given = parser.parse_args()
    if given.talkers < 1:
        parser.error("--talkers must be 1 or more")
    with tempfile.TemporaryDirectory() as scratch:
        out = given.out or Path(scratch)
        if given.edits or given.watermarks or given.faults is not None:
            out.mkdir(parents=True, exist_ok=True)
            talkers = _talkers_in(given.videos, 1 if given.faults is None else 2)
            if given.edits:
                console.print(edits_table(talkers, out))
            if given.watermarks:
                console.print(tabulate_watermarks(talkers, given.watermarks, out))
                if given.clean:
                    clean = [Path(each.clip.path) for each in list_videos(given.clean)]
                    console.print(tabulate_false_alarms(clean, out))
            if given.faults is not None:
                console.print(faults_table(talkers, out, given.faults or KINDS, given.talkers))
            return
        folder = given.write or out / "programmes"
        truth = programmes(given.videos, folder, given.programmes, given.minutes)
        if given.write:
            return
        _faceloom(None, "build", folder, "--out", out, *_BARE, "--set", KEEP_REPLAYS)
        found = {"faceloom build": list(samples_of(out / "dataset"))}
        if given.before:
            _faceloom(given.before, "ingest", "folder", "--root", folder, "--out", out / "before.parquet")
            _faceloom(given.before, "curate", "--manifest", out / "before.parquet", "--out", out / "before", *_CHEAP)
            found[given.before.name] = list(samples_of(out / "before"))
        found["PySceneDetect, fixed pieces"] = [piece for name in truth for piece in scene_pieces(folder / name)]
        table = Table("", "samples", "yield", "faulty", "roles judged", "roles right")
        for name, pieces in found.items():
            table.add_row(name, *score(pieces, truth))
        console.print(table)


def programmes(videos: Path, folder: Path, count: int, minutes: float) -> dict[str, list[Shot]]:
    """Write the programmes that ``folder`` lacks. Returns the shots of each by its file's name."""
    folder.mkdir(parents=True, exist_ok=True)
    talkers = _talkers_in(videos, 3)
    truth = {f"programme_{seed}_{minutes:g}.mp4": plan(talkers, 60 * minutes, seed) for seed in range(count)}
    for name, shots in truth.items():
        if not (folder / name).exists():
            write(shots, folder / f".{name}")
            (folder / f".{name}").rename(folder / name)
    return truth


def samples_of(dataset: Path) -> Iterator[Piece]:
    """The samples of a dataset."""
    roles = {row["clip_id"]: row.get("speaker_role") for row in read_ledger(dataset).to_pylist()}
    for shard in DatasetRecord.load(dataset).shards:
        index = read_index(index_path(dataset, shard.part))
        for key in index.keys:
            meta = decode_field("meta.json", read_field(tar_path(dataset, shard.part), index.entry(key, "meta.json")))
            x, _, width, _ = meta["crop_xywh"]
            left, right = (x + width * column / 720 for column in meta["valid_x0x1"])
            yield Piece(meta["source_key"], meta["pts_s"][0], meta["pts_s"][-1], (left, right), roles[key])


def scene_pieces(path: Path) -> Iterator[Piece]:
    """What a script gives that splits at PySceneDetect's cuts."""
    for start, end in detect(str(path), ContentDetector(), start_in_scene=True):
        for first_s in np.arange(start.seconds, end.seconds - FRAMES / FPS, FRAMES / FPS):
            yield Piece(path.name, first_s, first_s + (FRAMES - 1) / FPS, (0, WIDTH))


def score(pieces: Sequence[Piece], truth: dict[str, list[Shot]]) -> list[str]:
    """The cells of a row."""
    frames: dict[tuple[str, int, int], set[int]] = {}
    counts: Counter[str] = Counter()
    for piece in pieces:
        number, shot = [each for each in enumerate(truth[piece.programme]) if each[1].start_s <= piece.first_s + 0.01][
            -1
        ]
        left, right = (
            int((x + nudge) * len(shot.talkers) / WIDTH) for x, nudge in zip(piece.columns, (0.01, -0.01), strict=True)
        )
        if (
            not shot.talkers
            or left != right
            or any(piece.first_s < at_s - 0.02 < piece.last_s for at_s in shot.edges_s(left))
        ):
            counts["faulty"] += 1
            continue
        first = round(piece.first_s * FPS)
        shown = range(first, first + round((piece.last_s - piece.first_s) * FPS) + 1)
        frames.setdefault((piece.programme, number, left), set()).update(shown)
        speaks = np.mean([shot.heard(frame / FPS) == left for frame in shown])
        if not 0.25 < speaks < 0.75:
            counts["scored"] += 1
            counts["judged"] += piece.role is not None
            counts["right"] += piece.role == ("speaking" if speaks > 0.5 else "listening")
    fitting = _fitting(truth)
    got = sum(min(len(shown) / FRAMES, fitting[name, number][panel]) for (name, number, panel), shown in frames.items())
    shares = [(got, sum(map(sum, fitting.values()))), (counts["faulty"], len(pieces))]
    shares += [(counts["judged"], counts["scored"] * bool(counts["judged"])), (counts["right"], counts["judged"])]
    return [str(len(pieces)), *(f"{100 * part / whole:.0f} % of {whole}" if whole else "" for part, whole in shares)]


def _talkers_in(videos: Path, least: int) -> list[Talker]:
    talkers = talkers_of(list_videos(videos))
    if len(talkers) < least:
        raise SystemExit(
            f"error: {videos} has {len(talkers)} videos of one person who talks for 8 s; this needs {least}"
        )
    console.print("talkers:", *(f"{Path(each.path).name} ({len(each.cuts_s)} faint cuts)" for each in talkers))
    return talkers


def _fitting(truth: dict[str, list[Shot]]) -> dict[tuple[str, int], list[int]]:
    """How many windows fit into each panel of each shot."""
    return {
        (name, number): [
            int((np.diff(shot.edges_s(panel)) * FPS // FRAMES).sum()) for panel in range(len(shot.talkers))
        ]
        for name, shots in truth.items()
        for number, shot in enumerate(shots)
    }


def _faceloom(checkout: Path | None, *arguments: str | Path) -> None:
    environment = os.environ | ({"PYTHONPATH": str(checkout.absolute())} if checkout else {})
    subprocess.run([sys.executable, "-P", "-m", "faceloom", *map(str, arguments)], env=environment, check=True)


if __name__ == "__main__":
    main()
