"""Checks `actinic-models embed` and `chat` with OpenAI's client, beside sentence-transformers and transformers.

usage: services.py EXECUTABLE [Embeddings | Chat | Commands | CLASS.TEST]...
"""

import contextlib
import json
import os
import queue
import re
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, ClassVar

import numpy as np  # type: ignore[import-not-found]
import openai  # type: ignore[import-not-found]
import sentence_transformers  # type: ignore[import-not-found]
import torch  # type: ignore[import-not-found]
import transformers  # type: ignore[import-not-found]

EXECUTABLE = sys.argv.pop(1)
EMBEDDER = "sentence-transformers/all-MiniLM-L6-v2"
WRITER = "HuggingFaceTB/SmolLM2-135M-Instruct"
WAIT_SECONDS = 900


class Server:
    """A command that serves at a free port of loopback, with its output and a client."""

    def __init__(self, command: str, model: str, **variables: str) -> None:
        self.process = subprocess.Popen(
            [EXECUTABLE, command, "--model", model, "--listen", "127.0.0.1:0"],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=os.environ | variables,
        )
        self.lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self.read, daemon=True).start()
        try:
            url = self.wait_for(r"serving .* at (http://127\.0\.0\.1:\d+/v1)")[1]
        except BaseException:
            self.process.kill()
            raise
        direct = openai.DefaultHttpxClient(trust_env=False)
        self.client = openai.OpenAI(base_url=url, api_key="none", max_retries=0, http_client=direct)

    def read(self) -> None:
        assert self.process.stdout
        with self.process.stdout as output:
            for line in output:
                self.lines.put(line)
        self.lines.put(None)

    def wait_for(self, pattern: str) -> re.Match[str]:
        seen = []
        while (line := self.lines.get(timeout=WAIT_SECONDS)) is not None:
            if found := re.match(pattern, line):
                return found
            seen.append(line)
        raise AssertionError(f"the server has ended without `{pattern}`:\n{''.join(seen)}")

    def close(self) -> None:
        self.client.close()
        self.process.terminate()
        try:
            assert self.process.wait(timeout=120) == 0
        finally:
            self.process.kill()


class Case(unittest.TestCase):
    server: Server

    @contextlib.contextmanager
    def refused(self, status: int, param: str | None, code: str | None = None) -> Iterator[None]:
        with self.assertRaises(openai.APIStatusError) as caught:
            yield
        error = caught.exception
        self.assertEqual((error.status_code, error.param, error.code), (status, param, code), error)
        self.assertEqual(error.type, "invalid_request_error")


