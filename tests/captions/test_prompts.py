"""The prompts of a build: what is measured of the exported clip, ``--caption``, ``--trigger`` and ``--captioner``."""

import base64
import hashlib
import io
import json
import re
import shutil
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import av
import numpy as np
import pyarrow as pa
import pytest
from PIL import Image
from rich.console import Console

import faceloom
from faceloom.builder.request import BuildRequest
from faceloom.builder.steps.captions import BuildPrompts
from faceloom.captioning.sentence import describe
from faceloom.captions.prompts.view import ClipFormat
from faceloom.captions.prompts.voice import identify_voice
from faceloom.curation.audio.transcript import Transcript
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.rules.outcome import Kept
from faceloom.errors import UserError
from faceloom.exports.kept_samples import KeptSampleReader
from faceloom.exports.targets.target import CAPTION
from faceloom.fingerprint import fingerprint
from faceloom.landmarks.record import dequantise, quantise
from faceloom.shards.dataset import ledger_path
from faceloom.shards.decisions.sample_captions import SampleCaptions
from faceloom.shards.schema import FRAMES
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.shards.side_tables.captions import Caption, read_captions, write_captions
from faceloom.shards.side_tables.prompts import PromptsRecord, write_prompts
from faceloom.shards.side_tables.trigger import add_trigger_word
from faceloom.shards.video import encode_video
from faceloom.stills.captions import caption_stills
from tests.builder.forecast.stopped_runs import footage, runs  # noqa: F401
from tests.captions.moving_faces import FRAMED, LONGER, SECONDS, moving, poses
from tests.curation.datasets import blank_sample, write_dataset
from tests.ingest.sidecar_projects import AS_TEXT, AWKWARD, Project
from tests.videos import add_video
from tests.waiting import reserved_port

TALKS = "A medium close-up of a person who faces the camera and talks."
SORRY = "I'm sorry, I can't help with that."
SAMPLES = ClipFormat()


class Built:
    """A dataset with these samples, and the step of a build that gives it prompts."""

    def __init__(self, out, faces, clips=None, video=b"....ftyp"):
        self.out, self.dataset = out, out / "dataset"
        self.clips = clips or [Clip("set", f"{number}.mp4", f"{number}.mp4") for number in range(len(faces))]
        files = {"video.mp4": video, "face.jpg": b"\xff\xd8\xff", "reference.jpg": b"\xff\xd8\xff"}
        samples = {
            clip: blank_sample(clip) | made | files | {"meta.json": blank_sample(clip)["meta.json"] | made["meta.json"]}
            for clip, made in zip(self.clips, faces, strict=True)
        }
        record = write_dataset(self.dataset, [[Decision(clip, Kept()) for clip in self.clips]], samples)
        ledger = hashlib.sha256(ledger_path(self.dataset, 0).read_bytes()).hexdigest()
        record.model_copy(update={"ledger": (ledger,)}).save(self.dataset)

    def run(self, view=SAMPLES, new=True, reused=None, **options):
        """Returns the last line."""
        prompts = BuildPrompts(BuildRequest(self.out, self.out, **options), [reused] if reused else [], new=new)
        prompts.apply(view, Console(quiet=True))
        return "\n".join(prompts.format_lines())

    @property
    def texts(self):
        return [clip.caption for clip in KeptSampleReader(self.dataset, CAPTION, None).read(0, None, ())]


