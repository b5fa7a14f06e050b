from faceloom.host.messages.plural import pluralize


def test_only_one_takes_the_singular():
    assert [pluralize(number, "clip") for number in (0, 1, 2, 1000)] == ["0 clips", "1 clip", "2 clips", "1000 clips"]
    assert [pluralize(number, "retry", "retries") for number in (1, 2)] == ["1 retry", "2 retries"]
    assert pluralize(1000, "clip", grouped=True) == "1,000 clips"
