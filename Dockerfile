# The image of quorate: one static program and the few files that it looks for. `make images` packs the same without an engine.
# docker build -t quorate:dev .
FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates protobuf-compiler libprotobuf-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# With --target the flags are only for the program, not for build scripts and macros, which cannot be static.
RUN RUSTFLAGS='-C target-feature=+crt-static' cargo build --locked --release --target "$(uname -m)-unknown-linux-gnu" \
      --package quorate --bin quorate
# `make lint` runs this line too, and holds what it packs against the image that the tests use.
RUN install -D "target/$(uname -m)-unknown-linux-gnu/release/quorate" /out/quorate && e2e/kubernetes/rootfs.sh /out

FROM scratch
COPY --from=build /out/ /
USER 65532:65532
ENTRYPOINT ["/quorate"]
