"""The samples of a mix, for its stream."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from random import Random

from faceloom._opening.mixing.keys import DATASET_INDEX_KEY
from faceloom._opening.notebook import NotebookSample
from faceloom._opening.selection import SampleRange, SelectedSamples
from faceloom.errors import UserError
from faceloom.storage.location import is_remote


class MixedSelection(SelectedSamples):
    """The parts of several selections, which are given by their place in the list. They must have the same fields."""

    def __init__(self, selections: Mapping[int, SelectedSamples]) -> None:
        first, *others = selections.values()
        for other in others:
            if odd := sorted(first._fields.keys() ^ other._fields.keys()):
                raise UserError(f"only one of {first.root} and {other.root} has {odd[0]}; name the fields to read")
        self._selections = selections
        self._parts = [(place, part) for place, each in selections.items() for part in each.sizes]
        self.sizes = Counter({at: selections[place].sizes[part] for at, (place, part) in enumerate(self._parts)})
        # A worker makes new connections if this is remote.
        self.root = next((each.root for each in others if is_remote(each.root)), first.root)

    def read(self, spans: Sequence[SampleRange], random: Random | None = None) -> Iterator[NotebookSample]:
        """As in one dataset."""
        for place, some in groupby(spans, lambda span: self._parts[span.part][0]):
            own = [span._replace(part=self._parts[span.part][1]) for span in some]
            for sample in self._selections[place].read(own, random):
                sample[DATASET_INDEX_KEY] = place
                yield sample
