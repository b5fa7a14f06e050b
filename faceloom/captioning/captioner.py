"""Check and run the model of ``--captioner``, which is a local folder, an id on the Hugging Face hub, or a server's URL.

With a trigger word, the captioner is told not to describe the person's looks.
"""

import os
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

from rich.console import Console

from faceloom.captioning import sources
from faceloom.captioning.captioner_requests import SampleCaptioningWork, strip_max_tokens_hint
from faceloom.captioning.endpoint import list_served_models
from faceloom.captioning.migrations import get_hashed_wording
from faceloom.captioning.pictures import SOURCE_FRAME_READER
from faceloom.captioning.selection import CaptionWorkload
from faceloom.captioning.thread_runner import request_captions
from faceloom.captions.prompts.view import ClipFormat
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.ingest.sidecars.captions import catalogue_captions
from faceloom.runtime.cluster import connect
from faceloom.runtime.progress import progress_display
from faceloom.shards.format.leases import lease_for_writing
from faceloom.weights import hub

KEY_VARIABLE = "FACELOOM_CAPTIONER_KEY"
"""The environment variable that holds the server's API key."""
WITHOUT_LOOKS = (
    "These pictures are frames of one video, in their order. Write a caption to train a video model with, in one or two "
    'sentences: what the person does, the setting, the light, and how the camera frames the person. Say "a person", and '
    "give no name. Do not describe the face, hair, skin, age, gender or build. Answer with the caption only."
)
"""The question for videos if there is a trigger word. The model should learn to tie whatever captions omit to that word."""
_STILL_QUESTION_TEMPLATE = (
    "Describe this picture in one or two sentences, as a caption to train an image model with: the pose, the expression, the "
    "clothes, the setting, the light and the framing. {} Answer with the caption only."
)
_STILL_WITH_LOOKS = _STILL_QUESTION_TEMPLATE.format("Say what the person looks like, but give no name.")
_STILL_WITHOUT_LOOKS = _STILL_QUESTION_TEMPLATE.format(
    'Say "a person", and give no name. Do not describe the face, hair, skin, age, gender or build.'
)
_CONCURRENT_REQUESTS = 8
"""The number of requests that are sent to a server concurrently."""
_VALID_FORMS_ADVICE = (
    "pass a model's folder, a Hugging Face id such as Qwen/Qwen3-VL-8B-Instruct, or a URL such as "
    "http://localhost:8000/v1"
)


def normalise_captioner(captioner: str) -> str:
    """Return the value of ``--captioner`` in the form that is stored: an absolute folder, a hub id, or a server's base
    URL.

    Raises:
        UserError: If it is none of these, or if the URL has credentials or a query.
    """
    if not _is_address(captioner):
        if (folder := Path(captioner).expanduser()).is_dir():
            return str(folder.resolve())
        if not hub.is_id(captioner) or captioner.startswith("localhost/"):
            raise UserError(f"--captioner {captioner}: there is no such folder; {_VALID_FORMS_ADVICE}")
        return captioner
    try:
        parts = urlsplit(captioner)
    except ValueError:
        parts = None
    if parts is None or not parts.hostname:
        raise UserError(f"--captioner: the URL has no host; {_VALID_FORMS_ADVICE}")
    if "@" in parts.netloc or parts.query:
        raise UserError(
            "--captioner: the URL is stored in the dataset, so it must not contain a password or a query; set "
            f"{KEY_VARIABLE} to the server's API key instead"
        )
    return parts._replace(path=parts.path.rstrip("/").removesuffix("/chat/completions")).geturl()


def fetch_captioner_model(captioner: str) -> Path | None:
    """Return the folder of a captioner's model, downloading it if necessary, or None if the captioner is a server.

    Args:
        captioner: A result of :func:`normalise_captioner`.
    """
    if _is_address(captioner):
        return None
    folder = Path(captioner) if Path(captioner).is_dir() else hub.fetch(captioner, wanted_by="--captioner")
    if folder is None:
        raise UserError(f"--captioner {captioner}: there is no such folder; {_VALID_FORMS_ADVICE}")
    return folder


