# The image of walbraid, run by a user who owns nothing. Build it from the root of the repository:
#
#   docker build --file compose/Dockerfile --tag walbraid .
FROM rust:1.95-bookworm AS build
RUN apt-get update && \
    apt-get install -y --no-install-recommends g++ gcc libssl-dev make pkg-config zlib1g-dev && \
    rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package walbraid --bin walbraid

FROM debian:bookworm-slim
RUN apt-get update && \
    apt-get install -y --no-install-recommends ca-certificates libssl3 zlib1g && \
    rm -rf /var/lib/apt/lists/* && \
    useradd --system --uid 10001 --no-create-home --shell /usr/sbin/nologin walbraid
COPY --from=build /src/target/release/walbraid /usr/local/bin/walbraid
USER 10001
EXPOSE 9464
ENTRYPOINT ["walbraid"]
CMD ["--help"]
