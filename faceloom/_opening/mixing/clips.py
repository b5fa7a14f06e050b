"""What ``.torch()`` of a mix returns."""

import operator
import warnings
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import chain, combinations
from typing import Any

from faceloom._opening.clips import ClipDataset
from faceloom._opening.mixing.blend import MixLayout, MixPlan
from faceloom._opening.mixing.keys import DATASET_INDEX_KEY
from faceloom._opening.shapes import ShapeSampler
from faceloom.errors import UserError
from faceloom.shards._reading.files import load_records
from faceloom.shards._reading.gaps import TakenDown
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import _make_all_taken_down_error
from faceloom.shards.schema import TOKENS_LAYER

_TOKENS = "face_tokens.npy"


class MixedClipDataset(ClipDataset):
    """The samples of one dataset after the other. Each has the place of its dataset in the list as ``__dataset__``.

    ``listed`` has None for a dataset without samples. Raises :class:`UserError` if one batch cannot hold them all.
    """

    _groups: MixLayout

    def __init__(self, listed: Sequence[ClipDataset | None], quotas: Sequence[int] | None) -> None:
        self._listed = listed
        self._has_sampler = False
        self._places = [place for place, each in enumerate(listed) if each is not None]
        self._parts = [each for each in listed if each is not None]
        _check_fields(self._parts)
        sizes = [each._sizes for each in self._parts]
        self._groups = MixLayout(sizes, quotas)
        self.shapes = dict(sum((Counter(each.shapes) for each in self._parts), Counter()))

    @property
    def _members(self) -> Sequence[ClipDataset]:
        return self._parts

    def __len__(self) -> int:
        return self._groups.starts[-1]

    def __getitem__(self, index: int) -> dict[str, Any]:
        """As in one dataset. If takedowns have emptied a dataset, another one helps out."""
        if not -len(self) <= (index := operator.index(index)) < len(self):
            raise IndexError(f"sample {index} of {len(self)}")
        own = index % len(self)
        blend = self._groups
        for dataset, sample in chain([blend.locate(own)], blend.draw_replacements(own, None, "stand-in", own)):
            part = self._parts[dataset]
            with suppress(TakenDown):
                clip = part._decoder(part._reader._read_without_fallback(sample, part._reader._read_sample))
                clip[DATASET_INDEX_KEY] = self._places[dataset]
                return clip
        raise _make_all_taken_down_error([each._reader for each in self._parts])

    def __getitems__(self, indexes: Sequence[int]) -> list[dict[str, Any]]:
        """A ``DataLoader`` reads its batches with this."""
        if self._groups.quotas and not self._has_sampler:
            warnings.warn("the weights count only with DataLoader(clips, batch_sampler=clips.sampler(n))", stacklevel=2)
        return [self[index] for index in indexes]

    def sampler(self, *arguments: Any, **options: Any) -> ShapeSampler:
        """See :meth:`Clips.sampler`."""
        self._has_sampler = True
        return super().sampler(*arguments, **options)

    def _make_plan(self, seed: int, batch: int) -> Plan:
        datasets = [DatasetShape(each._reader.digest, each._reader.shard_sizes) for each in self._parts]
        return MixPlan(datasets, self._groups, seed, batch)

    def __repr__(self) -> str:
        return f"<mix of {', '.join(map(repr, self._parts))}>"


def _check_fields(parts: Sequence[ClipDataset]) -> None:
    for (one, ours), (other, theirs) in combinations([(each, _describe_fields(each)) for each in parts], 2):
        for name in (name for name in ours if theirs.get(name, ours[name]) != ours[name]):
            raise UserError(
                f"{one._reader.root} and {other._reader.root} cannot share a batch: {name} is {ours[name]} in the one, "
                f"and {theirs[name]} in the other; make them alike, or read other fields"
            )


def _describe_fields(clips: ClipDataset) -> Mapping[str, object]:
    """What must be equal wherever it is known. Latents and tokens of different networks may well have equal shapes."""
    reader = clips._reader
    facts = dict[str, object]()
    for key, null in clips._decoder.keys.items():
        if null is not None:
            facts[key] = "a text" if isinstance(null, str) else "a number"
    if len(clips.shapes) == 1:
        for field, (dtype, shape) in reader.arrays.items():
            facts[f"{field} of samples {list(*clips.shapes)}"] = f"{dtype} {list(shape)}"
    layers = {field.partition("/")[0] for field in reader.fields if "/" in field}
    if layers or _TOKENS in reader.fields:
        base, records, _ = load_records(reader.root, layers)
        if _TOKENS in reader.fields:
            is_added = TOKENS_LAYER in reader._join.layers
            facts["the encoder of face tokens"] = "siglip" if is_added else base.config.get("face", {}).get("encoder")
        drawn = ["landmarks"] * any("/landmark" in field for field in reader.fields)
        for layer, record in records.items():
            for key in ("codec_fingerprint", "layout", *drawn):
                facts[f"{key} of the layer {layer}"] = record.config.get(key)
    return facts
