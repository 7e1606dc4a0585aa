# Commands for CI and for people. `make help` lists them.
SHELL := /bin/bash
GOLANGCI_VERSION := v2.16.0
GOVULNCHECK_VERSION := latest
CYCLONEDX_VERSION := v1.10.0
MODEL ?= -count 20000
FUZZTIME ?= 1m
STAGES ?= e2e first packages tools counts faults

.DEFAULT_GOAL := help
.PHONY: help run test test-all test-long compat upgrade-test release-test spring-test model faults screenshot lint generate manifests clients bench bench-quick bench-incidents bench-company bench-surroundings bench-counts vuln sbom release fuzz tools

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | sort | column -t -s $$'\t'

run: ## run PostgreSQL, RocketMQ and the service on this machine; data is kept in .txsvc/
	go build -o bin/txsvc ./cmd/txsvc
	@exec bin/txsvc dev

test: ## test the packages, and each promise on a real PostgreSQL and RocketMQ; needs only Go, Java and Maven
	go build -o bin/withstack ./test/harness/withstack
	@exec bin/withstack .ci/test first

test-all: ## the same with the race detector, large sizes, outside tools, and once each fault that needs neither root nor an idle machine; STAGES=e2e runs one stage of .ci/test
	@.ci/tools
	go build -o bin/withstack ./test/harness/withstack
	@PATH="$$(.ci/tools --path):$$PATH" RACE=1 exec bin/withstack .ci/test $(STAGES)

test-long: ## test damaged stores, the alerts' incidents, millions of rows, generated clients, the benchmark, old brokers, and an unusual database; needs root
	@.ci/tools --long
	PATH="$$(.ci/tools --path):$$PATH" go test -tags long -count=1 -v -timeout 1h ./test/e2e/manual -run 'TestCompiledClientsOfOwnKinds$$'
	go test -tags long -race -count=1 -v -timeout 1h -p 1 ./test/bench ./internal/tools/devstack ./internal/rocketmq -run 'Test(ShortRun|TurnsKeepTheirProcess|ShortOverloadAndSoak|OlderVersions|AccessControlOfOldVersions)$$'
	go test -tags long -count=1 -v -timeout 1h ./test/faults -run 'Test(LastByteOfTheDisk|LeaderReturnsWithItsStore|LeadersReturnUnderLoad)$$'
	go test -tags long -count=1 -v -timeout 1h -parallel 1 ./test/e2e/commands -run 'TestReplay(OnOldestRocketMQ|WithNewRetryTopics|OfMany)$$'
	PATH="$$(.ci/tools --path):$$PATH" go test -tags long -count=1 -v -timeout 1h -p 1 ./test/e2e/manual ./test/e2e/promises -run 'Test(Incidents|PoisonMessageAtBothEnds|RepairAtScale|HoldAtScale)$$'
	PATH="$$(.ci/tools --path):$$PATH" go test -C test/tools -tags long -count=1 -v -timeout 1h -run 'TestConsoleAtScale$$'
	$(MAKE) test-all STAGES=unusual

compat: ## try each supported version of PostgreSQL and RocketMQ under faults, and write docs/compatibility.md; COMPAT="ends|setup" runs only the oldest and newest versions, and the broker setups
	go test -tags long -count=1 -v -timeout 3h -parallel 2 ./test/e2e/setups -run 'TestCompatibility/($(COMPAT))' -compat-page "$$PWD/docs/compatibility.md"

upgrade-test: ## upgrade a database of each release, and check its answers and deliveries
	go test -tags long -count=1 -v -timeout 30m ./test/e2e/releases -run 'TestUpgradeFrom'

spring-test: ## run the library for Spring on each version of Spring Boot and with each client; needs Java 8 too, or its program in JAVA8
	go test -tags long -count=1 -v -timeout 30m ./test/e2e/manual -run 'TestSpring(Versions|Released)$$'

model: ## test many interleavings of requests and deliveries, with a database and brokers in memory; MODEL="-from 1 -count 100000" explores more
	go test -count=1 -v -run 'TestPromises$$' ./test/model -args $(MODEL)

fuzz: ## run each fuzz target for FUZZTIME; an input that fails is kept in testdata/fuzz; commit it together with the fix
	go build -o bin/withstack ./test/harness/withstack
	@bin/withstack .ci/fuzz $(FUZZTIME)