class BuildCaptioner:
    """A captioning model or server, with the question that it is asked.

    Args:
        captioner: A result of :func:`normalise_captioner`. A URL may end in ``#MODEL`` to choose among a server's models.
        trigger: Whether the prompts have a trigger word, so that the person's looks must not be described.
        of_stills: Ask about single images instead of videos.

    Attributes:
        argument: The value of ``captioner``.
        fingerprint: Identifies the captioner and its question for videos, even with ``of_stills``. If it changes,
            stored answers are outdated.
    """

    def __init__(self, captioner: str, *, trigger: bool, of_stills: bool = False) -> None:
        self.argument = captioner
        self.question = WITHOUT_LOOKS if trigger else sources.PROMPT
        self.fingerprint = fingerprint(captioner=captioner, question=get_hashed_wording(self.question))
        if of_stills:
            self.question = _STILL_WITHOUT_LOOKS if trigger else _STILL_WITH_LOOKS
        self._name: str | None = None
        self._server: sources.CaptionSource | None = None

    @property
    def needs_download(self) -> bool:
        """Whether the model is on the hub and not yet cached, so that :meth:`check` would download it."""
        return not _is_address(self.argument) and hub.is_id(self.argument) and hub.cached(self.argument) is None

    def check(self) -> str:
        """Check that the captioner is usable, and return its model's name.

        The first call fetches a model, or tests a server with grey images.

        Raises:
            UserError: If the captioner cannot be used.
        """
        if self._name is None:
            if (folder := fetch_captioner_model(self.argument)) is None:
                self._name = self._connect_to_server()
            else:
                # Imported late, because it imports torch.
                from faceloom.captioning.local_model import refuse_unusable_model

                refuse_unusable_model(folder, f"--captioner {self.argument}")
                self._name = folder.name if folder == Path(self.argument) else self.argument
        return self._name

    def caption_samples(
        self, root: Path, view: ClipFormat, console: Console, address: str | None, *, retry_failed: bool
    ) -> None:
        """Replace the placeholders of a complete dataset's samples with the captioner's answers.

        Args:
            view: The crop and length of the clips that the trainer gets.
            address: The Ray cluster on which a local model runs.
            retry_failed: Retry the samples on which the captioner has failed before.
        """
        work = SampleCaptioningWork(root, view, retry_failed=retry_failed)
        if work.is_needed():
            work.name = self.check()
            with closing(SOURCE_FRAME_READER):
                self.ask(root, work, console, address)
            with lease_for_writing(root, "build", "captions"):
                catalogue_captions(root)

    def ask(
        self,
        root: Path,
        work: CaptionWorkload,
        console: Console,
        address: str | None,
        sizes: dict[int, int] | None = None,
    ) -> None:
        """Run the captioner on a workload, which receives the answers.

        Args:
            root: The dataset.
            address: The Ray cluster on which a local model runs. It is not used for a server.
            sizes: The number of samples in each block of the workload, if its blocks are not the dataset's.

        Raises:
            UserError: If the captioner cannot be used, or fails too often.
        """
        self.check()

        # A server is asked from this process, under a write lock on the captions. A local model runs on the cluster
        # instead.
        if (source := self._server) is not None:
            with (
                console.status("running the captioner") as status,
                lease_for_writing(root, "build", "captions") as lease,
            ):
                request_captions(
                    source,
                    work,
                    lease,
                    lambda num_done, num_blocks: status.update(
                        f"running the captioner: {num_done} of {num_blocks} blocks"
                    ),
                )
            return
        from faceloom.captioning.model_runner import CaptionModelRunner

        connect(address)
        with progress_display(console, "running the captioner") as report:
            CaptionModelRunner(root, self.argument, self.question, None, report).run_workload(work, sizes)

    @property
    def _url(self) -> str:
        """The server's URL without the ``#MODEL`` suffix."""
        return self.argument.partition("#")[0]

    def _connect_to_server(self) -> str:
        """Set up and test the server, and return its model's name. Raise :class:`UserError` if it fails or the model is
        ambiguous.
        """
        api_key = os.environ.get(KEY_VARIABLE)
        requested_name = self.argument.partition("#")[2]
        try:
            model_names = [requested_name] if requested_name else list_served_models(self._url, api_key)
            if len(model_names) == 1:
                self._server = sources.of_model(self._url, model_names[0], self.question, api_key, _CONCURRENT_REQUESTS)
                sources.try_model(self._server)
        except UserError as error:
            raise UserError(
                f"--captioner {self.argument} did not return a caption: {strip_max_tokens_hint(str(error))}; check that "
                "the server is running, that the URL ends before /chat/completions, that the model accepts images, "
                f"and that {KEY_VARIABLE} holds the API key if one is needed; pass --captioner none to build without "
                "a captioner"
            ) from None
        if len(model_names) != 1:
            names_text = f" ({', '.join(model_names[:5])}{', …' * (len(model_names) > 5)})" * bool(model_names)
            raise UserError(
                f"--captioner {self.argument} serves {len(model_names)} models{names_text}; select one with "
                f"{self.argument}#MODEL"
            )
        return model_names[0]


def _is_address(captioner: str) -> bool:
    """Return whether a captioner is the HTTP(S) URL of a server."""
    return captioner.lower().startswith(("http://", "https://"))
