# From the repository's root: docker build -f deploy/Dockerfile -t dolomedes:0.1.4 .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN node/cargo build --profile lto --locked --bin dolomedes \
    && install --strip target/lto/dolomedes /dolomedes

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates libstdc++6 chromium-headless-shell tini \
    && rm -rf /var/lib/apt/lists/* \
    && install -d -o 10001 -g 10001 -m 700 /data
COPY --from=build /dolomedes /usr/bin/dolomedes
USER 10001:10001
WORKDIR /data
# The user has no home directory, and the key for the cookies of named crawls must outlast the container.
ENV XDG_STATE_HOME=/data/.state
VOLUME /data
EXPOSE 7001 7080
# A browser's processes become children of PID 1, which has to reap them.
ENTRYPOINT ["tini", "--", "dolomedes"]
CMD ["--help"]
