package rig

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// StartAsynchronous is like [StartControlled], but the master does not wait for
// its slave. After two seconds of lag, consumers see messages that the slave lacks.
func StartAsynchronous(ctx context.Context, s *devstack.Stack, name string) (*BrokerGroup, error) {
	return startControlled(ctx, s, name, true, map[string]string{
		"haMaxTimeSlaveNotCatchup": "2000",
		"haSendHeartbeatInterval":  "500",
		"checkSyncStateSetPeriod":  "500",
	})
}

// StopCopying keeps the master from sending its log to the slave, until the
// master's next start. Both processes go on, and so does the copying of offsets.
func (g *BrokerGroup) StopCopying(ctx context.Context, master int) error {
	const codeUpdateConfig = 25
	_, err := devstack.Request(ctx, g.addrs[master], codeUpdateConfig, "{}",
		"haFlowControlEnable=true\nmaxHaTransferByteInSecond=0\n")

	return err
}

// KillMaster kills the master after [BrokerGroup.StopCopying]. It returns the messages
// that the slave lacks, in the broker's own encoding.
func (g *BrokerGroup) KillMaster(master int) (lost []byte, err error) {
	copied, err := logEndOf(g.stack, g.memberName(1-master))
	if err != nil {
		return nil, err
	}

	g.members[master].Kill()

	files, err := logFilesOf(g.stack, g.memberName(master))
	for _, file := range files {
		err = errors.Join(err, file.records(func(offset int64, record []byte) {
			if offset >= copied {
				lost = append(lost, record...)
			}
		}))
	}

	return lost, errors.Join(err, cutQueues(g.stack, g.memberName(master), copied))
}

// Rejoin starts a killed master, and waits until it has caught up as the slave.
func (g *BrokerGroup) Rejoin(ctx context.Context, member int) error {
	ctx, cancel := context.WithTimeout(ctx, 6*time.Minute)
	defer cancel()

	if err := g.members[member].Start(ctx); err != nil {
		return err
	}

	// The old end of its log can be beyond the master's, so only growth shows
	// that the slave copies.
	stale, err := logEndOf(g.stack, g.memberName(member))
	if err != nil {
		return err
	}
	goal, err := logEndOf(g.stack, g.memberName(1-member))
	if err != nil {
		return err
	}

	for pause.For(ctx, time.Second) {
		end, err := logEndOf(g.stack, g.memberName(member))
		caughtUp := end == goal || (end > goal && end != stale)
		if err == nil && caughtUp {
			return nil
		}
	}

	return fmt.Errorf("rig: waiting for the slave to catch up: %w", ctx.Err())
}