def test_a_sentence_says_what_the_face_does(tmp_path):
    cases = [
        (moving(lips_hz=2.0, height=0.7), "close-up of a person who faces the camera and talks"),
        (moving(yaw=[-30], height=0.2), "medium shot of a person who faces to the left"),
        (moving(yaw=[0, 30], pitch=[0, 25]), "who turns their head to the right and lowers it"),
        (moving(yaw=[0, -30, 0]), "who turns their head to the left and back"),
        (moving(yaw=[40, 0]), "who turns towards the camera"),
        (moving(yaw=[55, 30]), "who faces to the right and moves their head"),
        (moving(yaw=[16], pitch=[0, -25, 0]), "who briefly raises their head"),
        (moving(yaw=[16], roll=[0, 20], smile=[0.8]), "who smiles and tilts their head"),
        (moving(yaw=[16], smile=[0, 0, 0.8, 0.8]), "who breaks into a smile"),
        (moving(yaw=[16], smile=[0, 0, 1, 0, 0]), "who smiles for a moment"),
        (moving(yaw=[16], smile=[0, 0, 0.6, 0, 0]), "of a person"),
    ]
    built = Built(tmp_path, [made for made, _ in cases])
    assert built.run() == "Captions: 11 generated from a template (11 unique)"
    for text, (_, words) in zip(built.texts, cases, strict=True):
        assert text.endswith(f" {words}.")


def test_what_is_not_clear_has_no_direction_and_is_no_smile(tmp_path):
    sways, vowels = moving(yaw=[0, 25]), moving(smile=[0, 0.9, 0.9, 0.9] * 12 + [0.9])
    points = dequantise(sways["landmarks.u16.npy"])
    points[..., 0] += np.linspace(-0.2, 0.2, FRAMES)[:, None]
    sways["landmarks.u16.npy"] = quantise(points)
    less_down, both_ways, straightens = moving(pitch=[35, 8]), moving(yaw=[0, -25, 25]), moving(roll=[20, 0])
    faces = [sways, less_down, both_ways, straightens, moving(yaw=[-10, 10]), vowels]
    built = Built(tmp_path, faces)
    built.run()
    for text in [*built.texts, *(describe(made.__getitem__) for made in faces)]:
        assert not re.search("turns|raises|lowers|tilts|smile", text)
    assert ["moves their head" in text for text in built.texts] == [True] * 5 + [False]


def test_the_framing_is_named_by_how_much_of_the_body_the_crop_shows(tmp_path):
    to_the_chest = moving(height=0.25, meta={"crop_xywh": [0, -180, 720, 480]})
    built = Built(tmp_path, [moving(height=0.25), to_the_chest, moving(height=0.08)])
    built.run()
    assert [text.partition(" of ")[0] for text in built.texts] == ["A medium shot", "A medium close-up", "A video"]


def test_a_wide_mouth_with_shut_eyes_is_not_called_a_smile(tmp_path):
    crying = moving(yaw=[16], smile=[0.8])
    crying["blendshapes.npy"][:, 9:11] = 0.75
    built = Built(tmp_path, [moving(yaw=[16], smile=[0.8]), crying])
    built.run()
    assert ["smile" in text for text in built.texts] == [True, False]


def test_it_is_about_the_crop_and_the_span_of_the_export(tmp_path):
    built = Built(tmp_path, [moving(yaw=[0, 0, 0, 30], meta=FRAMED)])
    built.run()
    assert built.texts == ["A medium close-up of a person who turns their head to the right."]
    built.run(ClipFormat((33,), 16, "framed"))
    assert built.texts == ["A close-up of a person who faces the camera."]
    built.run(ClipFormat((33, 65, 81), 16, None))  # the export will choose the crop
    assert built.texts == ["A video of a person who turns their head to the right."]


def test_the_end_of_a_clip_that_is_longer_than_its_sample_is_from_the_track_of_the_same_face(tmp_path):
    made = moving(meta=FRAMED | LONGER)
    built, times_s = Built(tmp_path, [made]), np.arange(-12, 90) / 12

    def track(shift, turn_deg):
        points = np.tile(dequantise(made["landmarks.u16.npy"])[0] + shift, (len(times_s), 1, 1))
        yaw = np.interp(times_s, [4, 4.6, 5.1, 5.5], [0, turn_deg, turn_deg, -turn_deg])
        arrays = {"points": points, "blendshapes": np.zeros((len(yaw), 52)), "pose": poses(yaw[:, None] * [1, 0, 0])}
        row = {name: values.ravel().tolist() for name, values in arrays.items()}
        return {"clip_id": built.clips[0].clip_id, "times_s": times_s.tolist(), **row}

    tracks = pa.Table.from_pylist([track(0.3, 30), track(0, -30)])
    write_analysis(built.dataset, 0, [{"tracks": tracks}], ledger_path(built.dataset, 0).read_bytes())
    built.run(ClipFormat((81,), 16, "framed"))
    assert built.texts == ["A close-up of a person who turns their head to the left."]


