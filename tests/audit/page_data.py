"""Read the data that is embedded in an audit page."""

import base64
import json
import zlib

from faceloom.audit.page.page import write_page


def contents(root, **options):
    write_page(root, root / "audit.html", most_rows=150, **options)
    page = (root / "audit.html").read_text()
    return json.JSONDecoder(parse_float=lambda text: round(float(text), 4)).raw_decode(page, page.index('{"name":'))[0]


def unpacked(text):
    return zlib.decompress(base64.b64decode(text))
