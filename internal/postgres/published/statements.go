package published

import (
	"embed"

	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

//go:embed *.sql
var sqlFiles embed.FS

var statements = stmt.Load(sqlFiles)

// The statements of finish.sql.
var (
	archive        = statements.Get("archive")
	moveToPending  = statements.Get("moveToPending")
	renameTakenIDs = statements.Get("renameTakenIDs")
)

// The statements of sending.sql.
var (
	markSending     = statements.Get("markSending")
	endSending      = statements.Get("endSending")
	selectAbandoned = statements.Get("selectAbandoned")
)

// The statements of read.sql.
var (
	selectWaiting = statements.Get("selectWaiting")
	selectSenders = statements.Get("selectSenders")
	selectFront   = statements.Get("selectFront")
	selectContent = statements.Get("selectContent")
)

// The statements of topics.sql.
var (
	selectDeclared = statements.Get("selectDeclared")
	declare        = statements.Get("declare")
	addBatchLeases = statements.Get("addBatchLeases")
	declareMissing = statements.Get("declareMissing")
	notifyOn       = statements.Get("notifyOn")
	notifyOff      = statements.Get("notifyOff")
	selectOverdue  = statements.Get("selectOverdue")
)