class Embeddings(Case):
    reference: Any
    texts: ClassVar[list[str]] = [
        "A",
        "The quick brown fox jumps over the lazy dog.",
        "word " * 254,
        "Größe, naïve café, 猫 and 🦀",
        "  spaces\tand\nlines  ",
        " ",
        "A cluster of three or more nodes survives the loss of any one node, including the head. " * 8,
        *(f"Order {number} has {'very ' * (number % 9)}few items." for number in range(40)),
    ]

    @classmethod
    def setUpClass(cls) -> None:
        cls.server = Server("embed", EMBEDDER)
        cls.addClassCleanup(cls.server.close)
        cls.reference = sentence_transformers.SentenceTransformer(EMBEDDER, device="cpu")

    def embed(self, texts: object, **more: object) -> Any:
        return self.server.client.embeddings.create(model=EMBEDDER, input=texts, **more)

    def agree(self, data: list[Any], reference: Any) -> None:
        ours, theirs = np.array([item.embedding for item in data]), reference.encode(self.texts)
        lengths = np.linalg.norm(ours, axis=1), np.linalg.norm(theirs, axis=1)
        cosine = ((ours * theirs).sum(axis=1) / lengths[0] / lengths[1]).min()
        print(f"lowest cosine {cosine:.7f} ", end="", flush=True)
        self.assertGreater(cosine, 0.999)
        np.testing.assert_allclose(*lengths, rtol=1e-3)

    def test_a_padded_batch_agrees_in_both_formats(self) -> None:
        response = self.embed(self.texts)
        self.agree(response.data, self.reference)
        self.agree(self.embed(self.texts, encoding_format="float", dimensions=384).data, self.reference)
        self.assertEqual([item.index for item in response.data], list(range(len(self.texts))))
        tokens = sum(map(len, self.reference.tokenizer(self.texts)["input_ids"]))
        self.assertEqual((response.usage.prompt_tokens, response.usage.total_tokens), (tokens, tokens))

    def test_concurrent_clients_get_their_own_answers_beside_refusals(self) -> None:
        with ThreadPoolExecutor(16) as pool:
            pairs = [(pool.submit(self.embed, text), pool.submit(self.embed, "word " * 255)) for text in self.texts]
        self.agree([good.result().data[0] for good, _ in pairs], self.reference)
        for _, bad in pairs:
            with self.refused(400, "input", "context_length_exceeded"):
                bad.result()

    def test_a_saved_folder_with_another_pooling_agrees(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            self.reference.save(folder, create_model_card=False)
            pooling, modules = Path(folder, "1_Pooling/config.json"), Path(folder, "modules.json")
            pooling.write_text(json.dumps(json.loads(pooling.read_text()) | {"pooling_mode": "cls"}))
            modules.write_text(json.dumps(json.loads(modules.read_text())[:2]))
            with contextlib.closing(Server("embed", folder)) as server:
                data = server.client.embeddings.create(model=folder, input=self.texts).data
            self.agree(data, sentence_transformers.SentenceTransformer(folder, device="cpu"))

    def test_bad_requests_are_refused(self) -> None:
        for texts in ["", [], ["a", ""], [1, 2], [[1, 2]], ["a"] * 2049]:
            with self.refused(400, "input"):
                self.embed(texts)
        with self.refused(400, "input", "context_length_exceeded"):
            self.embed(["short", "long " * 100_000])
        with self.refused(400, "dimensions"):
            self.embed("a", dimensions=8)
        with self.refused(400, "encoding_format"):
            self.embed("a", encoding_format="hex")
        with self.refused(404, "model", "model_not_found"):
            self.server.client.embeddings.create(model="other", input="a")
        with self.refused(400, "model"):
            self.server.client.chat.completions.create(model=EMBEDDER, messages=[])
        with self.refused(404, None):
            self.server.client.files.list()

    def test_a_timeout_has_the_form_of_other_errors(self) -> None:
        with self.assertRaises(openai.InternalServerError) as caught:
            self.embed(["word " * 254] * 2048, extra_headers={"Request-Timeout": "0.01"})
        self.assertEqual((caught.exception.status_code, caught.exception.type), (504, "server_error"))

    def test_the_model_is_listed(self) -> None:
        models = self.server.client.models
        self.assertEqual([model.id for model in models.list()], [EMBEDDER])
        self.assertEqual(models.retrieve(EMBEDDER).id, EMBEDDER)
        with self.refused(404, "model", "model_not_found"):
            models.retrieve("other")


def user(text: str) -> list[dict[str, Any]]:
    return [{"role": "user", "content": text}]


class Chat(Case):
    tokenizer: Any
    reference: Any
    capital = user("What is the capital of France?")
    story = user("Write a very long story about a lighthouse.")

    @classmethod
    def setUpClass(cls) -> None:
        cls.server = Server("chat", WRITER)
        cls.addClassCleanup(cls.server.close)
        cls.tokenizer = transformers.AutoTokenizer.from_pretrained(WRITER)
        cls.reference = transformers.AutoModelForCausalLM.from_pretrained(WRITER, dtype=torch.float32)

    def create(self, messages: object, **more: object) -> Any:
        settings = {"temperature": 0, "max_tokens": 16} | more
        return self.server.client.chat.completions.create(model=WRITER, messages=messages, **settings)

    def whole(self, messages: object, **more: object) -> tuple[str, str, int, int]:
        """The text, the finish reason, and the tokens of the prompt and of the answer."""
        response = self.create(messages, **more)
        [choice], usage = response.choices, response.usage
        return choice.message.content, choice.finish_reason, usage.prompt_tokens, usage.completion_tokens

    def streamed(self, messages: object, **more: object) -> tuple[str, str, int, int]:
        """As `whole`."""
        first, *pieces, end, last = self.create(messages, stream=True, stream_options={"include_usage": True}, **more)
        self.assertEqual((first.choices[0].delta.role, last.choices), ("assistant", []))
        text = "".join(piece.choices[0].delta.content for piece in pieces)
        return text, end.choices[0].finish_reason, last.usage.prompt_tokens, last.usage.completion_tokens

    def greedy(self, messages: object, limit: int = 16) -> tuple[tuple[str, str, int, int], list[int]]:
        """What `whole` must return, by transformers, and the tokens of the answer."""
        inputs = self.tokenizer.apply_chat_template(messages, add_generation_prompt=True, return_tensors="pt")
        prompt = inputs["input_ids"].shape[1]
        tokens = self.reference.generate(**inputs, do_sample=False, max_new_tokens=limit)[0, prompt:].tolist()
        reason = "stop" if tokens[-1] == self.tokenizer.eos_token_id else "length"
        return (self.tokenizer.decode(tokens, skip_special_tokens=True), reason, prompt, len(tokens)), tokens

    def test_concurrent_greedy_answers_agree_with_transformers(self) -> None:
        system = {"role": "system", "content": "You are terse. " * 30}
        dialogue = [system, *user("My name is Ada."), {"role": "assistant", "content": "Hello."}, *user("My name?")]
        conversations = [self.capital, self.story, dialogue]
        expected = [self.greedy(messages)[0] for messages in conversations]
        self.assertEqual({reason for _, reason, _, _ in expected}, {"stop", "length"})
        with ThreadPoolExecutor(6) as pool:
            answers = [pool.map(call, conversations) for call in (self.whole, self.streamed)]
        self.assertEqual([list(of_call) for of_call in answers], [expected, expected])

    def test_characters_of_several_tokens_arrive_whole(self) -> None:
        turn = [*user("Say it."), {"role": "assistant", "content": "🦀猫🦀"}]
        messages = [*turn, *turn, *turn, *user("Say it.")]
        expected, tokens = self.greedy(messages, 8)
        self.assertIn("\ufffd", self.tokenizer.decode(tokens[:1]))
        self.assertIn("🦀", expected[0])
        self.assertEqual(self.streamed(messages, max_tokens=8), expected)
        self.assertEqual(self.streamed(messages, max_tokens=1), self.greedy(messages, 1)[0])

    def test_a_stop_sequence_across_tokens_is_not_sent(self) -> None:
        text = self.greedy(self.capital)[0][0]
        before, stop, _ = text.partition("nce is P")
        self.assertTrue(stop, text)
        self.assertEqual(self.streamed(self.capital, stop=["never", stop])[:2], (before, "stop"))
        parts = [{"role": "user", "content": [{"type": "text", "text": self.capital[0]["content"]}]}]
        self.assertEqual(self.whole(parts, stop=stop, n=1, frequency_penalty=0)[:2], (before, "stop"))

    def test_a_seed_repeats_a_sampled_answer(self) -> None:
        first, again, other = (self.whole(self.story, temperature=1.5, seed=seed, max_tokens=8) for seed in (1, 1, 2))
        self.assertEqual(first, again)
        self.assertNotEqual(first, other)
        self.assertEqual(self.whole(self.story, temperature=2, top_p=0, max_tokens=4), self.greedy(self.story, 4)[0])

    def test_a_stream_ends_with_done(self) -> None:
        raw = self.server.client.chat.completions.with_streaming_response
        with raw.create(model=WRITER, messages=self.capital, max_completion_tokens=1, stream=True) as response:
            *_, end, done = filter(None, response.iter_lines())
        self.assertEqual(done, "data: [DONE]")
        self.assertIsNone(json.loads(end.removeprefix("data: "))["usage"])

    def test_the_model_stops_when_the_client_leaves(self) -> None:
        with self.create(self.story, stream=True, max_tokens=4_000) as chunks:
            next(chunks)
            next(chunks)
        self.server.wait_for("answer interrupted")
        # The response begins after the first part of a prompt that takes minutes.
        with self.create(user("word " * 7_000), stream=True):
            pass
        self.server.wait_for("answer interrupted: 0 tokens")

    def test_bad_requests_are_refused(self) -> None:
        for stream in (False, True):
            for messages, limit in [(user("word " * 9_000), None), (user("w" * 300_000), 1), (self.capital, 8_192)]:
                with self.refused(400, "messages", "context_length_exceeded"):
                    self.create(messages, stream=stream, max_tokens=limit)
        image = {"type": "image_url", "image_url": {"url": "data:,"}}
        for bad in [[], [1], [{"role": "tool", "content": "a"}], [{"role": "user", "content": [image]}]]:
            with self.refused(400, "messages"):
                self.create(bad)
        settings = {"max_tokens": 0, "temperature": 3, "top_p": -1, "n": 2, "stop": [""], "tools": [], "seed": "a"}
        for name, value in settings.items():
            with self.refused(400, name):
                self.create(self.capital, **{name: value})

    def test_a_saved_folder_with_shards_agrees(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            self.reference.save_pretrained(folder, max_shard_size="200MB")
            self.tokenizer.save_pretrained(folder)
            question = "Name the capital of Italy."
            command = [EXECUTABLE, "chat", "--model", folder, question]
            answer = subprocess.run(command, capture_output=True, text=True, check=True, timeout=WAIT_SECONDS).stdout
        self.assertEqual(answer, self.greedy(user(question), 500)[0][0] + "\n")


class Commands(unittest.TestCase):
    def test_the_cache_is_shared_with_python_in_both_directions(self) -> None:
        load = f"import transformers; transformers.AutoModel.from_pretrained('{EMBEDDER}')"
        with tempfile.TemporaryDirectory() as cache:
            Server("embed", EMBEDDER, HF_HUB_CACHE=cache).close()
            offline = os.environ | {"HF_HUB_CACHE": cache, "HF_HUB_OFFLINE": "1"}
            subprocess.run([sys.executable, "-c", load], env=offline, check=True, capture_output=True)
        with tempfile.TemporaryDirectory() as cache:
            sentence_transformers.SentenceTransformer(EMBEDDER, cache_folder=cache, device="cpu")
            Server("embed", EMBEDDER, HF_HUB_CACHE=cache, HF_HUB_OFFLINE="1").close()

    def test_a_model_that_does_not_load_gives_the_reason(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "config.json").write_text('{"model_type": "bert"}')
            offline = os.environ | {"HF_HUB_CACHE": folder, "HF_HUB_OFFLINE": "1"}
            for model, reason in [(folder, 'needs "llama"'), (f"{folder}/no", "neither a folder"), (WRITER, "OFFLINE")]:
                command = [EXECUTABLE, "chat", "--model", model, "Hello"]
                ended = subprocess.run(command, env=offline, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
                self.assertEqual(ended.returncode, 1)
                self.assertIn(reason, ended.stderr)


if __name__ == "__main__":
    transformers.logging.disable_progress_bar()
    unittest.main(verbosity=2)
