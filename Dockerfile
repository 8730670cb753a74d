# Uses only classic builder features, so it builds with Docker 17.09 and later.
FROM golang:1.26-bookworm AS build

# Module proxy settings. Empty values select the Go defaults.
ARG GOPROXY
ARG GOSUMDB

WORKDIR /src

# A separate layer, so that modules are downloaded again only when they change.
COPY go.mod go.sum ./
RUN go mod download
COPY cmd/tokenring/packaging/flags.sh cmd/tokenring/packaging/
# The largest dependencies take most of a build, so they are compiled in a layer too.
RUN CGO_ENABLED=0 go build $(cmd/tokenring/packaging/flags.sh) github.com/redis/go-redis/v9 github.com/valyala/fasthttp github.com/hashicorp/memberlist \
    github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3 github.com/prometheus/client_golang/prometheus/promhttp \
    go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc

# Reported by `tokenring version`.
ARG VERSION
COPY . .
RUN CGO_ENABLED=0 go build $(cmd/tokenring/packaging/flags.sh) -ldflags "$(cmd/tokenring/packaging/flags.sh link "$VERSION")" \
    -o /out/tokenring ./cmd/tokenring && \
    mkdir /out/data /out/bin /out/licenses && ln -s /tokenring /out/bin/ratelimit && ln -s /tokenring /out/bin/tokenring && \
    cp LICENSE /out/licenses && cmd/tokenring/packaging/notices.sh >/out/licenses/NOTICES

FROM scratch

# For rediss:// URLs.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /out/tokenring /tokenring
# Puts tokenring on the PATH, and provides /bin/ratelimit, so that the image can replace envoyproxy/ratelimit, for example in Envoy Gateway.
COPY --from=build /out/bin /bin
COPY --from=build /out/licenses /licenses
# For --data /data: a volume mounted there is owned by the user below.
COPY --from=build --chown=65532:65532 /out/data /data

# Numeric, so that orchestrators can verify that the user is not root.
USER 65532:65532

# HTTP, gRPC, admin, gossip, peer.
EXPOSE 8080 8081 8082 7946/tcp 7946/udp 7947

# The health command reads the port from the container's TOKENRING_HTTP or PORT variable.
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=3 CMD ["/tokenring", "health"]

ENTRYPOINT ["/tokenring"]
# If the environment variables of envoyproxy/ratelimit are set, serve behaves like /bin/ratelimit.
CMD ["serve"]
