"""A build with stills of several people, and functions that look up and review these stills."""

import numpy as np
from PIL import Image, ImageOps

from faceloom.review.export_update import update_export
from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions
from faceloom.shards.decisions.stills import resolve_still_decisions
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests import fetched
from tests.e2e.command import BARE
from tests.e2e.takedown_traces import sets
from tests.stored_data.make_reviewed import _faceloom

CHEAP = (*BARE, *sets("run.face.workers=1", "run.flow.workers=1", "measures.cover=false", "measures.company=false"))


def make_build(folder):
    """She has a photo and shots that are too short for a clip. The astronaut has only a photo. One of both is too small."""
    (footage := folder / "footage").mkdir()
    woman = fetched.frames("demo/woman.mp4")
    for name, gamma in {"bright": 0.6, "plain": 1, "dim": 1.6}.items():
        frames = (255 * np.linspace(0, 1, 256) ** gamma).astype(np.uint8)[np.stack(woman[252:274])]
        (footage / f"{name}.mp4").write_bytes(encode_sample(frames, 24, None, SampleVideoConfig()))
    exif = Image.Exif()
    exif.update({0x0112: 6, 0x013B: "the photographer"})
    Image.fromarray(woman[290][:, ::-1]).rotate(90, expand=True).save(footage / "her.jpg", exif=exif, quality=95)
    (footage / "her.txt").write_text("a woman at home")
    Image.open(fetched.model("demo/astronaut.png")).convert("L").save(footage / "astronaut.png")
    pair = Image.new("RGB", (560, 280))
    pair.paste(ImageOps.fit(Image.fromarray(woman[200]), (280, 280)))
    pair.paste(Image.open(footage / "astronaut.png").crop((125, 20, 325, 220)).resize((280, 280)), (280, 0))
    for name in ("pair.jpg", "pair2.jpg"):
        pair.save(footage / name, quality=95)
    (footage / "broken.jpg").write_bytes((footage / "her.jpg").read_bytes()[:2000])
    _faceloom("build", footage, "--out", folder / "out", "--for", "musubi", "--stills", 2, "--trigger", "zxq", *CHEAP)


def prompts(out):
    """Of the pictures in the export, by id."""
    texts = {path.stem: path.read_text() for path in out.glob("export/images/*.txt")}
    assert {path.stem for path in out.glob("export/images/*.??g")} == texts.keys()
    return texts


def still_of(out, ending):
    return next(row for row in resolve_still_decisions(out / "dataset") if row["source_key"].endswith(ending))


def decide(out, action, of=None, **details):
    append_decisions(out / "dataset", [decision := ReviewDecision(action=action, of=of, **details)])
    update_export(out / "dataset", out / "export")
    return decision.id
