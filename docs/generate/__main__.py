"""``python -m docs.generate``."""

from docs.generate import pages

for path, text in pages():
    path.write_text(text, "utf-8")
