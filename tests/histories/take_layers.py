"""Two layers as a user would write them. Their array is the number of the take, which they read from the video."""

import numpy as np

import faceloom


class Take(faceloom.Layer):
    arrays = {"number": ("int32", (1,), "the take that the sample shows")}

    def __call__(self, window):
        patch = window.frames(3)[1, 220:260, 10:40]
        return {"number": [round((np.median(patch) - 40) / 20)]}


class Even(Take):
    """This one skips the odd takes, whose ids are then only in the layer's ledger."""

    def __call__(self, window):
        arrays = super().__call__(window)
        return None if arrays["number"][0] % 2 else arrays
