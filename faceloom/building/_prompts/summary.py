"""The line at the end of a build that says where its prompts are from."""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import numpy as np

from faceloom.host._plural import pluralize
from faceloom.managing.captions._by_build import (
    BUILD_SOURCE_PREFIX,
    CAPTION_OPTION_SOURCE,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
)
from faceloom.managing.captions.store import FROM_FILE
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._side_tables.captions import COLUMNS

_WORDS = {
    MEASURED: "measured",
    "measured": "measured",
    CAPTION_OPTION_SOURCE: "from --caption",
    FROM_FILE: "from text files",
    "label": "from your table",
    "table": "from your table",
}


def describe_prompt_origins(root: Path) -> Iterator[str]:
    """About the samples of the complete dataset ``root`` that are not left out; nothing if there are none."""
    table = SampleTable(root)
    trigger = table.sources.captions.trigger
    sources = Counter[str]()
    different = []
    unanswered = 0
    for batch in table.iter_batches(COLUMNS):
        different.append(np.fromiter(map(hash, batch["caption"].unique().to_pylist()), np.int64))
        for origin, samples in map(dict.values, batch["caption_from"].value_counts().to_pylist()):
            if origin is None:
                sources["with the default text"] += samples
            else:
                source = origin.removesuffix(CAPTIONER_FAILED_SUFFIX)
                sources[_WORDS.get(source, f"from {source.removeprefix(BUILD_SOURCE_PREFIX)}")] += samples
                unanswered += samples * (source != origin)
    if not sources:
        return
    texts = 1 + int(np.count_nonzero(np.diff(np.sort(np.concatenate(different)))))  # a set would take gigabytes
    line = f"prompts: {', '.join(f'{number:,} {words}' for words, number in sources.most_common())}"
    line += f"; {pluralize(texts, 'different text', grouped=True)}"
    line += f"; trigger: {trigger}" if trigger else ""
    if unanswered:
        line += f"; the captioner failed at {pluralize(unanswered, 'sample', grouped=True)} (give it again to retry)"
    yield line
