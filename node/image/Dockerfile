# The image of Trow. From the root of the repository:
#
#   docker build -f node/image/Dockerfile -t trow:local .
#
# It is for machines like the one that builds it. `.ci/package` makes one for amd64 and arm64.

# Debian 12, whose C library finds names by /etc/hosts and DNS without further files.
ARG RUST=docker.io/library/rust:1.100.1-slim-bookworm

FROM ${RUST} AS build
RUN apt-get update -q \
    && apt-get install -qy --no-install-recommends binutils ca-certificates gcc libc6-dev make \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
ARG TROW_REVISION=unknown
# Kernels for arm64 have pages of 4, 16 or 64 KiB, and jemalloc ends at once where they are larger than it was built for.
RUN if [ "$(uname -m)" = aarch64 ]; then export JEMALLOC_SYS_WITH_LG_PAGE=16; fi \
    && cargo build --profile dist --locked --bin trow \
    && node/image/root.sh target/dist/trow /root-of-image

# archive.sh uses the lines from here on too.
FROM scratch
COPY --from=build /root-of-image /
ENV PATH=/usr/bin TROW_DATA_DIR=/data TROW_TOKEN_FILE=/data/cluster/admin.token
USER 65532:65532
EXPOSE 5000 5001 5002
ENTRYPOINT ["/usr/bin/trow"]
CMD ["serve"]
