from collections.abc import Iterator

import pytest

from faceloom.animation.app.upload_process import ChildWorker
from faceloom.errors import UserError
from tests.animation.apart_work import impossible, obedient


@pytest.fixture
def apart() -> Iterator[ChildWorker]:
    apart = ChildWorker(obedient, "answer to", deadline_s=20)
    yield apart
    apart.close()


def test_one_process_answers_again_and_again_and_tells_how_far_it_is(apart):
    told = []
    first = apart.ask("count", lambda *progress: told.append(progress))
    assert first.startswith("answer to count of ")
    assert told == [("counting", i, 3) for i in range(3)]
    assert apart.ask("more").split()[-1] == first.split()[-1]


def test_what_is_wrong_with_a_file_is_an_answer_and_the_process_lives_on(apart):
    before = apart.ask("x").split()[-1]
    with pytest.raises(UserError, match=r"x.png: no face is found"):
        apart.ask("refuse")
    assert apart.ask("x").split()[-1] == before


def test_a_file_that_kills_its_reader_harms_nobody_else(apart):
    before = apart.ask("x").split()[-1]
    with pytest.raises(UserError, match="probably damaged"):
        apart.ask("die")
    assert apart.ask("x").split()[-1] != before


def test_running_out_of_memory_is_not_blamed_on_a_damaged_file(apart):
    with pytest.raises(UserError, match="probably because memory ran out"):
        apart.ask("grow")
    with pytest.raises(UserError, match="ran out of memory; try again later, or use smaller files"):
        apart.ask("fill")


def test_a_full_disk_is_told_to_the_visitor_and_its_folder_only_to_the_log(apart, caplog):
    with pytest.raises(UserError, match=r"^the server cannot store the result \(No space left on device\); try again"):
        apart.ask("write")
    assert "cannot write to /results: No space left" in caplog.text


def test_a_file_that_takes_for_ever_is_given_up():
    apart = ChildWorker(obedient, "answer to", deadline_s=20)
    before = apart.ask("x").split()[-1]
    apart._deadline_s = 0.3
    with pytest.raises(UserError, match=r"this took more than 0.3 s and was stopped"):
        apart.ask("hang")
    apart._deadline_s = 20
    assert apart.ask("x").split()[-1] != before
    apart.close()


def test_the_insides_of_the_server_are_for_its_log(apart, caplog):
    with pytest.raises(UserError, match="your files did not cause; see the server's log") as raised:
        apart.ask("break")
    assert "inside" not in str(raised.value)
    assert "the inside of the server" in caplog.text


def test_a_model_that_is_missing_is_told_to_who_asks_first():
    apart = ChildWorker(impossible, deadline_s=20)
    with pytest.raises(UserError, match="a model is missing"):
        apart.ask("x")
    apart.close()
