"""Keep valid the answers that earlier releases stored under the fingerprint of another wording of the prompt."""

from faceloom.captioning.sources import PROMPT, PROMPT_TEMPLATE


def get_hashed_wording(question: str) -> str:
    """Return the text that stands for a question in fingerprints.

    The default prompt is hashed in its first wording, so that nobody pays for the same answers again.
    """
    return PROMPT_TEMPLATE.format("who is seen and how") if question == PROMPT else question
