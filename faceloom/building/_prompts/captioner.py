"""The model of ``--captioner``: a folder, an id on the Hugging Face hub, or the address of a server."""

import os
from pathlib import Path
from urllib.parse import urlsplit

from rich.console import Console

from faceloom.building._prompts.asking import strip_max_tokens_hint
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.managing.captions import sources
from faceloom.managing.captions._captioning import CaptionWorkload
from faceloom.managing.captions._endpoint import list_served_models
from faceloom.managing.captions.run import _request_captions
from faceloom.runtime.cluster import connect
from faceloom.runtime.progress import progress_display
from faceloom.shards._format.leases import lease_for_writing
from faceloom.weights import hub

KEY_VARIABLE = "FACELOOM_CAPTIONER_KEY"
WITHOUT_LOOKS = (
    "These pictures are frames of one video, in their order. Write a caption to train a video model with, in one or two "
    'sentences: what the person does, the setting, the light, and how the camera frames the person. Say "a person", and '
    "give no name. Do not describe the face, hair, skin, age, gender or build. Answer with the caption only."
)
"""The question if there is a trigger, which must come to stand for all that the captions leave unsaid."""
_OF_STILL = (
    "Describe this picture in one or two sentences, as a caption to train an image model with: the pose, the expression, the "
    "clothes, the setting, the light and the framing. {} Answer with the caption only."
)
_STILL_WITH_LOOKS = _OF_STILL.format("Say what the person looks like, but give no name.")
_STILL_WITHOUT_LOOKS = _OF_STILL.format(
    'Say "a person", and give no name. Do not describe the face, hair, skin, age, gender or build.'
)
_AT_ONCE = 8
_FORMS = (
    "give a model's folder, its id such as Qwen/Qwen3-VL-8B-Instruct, or an address such as http://localhost:8000/v1"
)


def normalise_captioner(captioner: str) -> str:
    """``captioner`` as it is remembered. Raises :class:`UserError` if it has none of the three forms."""
    if not _is_address(captioner):
        if (folder := Path(captioner).expanduser()).is_dir():
            return str(folder.resolve())
        if not hub.is_id(captioner) or captioner.startswith("localhost/"):
            raise UserError(f"--captioner {captioner}: there is no such folder; {_FORMS}")
        return captioner
    try:
        parts = urlsplit(captioner)
    except ValueError:
        parts = None
    if parts is None or not parts.hostname:
        raise UserError(f"--captioner: the address has no host; {_FORMS}")
    if "@" in parts.netloc or parts.query:
        raise UserError(
            f"--captioner: the address is stored in the dataset, so leave out its password or query; set {KEY_VARIABLE} "
            "to the server's key"
        )
    return parts._replace(path=parts.path.rstrip("/").removesuffix("/chat/completions")).geturl()


def fetch_captioner_model(captioner: str) -> Path | None:
    """The folder of a :func:`normalise_captioner` model, which is downloaded if need be; None for an address."""
    if _is_address(captioner):
        return None
    folder = Path(captioner) if Path(captioner).is_dir() else hub.fetch(captioner, wanted_by="--captioner")
    if folder is None:
        raise UserError(f"--captioner {captioner}: there is no such folder; {_FORMS}")
    return folder


class BuildCaptioner:
    """A :func:`normalise_captioner` ``captioner``, and its ``question``."""

    def __init__(self, captioner: str, *, trigger: bool, of_stills: bool = False) -> None:
        self.given = captioner
        self.question = WITHOUT_LOOKS if trigger else sources.PROMPT
        wording = sources._ORIGINAL_PROMPTS.get(self.question, self.question)
        self.fingerprint = fingerprint(captioner=captioner, question=wording)
        if of_stills:
            self.question = _STILL_WITHOUT_LOOKS if trigger else _STILL_WITH_LOOKS
        self._name: str | None = None
        self._server: sources.CaptionSource | None = None

    @property
    def needs_download(self) -> bool:
        """Whether :meth:`check` would download it."""
        return not _is_address(self.given) and hub.is_id(self.given) and hub.cached(self.given) is None

    def check(self) -> str:
        """Fetch the model, or ask the server about a grey picture. Returns the model's name, or raises :class:`UserError`."""
        if self._name is None:
            if (folder := fetch_captioner_model(self.given)) is None:
                self._name = self._served()
            else:
                from faceloom.managing.captions.local_model import _refuse_unusable_model  # imports torch

                _refuse_unusable_model(folder, f"--captioner {self.given}")
                self._name = folder.name if folder == Path(self.given) else self.given
        return self._name

    def ask(
        self,
        root: Path,
        work: CaptionWorkload,
        console: Console,
        address: str | None,
        sizes: dict[int, int] | None = None,
    ) -> None:
        """Do ``work``; a model of our own runs on the cluster at ``address``. Raises :class:`UserError`.

        Its parts have these ``sizes``, if they are not the dataset's.
        """
        self.check()
        if (source := self._server) is not None:
            with (
                console.status("asking the captioner") as status,
                lease_for_writing(root, "build", "captions") as lease,
            ):
                _request_captions(
                    source, work, lease, lambda done, of: status.update(f"asking the captioner: {done} of {of} parts")
                )
            return
        from faceloom.managing.captions._model_run import CaptionModelRunner

        connect(address)
        with progress_display(console, "asking the captioner") as report:
            CaptionModelRunner(root, self.given, self.question, None, report).run_workload(work, sizes)

    @property
    def _url(self) -> str:
        return self.given.partition("#")[0]

    def _served(self) -> str:
        key, name = os.environ.get(KEY_VARIABLE), self.given.partition("#")[2]
        try:
            names = [name] if name else list_served_models(self._url, key)
            if len(names) == 1:
                self._server = sources.of_model(self._url, names[0], self.question, key, _AT_ONCE)
                sources._try_model(self._server)
        except UserError as error:
            raise UserError(
                f"--captioner {self.given} gives no caption: {strip_max_tokens_hint(str(error))}; check that the server runs, that "
                f"the address ends before /chat/completions, that the model takes pictures, and that {KEY_VARIABLE} has the "
                "key if one is needed; --captioner none does without"
            ) from None
        if len(names) != 1:
            listed = f" ({', '.join(names[:5])}{', …' * (len(names) > 5)})" * bool(names)
            raise UserError(
                f"--captioner {self.given} serves {len(names)} models{listed}; name one: {self.given}#MODEL"
            )
        return names[0]


def _is_address(captioner: str) -> bool:
    return captioner.lower().startswith(("http://", "https://"))
