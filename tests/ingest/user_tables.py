"""Write a user's table, and read the columns and captions that it gives a dataset."""

import faceloom
from faceloom.captioning.user_table import match_caption_table


def column(root, name, **options):
    return faceloom.open(root).samples([name], scope="stored", **options)[name].to_pylist()


def table(root, text, name="t.csv"):
    (path := root.parent / name).write_text(text)
    return path


def read_captions(root, text):
    """Return each sample's caption from the table as one string, with a dash for none, and the notes."""
    match = match_caption_table(table(root, text.format("caption")), root)
    return "".join(match.texts.get(clip_id, "-") for clip_id in column(root, "clip_id")), "\n".join(match.notes)
