"""Captions of samples: measured, from tables, and from a model behind an endpoint."""

import base64
import io
import json
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import numpy as np
import pytest
from PIL import Image

from faceloom.captioning import sources
from faceloom.captioning.sentence import describe
from faceloom.captioning.thread_runner import give_captions
from faceloom.captioning.user_table import match_caption_table
from faceloom.curation.ledger import Decision
from faceloom.curation.rules.outcome import Kept
from faceloom.errors import UserError
from faceloom.exports.kept_samples import KeptSampleReader
from faceloom.shards.verify import verify
from tests.captions import moving_faces
from tests.captions.moving_faces import CLIPS, face, of_ledger
from tests.curation.ledgers import write_whole_dataset

video = moving_faces.video
dataset = moving_faces.dataset


@pytest.mark.parametrize(
    ("shown", "caption"),
    [
        (face(), "A medium close-up of a person."),
        (face(lips_hz=2.0, height=0.7), "A close-up of a person who talks."),
        (face(lips_hz=0.5, height=0.2), "A medium shot of a person."),
        (face(turn_deg=(30, 0, 0)), "A medium close-up of a person who turns the head to the right."),
        (
            face(lips_hz=2.0, turn_deg=(-30, 25, 0), blendshapes=(44, 45)),
            "A medium close-up of a person who talks, smiles, turns the head to the left and lowers the head.",
        ),
        (face(turn_deg=(0, 0, 30), blendshapes=(9, 10)), "A medium close-up of a person who keeps the eyes closed."),
    ],
)
def test_a_sentence_says_what_the_face_does(shown, caption):
    assert describe(shown.__getitem__) == caption


def test_lips_that_move_without_a_voice_do_not_talk():
    silent = face(lips_hz=2.0)
    silent["meta.json"]["statistics"] |= {"speech_share": 0.0}
    assert describe(silent.__getitem__) == "A medium close-up of a person."


def test_a_command_gives_the_samples_captions_that_the_ledger_and_exports_have(dataset, run):
    assert of_ledger(dataset) == (
        ("talk.mp4", None, None),
        ("gone.mp4", None, None),
        ("smile.mp4", "Ann smiles", "label"),
    )
    before = verify(dataset)
    code, told, _ = run("captions", dataset)
    assert (code, told) == (0, "2 samples have a caption: 1 measured, 1 label\n")
    talks = "A medium close-up of a person who talks."
    assert of_ledger(dataset) == (
        ("talk.mp4", talks, "measured"),
        ("gone.mp4", None, None),
        ("smile.mp4", "Ann smiles", "label"),
    )
    reader = KeptSampleReader(dataset, "other", None)
    assert [clip.caption for block in (0, 1) for clip in reader.read(block, None, ())] == [
        talks,
        "Ann smiles",
    ]
    assert verify(dataset) == before


def test_a_table_names_clips_by_id_or_source_and_replaces_a_label(dataset, tmp_path, run):
    table = tmp_path / "captions.csv"
    table.write_text(
        f'Clip;Video;Text\n{CLIPS[0].clip_id.upper()};;"Bo talks;\nof cars"\n;smile.mp4;Ann laughs\n;x.mp4;x\n',
        "utf-8-sig",
    )
    assert run("captions", dataset, "--table", table)[0] == 0
    assert of_ledger(dataset)[::2] == (("talk.mp4", "Bo talks; of cars", "table"), ("smile.mp4", "Ann laughs", "table"))
    table.write_text("source,caption\na.mp4,one\na.mp4,two\n")
    with pytest.raises(UserError, match=r"line 3, column caption: 'two' differs from .* earlier row"):
        match_caption_table(table, dataset)


class Answering(BaseHTTPRequestHandler):
    """An endpoint with OpenAI's interface. ``server.replies`` are statuses and texts, of which the last one is repeated."""

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.asked.append((self.path, self.headers["Authorization"], body))
        status, text = self.server.replies[0]
        self.server.replies = self.server.replies[1:] or self.server.replies
        answer = json.dumps({"choices": [{"message": {"content": text}}]}).encode()
        self.send_response(status)
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass


@pytest.fixture
def endpoint() -> Iterator[ThreadingHTTPServer]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Answering) as server:
        server.asked, server.replies = [], [(200, "<think>who?</think>\n A man\n talks. ")]
        Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_a_model_sees_four_frames_and_says_what_they_show(dataset, endpoint, run, monkeypatch):
    monkeypatch.setenv("MY_KEY", "secret")
    monkeypatch.setattr("time.sleep", lambda _: None)
    endpoint.replies.insert(0, (503, "busy"))
    url = f"http://127.0.0.1:{endpoint.server_port}/v1"
    code, _, _ = run("captions", dataset, "--endpoint", url, "--model", "see", "--key-from", "MY_KEY")
    assert (code, of_ledger(dataset)[0]) == (0, ("talk.mp4", "A man talks.", "see"))
    assert len(endpoint.asked) == 2
    path, key, question = endpoint.asked[-1]
    assert (path, key, question["model"]) == ("/v1/chat/completions", "Bearer secret", "see")
    (asked,) = question["messages"]
    urls = [part["image_url"]["url"] for part in asked["content"] if part["type"] == "image_url"]
    seen = [np.asarray(Image.open(io.BytesIO(base64.b64decode(url.split(",")[1])))).mean() for url in urls]
    assert seen == pytest.approx([0, 80, 160, 240], abs=3)


@pytest.mark.parametrize(
    ("reply", "reason"), [((307, ""), "307"), ((401, "no key"), "401: .*no key"), ((200, " "), "the answer is empty")]
)
def test_a_source_that_only_fails_ends_the_run_with_its_reason(dataset, endpoint, reply, reason, monkeypatch):
    monkeypatch.setattr("faceloom.captioning.selection._MAX_CONSECUTIVE_FAILURES", 2)
    endpoint.replies = [(200, "A man talks."), reply]
    source = sources.of_model(f"http://127.0.0.1:{endpoint.server_port}", "see", "?", None, 1)
    assert give_captions(dataset, source, replace=True, report=lambda *_: None)["see"] == 1
    with pytest.raises(UserError, match=f"see returned no caption 2 times in a row: {reason}"):
        give_captions(dataset, source, replace=True, report=lambda *_: None)
    assert of_ledger(dataset)[0] == ("talk.mp4", "A man talks.", "see")
    assert {path for path, _, _ in endpoint.asked} == {"/chat/completions"}


@pytest.mark.parametrize(("model", "again"), [("first", CLIPS[1:]), ("second", CLIPS)])
def test_an_interrupted_replacement_resumes_with_the_same_model(tmp_path, model, again):
    write_whole_dataset(tmp_path / "set", [[Decision(clip, Kept()) for clip in CLIPS]])

    def asked_by(name, stop_at=None):
        asked = []

        def ask(sample):
            if sample.clip_id == stop_at:
                raise KeyboardInterrupt
            asked.append(sample.clip_id)
            return "a person"

        give_captions(tmp_path / "set", sources.CaptionSource(name, ask), replace=True, report=lambda *_: None)
        return asked

    with pytest.raises(KeyboardInterrupt):
        asked_by("first", stop_at=CLIPS[1].clip_id)
    assert asked_by(model) == [clip.clip_id for clip in again]
    assert asked_by(model) == [clip.clip_id for clip in CLIPS]
