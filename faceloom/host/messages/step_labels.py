"""The labels under which users see the steps of a build.

A step's name is stored in the job state and in the log, where programs read it, so it cannot be reworded.
"""

_LABELS_BY_STEP_NAME = {
    "listing the footage": "listing the videos",
    "curating": "filtering videos and writing samples",
    "extending the catalogue": "updating the dataset's metadata cache",
    "bringing in review decisions": "applying review decisions",
    "making the cuts from the review": "cutting the samples requested in review",
    "updating the transcripts": "transcribing speech",
    "extending the vectors for search": "computing embeddings for search",
    "reading the files beside the videos": "reading captions and licences from files next to the videos",
    "sorting faces into people": "clustering faces by identity",
    "choosing people": "selecting people",
    "describing the samples": "generating captions",
    "looking for copies": "finding duplicate footage",
    "choosing stills": "selecting still images",
    "counting the yield": "computing the totals",
    "trying other settings": "estimating the yield of other settings",
    "looking at the samples": "checking the samples for common problems",
}


def label_step(name: str) -> str:
    """Return the text to display for a step's stored name, which is the name itself if it needs no other label."""
    return _LABELS_BY_STEP_NAME.get(name, name)
