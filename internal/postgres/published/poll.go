package published

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// maxLeaderBatchAge is the age up to which a batch shows that its sender still polls.
const maxLeaderBatchAge = time.Second

// rank is the beginning of a process's tokens. Among the replicas that have the same
// topics, the one with the lowest rank is the leader, which polls for all of them.
// With the zero value, a process neither leads nor follows.
type rank struct {
	topics string // a hash of their names
	own    string // topics, and a random text
}

// ShareTopics makes the process one of the replicas that have exactly these topics.
// Call it before the first poll.
func (m *Messages) ShareTopics(topics []string) {
	names := strings.Join(slices.Sorted(slices.Values(topics)), " ")
	hash := fmt.Sprintf("%.8x/", sha256.Sum256([]byte(names)))

	m.rank = rank{topics: hash, own: hash + rand.Text()[:8] + "/"}
}

func (r rank) newToken() string { return r.own + uuid.New().String() }

// follows reports whether the token's process has the same topics and a lower rank.
func (r rank) follows(token string) bool { return strings.HasPrefix(token, r.topics) && token < r.own }

// waitingTopic is a row of selectWaiting.
type waitingTopic struct {
	Name      string
	Newest    int64
	IsSending bool
	Token     string
}

// WaitingTopics looks for the topics that have messages to send.
func (m *Messages) WaitingTopics(ctx context.Context, topics []string) (txn.Poll, error) {
	known := m.db.Floors()
	names, floors := known.Lookups(topics)

	found, err := postgres.CollectFixed(ctx, m.db, pgx.RowToStructByPos[waitingTopic], selectWaiting, stmt.Args{
		"topics": names,
		"floors": floors,
		"scans":  known.ScansTopics,
		"common": known.Common,
		"origin": known.Origin,
		"fresh":  m.db.Timing().Lease() - maxLeaderBatchAge,
	})
	if err != nil {
		return txn.Poll{}, fmt.Errorf("looking for published messages: %w", err)
	}

	var poll txn.Poll
	for _, t := range found {
		if !slices.Contains(topics, t.Name) || !m.unrouted.hasWork(t.Name, t.Newest) {
			continue
		}

		if t.IsSending {
			poll.IsSending = true
			poll.HasLeader = poll.HasLeader || m.rank.follows(t.Token)
		} else {
			poll.Topics = append(poll.Topics, t.Name)
		}
	}

	slices.Sort(poll.Topics)
	poll.Topics = slices.Compact(poll.Topics)

	return poll, nil
}