@pytest.mark.parametrize(
    ("speaking_s", "listening_s", "seconds", "lips_hz", "said", "voice"),
    [
        (3.0, 0.0, 4.0, 0.8, None, "own"),
        (0.0, 3.5, 4.0, 0.0, None, "other"),
        (0.0, 3.5, 4.0, 2.0, None, None),  # chews, or is not heard
        (1.2, 2.5, 4.0, 2.0, None, None),
        (0.0, 0.0, 4.0, 2.0, None, None),
        (1.5, 0.0, 2.0, 0.0, None, None),  # all speech may come after the clip
        (0.0, 2.5, 2.0, 0.0, None, None),
        (2.0, 0.0, 2.0, 2.0, Transcript(speech=((2.0, 4.0),)), None),  # the prompt goes on with "No one speaks."
        (None, None, 4.0, 2.0, None, "own"),  # no audio
    ],
)
def test_only_who_is_known_to_speak_in_the_clip_talks(speaking_s, listening_s, seconds, lips_hz, said, voice):
    statistics = {"speaker_speaking_s": speaking_s, "speaker_listening_s": listening_s}
    assert (
        identify_voice({"pts_s": SECONDS, "n_valid": FRAMES, "statistics": statistics}, seconds, said, lips_hz) == voice
    )


@pytest.mark.parametrize(
    ("caption", "trigger", "prompt"),
    [
        ("a man", "zxq", "zxq, a man"),
        ("Zxq's hand", "zxq", None),
        ("一个zxq在说话", "zxq", None),
        ("a banana for Annabel", "anna", "anna, a banana for Annabel"),
        ("a man", r"[a.\1]", r"[a.\1], a man"),
        (
            "integrated_multimodal_description: [Shot 1] a man",
            "zxq",
            "integrated_multimodal_description: [Shot 1] zxq, a man",
        ),
    ],
)
def test_the_trigger_is_in_a_caption_once(caption, trigger, prompt):
    assert add_trigger_word(caption, trigger) == add_trigger_word(prompt or caption, trigger) == (prompt or caption)


def test_options_stay_until_they_are_changed_or_taken_back_and_the_users_captions_win(tmp_path):
    clips = [Clip("set", "a", "a"), Clip("set", "b", "b", labels=label_text(Caption="zxq waves"))]
    built = Built(tmp_path, [moving(lips_hz=2.0)] * 2, clips)
    told = built.run(caption=AWKWARD, trigger="zxq")
    assert told == "Captions: 1 from --caption, 1 from your table (2 unique); trigger word: zxq"
    assert (built.run(new=False), built.texts) == (told, [f"zxq, {AS_TEXT}", "zxq waves"])
    built.run(new=False, caption="None", trigger="安娜")
    assert (built.texts, SampleCaptions(built.dataset).trigger) == ([f"安娜, {TALKS}", "安娜, zxq waves"], "安娜")
    built.run(new=False, trigger="")
    assert (built.texts, SampleCaptions(built.dataset).trigger) == ([TALKS, "zxq waves"], None)


def test_a_text_file_wins_for_as_long_as_it_is_there(tmp_path):
    here = Project(tmp_path, tmp_path / "talks")
    here.videos("a.mp4", "b.mp4")
    here.list()
    built = Built(tmp_path, [moving(lips_hz=2.0)] * 2, here.clips)
    built.run()
    here.write({"a.txt": "a man"})
    assert "not used" not in here.build()
    assert built.texts == ["a man", TALKS]
    assert built.run().startswith("Captions: 1 from text files, 1 generated")
    (here.folder / "a.txt").unlink()
    here.build()
    assert built.run() == "Captions: 2 generated from a template (1 unique)"


