# The image with kvnode and kvctl, for the architecture that builds it. See docs/operations/containers.md.
ARG BUILDER=docker.io/library/rust:1.95-bookworm

FROM $BUILDER AS build
# `aws` adds the AWS SDK, which backups to S3 need. Compiling it takes 7 GB of memory.
ARG MAKE_TARGET=build
WORKDIR /src
COPY . .
# No cache mounts: Docker without buildx, as in Debian 12, refuses them.
RUN make "$MAKE_TARGET" && sh .ci/dist/rootfs.sh "${CARGO_TARGET_DIR:-target}/release" /image && rm -rf target

# `make dist` builds the same image without a container engine. .ci/dist/image.sh reads its settings from the lines below,
# so keep one setting on each line.
FROM scratch
COPY --from=build /image/root/ /
COPY --from=build --chown=65532:65532 /image/data/var/lib/ /var/lib/
USER 65532:65532
WORKDIR /var/lib/kvnode
VOLUME /var/lib/kvnode
STOPSIGNAL SIGTERM
EXPOSE 8080/tcp
EXPOSE 7946/tcp
EXPOSE 7947/udp
ENV PATH=/usr/bin
ENV MIMALLOC_PURGE_DELAY=30000
ENV KVCTL_ENDPOINT=https://localhost:8080
ENV KVCTL_CA_FILE=/var/lib/kvnode/credentials/ca.pem
ENV KVCTL_TOKEN_FILE=/var/lib/kvnode/credentials/admin.token
LABEL org.opencontainers.image.title="kvnode"
LABEL org.opencontainers.image.version="0.10.0"
LABEL org.opencontainers.image.licenses="MIT OR Apache-2.0"
ENTRYPOINT ["/usr/bin/kvnode"]
CMD ["--container"]
