package sessions

import (
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/time/rate"
)

const noticeInterval = 30 * time.Second

// noticeHandler logs the warnings of txsvc.schedule, because a kind's client does not
// get them. It logs no text of the database, which can contain users' values.
func noticeHandler(log *slog.Logger) pgconn.NoticeHandler {
	usedID := rate.Sometimes{Interval: noticeInterval}
	pastTime := rate.Sometimes{Interval: noticeInterval}

	return func(conn *pgconn.PgConn, n *pgconn.Notice) {
		recordUnconfirmed(conn, n)

		switch n.Code {
		case "01TX1":
			usedID.Do(func() {
				log.Warn("a kind did not schedule its message, "+
					"because an earlier message with the same id was cancelled or sent",
					"do", "call txsvc.cancel first in the same transaction, or use a new id")
			})
		case "01TX2":
			pastTime.Do(func() {
				log.Warn("a kind has scheduled a message for more than ten minutes in the past, so it is sent now",
					"do", "check the time zone of deliver_at, or use a delay")
			})
		}
	}
}
