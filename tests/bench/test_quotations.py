"""How ``bench.quotations`` gives the errors of a transcript to its clips."""

from bench.audio.quotations import scored
from faceloom.curation.audio.transcript import TimedWord, Transcript


def test_errors_count_for_the_clip_in_which_they_occur():
    words = TimedWord(" The kitten,", 1, 2), TimedWord(" हिंदी", 6, 7), TimedWord(" sat", 16, 17)
    said = Transcript("en", words, (0, 19), speech=((1, 2), (6, 7), (16, 18)))
    clips = list(scored("group", "the sitting हिंदी sat up", said))
    assert [(clip.letters, clip.errors) for clip in clips] == [(10, 3), (5, 0), (5, 2)]
