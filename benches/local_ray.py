"""Runs a script that starts Ray, and keeps Ray on this machine.

usage: local_ray.py SCRIPT [ARGUMENT]...

Without a configuration in its home, Ray queries the metadata addresses of clouds, even with usage statistics off.
"""

import os
import sys
from pathlib import Path

cache = Path(os.environ.setdefault("XDG_CACHE_HOME", str(Path.home() / ".cache")))
home = cache / "actinic-peers" / "ray-home"
home.mkdir(parents=True, exist_ok=True)
(home / "ray_bootstrap_config.yaml").write_text("{}", encoding="utf-8")
# Despite its name, the last variable makes Ray listen on loopback on each system.
os.environ.update(HOME=str(home), RAY_USAGE_STATS_ENABLED="0", RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER="0")
os.execv(sys.executable, [sys.executable, *sys.argv[1:]])
