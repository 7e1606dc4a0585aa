package floors

import (
	"embed"

	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

//go:embed *.sql
var sqlFiles embed.FS

var statements = stmt.Load(sqlFiles)

// The statements of floors.sql.
var (
	selectPublished = statements.Get("selectPublished")
	selectLeases    = statements.Get("selectLeases")
	selectScheduled = statements.Get("selectScheduled")
	selectPrepared  = statements.Get("selectPrepared")
	selectKeys      = statements.Get("selectKeys")
	selectOutbox    = statements.Get("selectOutbox")
)

// The statements of server.sql.
var (
	selectCounters       = statements.Get("selectCounters")
	selectWriters        = statements.Get("selectWriters")
	selectOldestSnapshot = statements.Get("selectOldestSnapshot")
)
