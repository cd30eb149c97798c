"""Checks `actinic-models embed` with OpenAI's client and MiniLM. `make models` has the long form, beside PyTorch.

usage: test_client.py EXECUTABLE; it exits with 77 if the model is neither in the cache nor at the hub.
"""

import re
import subprocess
import sys

import numpy as np
import openai

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
TEXTS = ["A node is lost.", "One of the machines has failed during the night.", "Größe, naïve café and 猫"]
# The first numbers of each vector, by sentence-transformers 6.3.0.
EXPECTED = [
    [-0.00922, 0.03912, 0.01836, 0.1081, 0.10774, 0.04414],
    [0.01349, 0.02493, 0.07272, 0.07341, -0.00277, -0.05257],
    [0.01123, 0.01082, 0.01039, 0.02619, -0.02115, 0.04947],
]

command = [sys.argv[1], "embed", "--listen", "127.0.0.1:0"]
with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as server:
    try:
        output = ""
        while not (url := re.search(r"serving .* at (\S+)", output)):
            line = server.stdout.readline()
            output += line
            if not line:
                print(output)
                sys.exit(77 if "is not in the cache" in output else 1)
        direct = openai.DefaultHttpxClient(trust_env=False)
        client = openai.OpenAI(base_url=url[1], api_key="none", max_retries=0, http_client=direct)
        vectors = np.array([item.embedding for item in client.embeddings.create(model=MODEL, input=TEXTS).data])
        assert vectors.shape == (3, 384)
        np.testing.assert_allclose(vectors[:, :6], EXPECTED, atol=1e-4)
        try:
            client.embeddings.create(model=MODEL, input="word " * 300)
        except openai.BadRequestError as error:
            assert error.code == "context_length_exceeded"
        else:
            sys.exit("a text beyond the limit was not refused")
        print("the embeddings agree with sentence-transformers")
    finally:
        server.terminate()
