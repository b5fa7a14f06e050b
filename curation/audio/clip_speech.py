"""Describe the speech in one sample or exported clip: its role, its masks per frame, and its words, in its own time.

A dataset's reader and an export both get these values here. All of them are strings, because PyTorch can collate neither
null nor lists of different lengths. An empty string means that the value is unknown.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from faceloom.curation.audio.roles import MAX_LISTENING_S, choose_role, is_silent_or_listening
from faceloom.curation.audio.stored_turns import ANY_VOICE, OTHER_VOICE, OWN_VOICE, StoredTurns, TurnState
from faceloom.curation.audio.transcript import WORDS_COLUMN, Transcript
from faceloom.shards.format.ledger_columns import TURNS_COLUMN
from faceloom.shards.schema import get_audio_start_s

ROLE_KEY = "speech_role"
MASK_STATES = {"speaking_mask": OWN_VOICE, "other_voice_mask": OTHER_VOICE}
"""The states that each mask marks. A mask has one character per frame, ``1`` or ``0``."""
WORDS_KEY = "timed_words"
SPEECH_KEYS = (ROLE_KEY, *MASK_STATES, WORDS_KEY)
SPEECH_COLUMNS = (TURNS_COLUMN, WORDS_COLUMN)
"""The ledger's columns from which the values of a sample are derived."""
MIXED_ROLE = "mixed"


def describe_speech(
    turns: StoredTurns | None, transcript: Transcript | None, audio_start_s: float, num_frames: int, fps: float
) -> dict[str, str]:
    """Return a clip's value for each of :data:`SPEECH_KEYS`.

    Args:
        turns: The turns, with times that count from the start of the clip's audio.
        audio_start_s: When the clip's audio begins, on the transcript's clock.
    """
    values = dict.fromkeys(SPEECH_KEYS, "")
    if turns is not None:
        values[ROLE_KEY] = choose_clip_role(turns, num_frames / fps)
        for key, states in MASK_STATES.items():
            values[key] = "".join("01"[is_set] for is_set in turns.make_mask(states, num_frames, fps).tolist())
    if transcript is not None:
        values[WORDS_KEY] = _format_words(transcript, audio_start_s, num_frames / fps)
    return values


def describe_sample_speech(meta: Mapping[str, Any], row: Mapping[str, Any]) -> dict[str, str]:
    """Return the values of :func:`describe_speech` for a dataset's sample, without its padding.

    Args:
        meta: The sample's ``meta.json``, as it is stored.
        row: Its values of those :data:`SPEECH_COLUMNS` that the dataset has.
    """
    if not any(map(row.get, SPEECH_COLUMNS)):
        return dict.fromkeys(SPEECH_KEYS, "")
    audio_start_s = get_audio_start_s(meta)

    turns = StoredTurns.from_cell(row.get(TURNS_COLUMN)) if meta["audio"] == "kept" else None
    turns = turns and turns.delay(meta["pts_s"][0] - audio_start_s)

    # A user's own column or measure may have this name, and any content.
    transcript = None
    if row.get(WORDS_COLUMN):
        with suppress(ValueError):
            transcript = Transcript.from_json("", row[WORDS_COLUMN])
    return describe_speech(turns, transcript, audio_start_s, meta["n_valid"], meta["fps"])


def choose_clip_role(turns: StoredTurns, duration_s: float) -> str:
    """Return ``speaking``, ``listening`` or ``silent`` if the whole clip has that role, and otherwise ``mixed``.

    This is stricter than the column ``speaker_role``, which follows the majority of a window's speech.
    """
    speaking_s = turns.sum_duration_s(OWN_VOICE, duration_s)
    role = choose_role(
        speech_s=turns.sum_duration_s(ANY_VOICE, duration_s),
        speaking_s=speaking_s,
        listening_s=turns.sum_duration_s({TurnState.LISTENING}, duration_s),
        moving_fraction=turns.sum_duration_s({TurnState.MOUTHING, *OWN_VOICE}, duration_s) / duration_s,
    )
    speaks_alone = role == "speaking" and turns.sum_duration_s(OTHER_VOICE, duration_s) <= MAX_LISTENING_S
    return role if role and (speaks_alone or is_silent_or_listening(role, speaking_s)) else MIXED_ROLE


def _format_words(transcript: Transcript, start_s: float, duration_s: float) -> str:
    """Return the words that are at least half inside a clip as a JSON list, with times from 0 to its duration."""
    transcript = transcript.between(start_s, start_s + duration_s)
    words: list[dict[str, object]] = [
        {
            "word": word.text,
            "start_s": round(max(word.start_s - start_s, 0.0), 3),
            "end_s": round(min(word.end_s - start_s, duration_s), 3),
        }
        for word in transcript.words
    ]
    for word, probability in zip(words, transcript.probabilities or (), strict=False):
        word["probability"] = probability
    return json.dumps(words, ensure_ascii=False)
