//go:build full || long

package rig_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// A cut that erased more would blame Java and Debezium for messages that SYNC_FLUSH keeps.
func TestCutAtFlushedLogEndErasesOnlyTheLastCommit(t *testing.T) {
	const topic = "flushed"

	s := stacktest.Private(t, devstack.Options{BrokerConfig: map[string]string{
		"flushDiskType": "SYNC_FLUSH",
		// The broker's record of ended half messages would flush the last commit too.
		"transactionOpBatchInterval": "3600000",
		"transactionOpMsgMaxSize":    "4096",
	}})
	mq := connect(t, s)
	if err := mq.Admin().CreateTopic(t.Context(), topic, 1); err != nil {
		t.Fatal(err)
	}

	commit(t, mq, topic, "first")
	commit(t, mq, topic, "last")

	flushed, err := rig.FlushedLogEnd(s, 0)
	if err != nil {
		t.Fatal(err)
	}
	erased, err := rig.CutLog(s, 0, flushed)
	if err != nil || len(erased) != 1 {
		t.Fatalf("got %d erased messages and the error %v, want 1 message", len(erased), err)
	}
	if got := erased[0]; got.Topic != topic || string(got.Body) != "last" {
		t.Errorf("got %q in topic %s, want %q in %s", got.Body, got.Topic, "last", topic)
	}
}

// The fault suite would take a record without its TX_ID for a ghost.
func TestCutLeavesATornLastRecordOut(t *testing.T) {
	const topic = "torn"

	s := stacktest.Private(t, devstack.Options{})
	mq := connect(t, s)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(mq.Admin().CreateTopic(t.Context(), topic, 1))

	start, err := rig.LogEnd(s, 0)
	must(err)
	for _, body := range []string{"whole", "torn"} {
		_, err := mq.Sender().Send(t.Context(), devstack.BrokerName(0), &remoting.SendRequest{Topic: topic, Body: []byte(body)})
		must(err)
	}

	s.Broker(0).Kill()
	end, err := rig.LogEnd(s, 0)
	must(err)
	path := filepath.Join(s.Dir(), "rocketmq", devstack.BrokerName(0), "store", "commitlog", "00000000000000000000")
	log, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(err)
	_, err = log.WriteAt(make([]byte, 8), end-8)
	must(errors.Join(err, log.Close()))

	erased, err := rig.CutLog(s, 0, start)
	if err != nil || len(erased) != 1 || string(erased[0].Body) != "whole" {
		t.Errorf("got %d erased messages and the error %v, want only the whole one", len(erased), err)
	}
}

func connect(t *testing.T, s *devstack.Stack) *remoting.Client {
	t.Helper()

	mq, err := remoting.New(remoting.Config{
		Nameservers:  s.Nameservers(),
		Group:        "rig-test",
		DialTimeout:  patient.Timeout,
		ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mq.Close(context.Background()) })

	if err := mq.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	return mq
}

// commit sends a half message, and commits it.
func commit(t *testing.T, mq *remoting.Client, topic, body string) {
	t.Helper()

	broker := devstack.BrokerName(0)
	half, err := mq.Sender().Send(t.Context(), broker, &remoting.SendRequest{Topic: topic, Half: true, Body: []byte(body)})
	if err != nil {
		t.Fatal(err)
	}

	err = mq.Sender().EndTransaction(t.Context(), broker, &remoting.EndRequest{
		Topic:           topic,
		UniqKey:         half.UniqKey,
		CommitLogOffset: half.CommitLogOffset,
		HalfQueueOffset: half.QueueOffset,
		Connection:      half.Connection,
		Decision:        remoting.Commit,
	})
	if err != nil {
		t.Fatal(err)
	}
}
