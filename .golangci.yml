version: "2"
run:
  build-tags: [failpoints, long, screenshots]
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
      rules:
        # Of this module, the domain imports only the pauses and the quotas.
        domain:
          list-mode: lax
          files: ["**/internal/txn/*.go", "!$test"]
          allow: [github.com/txsvc/txsvc/internal/util/pause, github.com/txsvc/txsvc/internal/util/quota]
          deny:
            - pkg: github.com/txsvc/txsvc
        # The packages below the domain import only the domain, one another and helpers.
        below-domain:
          list-mode: lax
          files: ["**/internal/txn/{fingerprint,flow,gate,health,metrics,tally}/*.go", "!$test"]
          allow: [github.com/txsvc/txsvc/internal/txn, github.com/txsvc/txsvc/internal/util]
          deny:
            - pkg: github.com/txsvc/txsvc
        # The Go client imports nothing of this module.
        client:
          list-mode: lax
          files: ["**/client/*.go", "!$test"]
          deny:
            - pkg: github.com/txsvc/txsvc
        # The core reaches databases, brokers and clients only through its own interfaces.
        core:
          list-mode: lax
          files: ["**/internal/{deadletters,delivery,messages,routing,selector,survey,txn}/**", "!$test"]
          deny:
            - pkg: github.com/txsvc/txsvc/internal/http
            - pkg: github.com/txsvc/txsvc/internal/localtx
            - pkg: github.com/txsvc/txsvc/internal/participant
            - pkg: github.com/txsvc/txsvc/internal/postgres
            - pkg: github.com/txsvc/txsvc/internal/rocketmq
            - pkg: github.com/jackc/pgx
            - pkg: net/http
        # Adapters never import one another.
        not-http:
          list-mode: lax
          files: ["**/internal/{localtx,participant,postgres,rocketmq}/**", "!$test"]
          deny:
            - pkg: github.com/txsvc/txsvc/internal/http
            - pkg: github.com/txsvc/txsvc/internal/delivery
        # Only the PostgreSQL adapters know the database.
        not-postgres:
          list-mode: lax
          files: ["**/internal/{auth,http,participant,rocketmq}/**", "**/producer/*.go", "!**/examples/**", "!$test"]
          deny:
            - pkg: github.com/txsvc/txsvc/internal/postgres
            - pkg: github.com/txsvc/txsvc/internal/localtx
            - pkg: github.com/jackc/pgx
        # Only the RocketMQ adapter knows the brokers.
        not-rocketmq:
          list-mode: lax
          files: ["**/internal/{auth,http,localtx,participant,postgres}/**", "!$test"]
          deny:
            - pkg: github.com/txsvc/txsvc/internal/rocketmq
        # Only the commands import the wiring and their tools, and the product never imports its tests.
        wiring:
          list-mode: lax
          files: ["**/internal/**", "**/migrations/*.go", "**/producer/*.go", "!**/internal/{cli,server}/**", "!$test"]
          deny:
            - pkg: github.com/txsvc/txsvc/internal/cli
            - pkg: github.com/txsvc/txsvc/internal/demo
            - pkg: github.com/txsvc/txsvc/internal/server
            - pkg: github.com/txsvc/txsvc/internal/tools
            - pkg: github.com/txsvc/txsvc/test
            - pkg: testing
        # The commands and the wiring do not import the tests either.
        commands:
          list-mode: lax
          files: ["**/internal/{cli,server}/**", "**/cmd/txsvc/*.go", "!$test"]
          deny:
            - pkg: github.com/txsvc/txsvc/test
            - pkg: testing
        # The demo uses only what a user's handler can use.
        demo:
          list-mode: lax
          files: ["**/internal/demo/**", "!$test"]
          deny:
            - pkg: github.com/txsvc/txsvc/internal
        # Helpers import only helpers.
        util:
          list-mode: lax
          files: ["**/internal/util/**", "!$test"]
          allow: [github.com/txsvc/txsvc/internal/util]
          deny:
            - pkg: github.com/txsvc/txsvc
        # The checker shares no logic with the service, so that it repeats none of its mistakes.
        verify:
          list-mode: lax
          files: ["**/internal/tools/verify/*.go", "!$test"]
          allow: [github.com/txsvc/txsvc/internal/util, github.com/txsvc/txsvc/internal/rocketmq/remoting]
          deny:
            - pkg: github.com/txsvc/txsvc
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
      - path: _test\.go|test/harness/(e2e|servicetest)/
        linters: [gosec, noctx, unparam, bodyclose, errorlint, forbidigo]
      - path: _test\.go
        text: unused-parameter
      - path: test/harness/withstack/
        linters: [noctx] # it ends its child by forwarding signals
      - path: (^|/)(test|deploy/image|internal/tools/devstack)/
        text: G204 # tools start the stack, and programs that they measure or break
      - path: (internal/tools/devstack|test/harness/(rig|stacktest|withstack))/
        text: "G(122|301|302|304|306|702|703)" # it chooses the names and modes of its own files
      - path: ((examples/publish/shop|examples/consumers/go|test/.*|deploy/image)/main|internal/cli/cli|test/harness/stacktest/.*)\.go
        linters: [forbidigo]
