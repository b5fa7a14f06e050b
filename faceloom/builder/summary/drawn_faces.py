"""Warn if a build has samples whose faces look drawn or rendered, using the SigLIP face tokens that they already store.

The score is that of the measure ``words``. SigLIP compares the face with captions for drawings
(``DRAWN_FACE_PHRASE.text``) and for photographs (``against``), and the score is the softmax probability of the former.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np

from faceloom.builder.summary.cache import memoise
from faceloom.curation.config import CurationConfig
from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.face_tokens.encoder import describe_encoder, is_paper_model
from faceloom.curation.face_tokens.siglip_head import PoolingHead
from faceloom.curation.measure.stored_window import StoredSample, StoredWindow, iter_stored_samples
from faceloom.curation.measure.view import Window
from faceloom.curation.measure.words import DRAWN_FACE_PHRASE, Words
from faceloom.host.messages.plural import pluralize
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.runtime.failures import message_of
from faceloom.shards.dataset import DatasetRecord
from faceloom.weights import hub

_MAX_SAMPLES_CHECKED = 100
_MAX_BLOCKS_READ = 20
_DRAWN_THRESHOLD = 0.25
"""The score above which a face counts as drawn; see ``bench.drawn``."""


def describe_drawn_samples(dataset: Path, config: CurationConfig) -> Iterator[str]:
    """Yield a note if some samples of a complete dataset look drawn. In a large dataset, only a subset is checked.

    The check is skipped if the build has no SigLIP tokens, or already filters drawn faces. It is also skipped if
    SigLIP's text tower is not on this machine, because nothing is downloaded for it. An error during the check is
    reported as a note.
    """
    if config.face.encoder != "siglip" or config.measures.get("words", {}).get("max_drawn") is not None:
        return

    # The model is a Hugging Face id or a folder. Its tokenizer file shows whether the text tower is there.
    model = config.face.siglip_model
    if not ((hub.is_id(model) and hub.cached(model)) or Path(model)).joinpath("tokenizer.json").is_file():
        return
    try:
        record = DatasetRecord.load_complete(dataset)
        embeddings_path = config.weights.locate("drawn_captions")

        # The result is cached in the dataset. The dataset's checksum changes when samples are added or removed.
        is_drawn_by_id = memoise(
            dataset, "drawn", lambda: _classify_samples(dataset, record, model, embeddings_path), record.checksum
        )
        drawn_ids = [clip_id for clip_id, is_drawn in is_drawn_by_id.items() if is_drawn]
    except Exception as error:  # The build has finished, and a failure here must not keep it from saying so.
        yield f"note: the samples could not be checked for drawn faces: {message_of(error)}"
        return
    if drawn_ids:
        subset_text = (
            "" if len(is_drawn_by_id) == sum(shard.samples for shard in record.shards) else " that were checked"
        )
        yield (
            f"note: in {len(drawn_ids)} of {pluralize(len(is_drawn_by_id), 'sample')}{subset_text}, such as "
            f"{drawn_ids[0]}, the face looks drawn or rendered; to reject such footage, build into a new folder with "
            f"--measure words --set measures.words.max_drawn={_DRAWN_THRESHOLD}"
        )


def _classify_samples(dataset: Path, record: DatasetRecord, model: str, embeddings_path: Path) -> dict[str, bool]:
    """Return whether each sample of an evenly spread subset looks drawn, by its id."""
    if not (samples := _pick_spread_samples(dataset, record)):
        return {}
    score = _load_scorer(model, embeddings_path)
    # A drawn face is drawn throughout its shot, so tokens that are borrowed from another sample of the shot will do.
    return {
        sample.clip_id: score(StoredWindow(dataset, sample, allow_shared_tokens=True)) > _DRAWN_THRESHOLD
        for sample in iter_with_progress(samples, len(samples), "sample")
    }


def _load_scorer(model: str, embeddings_path: Path) -> Callable[[Window], float]:
    """Return a function that computes the ``drawn`` score of the measure ``words`` for a sample.

    For the paper's SigLIP model, it pools the stored tokens and loads neither the image tower nor the text tower.

    Args:
        embeddings_path: That model's embeddings of the captions that are compared, by text and multiplied by its logit
            scale. ``bench.drawn`` writes this file.
    """
    # For any other model there are no stored caption embeddings, so the whole measure is loaded.
    if not (is_paper_model(model) and (folder := hub.cached(model))):
        words_measure = Words(model=model)
        words_measure = words_measure.using(words_measure.load("cpu"))
        return lambda window: words_measure(window)["drawn"]
    pooling_head = PoolingHead(folder)
    encoder = describe_encoder(FaceConfig(encoder="siglip", siglip_model=model))
    with np.load(embeddings_path, allow_pickle=False) as stored_embeddings:
        caption_embeddings = np.stack(
            [stored_embeddings[text] for text in (*DRAWN_FACE_PHRASE.text, *DRAWN_FACE_PHRASE.against)]
        )

    def score(window: Window) -> float:
        if encoder is None or (tokens := window.face_tokens(encoder.fingerprint)) is None:
            raise ValueError(f"their face tokens were not computed by {model}")
        logits = caption_embeddings @ pooling_head(tokens)
        odds = np.exp(logits - logits.max())
        return float(odds[: len(DRAWN_FACE_PHRASE.text)].sum() / odds.sum())

    return score


def _pick_spread_samples(dataset: Path, record: DatasetRecord) -> list[StoredSample]:
    """Return a limited number of samples, taken evenly from evenly spaced blocks of the dataset."""
    blocks = [shard.part for shard in record.shards if shard.samples]
    chosen_blocks = [blocks[index] for index in _pick_even_indices(len(blocks), _MAX_BLOCKS_READ)]
    samples = [
        sample for _, block_samples in iter_stored_samples(dataset, record, chosen_blocks) for sample in block_samples
    ]
    return [samples[index] for index in _pick_even_indices(len(samples), _MAX_SAMPLES_CHECKED)]


def _pick_even_indices(count: int, max_indices: int) -> list[int]:
    """Return up to ``max_indices`` evenly spaced indices below ``count``."""
    return [int(position) for position in np.linspace(0, count, min(count, max_indices), endpoint=False)]
