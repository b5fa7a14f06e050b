"""Asks a model behind an endpoint with OpenAI's interface."""

import re
import threading
import time
from collections.abc import Mapping
from http import HTTPStatus
from logging import getLogger
from typing import Any

import requests
from urllib3.exceptions import InvalidHeader
from urllib3.util import Retry

from faceloom.errors import UserError
from faceloom.managing.captions._replies import REFUSAL_MESSAGE_PREFIX
from faceloom.storage.storage_errors import is_transient, scrubbed

logger = getLogger("faceloom.curation.captions.run")

_TIMEOUT_S = (10, 300)  # to connect, and to wait for an answer
_RETRY = Retry(total=4, backoff_factor=1, retry_after_max=60)
_UNFINISHED = ("abort", "error")
_MINUTE_S = 60
_PATIENCE_S = 300
_RETRY_DELAY = re.compile(r"retryDelay\W+(\d+(?:\.\d+)?)s")  # Gemini's; gateways pass it on as escaped text


class _RateLimit:
    """Makes all threads wait when one is told that there are too many requests."""

    def __init__(self, stopping: threading.Event) -> None:
        self._stopping = stopping
        self._lock = threading.Lock()
        self._pauses = 0
        self._in_vain_s = 0.0

    def enter(self) -> int:
        """Wait until a request may be sent. Returns its turn."""
        with self._lock:
            return self._pauses

    def note_answer(self) -> None:
        self._in_vain_s = 0.0

    def wait_out(self, turn: int, response: requests.Response) -> bool:
        """Pause, unless another thread has done so since ``turn``. False if waiting does not help."""
        with self._lock:
            if turn != self._pauses:
                return True
            if self._in_vain_s >= _PATIENCE_S or "insufficient_quota" in response.text:
                return False
            # Delays are rounded down, and one that has not helped is doubled.
            delay_s = int(min(max(_read_delay_s(response), self._in_vain_s), _MINUTE_S)) + 1
            if not self._pauses:
                logger.warning("the endpoint limits the rate of requests; waiting %d s, and again as needed", delay_s)
            self._in_vain_s += delay_s
            for _ in range(delay_s):
                if not self._stopping.is_set():
                    time.sleep(1)
            self._pauses += 1
            return True


class ChatEndpoint:
    """One model at ``url``, which ends before ``/chat/completions``. Several threads may ask at the same time.

    An answer that is cut off is asked for again with the next of the ascending ``limits`` on tokens.
    """

    def __init__(self, url: str, model: str, key: str | None, limits: tuple[int, ...]) -> None:
        self._url = f"{url.rstrip('/')}/chat/completions"
        self._headers = {"Authorization": f"Bearer {key}"} if key else {}
        self._options: Mapping[str, Any] = {"model": model, "temperature": 0, "max_tokens": None}
        self._limits = limits
        self._local = threading.local()
        self.stopping = threading.Event()
        """While it is set, nobody waits for a rate limit or sends a request."""
        self._rate = _RateLimit(self.stopping)

    def ask(self, content: list[dict[str, Any]]) -> tuple[str, int | None]:
        """The answer to a message, and the last limit on tokens if even that cut it off.

        Raises :class:`UserError` with the reason if there is no answer after a few tries.
        """
        cut_at = None
        for limit in self._limits:
            try:
                answer, cut_off = self._ask(content, limit)
            except UserError as error:
                if cut_at is None or str(error).startswith(REFUSAL_MESSAGE_PREFIX):
                    raise
                raise UserError(f"the answer was cut off at {cut_at} tokens, and with {limit}: {error}") from None
            if not cut_off:
                self._limits = tuple(each for each in self._limits if each >= limit)
                return answer, None
            cut_at = limit
        return "", cut_at

    def _ask(self, content: list[dict[str, Any]], limit: int) -> tuple[str, bool]:
        # As an adapter of the session, Retry would miss an answer that breaks off after its headers.
        retry = _RETRY
        while True:
            turn = self._rate.enter()
            options = self._options
            if self.stopping.is_set():
                raise UserError("the run was stopped")
            limited = {name: limit if name.endswith("_tokens") else value for name, value in options.items()}
            try:
                return _answer_in(self._post({**limited, "messages": [{"role": "user", "content": content}]}))
            except requests.RequestException as error:
                response, failure = error.response, UserError(scrubbed(" ".join(str(error).split())))
                if (accepted := _without_refused(options, response)) != options:
                    self._options = accepted
                elif response is not None and response.status_code == HTTPStatus.TOO_MANY_REQUESTS:
                    if not self._rate.wait_out(turn, response):
                        raise failure from None
                elif retry.total and is_transient(error):
                    retry = retry.increment()
                    _wait(retry, response)
                else:
                    raise failure from None
            except (ValueError, LookupError, TypeError, AttributeError):
                raise UserError("the answer is not one of OpenAI's interface") from None

    def _post(self, question: Mapping[str, Any]) -> Any:
        if not hasattr(self._local, "session"):
            self._local.session = requests.Session()
            # Otherwise requests would take a password for this host from ~/.netrc, and leave out the key.
            self._local.session.auth = lambda request: request
        # Redirects could send the pictures to a host that the user did not name.
        response = self._local.session.post(
            self._url, json=question, headers=self._headers, timeout=_TIMEOUT_S, allow_redirects=False
        )
        if not response.ok or response.is_redirect:
            raise requests.HTTPError(f"{response.status_code}: {response.text[:200]}", response=response)
        self._rate.note_answer()
        return response.json()


