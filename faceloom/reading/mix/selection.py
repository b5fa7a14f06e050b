"""The selected samples of a mix, for streaming with ``webdataset()``.

The blocks of all datasets are renumbered into one sequence.

A *selection* holds the samples and the stored fields (``field_names``) to read from one dataset. Its ``sizes`` count
the selected samples in each block, and the inherited ``len`` and ``slice`` need nothing else. A *span* is a range of
the selected samples within one block.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from random import Random

from faceloom.errors import UserError
from faceloom.reading.mix.encoders import describe_encoders, refuse_differences
from faceloom.reading.mix.keys import DATASET_INDEX_KEY, MixKeys
from faceloom.reading.notebook import NotebookSample
from faceloom.reading.selection import SampleRange, SelectedSamples
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.storage.urls import is_remote


class MixedSelection(SelectedSamples):
    """The selections of several datasets, concatenated.

    Args:
        selections: The selection of each dataset, by its index in the mix.
        keys: Gives each sample its ``__key__``.

    Raises:
        UserError: If the selections do not have the same fields, or have face tokens or latents from different models.
    """

    def __init__(self, selections: Mapping[int, SelectedSamples], keys: MixKeys) -> None:
        first, *others = selections.values()
        for other in others:
            if unshared_fields := sorted(first.field_names.keys() ^ other.field_names.keys()):
                raise UserError(
                    f"only one of {first.root} and {other.root} has {unshared_fields[0]}; specify the fields to read"
                )
        refuse_differences(
            (
                selection.root,
                describe_encoders(
                    str(selection.root), selection.field_names, has_tokens_layer=TOKENS_LAYER in selection.files
                ),
            )
            for selection in selections.values()
        )
        self._selections = selections
        self.field_names = first.field_names
        self._keys = keys
        self._blocks = [
            (dataset_index, block) for dataset_index, selection in selections.items() for block in selection.sizes
        ]
        """For each block number of the mix, the index of its dataset and the block's number there."""
        self.sizes = Counter(
            {
                mix_block: selections[dataset_index].sizes[block]
                for mix_block, (dataset_index, block) in enumerate(self._blocks)
            }
        )
        # Prefer a remote root, because a forked worker opens new connections only if `root` is remote.
        self.root = next((selection.root for selection in others if is_remote(selection.root)), first.root)

    def read(self, spans: Sequence[SampleRange], random: Random | None = None) -> Iterator[NotebookSample]:
        """Yield the samples in ``spans`` from their datasets, each with its dataset's index under ``__dataset__``."""
        for dataset_index, mix_spans in groupby(spans, lambda span: self._blocks[span.block][0]):
            dataset_spans = [span._replace(block=self._blocks[span.block][1]) for span in mix_spans]
            for sample in self._selections[dataset_index].read(dataset_spans, random):
                sample[DATASET_INDEX_KEY] = dataset_index
                sample["__key__"] = self._keys.get_key(dataset_index, sample["__key__"])
                yield sample
