#!/usr/bin/env bash
# Runs `srun actinic run` on a real Slurm, and the Helm chart on a real control plane of Kubernetes; `make deployments` calls it.
# It needs root, Debian and micromamba. Arguments choose among slurm, chart and chart-ipv6; without any, all run.
# ACTINIC_COMMAND and ACTINIC_PROGRAM name executables to test in place of a new build.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

[[ $(id -u) == 0 ]] || { echo "the tests of deployments need root, for their namespaces" >&2 && exit 1; }
tools=${XDG_CACHE_HOME:-$HOME/.cache}/actinic-tools
mkdir -p "$tools"
scripts/setup.sh network

# The packages of slurm-wlm are unpacked and not installed, since they would start servers.
if [[ ! -d $tools/slurm ]]; then
    mkdir -p "$tools/slurm.draft"
    (
        cd "$tools/slurm.draft"
        packages=(slurmctld slurmd slurm-client slurm-wlm-basic-plugins munge tini)
        apt-get install --simulate "${packages[@]}" >/dev/null 2>&1 || apt-get update
        mapfile -t missing < <(apt-get install --simulate --no-install-recommends "${packages[@]}" | awk '/^Inst/ { print $2 }')
        apt-get download "${packages[@]}" "${missing[@]}"
        for package in *.deb; do dpkg -x "$package" . && rm "$package"; done
    )
    mv "$tools/slurm.draft" "$tools/slurm"
fi
if [[ ! -x $tools/kubernetes/bin/kube-apiserver ]]; then
    micromamba create --yes --prefix "$tools/kubernetes" --override-channels --channel conda-forge \
        kubernetes-server kubernetes-client kubernetes-helm etcd
fi

if [[ -z ${ACTINIC_COMMAND:-} ]]; then
    source scripts/suite.sh
    built=$("$cargo" build "${suite[@]}" --bin actinic --test deployed --message-format json-render-diagnostics)
    ACTINIC_COMMAND=$target/suite/actinic
    ACTINIC_PROGRAM=$(sed -n 's/.*"executable":"\([^"]*\/deployed-[^"]*\)".*/\1/p' <<<"$built")
fi

# The test is the first process of its namespace, so all that it starts ends with it.
python=$(python3 -c 'import sys; print(sys.executable)')
(($#)) || set -- slurm chart chart-ipv6
for part; do
    echo "== $part, after $SECONDS s"
    unshare --net --mount --pid --fork --kill-child --mount-proc \
        "$python" -B "tests/deployments/${part%-*}.py" "$tools" "$ACTINIC_COMMAND" "$ACTINIC_PROGRAM" "${part#*-}"
done
echo "the deployments have passed, after $SECONDS s"
