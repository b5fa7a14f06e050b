"""Endpoints that cut answers off, refuse options, or are busy."""

import json
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Barrier, Thread

import pytest
from PIL import Image

from faceloom.captioning import sources
from faceloom.captions.samples import Sample
from faceloom.errors import UserError

SAMPLE = Sample("0", "0", {}.get)


def answer(content, reason="stop", **more):
    return 200, {}, {"choices": [{"message": {"content": content, **more}, "finish_reason": reason}]}


def error(status, message, headers=None):
    return status, headers or {}, {"error": {"message": message}}


class Replying(BaseHTTPRequestHandler):
    """``server.reply(question)`` gives status, headers and body."""

    def do_POST(self):
        question = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.asked.append({name: question[name] for name in question.keys() - {"model", "messages"}})
        status, headers, body = self.server.reply(question)
        data = json.dumps(body).encode()
        self.send_response(status)
        for name, value in ({"Content-Length": len(data)} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *_):
        pass


@pytest.fixture
def server(monkeypatch):
    """``server.caption()`` asks it for a caption. Pauses take no time, and are noted in ``server.pauses``."""
    monkeypatch.setattr(sources, "pictures_of", lambda _: [Image.new("RGB", (8, 8))])
    with ThreadingHTTPServer(("127.0.0.1", 0), Replying) as server:
        server.url = f"http://127.0.0.1:{server.server_port}"
        source = sources.of_model(server.url, "see", "?", None, 1)
        server.asked, server.pauses, server.caption = [], [], lambda: source.caption(SAMPLE)
        monkeypatch.setattr("time.sleep", server.pauses.append)
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (answer("Okay, the user wants", "length"), "cut off at the limit of 16384 tokens; raise --max-tokens"),
        (answer("<think>Who?</think> A man who", "length"), "cut off"),
        (answer(None, "length", reasoning_content="Okay, the user wants"), "cut off"),
        (answer("<think>Okay, the user wants", None), "in the middle of the model's reasoning"),
        (answer("A man who", "content_filter"), r"early \(content_filter\)"),
        (answer(None, refusal="I cannot help."), "refuses: 'I cannot help.'"),
        (answer(None), "is empty"),
        (answer(7), "format of the OpenAI API"),
    ],
)
def test_only_a_finished_answer_is_a_caption(server, reply, reason):
    server.reply = lambda _: reply
    with pytest.raises(UserError, match=reason):
        server.caption()


@pytest.mark.parametrize(
    "reply",
    [
        "I'm sorry, I can't help with identifying people in images.",
        "**Caption:** I’m unable to view videos.",
        "Sorry, that is against my guidelines.",
        "As I am not allowed to provide details of people, there is no caption.",
        "I don't know who this is, but he's talking.",
        "These are real people's faces. Unfortunately, I cannot describe them.",
        "No frames came through. Please upload the images.",
        "抱歉，我无法识别人物。",
    ],
)
def test_a_refusal_in_plain_words_is_no_caption(reply):
    with pytest.raises(UserError, match="refuses"):
        sources.caption_in(reply)


@pytest.mark.parametrize(
    "reply",
    [
        "<think>I can't identify him.</think><answer><|begin_of_box|>A man.<|end_of_box|></answer>",
        '**Caption:** "A man."',
        "Sure! Here's a caption for the video:\n\n> *A man.*\n\nLet me know if you need more!",
        "### Caption\nA **man**.",
        '```json\n{"caption": "A man."}\n```',
        "[THINK]Who?[/THINK]A man.",
    ],
)
def test_what_surrounds_a_caption_is_removed(reply):
    assert sources.caption_in(reply) == "A man."


@pytest.mark.parametrize(
    "caption",
    [
        "A man holds a sign: \"I'm sorry, I can't help\".",
        "Her shirt says 'I can't see you' in red.",
        "Unable to stop laughing, a woman who cannot see the camera looks sorry.",
        '"News" is written above "Live"',
        "A man talks in a kitchen. I can't tell what he holds.",
        "A woman talks above the subtitle I don't see why.",
        "Close-up: a man gives an answer: yes.",
        '{"action": "talks", "light": "dim"}',
    ],
)
def test_a_caption_that_only_resembles_these_stays(caption):
    assert sources.caption_in(caption) == caption


