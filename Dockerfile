# The service alone; PostgreSQL and RocketMQ are other containers (docker-compose.yml).
# To build from mirrors, set the build arguments GOPROXY, GO_IMAGE and BASE_IMAGE.
ARG GO_IMAGE=golang:1.27-bookworm
ARG BASE_IMAGE=gcr.io/distroless/static-debian12:nonroot

FROM ${GO_IMAGE} AS build
ARG GOPROXY
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=""
RUN CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X github.com/txsvc/txsvc/internal/server.release=${VERSION}" -o /out/txsvc ./cmd/txsvc

FROM ${BASE_IMAGE}
COPY --from=build /out/txsvc /usr/local/bin/txsvc
USER 65532:65532
EXPOSE 8080
ENTRYPOINT ["/usr/local/bin/txsvc"]
CMD ["serve"]
