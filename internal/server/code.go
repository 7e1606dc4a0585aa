package server

import (
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
)

// Code has the compiled-in parts that a binary passes to the commands.
type Code struct {
	OpenAPI   []byte             // openapi.yaml
	Handlers  map[string]Handler // local transactions in Go that a configuration can name
	Selectors selector.Registry  // types of selectors that a configuration can name
}

// Handler is a local transaction in Go.
type Handler struct {
	Program task.Program
	Schema  txn.Schema // checks payloads, unless the kind configures its own schema; nil: any JSON
}