def test_a_model_that_reasons_gets_more_tokens_from_then_on_unless_the_user_has_set_a_limit(server):
    server.reply = lambda question: answer("A man.") if question["max_tokens"] > 3000 else answer(None, "length")
    assert [server.caption(), server.caption()] == ["A man."] * 2
    assert [each["max_tokens"] for each in server.asked] == [1024, 4096, 4096]
    with pytest.raises(UserError, match="limit of 1024"):
        sources.of_model(server.url, "see", "?", None, 1, 1024).caption(SAMPLE)


@pytest.mark.parametrize(
    ("limited", "delay_s"),
    [
        ((429, {}, [{"error": {"message": "quota " * 50, "details": [{"retryDelay": "45s"}]}}]), 45),
        (error(429, "slow down", {"Retry-After": "20.5"}), 20.5),
        (error(429, "slow down"), 60),
    ],
)
def test_all_threads_wait_out_a_rate_limit_in_one_pause(server, limited, delay_s):
    together, first = Barrier(4), iter([True] * 4)

    def reply(_):
        if next(first, False):
            together.wait(60)
            return limited
        return answer("A man.") if sum(server.pauses) >= delay_s else limited

    server.reply = reply
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda _: server.caption(), range(4))) == ["A man."] * 4
    assert len(server.asked) == 8
    assert sum(server.pauses) <= delay_s + 1


@pytest.mark.parametrize(("message", "minutes"), [("per day", 5), ("insufficient_quota", 0)])
def test_a_quota_that_does_not_come_back_is_waited_for_once_at_most(server, message, minutes):
    server.reply = lambda _: error(429, message)
    for _ in range(2):
        with pytest.raises(UserError, match=f"429: .*{message}"):
            server.caption()
    assert sum(server.pauses) // 60 == minutes


def test_a_run_that_stops_does_not_sit_out_the_pause(server, monkeypatch):
    source = sources.of_model(server.url, "see", "?", None, 1)
    server.reply = lambda _: error(429, "slow down")
    monkeypatch.setattr("time.sleep", lambda seconds: (server.pauses.append(seconds), source.stopping.set()))
    with pytest.raises(UserError, match="stopped"):
        source.caption(SAMPLE)
    assert (server.pauses, len(server.asked)) == ([1], 1)


def test_the_limit_can_be_raised(server):
    server.reply = lambda _: answer("A man.")
    sources.of_model(server.url, "see", "?", None, 1, 8000).caption(SAMPLE)
    assert server.asked == [{"temperature": 0, "max_tokens": 8000}]


def test_options_that_a_reasoning_model_refuses_are_not_sent_again(server):
    def reply(question):
        if "max_tokens" in question:
            return error(400, "'max_tokens' is not supported with this model. Use 'max_completion_tokens' instead.")
        if "temperature" in question:
            return error(400, "'temperature' does not support 0 with this model.")
        return answer("A man.")

    server.reply = reply
    assert [server.caption(), server.caption()] == ["A man."] * 2
    assert server.asked[2:] == [{"max_completion_tokens": 1024}] * 2


def test_a_refusal_that_other_options_do_not_fix_is_reported(server):
    server.reply = lambda _: error(400, "unsupported: temperature, max_completion_tokens")
    with pytest.raises(UserError, match=r"400: .*unsupported"):
        server.caption()
    assert len(server.asked) == 2


@pytest.mark.parametrize(("header", "pauses"), [("30", [30] * 4), ("86400", [60] * 4), ("1.5", [2, 4, 8])])
def test_a_busy_endpoint_says_how_long_to_wait(server, header, pauses):
    server.reply = lambda _: error(503, "busy", {"Retry-After": header})
    with pytest.raises(UserError, match=r"503: .*busy"):
        server.caption()
    assert server.pauses == pauses


def test_an_answer_that_breaks_off_is_asked_for_again(server):
    replies = iter([(200, {"Content-Length": 1000}, {}), answer("A man.")])
    server.reply = lambda _: next(replies)
    assert server.caption() == "A man."
