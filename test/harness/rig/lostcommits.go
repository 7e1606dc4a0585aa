package rig

import (
	"regexp"
	"sync/atomic"
)

// proxiedCommit matches the end of txsvc's EndTransaction after a send: the
// transaction id, the resolution COMMIT, and the source "client".
var proxiedCommit = regexp.MustCompile(`\x1a\x20[0-9A-F]{32}\x20(\x01)\x28\x01`)

// commitLoss is the part of a link to a RocketMQ proxy that loses commits.
type commitLoss struct {
	on   atomic.Bool
	lost atomic.Int64
}

// LoseCommits makes a link to a RocketMQ proxy's gRPC port lose the commits that
// follow a send. It erases their resolution, so the proxy confirms them, and the
// broker ignores them. Answers to check-backs pass.
func (l *Link) LoseCommits(on bool) { l.commits.on.Store(on) }

// LostCommits returns the number of commits that the link has lost.
func (l *Link) LostCommits() int { return int(l.commits.lost.Load()) }

// erase changes the commits in a piece of the requests. A commit that spans two
// pieces passes.
func (c *commitLoss) erase(piece []byte) {
	if !c.on.Load() {
		return
	}

	for _, match := range proxiedCommit.FindAllSubmatchIndex(piece, -1) {
		piece[match[2]] = 0
		c.lost.Add(1)
	}
}