def list_served_models(url: str, key: str | None) -> list[str]:
    """The names of the models at ``url``. Raises :class:`UserError` with the reason if it does not list them."""
    try:
        response = requests.get(
            f"{url.rstrip('/')}/models",
            headers={"Authorization": f"Bearer {key}"} if key else {},
            auth=lambda request: request,  # as in Endpoint
            timeout=_TIMEOUT_S[0],
            allow_redirects=False,
        )
    except requests.RequestException as error:
        raise UserError(f"it cannot be reached ({type(error).__name__})") from None
    if response.status_code != HTTPStatus.OK:
        raise UserError(f"it does not list its models (HTTP {response.status_code})")
    try:
        return [str(model["id"]) for model in response.json()["data"]]
    except (ValueError, LookupError, TypeError):
        raise UserError("the answer is not one of OpenAI's interface") from None


def _without_refused(options: Mapping[str, Any], response: requests.Response | None) -> Mapping[str, Any]:
    """OpenAI's reasoning models take no temperature, and have another name for the limit, which not all servers know.

    A model's name does not tell its kind, and gateways pass on only the text of an error, so that text decides.
    """
    accepted = dict(options)
    if response is not None and response.status_code == HTTPStatus.BAD_REQUEST and "support" in response.text:
        if "max_completion_tokens" in response.text and "max_tokens" in accepted:
            accepted["max_completion_tokens"] = accepted.pop("max_tokens")
        if "temperature" in response.text:
            accepted.pop("temperature", None)
    return accepted


def _read_delay_s(response: requests.Response) -> float:
    """How long a server that limits the rate asks to wait; a minute if it does not say."""
    try:
        return _RETRY.parse_retry_after(response.headers.get("Retry-After", "").partition(".")[0])
    except InvalidHeader:
        return float(found[1]) if (found := _RETRY_DELAY.search(response.text)) else _MINUTE_S


def _wait(retry: Retry, response: requests.Response | None) -> None:
    try:
        retry.sleep(None if response is None else response.raw)
    except InvalidHeader:  # such as Retry-After: 1.5
        retry.sleep()


def _answer_in(completion: Any) -> tuple[str, bool]:
    choice = completion["choices"][0]
    message = choice.get("message") or {}
    reason = choice.get("finish_reason")
    if refusal := message.get("refusal"):
        raise UserError(f"{REFUSAL_MESSAGE_PREFIX}: {refusal[:200]!r}")
    if str(reason).startswith("content_filter"):
        raise UserError(f"{REFUSAL_MESSAGE_PREFIX}: the endpoint ended the answer early ({reason})")
    if reason in _UNFINISHED:
        raise UserError(f"the endpoint ended the answer early ({reason})")
    # A server that sets thoughts apart sends no content until they are over.
    return (message.get("content") or "").strip(), reason == "length"
