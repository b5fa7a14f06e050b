"""Says how many samples of a build look drawn, from the SigLIP tokens that they have anyway."""

from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np

from faceloom.building._remembering import memoise_in_catalogue
from faceloom.curation.config import CurationConfig
from faceloom.curation.face_tokens._face_tokens import FaceConfig, _is_paper_model, describe_encoder
from faceloom.curation.face_tokens._siglip_head import PoolingHead
from faceloom.curation.measure.view import Window
from faceloom.curation.measure.words import _DRAWN_FACE_PHRASE, Words
from faceloom.host._counting import iter_with_progress
from faceloom.host._plural import pluralize
from faceloom.managing.adding._columns.stored_window import StoredSample, StoredWindow, iter_stored_samples
from faceloom.runtime.failures import message_of
from faceloom.shards.dataset import DatasetRecord
from faceloom.weights import hub

_MOST_SAMPLES = 100
_MOST_PARTS = 20
_LIMIT = 0.25
"""The score above which a face counts as drawn; see bench.drawn."""


def describe_drawn_samples(dataset: Path, config: CurationConfig) -> Iterator[str]:
    """A note, if some samples of the complete ``dataset`` look drawn. Of a large one, only some are looked at.

    Nothing is downloaded for this, so SigLIP's text tower must be on this machine.
    """
    if config.face.encoder != "siglip" or config.measures.get("words", {}).get("max_drawn") is not None:
        return
    model = config.face.siglip_model
    if not ((hub.is_id(model) and hub.cached(model)) or Path(model)).joinpath("tokenizer.json").is_file():
        return
    try:
        record = DatasetRecord.load_complete(dataset)
        embedded = config.weights.locate("drawn_captions")
        judged = memoise_in_catalogue(
            dataset, "drawn", lambda: _judge(dataset, record, model, embedded), record.checksum
        )
        drawn = [clip_id for clip_id, is_drawn in judged.items() if is_drawn]
    except Exception as error:  # the build is finished, and must say so
        yield f"note: the samples were not searched for drawn faces: {message_of(error)}"
        return
    if drawn:
        tried = "" if len(judged) == sum(shard.samples for shard in record.shards) else " that were looked at"
        yield (
            f"note: in {len(drawn)} of {pluralize(len(judged), 'sample')}{tried}, such as {drawn[0]}, the face looks drawn "
            f"or rendered; to leave these out, build with --measure words --set measures.words.max_drawn={_LIMIT}"
        )


def _judge(dataset: Path, record: DatasetRecord, model: str, embedded: Path) -> dict[str, bool]:
    """Whether each of some samples looks drawn, by clip id."""
    if not (samples := _spread(dataset, record)):
        return {}
    score = _load_scorer(model, embedded)
    # A face is drawn throughout its shot, so borrowed tokens will do.
    return {
        each.clip_id: score(StoredWindow(dataset, each, borrows=True)) > _LIMIT
        for each in iter_with_progress(samples, len(samples), "sample")
    }


def _load_scorer(model: str, embedded: Path) -> Callable[[Window], float]:
    """The score of the measure ``words``. For the paper's model, neither tower is loaded.

    ``embedded`` has that model's embeddings of the captions, by text and times its scale. ``bench.drawn`` writes them.
    """
    if not (_is_paper_model(model) and (folder := hub.cached(model))):
        words = Words(model=model)
        words = words.using(words.load("cpu"))
        return lambda window: words(window)["drawn"]
    pool = PoolingHead(folder)
    encoder = describe_encoder(FaceConfig(encoder="siglip", siglip_model=model))
    with np.load(embedded, allow_pickle=False) as stored:
        captions = np.stack([stored[text] for text in (*_DRAWN_FACE_PHRASE.text, *_DRAWN_FACE_PHRASE.against)])

    def score(window: Window) -> float:
        if encoder is None or (tokens := window.face_tokens(encoder.fingerprint)) is None:
            raise ValueError(f"their tokens are not those of {model}")
        logits = captions @ pool(tokens)
        odds = np.exp(logits - logits.max())
        return float(odds[: len(_DRAWN_FACE_PHRASE.text)].sum() / odds.sum())

    return score


def _spread(dataset: Path, record: DatasetRecord) -> list[StoredSample]:
    """Samples from all over the dataset."""
    parts = [shard.part for shard in record.shards if shard.samples]
    chosen = [parts[at] for at in _evenly(len(parts), _MOST_PARTS)]
    samples = [sample for _, of_part in iter_stored_samples(dataset, record, chosen) for sample in of_part]
    return [samples[at] for at in _evenly(len(samples), _MOST_SAMPLES)]


def _evenly(count: int, most: int) -> list[int]:
    return [int(at) for at in np.linspace(0, count, min(count, most), endpoint=False)]
