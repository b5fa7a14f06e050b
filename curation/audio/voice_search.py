"""Find the file, audio track and channel that hold the voice in a shot, and the gain it needs.

A shot follows the choice for its video (``voice_choice.py``). It deviates only if the voice is elsewhere, as when another
person speaks into a microphone of their own, or when an editor has put the next recording on another channel.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, cached_property

import av

from faceloom.curation.audio.channel_activity import ChannelActivity, power_to_db
from faceloom.curation.audio.config import MAX_GAIN_DB, TARGET_SPEECH_DB, VoiceConfig
from faceloom.curation.audio.speech import SOUND_RATE, SPEECH_FILE, SpeechFinder
from faceloom.curation.audio.voice_choice import VoiceChoice, VoiceOption, choose_voice, find_first_voice
from faceloom.video.audio.mixing import peak_amplitude
from faceloom.video.audio.voice_reader import iter_source_blocks, iter_voice_blocks, list_voice_sources
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.probe import Probe
from faceloom.weights.models import model_path

VOICE_KEY = "voice.find"
"""The config key that enables this search."""

_MAX_PEAK_DB = -2.0
"""The highest peak after amplification. It leaves headroom, because resampling and AAC overshoot."""
_MIN_PARTNER_VOICE_DB = -6.0
"""A channel is added only for speech of at least this level, relative to its usual one. Fainter speech may be echo."""
_MIN_BACKUP_VOICE_DB = 6.0
"""The same for a channel that usually hears another's words from afar, and so is much louder if its owner speaks."""


@cache
def load_speech_finder(wanted_by: str) -> SpeechFinder:
    """Load the speech detector, or return it from a cache. Raises :class:`UserError` if this machine lacks the model.

    Args:
        wanted_by: The setting that needs the detector, for the error message.
    """
    return SpeechFinder(model_path(SPEECH_FILE, wanted_by))


class VoiceSearch:
    """Finds the voice in the shots of one video. The choice for the whole video is made once, when a shot needs it.

    Args:
        probed: The metadata of the video.
        finder: The speech detector.
    """

    def __init__(self, probed: Probe, config: VoiceConfig, finder: SpeechFinder) -> None:
        self._probed = probed
        self._config = config
        self._finder = finder

        # A single mono or stereo track leaves nothing to choose, so the rest of the video need not be decoded.
        tracks = list_voice_sources(probed)
        has_choice = len(tracks) > 1 or any(layout.nb_channels > 2 for layout in tracks.values())
        self._only_track = None if has_choice else next(iter(tracks), VoiceSource())

    def find(self, start_s: float, duration_s: float) -> VoiceSource:
        """Return the file, track, channel and gain with which to read a time span, on the video's clock."""
        options = [VoiceOption(self._only_track)] if self._only_track else self._choice.options
        activities = self._detect_speech(options, start_s, duration_s)
        if not any(activity.speech_s for activity in activities.values()):
            # If one channel of stereo is far louder, it may be timecode, which only the rest of the video can show.
            is_ordinary = not any(activity.is_lopsided for activity in activities.values())
            return self._only_track if self._only_track and is_ordinary else self._choice.default

        # Judge each option against its own usual level, because a clean recorder may be much quieter than a camera.
        matched = {option: activity.amplify(-option.level_db) for option, activity in activities.items()}
        mixes = [_add_partners(option, matched) for option in matched]
        (first, *partners), _ = mixes[find_first_voice([activity for _, activity in mixes])]
        activity = activities[first]
        source = replace(first.source, channel=activity.channel) if activity.speech_s else first.source
        for partner in partners:
            activity = activity.add(activities[partner])
            source = replace(source, inputs=tuple(sorted(source.inputs + partner.source.inputs)))
        return replace(source, gain_db=self._choose_gain_db(source, activity.level_db, start_s, duration_s))

    @cached_property
    def _choice(self) -> VoiceChoice:
        """The choice for the whole video."""
        return choose_voice(self._probed, self._finder)

    def _detect_speech(
        self, options: Sequence[VoiceOption], start_s: float, duration_s: float
    ) -> dict[VoiceOption, ChannelActivity]:
        """Return the speech of each option in a time span, in their order, leaving out tracks that cannot be decoded."""
        options_by_track: defaultdict[VoiceSource, list[VoiceOption]] = defaultdict(list)
        for option in options:
            options_by_track[replace(option.source, inputs=())].append(option)

        activities: dict[VoiceOption, ChannelActivity] = {}
        for track, track_options in options_by_track.items():
            inputs = tuple(index for option in track_options for index in option.source.inputs)
            blocks = iter_source_blocks(self._probed, replace(track, inputs=inputs), start_s, duration_s, SOUND_RATE, 2)
            with suppress(av.FFmpegError, ValueError):
                track_activities = (
                    ChannelActivity.from_inputs(blocks, len(inputs), self._finder)
                    if inputs
                    else [ChannelActivity.from_audio(blocks, self._finder)]
                )
                activities.update(zip(track_options, track_activities, strict=True))
        return {option: activities[option] for option in options if option in activities}

    def _choose_gain_db(self, source: VoiceSource, level_db: float, start_s: float, duration_s: float) -> float:
        """Return the gain for speech at this level. It is 0 unless the speech is quiet, and limited by the peaks."""
        if self._config.quiet_db is None or level_db >= self._config.quiet_db:
            return 0.0

        # Find the peak at the sample rate of stored and exported audio, rather than at the detector's 16 kHz.
        peak = max(map(peak_amplitude, iter_voice_blocks(self._probed, source, start_s, duration_s)))
        return round(max(0.0, min(TARGET_SPEECH_DB - level_db, _MAX_PEAK_DB - power_to_db(peak**2), MAX_GAIN_DB)), 1)


def _add_partners(
    first: VoiceOption, activities: dict[VoiceOption, ChannelActivity]
) -> tuple[list[VoiceOption], ChannelActivity]:
    """Return an option with those channels of its track that add another person's voice, and the speech of their sum.

    Args:
        activities: The speech of all options, at matched levels.
    """
    mix = [first]
    mix_activity = activities[first]
    if first.source.inputs and mix_activity.num_speech_frames:
        for option, activity in activities.items():
            is_same_track = replace(option.source, inputs=first.source.inputs) == first.source
            min_level_db = _MIN_BACKUP_VOICE_DB if option.is_backup else _MIN_PARTNER_VOICE_DB
            if is_same_track and option != first and mix_activity.pair_with(activity).has_second_voice(min_level_db):
                mix.append(option)
                mix_activity = mix_activity.add(activity)
    return mix, mix_activity
