package server

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/delivery/repair"
	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/server/store"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// ErrProxied means that a comparison with the queues was asked for behind a proxy.
var ErrProxied = errors.New("a proxy does not let the service compare its rows with the queues; " +
	"use TXSVC_NAMESERVERS for this")

// Reconcile connects to the database and the brokers of the settings, and calls
// use with a Reconciler. It neither serves nor delivers, so a running service
// has to send the rows that use makes pending.
func Reconcile(ctx context.Context, s Settings, log *slog.Logger, use func(*repair.Reconciler) error) error {
	if s.Proxy != "" {
		return ErrProxied
	}

	timing := txn.DefaultTiming()
	plan, err := s.planFor(s.File, timing)
	if err != nil {
		return err
	}

	db, err := OpenDatabase(ctx, s.DatabaseURL, timing, log)
	if err != nil {
		return err
	}
	defer db.Close()

	rows := store.New(db, residue.New(db, log), nil, plan.Bodies(), time.Now(), log)
	defer rows.Close()

	retired, err := rows.RetiredBrokers(ctx)
	if err != nil {
		return err
	}

	config := s.ClientConfig(log)
	config.ServiceGroup = config.Group

	// In the service's group, this client would get check-backs, and use up
	// the limited number that a broker sends.
	config.Group = "txsvc-admin"

	mq, err := rocketmq.New(config)
	if err != nil {
		return err
	}
	defer func() { _ = mq.Close(context.WithoutCancel(ctx)) }()

	startCtx, cancel := context.WithTimeout(ctx, StartTimeout)
	defer cancel()
	if err := mq.Start(startCtx, nil, nil); err != nil {
		return err
	}

	gathered := evidence.New(timing)
	rollBack := func(ctx context.Context, h txn.Half) { _ = mq.End(ctx, h, txn.DecisionRollback, time.Time{}) }
	prober := evidence.NewProber(gathered, mq.Health(), mq, mq, rollBack, log)
	defer prober.Wait()

	var probing sync.WaitGroup
	defer probing.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	probing.Go(func() { pause.Every(ctx, timing.ProbeInterval, nil, prober.FollowIndexes) })

	ports := repair.Ports{
		Store:     rows,
		Logs:      mq,
		Consumers: mq,
		Evidence:  gathered,
		IsGone:    func(broker string) bool { return slices.Contains(retired, broker) && !mq.Answers(broker) },
		Wake:      func() { _ = rows.Notify(ctx) }, // replicas also poll
	}

	return use(repair.NewReconciler(ports, plan.repairConfig(s.Retention), timing))
}
