#!/usr/bin/env python3
"""Makes the pictures of the README again; `make pictures` calls it with the folder of the built programs.

It needs chromedriver. With Pillow, the screenshot is reduced to 128 colours.
"""

import base64
import html
import json
import re
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

PROGRAMS = Path(sys.argv[1])
PICTURES = Path(__file__).resolve().parent.parent / "docs" / "pictures"
SECONDS = 60


def demo():
    output = subprocess.run([PROGRAMS / "cartpole"], check=True, capture_output=True, text=True).stdout
    lines = ["$ make demo"] + [line for line in output.splitlines() if line.strip()]
    colours = [(r"\$", "#8690a6"), (r"\d\.", "#a898ff"), (r" +kill", "#ff7d88"), (r" +(Solved|The pole)", "#43cf91"), ("", "#e6e8f0")]
    texts = []
    for at, line in enumerate(lines):
        colour = next(colour for start, colour in colours if re.match(start, line))
        texts.append(f'<text x="16" y="{28 + 16 * at}" fill="{colour}" xml:space="preserve">{html.escape(line)}</text>\n')
    size = f'width="{32 + round(7.3 * max(map(len, lines)))}" height="{30 + 16 * len(lines)}"'
    frame = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="DejaVu Sans Mono,Menlo,monospace" font-size="12">'
    (PICTURES / "demo.svg").write_text(f'{frame}\n<rect {size} rx="10" fill="#14161f"/>\n{"".join(texts)}</svg>\n')


def webdriver(url, body=None, method=None):
    request = urllib.request.Request(url, body and json.dumps(body).encode(), method=method)
    return json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request))["value"]


def first_match(stream, pattern):
    return next(found[1] for line in stream if (found := re.search(pattern, line)))


def dashboard():
    words = ["run", "--nodes", "3", "--num-cpus", "2", "--dashboard", "127.0.0.1:0", "--", "./dashboard", str(SECONDS + 15)]
    folder = PROGRAMS.resolve()
    cluster = subprocess.Popen([folder / "actinic", *words], cwd=folder / "examples", stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    driver = subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, text=True)
    try:
        session = f"http://127.0.0.1:{first_match(driver.stdout, 'successfully on port ([0-9]+)')}/session"
        options = {"args": "headless no-sandbox disable-gpu no-proxy-server disable-background-networking hide-scrollbars".split()}
        session += "/" + webdriver(session, {"capabilities": {"alwaysMatch": {"goog:chromeOptions": options}}})["sessionId"]
        size = {"width": 1280, "height": 760, "deviceScaleFactor": 1, "mobile": False}
        webdriver(session + "/goog/cdp/execute", {"cmd": "Emulation.setDeviceMetricsOverride", "params": size})
        webdriver(session + "/url", {"url": first_match(cluster.stderr, r"dashboard at (\S+)")})
        time.sleep(SECONDS)
        (PICTURES / "dashboard.png").write_bytes(base64.b64decode(webdriver(session + "/screenshot")))
        webdriver(session, method="DELETE")
    finally:
        for process in (driver, cluster):
            process.terminate()
            process.wait()
    try:
        from PIL import Image
    except ImportError:
        return
    picture = Image.open(PICTURES / "dashboard.png").convert("RGB")
    picture.quantize(256, Image.Quantize.MEDIANCUT, dither=Image.Dither.NONE).save(PICTURES / "dashboard.png", optimize=True)


PICTURES.mkdir(exist_ok=True)
demo()
dashboard()