def test_other_commands_replace_what_only_stands_in_and_keep_the_trigger(tmp_path, run):
    built = Built(tmp_path, [moving(lips_hz=2.0)] * 2)
    built.run(trigger="zxq")
    (tmp_path / "t.csv").write_text("source,caption\n0.mp4,a man\n")
    assert run("captions", built.dataset, "--table", tmp_path / "t.csv")[0] == 0
    built.run()
    assert built.texts == ["zxq, a man", f"zxq, {TALKS}"]
    assert [clip.caption for clip in KeptSampleReader(built.dataset, "of the export", None).read(0, None, ())] == [
        "zxq, a man",
        "zxq, of the export",
    ]
    assert run("shards", "repack", built.dataset, "--out", tmp_path / "repacked")[0] == 0
    repacked = SampleCaptions(tmp_path / "repacked")
    texts = [add_trigger_word(caption.text, repacked.trigger) for caption in repacked.read(0, []).values()]
    assert sorted(texts) == sorted(built.texts)


class Serving(BaseHTTPRequestHandler):
    """Has ``server.models``. ``server.answer`` gets the width of the pictures, and returns a text or a status."""

    def do_GET(self):
        self.reply(200 if self.path == "/v1/models" else 404, {"data": [{"id": name} for name in self.server.models]})

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        *pictures, question = body["messages"][0]["content"]
        answer = self.server.of_grey if body["model"] in self.server.models else 404
        seen = [Image.open(io.BytesIO(base64.b64decode(each["image_url"]["url"].split(",")[1]))) for each in pictures]
        if seen[0].size != (224, 224):  # the check
            self.server.asked.append((question["text"], seen, self.headers["Authorization"]))
            answer = self.server.answer(seen[0].width)
        self.reply(answer if isinstance(answer, int) else 200, {"choices": [{"message": {"content": answer}}]})

    def reply(self, status, tree):
        self.send_response(status)
        self.send_header("Content-Length", str(len(data := json.dumps(tree).encode())))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Serving) as server:
        server.models, server.asked, server.answer = ["see"], [], lambda width: f"{width} px"
        server.of_grey = "I cannot see a person."
        server.url = f"http://127.0.0.1:{server.server_port}/v1"
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def video():
    """Its frames get brighter by 5 levels each."""
    return encode_video([np.full((480, 720, 3), 5 * i, np.uint8) for i in range(FRAMES)], 12)


def with_bars(tmp_path, video, *widths):
    """The server tells the samples apart by their ``widths``."""
    return Built(tmp_path, [moving(lips_hz=2.0, meta={"valid_x0x1": [0, each]}) for each in widths], video=video)


def test_a_captioner_sees_the_exported_span_without_bars_and_is_asked_again_only_for_a_reason(
    tmp_path, video, server, monkeypatch
):
    monkeypatch.setenv("FACELOOM_CAPTIONER_KEY", "secret")
    built, view = with_bars(tmp_path, video, 480), ClipFormat((33,), 16)
    assert built.run(view, captioner=f"{server.url}/chat/completions", caption="unused").startswith(
        "Captions: 1 from see ("
    )
    ((question, seen, key),) = server.asked
    assert (built.texts, key) == (["480 px"], "Bearer secret")
    assert [np.asarray(each).mean() for each in seen] == pytest.approx([0, 40, 80, 120], abs=3)
    assert question.startswith("The person is talking. ")
    assert "who is seen" not in question
    assert not [path for path in tmp_path.rglob("*") if path.is_file() and b"secret" in path.read_bytes()]

    built.run(view, trigger="zxq")
    assert "Do not describe the face" in server.asked[1][0]
    server.models = []  # nothing below needs the server
    built.run(view, trigger="abc", captioner=server.url)
    assert (built.texts, len(server.asked)) == (["abc, 480 px"], 2)
    with pytest.raises(UserError, match="404"):
        built.run(view, captioner=f"{server.url}#typo")
    assert built.run(view).startswith("Captions: 1 from see (")
    built.run(view, captioner="none")
    assert built.texts == ["abc, unused"]


