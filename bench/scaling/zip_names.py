"""How often the code page of a zip's names is guessed right.

    python -m bench.zip_names

A name is a short message of the system's translations, in the code page that Windows has for the language.
"""

import gettext
import random
import re
from collections import Counter
from contextlib import suppress
from pathlib import Path

from faceloom.storage.archives.code_pages import decode_zip_name, guess_code_page

PAGES = {"zh_CN": 936, "zh_TW": 950, "ja": 932, "ko": 949, "ru": 866, "el": 737, "he": 862, "ar": 720, "th": 874}
PAGES |= {"de": 850, "fr": 850, "pt": 850, "da": 850, "pl": 852, "cs": 852, "tr": 857, "lt": 775}
SIZES, ZIPS = (1, 3, 10), 30


def read_names(language: str, page: str) -> list[bytes]:
    """Names of 2 to 14 letters that are not ASCII."""
    names = set()
    for path in Path("/usr/share/locale", language).glob("*/[!i]*.mo"):  # iso_*.mo have foreign names
        with path.open("rb") as file, suppress(ValueError, IndexError):
            texts = vars(gettext.GNUTranslations(file))["_catalog"].values()
            names |= {f"{text}.mp4".encode(page, "replace") for text in texts if re.fullmatch(r"[^!-@\n]{2,14}", text)}
    return sorted(name for name in names if not name.isascii() and b"?" not in name)


def main() -> None:
    """Print the zips whose names are all right, by language and number of names."""
    total = Counter[int]()
    for language, number in PAGES.items():
        names, right = read_names(language, page := f"cp{number}"), Counter[int]()
        for seed, size in enumerate(SIZES * ZIPS):
            some = random.Random(seed).sample(names, size)
            guess, text = guess_code_page(some), b"\n".join(some)
            right[size] += "\n".join(decode_zip_name(name, guess) for name in some) == text.decode(page)
        print(language, f"of {ZIPS}:", dict(right))
        total += right
    print(f"all, of {ZIPS * len(PAGES)}:", dict(total))


if __name__ == "__main__":
    main()
