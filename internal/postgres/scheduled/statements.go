package scheduled

import (
	"embed"

	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

//go:embed *.sql
var sqlFiles embed.FS

var statements = stmt.Load(sqlFiles)

// The statements of scheduled.sql.
var (
	selectTopics     = statements.Get("selectTopics")
	selectNext       = statements.Get("selectNext")
	selectDue        = statements.Get("selectDue")
	releaseFreeKeys  = statements.Get("releaseFreeKeys")
	releaseLockedKey = statements.Get("releaseLockedKey")
)