def test_a_clip_without_an_answer_falls_back_and_a_captioner_that_only_fails_ends_the_run(
    tmp_path, video, server, monkeypatch
):
    monkeypatch.setattr("faceloom.captioning.selection._MAX_CONSECUTIVE_FAILURES", 2)
    built = with_bars(tmp_path, video, 100, 200, 300, 400)
    server.answer = lambda width: {200: 400, 300: " "}.get(width, AWKWARD)
    with pytest.raises(UserError, match="see returned no caption 2 times in a row: the answer is empty"):
        built.run(captioner=server.url)
    told = built.run(captioner=server.url)
    assert told.startswith(
        "Captions: 2 from see, 2 generated from a template (2 unique); the captioner failed on 2 samples"
    )
    assert built.texts == [AS_TEXT, TALKS, TALKS, AS_TEXT]
    assert [seen[0].width for _, seen, _ in server.asked].count(100) == 1
    server.answer = lambda _: "at last"
    assert built.run() == told
    built.run(captioner=server.url)
    assert built.texts == [AS_TEXT, "at last", "at last", AS_TEXT]


@pytest.mark.parametrize(("frames", "longer"), [(81, True), (49, False)])
def test_a_captioner_sees_what_the_export_has_beyond_the_sample(tmp_path, video, server, monkeypatch, frames, longer):
    monkeypatch.setattr("faceloom.curation.pipeline.migrations.source_evidence.source_matches_sample", lambda *_: True)
    source, (y, x) = tmp_path / "a.mp4", np.mgrid[:160, :240]
    with av.open(source, "w") as file:  # red is x, green is y, and blue is twice the frame's number
        stream = add_video(file, "libx264", 16, {"crf": "5", "preset": "ultrafast"}, width=240, height=160)
        for number in range(112):
            pixels = np.dstack([x, y, np.full_like(x, 2 * number)]).astype(np.uint8)
            file.mux(stream.encode(av.VideoFrame.from_ndarray(pixels)))
        file.mux(stream.encode())
    crops = {"crop_xywh": [45, 30, 150, 100], "framed": {"crop_xywh": [20, 30, 200, 100], "size": [400, 200]}}
    meta = crops | {"source_wh": [240, 160], "pts_s": (1 + SECONDS).tolist()}
    meta |= {"longer": crops | {"pts_s": [1.0, 6.25]}} if longer else {}
    built = Built(tmp_path, [moving(meta=meta)], [Clip("set", "a", str(source))], video)
    view = ClipFormat((frames,), 16, "framed")
    built.run(view, captioner=server.url)
    assert built.texts == ["400 px"]
    for picture, number in zip(server.asked[0][1], np.linspace(16, 15 + frames, 4), strict=True):
        corners = [*picture.getpixel((0, 0)), *picture.getpixel((399, 199))]
        assert corners == pytest.approx([20, 30, 2 * number, 219, 129, 2 * number], abs=6)
    source.unlink()
    built.run(view, trigger="zxq")
    assert built.texts == ["zxq, 720 px"]


def test_refusals_fall_back_and_end_no_run(tmp_path, video, server, monkeypatch):
    monkeypatch.setattr("faceloom.captioning.selection._MAX_CONSECUTIVE_FAILURES", 1)
    built, server.answer = with_bars(tmp_path, video, 100), lambda _: SORRY
    assert "the captioner failed on 1 sample" in built.run(captioner=server.url)
    assert built.texts == [TALKS]


