#!/usr/bin/env bash
# Installs the Python tools that the models are compared with into a folder; FOLDER/bin/python has them. It takes about 2 GB.
# Without micromamba, PyTorch comes from PyPI, with several gigabytes of CUDA.
set -euo pipefail
folder=${1:?usage: install.sh FOLDER}
# The mark names this file's contents, so that an added package reaches an existing folder.
mark=$folder/installed-$(cksum <"$0" | cut -d ' ' -f 1)
[[ -e $mark ]] && exit 0
torch=2.13.0

if [[ ! -x $folder/bin/python ]]; then
    if command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --no-pyc --prefix "$folder" --override-channels --channel conda-forge \
            python=3.12 pip "pytorch-cpu=$torch"
    else
        "${PYTHON:-python3}" -m venv "$folder"
    fi
fi
"$folder/bin/python" -m pip install --quiet --disable-pip-version-check --root-user-action ignore --no-compile \
    "torch==$torch" safetensors==0.8.0 tensorboard==2.22.0 sentence-transformers==6.3.0 transformers==5.27.1 openai==3.79.0 \
    'ray[serve]==2.61.0' stable-baselines3 'gymnasium[mujoco]==1.4.0' mujoco==4.2.0 ale-py==0.12.1 opencv-python-headless==5.1.0.95 \
    pandas==3.1.2 pyarrow==27.0.0
touch "$mark"
