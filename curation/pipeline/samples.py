"""Extract the chosen windows of a video as drafts, while decoding their frames as few times as possible.

*Face tokens* are the embedding of the person's face on which the model is conditioned.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import dropwhile

import numpy as np

from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.audio.roles import describe_other_voice
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.extraction.drafts import Draft, Export, extract_draft, shift_draft_audio, video_inputs
from faceloom.curation.extraction.videos import SampleVideoCache
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.readers import VideoReaders
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection
from faceloom.curation.selection.sync import get_audio_delay_ms
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.shards.format.ledger_columns import TRIM_COLUMN
from faceloom.shards.schema import EYES_OPEN_KEY, FRAMES, TOKENS_FROM_KEY

_MAX_EARLY_DRAFTS = 32
"""The number of drafts that may be held in memory before the selection is final. Each takes a few MB."""


class SampleExtractor:
    """Extracts the windows of one selection as drafts.

    Args:
        tools: The loaded face models. Without them, nothing can be extracted.
        clock: Records the time of :meth:`extract_early`.
        readers: The readers of the analysis, which may still have a window's frames.
        videos: Finds encoded videos of an earlier build that can be reused.
        reviewer_trims: The windows that reviewers have trimmed by hand.
        export: Adds the exported clip to a draft.
    """

    def __init__(
        self,
        clip: Clip,
        tools: FaceTools | None,
        config: CurationConfig,
        clock: StepClock,
        *,
        readers: VideoReaders,
        videos: SampleVideoCache | None,
        reviewer_trims: Sequence[ReviewDecision],
        export: Export | None,
    ) -> None:
        self._clip = clip
        self._tools = tools
        self._config = config
        self._clock = clock
        self._readers = readers
        self._videos = videos
        self._reviewer_trims = reviewer_trims
        self._export = export
        self._early_drafts: dict[tuple[AnalysedFaceTrack, str], tuple[Draft, float]] = {}
        """The drafts that were extracted during selection, each with the delay of its audio, by :meth:`_get_draft_key`."""
        self._first_samples: dict[tuple[AnalysedFaceTrack, int, bool], ChosenWindow] = {}
        """The first sample that was extracted, keyed by face track, shot number and whether the eyes are open."""

    def extract(self, chosen: ChosenWindow, selection: WindowSelection, clock: StepClock) -> Draft:
        """Crop and encode one window of ``selection``, and return its draft. The time is recorded in ``clock``."""
        draft = self._pop_early_draft(chosen, clock)
        if draft is None:
            self._plan_decoding(chosen, selection)
            draft = self._make_draft(chosen.clip, chosen.face_track, chosen.window, clock, self._videos)

        # A window that a reviewer has trimmed carries the id of that decision among its text results.
        if reviewer_trim := next(
            (trim for trim in self._reviewer_trims if trim.id == chosen.window.texts.get(TRIM_COLUMN)), None
        ):
            draft.meta[TRIM_COLUMN] = {"id": reviewer_trim.id, "crop": reviewer_trim.crop}

        # With `face.per=shot`, face tokens are computed once for each person and shot, and other samples refer to them.
        face_config = self._config.face
        if (
            face_config.per == "shot"
            and face_config.encoder != "none"
            and (token_source := self._find_token_source(chosen, draft)) is not chosen
        ):
            draft.meta[TOKENS_FROM_KEY] = token_source.clip.clip_id
        return draft

    def extract_early(self, face_track: AnalysedFaceTrack, window: Candidate) -> None:
        """Extract a window as soon as it is accepted, to avoid decoding its frames a second time.

        The measures have just decoded these frames. If the segment does not fit into memory, they would be evicted before
        :meth:`extract` is called.
        """
        assert self._readers.current is not None
        reader = self._readers.current.reader
        window_config = self._config.window
        segment_frames = face_track.segment.sampling.indices
        # With these settings, an accepted window may still be extended or dropped, which would waste the draft. The
        # last condition means that the segment may hold more windows than ``window.most`` allows.
        may_change = (
            window_config.longer_s
            or window_config.per_minute
            or window_config.most * window_config.min_frames < len(segment_frames)
        )
        if (
            self._tools is None
            or may_change
            or len(self._early_drafts) >= _MAX_EARLY_DRAFTS
            or reader.has_cached(segment_frames)
        ):
            return
        # If the window was not decoded at all, extracting it later costs no more than extracting it now.
        if not reader.has_cached(_get_source_frames(face_track, window)[:1]):
            return
        window = replace(window, statistics={**face_track.statistics, **window.statistics})
        if (draft_key := self._get_draft_key(face_track, window)) in self._early_drafts:
            return

        # If an earlier build has this sample's video, `extract` reuses it, and an early draft would save nothing.
        if self._videos is None or not self._videos.has(self._get_video_key(face_track, window)):
            reader.plan_windows(_get_source_frames(face_track, window))
            # An error here would fail the whole input video. `extract` will hit it again, and there it fails only this
            # window.
            with suppress(Exception):
                draft = self._make_draft(self._clip, face_track, window, self._clock, None)
                self._early_drafts[draft_key] = draft, get_audio_delay_ms(window, self._config)

    def _find_token_source(self, chosen: ChosenWindow, draft: Draft) -> ChosenWindow:
        """Return the sample whose face tokens ``chosen`` should use, which may be ``chosen`` itself.

        This is the first sample with open eyes that was extracted from the same face track and shot. Until there is one, the
        first sample with closed eyes is used.
        """
        assert chosen.face_track.followed is not None
        # After a jump cut, the same face track may show a different person, so tokens are never shared across one.
        shots = chosen.face_track.followed.shots(self._config.character.max_gap)
        shot_key = chosen.face_track, sum(start <= chosen.window.start for start, _ in shots)

        # Register this sample if it is the first of its kind. The second entry of the key is the number of the shot.
        first_sample = self._first_samples.setdefault((*shot_key, draft.meta.get(EYES_OPEN_KEY, True)), chosen)
        return self._first_samples.get((*shot_key, True), first_sample)

    def _make_draft(
        self,
        clip: Clip,
        face_track: AnalysedFaceTrack,
        window: Candidate,
        clock: StepClock,
        videos: SampleVideoCache | None,
    ) -> Draft:
        """Extract ``window`` as a draft, and add the exported clip if there is an export."""
        assert self._tools is not None
        probed = face_track.segment.probed
        reader = self._readers.get_frame_reader(probed)
        draft = extract_draft(
            clip,
            window,
            reader,
            probed,
            face_track.sampling,
            self._tools.smirk,
            self._config,
            clock,
            face_track.panel,
            videos,
        )
        return draft if self._export is None else self._export(draft, probed, reader, clock)

    def _pop_early_draft(self, chosen: ChosenWindow, clock: StepClock) -> Draft | None:
        """Remove and return the draft that :meth:`extract_early` made for ``chosen``, or return None if there is none."""
        clip = chosen.clip
        face_track = chosen.face_track
        window = chosen.window
        # A reviewer's trim may have other landmarks, so it never uses an early draft.
        if (
            TRIM_COLUMN in window.texts
            or (early := self._early_drafts.pop(self._get_draft_key(face_track, window), None)) is None
        ):
            return None
        # A rehearsal extracts its windows before the lip sync is decided.
        draft, delay_ms = early
        if delay_ms != get_audio_delay_ms(window, self._config):
            with clock.step("encode"):
                draft = shift_draft_audio(draft, window, face_track.segment.probed, face_track.sampling, self._config)

        # The sample's final ids were not yet known when the draft was extracted.
        draft.meta.update(clip_id=clip.clip_id, person_id=clip.person_id)
        if clip.may_show is not None:
            draft.meta["may_show"] = clip.may_show
        if self._videos is not None:
            video = draft.fields["video.mp4"]
            self._videos.record_video(self._get_video_key(face_track, window), clip.clip_id, video, draft.meta["audio"])
        return draft

    def _get_draft_key(self, face_track: AnalysedFaceTrack, window: Candidate) -> tuple[AnalysedFaceTrack, str]:
        """Return everything that determines the draft of ``window``, apart from the delay of its audio."""
        fields = vars(window) | dict.fromkeys(("record", "statistics", "texts", "text_boxes"))
        other_voice = describe_other_voice(window.statistics) if window.stop - window.start > FRAMES else None
        return face_track, repr([fields, other_voice])

    def _get_video_key(self, face_track: AnalysedFaceTrack, window: Candidate) -> dict[str, object]:
        """Return everything that determines the encoded video of ``window``. It is the key for reusing that video."""
        return video_inputs(window, face_track.segment.probed, face_track.sampling, self._config)

    def _plan_decoding(self, chosen: ChosenWindow, selection: WindowSelection) -> None:
        """Tell the reader which frames to keep, so that overlapping samples and their exports are decoded only once."""
        footage = self._readers.current
        if footage is not None and chosen.face_track.segment is footage.segment:
            chosen_frames = _get_source_frames(chosen.face_track, chosen.window)

            # Of this sample and those after it, list the ones in this segment that start within this sample.
            remaining = dropwhile(lambda other: other is not chosen, selection.chosen)
            windows = (
                _get_source_frames(other.face_track, other.window)
                for other in remaining
                if other.face_track.segment is footage.segment
            )
            footage.reader.plan_windows(
                *(frames for frames in windows if chosen_frames[0] <= frames[0] <= chosen_frames[-1])
            )


def _get_source_frames(face_track: AnalysedFaceTrack, window: Candidate) -> np.ndarray:
    """Return the indices in the source video of the window's frames."""
    return face_track.sampling.indices[window.start : window.stop]