@pytest.mark.parametrize("command", ["build", "captions"])
@pytest.mark.parametrize("first", [SORRY, "A man."])
def test_only_a_model_that_refuses_everything_is_given_up(tmp_path, video, server, run, monkeypatch, command, first):
    monkeypatch.setattr("faceloom.captioning.selection._MAX_REFUSALS", 2)
    monkeypatch.setattr(
        "faceloom.captioning.sources.pictures_of",
        lambda sample: [Image.new("RGB", (8 if sample.source_key == "0.mp4" else 16, 8))],
    )
    built, server.answer = with_bars(tmp_path, video, 720, 720, 720), lambda width: first if width == 8 else SORRY
    if command == "captions":
        for _ in range(2):
            told = run("captions", built.dataset, "--endpoint", server.url, "--model", "see")
            assert ("refused 2 samples" in str(told)) == (first == SORRY)
    elif first == SORRY:
        with pytest.raises(UserError, match="refused 2 samples"):
            built.run(captioner=server.url)
    else:
        assert "failed on 2 samples" in built.run(captioner=server.url)


def test_a_remote_source_is_fetched_once_for_all_its_clips(tmp_path, video, server, monkeypatch):
    fetched, fetch = [], "faceloom.curation.pipeline.fetch"
    monkeypatch.setattr("faceloom.curation.pipeline.migrations.source_evidence.source_matches_sample", lambda *_: True)
    monkeypatch.setattr("faceloom.captioning.captioner._CONCURRENT_REQUESTS", 1)
    monkeypatch.setattr(f"{fetch}.is_remote", lambda _: True)
    monkeypatch.setattr(f"{fetch}.download", lambda path, copy, _: (fetched.append(path.stem), shutil.copy(path, copy)))
    for name in "abc":
        (tmp_path / f"{name}.mp4").write_bytes(video)
    clips = [Clip("set", str(at), str(tmp_path / f"{name}.mp4")) for at, name in enumerate("abcabc")]
    meta = {"source_wh": [720, 480], "framed": {"crop_xywh": [0, 0, 720, 360], "size": [400, 200]}}
    built = Built(tmp_path, [moving(meta=meta | {"crop_xywh": [0, 0, 540, 360]})] * 6, clips, video)
    built.run(ClipFormat((9,), 12, "framed"), captioner=server.url)
    assert (built.texts, sorted(fetched)) == (["400 px"] * 6, list("abc"))


def test_stored_sentences_and_the_texts_of_a_users_own_source_stay(tmp_path):
    built = Built(tmp_path, [moving()] * 2)
    write_prompts(built.dataset, PromptsRecord(described=fingerprint(view=((), 0, "sample"), revision=1)))
    stored = [Caption("As it was.", "build:measured"), Caption("**Ann** says: I can't help it.", "mine")]
    write_captions(built.dataset, 0, {clip.clip_id: each for clip, each in zip(built.clips, stored, strict=True)})
    built.run(new=False)
    assert built.texts == [each.text for each in stored]


@pytest.mark.parametrize(("reply", "told"), [("", "is empty"), ("<think>So", "; use a model that does not reason")])
def test_the_check_wants_a_finished_answer(tmp_path, server, reply, told):
    server.of_grey = reply
    with pytest.raises(UserError, match=told):
        BuildPrompts(BuildRequest(tmp_path, tmp_path, captioner=server.url), [], new=True).check()


@pytest.mark.parametrize("command", ["build", "captions"])
def test_of_the_answers_that_a_release_stored_only_refusals_are_asked_for_again(tmp_path, video, server, run, command):
    question = (
        "These pictures are frames of one video, in their order. Describe it in one or two sentences, as a caption to "
        "train a video model with: who is seen and how, what the person does, the clothes, the light and the "
        "surroundings. Answer with the caption only."
    )
    built, asked = with_bars(tmp_path, video, 720, 720, 720), fingerprint(captioner=server.url, question=question)
    described = fingerprint(view=((), 0, "sample"), revision=1)
    write_prompts(built.dataset, PromptsRecord(captioner=server.url, asked=asked, described=described))
    stored = [Caption(SORRY, "build:see"), Caption("**Caption:** A man.", "build:see"), Caption(SORRY, "table")]
    write_captions(built.dataset, 0, {clip.clip_id: each for clip, each in zip(built.clips, stored, strict=True)})
    assert built.texts == [CAPTION, "A man.", SORRY]
    if command == "build":
        built.run(new=False)
    else:
        run("captions", built.dataset, "--endpoint", server.url, "--model", "see")
    assert (built.texts, len(server.asked)) == (["720 px", "A man.", SORRY], 1)


