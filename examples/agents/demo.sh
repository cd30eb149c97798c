#!/usr/bin/env bash
# Starts a small language model and the service, uploads a document, and asks about it. The argument is the folder of both executables.
set -euo pipefail

folder=$(mktemp -d)
started=()
trap 'kill "${started[@]}"; wait; rm -r "$folder"' EXIT

"$1/actinic-models" chat &
started+=($!)
ACTINIC_STORAGE=folder:$folder/data "$1/agents" &
started+=($!)
for url in http://127.0.0.1:8000/v1/models http://127.0.0.1:8080/ready; do
    until curl --silent --fail --output /dev/null "$url"; do
        kill -0 "${started[0]}" && kill -0 "${started[1]}" || exit 1
        sleep 1
    done
done

api=http://127.0.0.1:8080/acme
printf 'Our office is in Lisbon.\n\nOur canteen serves soup on Fridays.' | curl --silent --fail --output /dev/null --upload-file - "$api/uploads/1/handbook"
curl --silent --fail --no-buffer "$api/uploads/1/events"
curl --silent --fail --output /dev/null --json '"What does the canteen serve on Fridays?"' "$api/conversations/1"
# A conversation stays open, so its stream is read up to the answer.
exec 3< <(curl --silent --fail --no-buffer "$api/conversations/1/events")
sed -n '/^data/p; /"answer"/q' <&3
