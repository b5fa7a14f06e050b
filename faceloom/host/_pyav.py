"""What differs between the supported versions of PyAV.

From 19 on, rates, time bases and aspect ratios are ``AVRational`` and not ``Fraction``, and an unknown one is 0/1 and not
None. So test them for truth, never against None.
"""

from typing import Any

import av

ANY_TAGS: dict[str, Any] = {"metadata_errors": "replace"} if int(av.__version__.partition(".")[0]) < 19 else {}
"""Arguments with which ``av.open`` accepts tags that are not UTF-8. PyAV 19 always does, and gives them as surrogates."""