def test_a_still_is_described_as_one_picture_and_only_once(tmp_path, server):
    (tmp_path / "stills").mkdir()
    known = {"source_key": "a", "crop": [0, 100, 300, 300], "statistics": [("face_height_px", 120.0)]}
    stills = [known | {"still_id": name, "file": f"{name}.png"} for name in ("large", "refused", "lost")]
    Image.new("RGB", (2000, 1000)).save(tmp_path / "stills/large.png")
    Image.new("RGB", (300, 200)).save(tmp_path / "stills/refused.png")

    def caption(again=False, **options):
        write_prompts(tmp_path, PromptsRecord(**options))
        caption_stills(tmp_path, stills, retry_failed=again)
        return [still["caption"] for still in stills]

    server.answer, measured = lambda width: SORRY if width == 300 else f"{width} px", "A close-up of a person."
    assert caption(captioner=server.url) == ["832 px", measured, measured]
    assert caption(captioner=server.url, caption="a man") == ["832 px", "a man", "a man"]
    assert [("video" in question, len(seen)) for question, seen, _ in server.asked] == [(False, 1)] * 2
    server.answer = lambda _: "at last"
    assert caption(again=True, captioner=server.url) == ["832 px", "at last", measured]
    assert caption() == [measured] * 3


def test_a_dataset_without_samples_remembers_the_options(tmp_path):
    built = Built(tmp_path, [])
    assert (built.run(trigger="zxq"), SampleCaptions(built.dataset).trigger) == ("", "zxq")


def test_a_second_cut_has_the_text_and_the_trigger_but_sends_nothing_unasked(tmp_path, video, server):
    old, new = (with_bars(tmp_path / name, video, 720) for name in ("old", "new"))
    old.run(caption="a man", trigger="zxq", captioner=server.url)
    assert "--captioner" in new.run(reused=old.dataset)
    assert (new.texts, len(server.asked)) == (["zxq, a man"], 1)


def test_a_wrong_captioner_is_refused_before_any_clip(footage, runs, server, run, tmp_path):  # noqa: F811
    (tmp_path / "text").mkdir()
    (tmp_path / "text/config.json").write_text('{"model_type": "gpt2"}')
    server.models, out = ["see", "other"], tmp_path / "out"
    for captioner, told in {
        "no/such/folder": "there is no such folder",
        "localhost:8000/v1": "a URL such as http://",
        "us/typo": "neither a folder nor in the local cache",
        tmp_path / "text": "it is a gpt2 model",
        f"http://127.0.0.1:{reserved_port()}/v1": "it cannot be reached",
        server.url.removesuffix("/v1"): "HTTP 404",
        server.url: rf"serves 2 models \(see, other\); select one with {server.url}#MODEL",
        f"{server.url}#typo": "did not return a caption: 404",
        f"{server.url}?key=1": "set FACELOOM_CAPTIONER_KEY",
    }.items():
        with pytest.raises(UserError, match=told):
            faceloom.build(footage, out, target="musubi", captioner=captioner, quiet=True)
    assert (runs, list(out.rglob("prompts.json"))) == ([], [])
    plan = ("build", footage, "--out", out, "--for", "musubi", "--plan", "--captioner")
    assert "from us/typo (to be downloaded)" in run(*plan, "us/typo")[1]
    assert run(*plan, server.url)[0] == 2
    assert "us/typo" in run("models", "fetch", "--captioner", "us/typo")[2]

    with pytest.raises(UserError, match="stopped"):
        faceloom.build(footage, out, target="musubi", captioner=f"{server.url}#see", trigger="zxq", quiet=True)
    assert (SampleCaptions(out / "dataset").trigger, read_captions(out / "dataset", 0)) == ("zxq", {})
