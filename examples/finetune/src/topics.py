"""The task and its model: from which package of Python's standard library is a docstring?"""

import ast
import io
import os
import random
import sysconfig
from pathlib import Path
from typing import Any

import torch  # type: ignore[import-not-found]
import transformers  # type: ignore[import-not-found]

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
PACKAGES = ["asyncio", "email", "importlib", "logging", "unittest", "xml"]
TEXTS_PER_PACKAGE = 160
HELD_OUT = 200

transformers.logging.set_verbosity_error()
transformers.logging.disable_progress_bar()


def docstrings(package: str) -> list[str]:
    files = (Path(sysconfig.get_path("stdlib")) / package).rglob("*.py")
    nodes = (node for file in files for node in ast.walk(ast.parse(file.read_bytes())))
    texts = (ast.get_docstring(node) or "" for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef))
    return sorted({" ".join(text.split()[:30]) for text in texts if len(text.split()) >= 5})


def corpus() -> tuple[list[tuple[str, int]], list[tuple[str, int]]]:
    """The texts for the training, and those that it never sees, each with the number of its package."""
    chance, samples = random.Random(1), []
    for label, package in enumerate(PACKAGES):
        texts = docstrings(package)
        samples += [(text, label) for text in chance.sample(texts, min(len(texts), TEXTS_PER_PACKAGE))]
    chance.shuffle(samples)
    return samples[HELD_OUT:], samples[:HELD_OUT]


class Classifier:
    def __init__(self, checkpoint: bytes | None = None) -> None:
        self.tokenizer = transformers.AutoTokenizer.from_pretrained(MODEL)
        self.model = transformers.AutoModelForSequenceClassification.from_pretrained(MODEL, num_labels=len(PACKAGES))
        if checkpoint is not None:
            self.model.load_state_dict(torch.load(io.BytesIO(checkpoint))["model"])

    def tokens(self, texts: list[str]) -> Any:
        return self.tokenizer(texts, padding=True, truncation=True, max_length=40, return_tensors="pt")

    def classify(self, text: str) -> dict[str, Any]:
        self.model.eval()
        with torch.no_grad():
            probability, label = self.model(**self.tokens([text])).logits[0].softmax(0).max(0)
        return {"package": PACKAGES[label], "probability": probability.item(), "process": os.getpid()}


class Corpus:
    def held_out(self) -> list[tuple[str, str]]:
        return [(text, PACKAGES[label]) for text, label in corpus()[1]]
