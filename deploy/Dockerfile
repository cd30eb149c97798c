# The `actinic` command. From the root of the repository: docker build -f deploy/Dockerfile -t actinic .
#
# Workers run the executable of their driver, so they need its shared libraries. Add those, and your programs, in an image on top
# of this one. Give containers enough shared memory: docker run --shm-size 2g.
#
# For a cluster, give all containers the same arguments, and the output of `actinic token --new` in ACTINIC_TOKEN:
#
#   docker run --hostname a --network NET --volume a:/var/lib/actinic --stop-timeout 155 --env ACTINIC_TOKEN actinic \
#       start --block --heads a:7000,b:7000,c:7000 --gcs-folder gcs --grace 25
#
# SIGTERM drains a node for --grace seconds. It may then need two minutes to hand over a replica of the control store.

FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends libclang-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
RUN CARGO_PROFILE_RELEASE_STRIP=true cargo build --release --locked -p actinic

FROM debian:bookworm-slim
# tini reaps the processes that tasks leave behind, and passes SIGTERM on. Object stores need the certificates.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates tini && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --create-home --home-dir /var/lib/actinic actinic
COPY --from=build /source/target/release/actinic /usr/local/bin/actinic
USER 10001
WORKDIR /var/lib/actinic
ENV ACTINIC_RUN_DIR=/tmp/actinic
EXPOSE 7000 8265
HEALTHCHECK CMD ["actinic", "status"]
ENTRYPOINT ["tini", "--", "actinic"]
CMD ["start", "--block", "--head", "--listen", "0.0.0.0:7000", "--gcs-folder", "gcs"]
