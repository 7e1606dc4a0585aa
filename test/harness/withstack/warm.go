package main

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
)

const (
	warmTopic        = "warm-up"
	warmTransactions = 4000 // with the options of stacktest, the JVM compiles a method after some 1,600 calls
	warmAtOnce       = 16
)

// warmUp commits messages until the JVM has compiled the broker's code for transactions. Interpreted, that code needs several times the
// CPU time, and on a busy machine the broker would not answer a burst within the clients' real deadlines.
func warmUp(ctx context.Context, nameservers []string) (err error) {
	client, err := remoting.New(remoting.Config{Nameservers: nameservers, Group: warmTopic})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close(ctx)) }()
	if err := client.Start(ctx); err != nil {
		return err
	}
	if err := client.Admin().CreateTopic(ctx, warmTopic, 1); err != nil {
		return err
	}
	all, sending := errgroup.WithContext(ctx)
	all.SetLimit(warmAtOnce)
	for range warmTransactions {
		all.Go(func() error { return commitOne(sending, client.Sender()) })
	}
	if err := all.Wait(); err != nil {
		return err
	}
	return client.Admin().DeleteTopic(ctx, warmTopic)
}

func commitOne(ctx context.Context, s remoting.Sender) error {
	broker := devstack.BrokerName(0)
	half, err := s.Send(ctx, broker, &remoting.SendRequest{Topic: warmTopic, Half: true, Body: []byte("{}")})
	if err != nil {
		return fmt.Errorf("storing a half message: %w", err)
	}
	return s.EndTransaction(ctx, broker, &remoting.EndRequest{
		Topic: warmTopic, UniqKey: half.UniqKey, CommitLogOffset: half.CommitLogOffset, HalfQueueOffset: half.QueueOffset,
		Connection: half.Connection, Decision: remoting.Commit,
	})
}