faults: ## inject each fault many times under load, and count what consumers see; takes hours (see docs/faults.md); FAULTS="-each 2" is shorter
	go build -o bin/faults ./test/faults/cmd
	@exec bin/faults $(FAULTS)

screenshot: ## take the picture of the console for the README: docs/console/overview.png
	@.ci/tools
	PATH="$$(.ci/tools --path):$$PATH" go test -C test/tools -tags screenshots -count=1 -run 'TestScreenshot$$'

lint: ## run gofmt and golangci-lint, which includes vet
	@test -z "$$(gofmt -l .)" || { gofmt -l . | sed 's/$$/: not formatted (gofmt)/'; exit 1; }
	go vet ./internal/util/failpoint # golangci-lint checks only its files for the tag failpoints
	golangci-lint run ./...
	cd test/tools && golangci-lint run ./...
	cd deploy/image && golangci-lint run ./...

generate: ## generate all generated files again
	go generate ./...

manifests: ## make deploy/kubernetes/txsvc.yaml from the chart; needs Helm
	cp deploy/prometheus/rules.yml deploy/helm/txsvc/files/rules.yml
	helm template txsvc deploy/helm/txsvc --values deploy/kubernetes/values.yaml >deploy/kubernetes/txsvc.yaml

clients: ## generate the clients for TypeScript and Python from openapi.yaml; needs Node.js 26 and Python 3.15
	cd clients/typescript && npm ci && npm run build
	cd clients/python && python3 -m venv .venv && .venv/bin/pip install --quiet --requirement requirements.txt && PATH="$$PWD/.venv/bin:$$PATH" ./generate

bench: ## compare the service with handlers that send no messages (see docs/benchmark.md); BENCH="-only plain,sql" measures less
	go build -o bin/bench ./test/bench
	@exec bin/bench -json bin/bench.json -svg bin/bench.svg $(BENCH)

bench-quick: ## the same in three minutes, with fewer contenders and shorter turns
	go build -o bin/bench ./test/bench
	@exec bin/bench -only plain,sql,go,ordered,outbox -rounds 3 -duration 2s -warm 1s -cold 3s -rates 0.5 -open-rounds 1 -network 0 -linger 5s $(BENCH)

bench-incidents: ## check in a few minutes that the service catches up after incidents; BENCH="-incidents all -ways all" takes about an hour
	go build -o bin/bench ./test/bench
	@exec bin/bench -incidents restart,power-cut -ways half-fallback,ordered-64,ordered-fallback-1,ordered-fallback-5000,outbox,ordered-outbox-64 -svg bin/incidents.svg $(BENCH)

bench-company: ## compare a small installation with one of 1,000 topics and 8 replicas; BENCH="-company cost" measures less
	go build -o bin/bench ./test/bench
	@exec bin/bench -company all -rounds 3 -out bin/company $(BENCH)

bench-surroundings: ## compare the working tree with the last release behind a pooler or a proxy, at a distance and beside backlogs; BENCH="-surroundings pooler" measures less
	go build -o bin/bench ./test/bench
	@PATH="$$(.ci/tools --path):$$PATH" exec bin/bench -surroundings all -rounds 3 -duration 1.5s -backlog 20000 -out bin/surroundings $(BENCH)

bench-counts: ## count PostgreSQL's instructions and the service's allocations for each way of sending; needs Valgrind; COUNTS=-update stores them
	go test -tags full -count=1 -v ./test/counts -run 'TestCounts$$' $(COUNTS)

vuln: ## check dependencies for known vulnerabilities (needs the Internet)
	go run golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK_VERSION) ./...

sbom: ## write bin/sbom.json, a CycloneDX list of the modules in the program
	@mkdir -p bin
	go run github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@$(CYCLONEDX_VERSION) app -json -licenses -main cmd/txsvc -output bin/sbom.json .

release: ## build the files of a release from the last commit, in dist/: VERSION=v1.2.3; .ci/release has more options
	.ci/release $(VERSION)

release-test: ## follow docs/install.md with a clone and with a release of the last commit, up to a message in its queue
	@.ci/tools
	PATH="$$(.ci/tools --path):$$PATH" go test -tags long -count=1 -v -timeout 30m ./test/e2e/releases -run 'Test(Release|Install(Go|Clients|Spring)?)$$'

tools: ## install the linter
	go install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_VERSION)
