"""Format the line of a build's summary that says where its prompts came from.

The column ``caption_from`` has the *source* of each caption, meaning who wrote it, and is null for a sample without
one. Sources with the prefix ``build:`` are the build's own. ``label`` is the user's list of clips, ``file`` is a text
file beside the video, and ``table`` and the plain ``measured`` come from ``faceloom captions``. Any other source is
shown by its name, which is usually that of a model. A suffix marks the samples on which the captioning model has
failed. The *trigger* is a word in every prompt that stands for the trained person.
"""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import numpy as np

from faceloom.builder.display import format_summary_line
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.side_tables.caption_origins import (
    BUILD_SOURCE_PREFIX,
    CAPTION_OPTION_SOURCE,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
)
from faceloom.shards.side_tables.captions import COLUMNS, FROM_FILE

_PHRASE_BY_SOURCE = {
    MEASURED: "generated from a template",
    "measured": "generated from a template",
    CAPTION_OPTION_SOURCE: "from --caption",
    FROM_FILE: "from text files",
    "label": "from your table",
    "table": "from your table",
}


def describe_prompt_origins(root: Path) -> Iterator[str]:
    """Yield one line that counts the captions of a complete dataset by origin, or nothing if it has no samples.

    Samples that are left out of training are not counted.
    """
    table = SampleTable(root)
    trigger = table.sources.captions.trigger
    counts_by_phrase = Counter[str]()
    caption_hashes = []
    num_failed = 0
    for batch in table.iter_batches(COLUMNS):
        caption_hashes.append(np.fromiter(map(hash, batch["caption"].unique().to_pylist()), np.int64))
        for origin, num_samples in map(dict.values, batch["caption_from"].value_counts().to_pylist()):
            if origin is None:
                counts_by_phrase["with the default text"] += num_samples
            else:
                source = origin.removesuffix(CAPTIONER_FAILED_SUFFIX)
                counts_by_phrase[_PHRASE_BY_SOURCE.get(source, f"from {source.removeprefix(BUILD_SOURCE_PREFIX)}")] += (
                    num_samples
                )
                num_failed += num_samples * (source != origin)
    if not counts_by_phrase:
        return
    # Count the distinct hashes by sorting them, because a set would take gigabytes.
    num_distinct_texts = 1 + int(np.count_nonzero(np.diff(np.sort(np.concatenate(caption_hashes)))))
    line = ", ".join(f"{count:,} {phrase}" for phrase, count in counts_by_phrase.most_common())
    line += f" ({num_distinct_texts:,} unique)"
    line += f"; trigger word: {trigger}" if trigger else ""
    if num_failed:
        line += f"; the captioner failed on {pluralize(num_failed, 'sample', grouped=True)} (pass --captioner again to retry)"
    yield format_summary_line("Captions", line)
