"""Datasets of people at known distances from each other, and answers to a takedown's questions."""

import secrets

from faceloom.people.step import find_people
from faceloom.review.actions import DecisionRequest, apply_decision_request
from faceloom.review.state import ReviewState
from tests.people.embeddings import singles
from tests.shards.embedded import embedded_dataset
from tests.takedown.recognised_people import face_tracks


def make(root, *places, **settings):
    """A video for each place on a line. Returns their people and tracks."""
    find_people(embedded_dataset(root, *singles("v", *places), **settings))
    return ([value for _, value in sorted(face_tracks(root, column).items())] for column in ("person", "track"))


def press(root, action, of=None, target="", **more):
    state = ReviewState(root, None)
    apply_decision_request(
        state,
        DecisionRequest(id=secrets.token_hex(8), edition=state.edition, action=action, of=of, target=target, **more),
    )
    state.refresh()
