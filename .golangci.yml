version: "2"
run:
  build-tags: [failpoints, incidents, long, screenshots]
linters:
  default: standard
  enable:
    - bodyclose
    - depguard
    - errorlint
    - forbidigo
    - gocritic
    - gosec
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - revive
    - rowserrcheck
    - sloglint
    - sqlclosecheck
    - unconvert
    - unparam
    - usestdlibvars
  settings:
    staticcheck:
      checks: [all, -QF1008, -ST1000]
    depguard:
      # Each package has a list of everything that it may import, from this module and from others. A path that ends with "$" does
      # not include the packages below it. If a package has no rule, a test in internal/tools/repo fails. Tests may import more,
      # because they use real servers.
      rules:
        # The domain imports no other package of this module.
        txn:
          list-mode: strict
          files: ["**/internal/txn/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/go-json-experiment/json
            - github.com/google/uuid
            - golang.org/x/sync/errgroup$
        messages:
          list-mode: strict
          files: ["**/internal/messages/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/instruments$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/prometheus/client_golang
        # Deliveries: parts that do not import one another, and the package that connects them.
        delivery:
          list-mode: strict
          files: ["**/internal/delivery/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/delivery/claimed$
            - github.com/txsvc/txsvc/internal/delivery/evidence$
            - github.com/txsvc/txsvc/internal/delivery/groups$
            - github.com/txsvc/txsvc/internal/delivery/lines$
            - github.com/txsvc/txsvc/internal/delivery/outbox$
            - github.com/txsvc/txsvc/internal/delivery/publishing$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/prometheus/client_golang
            - golang.org/x/sync
        delivery-claimed:
          list-mode: strict
          files: ["**/internal/delivery/claimed/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/txn$
        delivery-evidence:
          list-mode: strict
          files: ["**/internal/delivery/evidence/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/txn$
        delivery-groups:
          list-mode: strict
          files: ["**/internal/delivery/groups/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/txn$
        delivery-lines:
          list-mode: strict
          files: ["**/internal/delivery/lines/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/delivery/groups$
            - github.com/txsvc/txsvc/internal/txn$
            - golang.org/x/sync
        delivery-outbox:
          list-mode: strict
          files: ["**/internal/delivery/outbox/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/delivery/groups$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/txn$
            - golang.org/x/sync
        delivery-publishing:
          list-mode: strict
          files: ["**/internal/delivery/publishing/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/delivery/groups$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/txn$
            - golang.org/x/sync/errgroup
        delivery-participants:
          list-mode: strict
          files: ["**/internal/delivery/participants/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/prometheus/client_golang
        # Questions to other services.
        participant:
          list-mode: strict
          files: ["**/internal/participant/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/strictjson$
            - github.com/txsvc/txsvc/internal/txn$
            - code.dny.dev/ssrf
            - github.com/prometheus/client_golang
            - github.com/sony/gobreaker/v2
        # Queues, and the payloads of requests.
        routing:
          list-mode: strict
          files: ["**/internal/routing/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/prometheus/client_golang
            - golang.org/x/sync
        selector:
          list-mode: strict
          files: ["**/internal/selector/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/jsonpointer$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/go-json-experiment/json
        further:
          list-mode: strict
          files: ["**/internal/further/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/jsonpointer$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/go-json-experiment/json
        payload:
          list-mode: strict
          files: ["**/internal/payload/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/plaintext$
            - github.com/txsvc/txsvc/internal/strictjson$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/go-json-experiment/json
            - github.com/santhosh-tekuri/jsonschema/v6
        # Adapters import the domain and the packages below them, but never one another. Only adapters, migrations, pgurl and the
        # handlers of the root package may import pgx. Only http may import chi, and only rocketmq the public client of RocketMQ.
        traces:
          list-mode: strict
          files: ["**/internal/traces/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/txn$
            - go.opentelemetry.io/otel
        http:
          list-mode: strict
          files: ["**/internal/http/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/access$
            - github.com/txsvc/txsvc/internal/cursor$
            - github.com/txsvc/txsvc/internal/messages$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/strictjson$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/go-chi/chi/v5
            - github.com/go-json-experiment/json
            - github.com/goccy/go-yaml
            - github.com/prometheus/client_golang
            - github.com/prometheus/client_model
            - github.com/rs/cors
            - github.com/swaggest/swgui
            - github.com/vearutop/statigz
            - golang.org/x/sys
        access:
          list-mode: strict
          files: ["**/internal/access/*.go", "!$test"]
          allow:
            - $gostd
            - golang.org/x/time
        keyfile:
          list-mode: strict
          files: ["**/internal/access/keyfile/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/access$
            - github.com/txsvc/txsvc/internal/watch$
            - github.com/goccy/go-yaml
        token:
          list-mode: strict
          files: ["**/internal/access/token/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/access$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/go-jose/go-jose/v4
        certs:
          list-mode: strict
          files: ["**/internal/certs/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/watch$
        localtx:
          list-mode: strict
          files: ["**/internal/localtx/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/failpoint$
            - github.com/txsvc/txsvc/internal/localtx/residue$
            - github.com/txsvc/txsvc/internal/localtx/sqlstate$
            - github.com/txsvc/txsvc/internal/localtx/sqltext$
            - github.com/txsvc/txsvc/internal/localtx/task$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/producers$
            - github.com/txsvc/txsvc/internal/postgres/rows$
            - github.com/txsvc/txsvc/internal/postgres/sessions$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        task:
          list-mode: strict
          files: ["**/internal/localtx/task/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/localtx/sqlstate$
            - github.com/txsvc/txsvc/internal/localtx/sqltext$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/rows$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        residue:
          list-mode: strict
          files: ["**/internal/localtx/residue/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/sessions$
            - github.com/jackc/pgx/v5
        sqlstate:
          list-mode: strict
          files: ["**/internal/localtx/sqlstate/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/postgres/sessions$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        postgres:
          list-mode: strict
          files: ["**/internal/postgres/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres/sessions$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
            - github.com/prometheus/client_golang
        sessions:
          list-mode: strict
          files: ["**/internal/postgres/sessions/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pgurl$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
            - golang.org/x/sys
        rows:
          list-mode: strict
          files: ["**/internal/postgres/rows/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/history$
            - github.com/txsvc/txsvc/internal/postgres/producers$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        producers:
          list-mode: strict
          files: ["**/internal/postgres/producers/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        history:
          list-mode: strict
          files: ["**/internal/postgres/history/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        leases:
          list-mode: strict
          files: ["**/internal/postgres/leases/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/clock$
            - github.com/txsvc/txsvc/internal/postgres/history$
            - github.com/txsvc/txsvc/internal/postgres/producers$
            - github.com/txsvc/txsvc/internal/postgres/rows$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        clock:
          list-mode: strict
          files: ["**/internal/postgres/clock/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        sequences:
          list-mode: strict
          files: ["**/internal/postgres/sequences/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/jackc/pgx/v5
        apikeys:
          list-mode: strict
          files: ["**/internal/postgres/apikeys/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/access$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/jackc/pgx/v5
        audit:
          list-mode: strict
          files: ["**/internal/postgres/audit/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/access$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/jackc/pgx/v5
        accepted:
          list-mode: strict
          files: ["**/internal/postgres/accepted/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        prepared:
          list-mode: strict
          files: ["**/internal/postgres/prepared/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/history$
            - github.com/txsvc/txsvc/internal/postgres/rows$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/jackc/pgx/v5
        published:
          list-mode: strict
          files: ["**/internal/postgres/published/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/failpoint$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/rows$
            - github.com/txsvc/txsvc/internal/postgres/sessions$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/google/uuid
            - github.com/jackc/pgx/v5
        retention:
          list-mode: strict
          files: ["**/internal/postgres/retention/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/producers$
            - github.com/jackc/pgx/v5
            - github.com/prometheus/client_golang
        rocketmq:
          list-mode: strict
          files: ["**/internal/rocketmq/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/failpoint$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/rocketmq/proxy$
            - github.com/txsvc/txsvc/internal/rocketmq/remoting$
            - github.com/txsvc/txsvc/internal/txn$
            - golang.org/x/sync
        rocketmq-proxy:
          list-mode: strict
          files: ["**/internal/rocketmq/proxy/*.go", "!$test"]
          allow: [$gostd]
        rocketmq-proxy-transport:
          list-mode: strict
          files: ["**/internal/rocketmq/proxy/transport/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/rocketmq/proxy$
            - google.golang.org/grpc
        library:
          list-mode: strict
          files: ["**/internal/rocketmq/library/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/rocketmq/remoting$
            - github.com/apache/rocketmq-client-go/v2
        remoting:
          list-mode: strict
          files: ["**/internal/rocketmq/remoting/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - golang.org/x/sync
        example-shop:
          list-mode: strict
          files: ["**/examples/publish/shop/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/jackc/pgx/v5
        # Leaves: small packages that others share.
        instruments:
          list-mode: strict
          files: ["**/internal/instruments/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/prometheus/client_golang
        cursor:
          list-mode: strict
          files: ["**/internal/cursor/*.go", "!$test"]
          allow: [$gostd]
        doctor:
          list-mode: strict
          files: ["**/internal/doctor/*.go", "!$test"]
          allow: [$gostd]
        failpoint:
          list-mode: strict
          files: ["**/internal/failpoint/*.go", "!$test"]
          allow: [$gostd]
        jsonpointer:
          list-mode: strict
          files: ["**/internal/jsonpointer/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/go-json-experiment/json
        nearest:
          list-mode: strict
          files: ["**/internal/nearest/*.go", "!$test"]
          allow: [$gostd]
        pause:
          list-mode: strict
          files: ["**/internal/pause/*.go", "!$test"]
          allow: [$gostd]
        plaintext:
          list-mode: strict
          files: ["**/internal/plaintext/*.go", "!$test"]
          allow: [$gostd]
        watch:
          list-mode: strict
          files: ["**/internal/watch/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
        pgurl:
          list-mode: strict
          files: ["**/internal/pgurl/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/jackc/pgx/v5
        strictjson:
          list-mode: strict
          files: ["**/internal/strictjson/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/plaintext$
            - github.com/go-json-experiment/json
        sqltext:
          list-mode: strict
          files: ["**/internal/localtx/sqltext/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/nearest$
            - github.com/txsvc/txsvc/internal/plaintext$
        migrations:
          list-mode: strict
          files: ["**/migrations/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/pgurl$
            - github.com/jackc/pgx/v5
            - github.com/pressly/goose/v3
        # Configuration, the shipped handler, the types for users' code (root), and the package that connects everything (app). Only
        # app may import all adapters, and the two tools that its commands run.
        config:
          list-mode: strict
          files: ["**/internal/config/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/further$
            - github.com/txsvc/txsvc/internal/localtx/sqlstate$
            - github.com/txsvc/txsvc/internal/localtx/sqltext$
            - github.com/txsvc/txsvc/internal/nearest$
            - github.com/txsvc/txsvc/internal/payload$
            - github.com/txsvc/txsvc/internal/plaintext$
            - github.com/txsvc/txsvc/internal/selector$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/go-json-experiment/json
            - github.com/goccy/go-yaml
        orders:
          list-mode: strict
          files: ["**/internal/orders/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc$
            - github.com/go-json-experiment/json
        root:
          list-mode: strict
          files: ["**/*.go", "!**/cmd/**", "!**/internal/**", "!**/migrations/**", "!**/examples/**", "!**/client/**", "!**/producer/**", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/app$
            - github.com/txsvc/txsvc/internal/localtx/task$
            - github.com/txsvc/txsvc/internal/payload$
            - github.com/txsvc/txsvc/internal/selector$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/goccy/go-yaml
            - github.com/jackc/pgx/v5
        # Programs that use the client must not get the service's dependencies.
        client:
          list-mode: strict
          files: ["**/client/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/google/uuid
        # The library for programs that do not use the service. It must not import a database driver, an HTTP server or metrics.
        producer:
          list-mode: strict
          files: ["**/producer/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/delivery/evidence$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/rocketmq$
            - github.com/txsvc/txsvc/internal/selector$
            - github.com/txsvc/txsvc/internal/txn$
        cmd:
          list-mode: strict
          files: ["**/cmd/txsvc/*.go", "!$test"]
          allow:
            - github.com/txsvc/txsvc$
            - github.com/txsvc/txsvc/internal/orders$
        postgres-shell:
          list-mode: strict
          files: ["**/internal/postgres/shell/*.go", "!$test"]
          allow: [$gostd, github.com/txsvc/txsvc/internal/pgurl$, github.com/jackc/pgx/v5]
        app:
          list-mode: strict
          files: ["**/internal/app/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/access$
            - github.com/txsvc/txsvc/internal/access/keyfile$
            - github.com/txsvc/txsvc/internal/access/token$
            - github.com/txsvc/txsvc/internal/certs$
            - github.com/txsvc/txsvc/internal/config$
            - github.com/txsvc/txsvc/internal/cursor$
            - github.com/txsvc/txsvc/internal/delivery$
            - github.com/txsvc/txsvc/internal/delivery/participants$
            - github.com/txsvc/txsvc/internal/delivery/publishing$
            - github.com/txsvc/txsvc/internal/doctor$
            - github.com/txsvc/txsvc/internal/failpoint$
            - github.com/txsvc/txsvc/internal/further$
            - github.com/txsvc/txsvc/internal/http$
            - github.com/txsvc/txsvc/internal/instruments$
            - github.com/txsvc/txsvc/internal/localtx$
            - github.com/txsvc/txsvc/internal/localtx/residue$
            - github.com/txsvc/txsvc/internal/localtx/task$
            - github.com/txsvc/txsvc/internal/messages$
            - github.com/txsvc/txsvc/internal/nearest$
            - github.com/txsvc/txsvc/internal/participant$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/accepted$
            - github.com/txsvc/txsvc/internal/postgres/apikeys$
            - github.com/txsvc/txsvc/internal/postgres/audit$
            - github.com/txsvc/txsvc/internal/postgres/history$
            - github.com/txsvc/txsvc/internal/postgres/leases$
            - github.com/txsvc/txsvc/internal/postgres/prepared$
            - github.com/txsvc/txsvc/internal/postgres/clock$
            - github.com/txsvc/txsvc/internal/postgres/retention$
            - github.com/txsvc/txsvc/internal/postgres/sequences$
            - github.com/txsvc/txsvc/internal/postgres/producers$
            - github.com/txsvc/txsvc/internal/postgres/published$
            - github.com/txsvc/txsvc/internal/postgres/rows$
            - github.com/txsvc/txsvc/internal/postgres/shell$
            - github.com/txsvc/txsvc/internal/rocketmq$
            - github.com/txsvc/txsvc/internal/rocketmq/library$
            - github.com/txsvc/txsvc/internal/rocketmq/proxy$
            - github.com/txsvc/txsvc/internal/rocketmq/proxy/transport$
            - github.com/txsvc/txsvc/internal/rocketmq/remoting$
            - github.com/txsvc/txsvc/internal/routing$
            - github.com/txsvc/txsvc/internal/selector$
            - github.com/txsvc/txsvc/internal/devstack$
            - github.com/txsvc/txsvc/internal/verify$
            - github.com/txsvc/txsvc/internal/traces$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/txsvc/txsvc/migrations$
            - github.com/alecthomas/kong
            - github.com/prometheus/client_golang
            - golang.org/x/sync
        # Tools. The checker must not repeat mistakes of the service, so neither it nor its tests import the service's packages.
        tools-repo:
          list-mode: strict
          files: ["**/internal/tools/repo/*.go", "!$test"]
          allow: [$gostd]
        tools-image:
          list-mode: strict
          files: ["**/internal/tools/image/*.go", "!$test"]
          allow:
            - $gostd
            - golang.org/x/crypto/x509roots/fallback/bundle
        tools-contract:
          list-mode: strict
          files: ["**/internal/tools/contract/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/getkin/kin-openapi/openapi3$
            - github.com/getkin/kin-openapi/openapi3filter$
            - github.com/santhosh-tekuri/jsonschema/v6
        verify:
          list-mode: strict
          files: ["**/internal/verify/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/pgurl$
            - github.com/txsvc/txsvc/internal/rocketmq/remoting$
            - github.com/go-json-experiment/json
            - github.com/jackc/pgx/v5
            - golang.org/x/sync
        verify-tests:
          list-mode: strict
          files: ["**/internal/verify/*_test.go"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/rocketmq/remoting$
            - github.com/txsvc/txsvc/internal/devstack$
            - github.com/txsvc/txsvc/internal/tools/stacktest$
            - github.com/txsvc/txsvc/internal/verify$
            - github.com/txsvc/txsvc/migrations$
            - github.com/google/go-cmp
            - github.com/jackc/pgx/v5
            - go.uber.org/goleak
        faults:
          list-mode: strict
          files: ["**/internal/tools/faults/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/rocketmq/remoting$
            - github.com/txsvc/txsvc/internal/devstack$
            - github.com/txsvc/txsvc/internal/tools/proxy$
            - github.com/txsvc/txsvc/internal/verify$
            - github.com/txsvc/txsvc/migrations$
            - github.com/jackc/pgx/v5
            - golang.org/x/sync
        faults-participant:
          list-mode: strict
          files: ["**/internal/tools/faults/participant/*.go", "!$test"]
          allow:
            - $gostd
        faults-shop:
          list-mode: strict
          files: ["**/internal/tools/faults/shop/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/failpoint$
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/producer$
            - github.com/jackc/pgx/v5
        faults-cmd:
          list-mode: strict
          files: ["**/internal/tools/faults/cmd/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/tools/faults$
        devstack:
          list-mode: strict
          files: ["**/internal/devstack/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/jackc/pgx/v5
            - github.com/xi2/xz
            - golang.org/x/sync
        stacktest:
          list-mode: strict
          files: ["**/internal/tools/stacktest/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/devstack$
            - github.com/txsvc/txsvc/migrations$
            - github.com/google/uuid
            - github.com/jackc/pgx/v5
        withstack:
          list-mode: strict
          files: ["**/internal/tools/withstack/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/devstack$
            - github.com/txsvc/txsvc/internal/tools/stacktest$
        bench:
          list-mode: strict
          files: ["**/internal/tools/bench/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/pause$
            - github.com/txsvc/txsvc/internal/rocketmq/remoting$
            - github.com/txsvc/txsvc/internal/tools/bench/load$
            - github.com/txsvc/txsvc/internal/tools/bench/usage$
            - github.com/txsvc/txsvc/internal/devstack$
            - github.com/txsvc/txsvc/internal/verify$
            - github.com/txsvc/txsvc/migrations$
            - github.com/jackc/pgx/v5
        bench-handler:
          list-mode: strict
          files: ["**/internal/tools/bench/handler/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc$
            - github.com/txsvc/txsvc/internal/orders$
            - github.com/google/uuid
            - github.com/jackc/pgx/v5
        bench-producers:
          list-mode: strict
          files: ["**/internal/tools/bench/producers/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/rocketmq/remoting$
            - github.com/txsvc/txsvc/internal/devstack$
            - github.com/txsvc/txsvc/producer$
            - github.com/apache/rocketmq-client-go/v2
        bench-profiled:
          list-mode: strict
          files: ["**/internal/tools/bench/profiled/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc$
            - github.com/txsvc/txsvc/internal/orders$
        bench-load:
          list-mode: strict
          files: ["**/internal/tools/bench/load/*.go", "!$test"]
          allow:
            - $gostd
            - golang.org/x/sys
        bench-usage:
          list-mode: strict
          files: ["**/internal/tools/bench/usage/*.go", "!$test"]
          allow: [$gostd]
        proxy:
          list-mode: strict
          files: ["**/internal/tools/proxy/*.go", "!$test"]
          allow: [$gostd]
        ca:
          list-mode: strict
          files: ["**/internal/tools/ca/*.go", "!$test"]
          allow: [$gostd]
        await:
          list-mode: strict
          files: ["**/internal/tools/await/*.go", "!$test"]
          allow: [$gostd]
        mariadb:
          list-mode: strict
          files: ["**/internal/tools/mariadb/*.go", "!$test"]
          allow: [$gostd]
        # Opens pages in a real browser, for tests.
        browser:
          list-mode: strict
          files: ["**/internal/tools/browser/*.go", "!$test"]
          allow: [$gostd, github.com/chromedp/chromedp]
        # A receiver of traces, for tests.
        collector:
          list-mode: strict
          files: ["**/internal/tools/collector/*.go", "!$test"]
          allow: [$gostd, go.opentelemetry.io/proto/otlp, google.golang.org/protobuf/proto$]
        # A database for each test, with all packages that use it.
        pgtest:
          list-mode: strict
          files: ["**/internal/tools/pgtest/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/localtx$
            - github.com/txsvc/txsvc/internal/localtx/residue$
            - github.com/txsvc/txsvc/internal/localtx/task$
            - github.com/txsvc/txsvc/internal/postgres$
            - github.com/txsvc/txsvc/internal/postgres/accepted$
            - github.com/txsvc/txsvc/internal/postgres/clock$
            - github.com/txsvc/txsvc/internal/postgres/history$
            - github.com/txsvc/txsvc/internal/postgres/leases$
            - github.com/txsvc/txsvc/internal/postgres/prepared$
            - github.com/txsvc/txsvc/internal/postgres/producers$
            - github.com/txsvc/txsvc/internal/postgres/published$
            - github.com/txsvc/txsvc/internal/postgres/rows$
            - github.com/txsvc/txsvc/internal/tools/await$
            - github.com/txsvc/txsvc/internal/tools/stacktest$
            - github.com/txsvc/txsvc/internal/tools/proxy$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/txsvc/txsvc/migrations$
            - github.com/jackc/pgx/v5
        e2e:
          list-mode: strict
          files: ["**/internal/tools/e2e/*.go", "!$test"]
          allow: [$gostd]
        misbehaving:
          list-mode: strict
          files: ["**/internal/tools/e2e/misbehaving/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc$
            - github.com/jackc/pgx/v5
        refusals:
          list-mode: strict
          files: ["**/internal/tools/refusals/*.go", "!$test"]
          allow: [$gostd]
        consumers:
          list-mode: strict
          files: ["**/internal/tools/e2e/consumers/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/apache/rocketmq-client-go/v2
        # The model runs requests and deliveries with fakes of the database and the brokers.
        model:
          list-mode: strict
          files: ["**/internal/tools/model/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/delivery$
            - github.com/txsvc/txsvc/internal/delivery/claimed$
            - github.com/txsvc/txsvc/internal/delivery/evidence$
            - github.com/txsvc/txsvc/internal/delivery/lines$
            - github.com/txsvc/txsvc/internal/delivery/outbox$
            - github.com/txsvc/txsvc/internal/delivery/participants$
            - github.com/txsvc/txsvc/internal/delivery/publishing$
            - github.com/txsvc/txsvc/internal/instruments$
            - github.com/txsvc/txsvc/internal/tools/model/broker$
            - github.com/txsvc/txsvc/internal/tools/model/database$
            - github.com/txsvc/txsvc/internal/tools/model/world$
            - github.com/txsvc/txsvc/internal/txn$
            - github.com/prometheus/client_golang
        model-broker:
          list-mode: strict
          files: ["**/internal/tools/model/broker/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/tools/model/world$
            - github.com/txsvc/txsvc/internal/txn$
        model-database:
          list-mode: strict
          files: ["**/internal/tools/model/database/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/txsvc/txsvc/internal/postgres/producers$
            - github.com/txsvc/txsvc/internal/tools/model/world$
            - github.com/txsvc/txsvc/internal/txn$
        model-world:
          list-mode: strict
          files: ["**/internal/tools/model/world/*.go", "!$test"]
          allow: [$gostd]
        no-test-helpers:
          files: ["!**/*_test.go", "!**/internal/tools/await/**", "!**/internal/tools/browser/**", "!**/internal/tools/ca/**", "!**/internal/tools/collector/**", "!**/internal/tools/stacktest/**", "!**/internal/tools/withstack/**", "!**/internal/tools/e2e/**", "!**/internal/tools/bench/**", "!**/internal/tools/mariadb/**", "!**/internal/tools/pgtest/**"]
          deny:
            - {pkg: testing, desc: test helpers stay out of production code}
            - {pkg: github.com/txsvc/txsvc/internal/tools/await, desc: test helpers stay out of production code}
            - {pkg: github.com/txsvc/txsvc/internal/tools/ca, desc: test helpers stay out of production code}
            - {pkg: github.com/txsvc/txsvc/internal/tools/stacktest, desc: test helpers stay out of production code}
            - {pkg: github.com/txsvc/txsvc/internal/tools/pgtest, desc: test helpers stay out of production code}
    forbidigo:
      forbid:
        - pattern: ^log\.Fatal
          msg: return an error; main exits
        - pattern: ^os\.Exit
          msg: return an error; main exits
    gosec:
      excludes:
        - G115 # integer conversions: the protocol needs many of them, and they are tested
        - G404 # math/rand is good enough for random pauses
    nolintlint: # each nolint names its linter, and has a reason
      require-explanation: true
      require-specific: true
      allow-unused: true # it reports some directives as unused that are needed
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: unused-parameter
    errcheck:
      exclude-functions:
        - fmt.Fprintf
        - fmt.Fprintln
        - fmt.Fprint
        - (io.Closer).Close
        - (*database/sql.DB).Close
        - (hash.Hash).Write
  exclusions:
    presets: [std-error-handling]
    rules:
      - path: _test\.go
        linters: [gosec, noctx, unparam, bodyclose, errorlint, forbidigo]
      - path: _test\.go
        text: unused-parameter
      - path: internal/tools/withstack/
        linters: [noctx] # it ends its child by forwarding signals
      - path: internal/(tools|devstack)/
        text: G204 # tools start the stack, and programs that they measure or break
      - path: internal/(devstack|tools/stacktest|tools/withstack)/
        text: "G(301|302|304|306|702|703)" # it chooses the names and modes of its own files
      - path: (examples/publish/shop/main|internal/app/app|internal/tools/faults/(cmd|participant|shop)/main|internal/tools/withstack/main|internal/tools/bench/main|internal/tools/bench/(handler|producers)/main|internal/tools/image/main|internal/tools/stacktest/.*)\.go
        linters: [forbidigo]
