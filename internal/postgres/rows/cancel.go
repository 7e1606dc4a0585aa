package rows

import (
	"context"
	"fmt"

	"github.com/txsvc/txsvc/internal/txn"
)

// cancelMessage gives up the message of transaction $1 if it is scheduled or
// parked. Nobody is sending such a message, so it never becomes visible. A parked
// message keeps its body for the operator. $2 and $3 are for the history.
const cancelMessage = `WITH cancelled AS (
		UPDATE txsvc.transactions
		SET delivery = 'none', decided_at = clock_timestamp(), lease_until = NULL, lease_epoch = lease_epoch + 1,
			last_error = NULL, selector_arg = NULL, body = CASE WHEN delivery = 'pending' THEN body END
		WHERE id = $1 AND (delivery || '' = 'scheduled' OR delivery || '' = 'pending' AND lease_until = 'infinity')
		RETURNING id)
	INSERT INTO txsvc.history (transaction_id, event, by, detail)
	SELECT id, 'decided', nullif($2, ''), 'the message was cancelled: ' || $3
	FROM cancelled`

// Cancel gives up a scheduled or parked message, and returns its transaction; see
// txn.RecordStore.
func (s *Table) Cancel(ctx context.Context, id, by, reason string) (*txn.Transaction, error) {
	if _, err := s.db.Exec(ctx, cancelMessage, id, by, reason); err != nil {
		return nil, fmt.Errorf("cancelling the message of transaction %s: %w", id, err)
	}

	return s.Find(ctx, id)
}
