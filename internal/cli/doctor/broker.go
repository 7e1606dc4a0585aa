package doctor

import (
	"fmt"
	"strconv"
	"time"
)

// Broker has the facts that a broker reports about itself.
type Broker struct {
	Name     string
	Version  string            // such as "5.4.0"; empty: unknown
	Settings map[string]string // by their names in broker.conf
}

// rule recognizes a broker setting that weakens a guarantee.
type rule struct {
	severity Severity
	applies  func(b *Broker) bool
	found    string // format of Finding.Found; %s is the setting's value
	setting  string
	why      string
	do       string
}

// The defaults and meanings are those of RocketMQ's MessageStoreConfig and
// BrokerConfig. docs/guarantees.md#broker-settings lists the same assumptions.
var rules = []rule{
	{
		severity: Problem,
		applies:  settingIs("rejectTransactionMessage", "true"),
		found:    "it refuses half messages (rejectTransactionMessage=%s)",
		setting:  "rejectTransactionMessage",
		why:      "transactions whose messages go to this broker cannot begin",
		do:       "set rejectTransactionMessage=false, and restart the broker",
	},
	{
		severity: Warning,
		applies:  settingIs("transientStorePoolEnable", "true"),
		found:    "it confirms messages that are only in its own memory (transientStorePoolEnable=%s)",
		setting:  "transientStorePoolEnable",
		why: "each crash of the broker's process loses confirmed messages; " +
			"the service resends only messages of transactions",
		do: "set transientStorePoolEnable=false, and restart the broker",
	},
	{
		severity: Problem,
		applies:  settingAbove("waitTimeMillsInTransactionQueue", 3000),
		found:    "it executes requests that have waited too long (waitTimeMillsInTransactionQueue=%s)",
		setting:  "waitTimeMillsInTransactionQueue",
		why: "the broker can execute a commit after the service has timed out and retried, " +
			"which makes the message visible twice",
		do: "set waitTimeMillsInTransactionQueue=3000 or less",
	},
	{
		severity: Problem,
		applies:  settingIs("brokerFastFailureEnable", "false"),
		found:    "it never refuses requests that have waited for too long (brokerFastFailureEnable=%s)",
		setting:  "brokerFastFailureEnable",
		why: "the broker can execute a commit after the service has timed out and retried, " +
			"which makes the message visible twice",
		do: "set brokerFastFailureEnable=true",
	},
	{
		severity: Note,
		applies:  func(b *Broker) bool { return b.Settings["flushDiskType"] == "ASYNC_FLUSH" && !b.replicates() },
		found:    "it confirms messages before they are on a disk (flushDiskType=%s) or on a second broker",
		setting:  "flushDiskType",
		why: "a crash of its host loses the last seconds of messages; " +
			"the service resends messages of transactions, so consumers may get them twice",
		do: "transactions need no change; for other messages, set flushDiskType=SYNC_FLUSH, " +
			"or brokerRole=SYNC_MASTER with inSyncReplicas=2 and a slave",
	},
	{
		severity: Warning,
		applies: func(b *Broker) bool {
			return b.Settings["brokerRole"] == "SYNC_MASTER" && b.hasInSyncReplicasSetting() && !b.replicates()
		},
		found:   "it is a SYNC_MASTER that waits for no slave (inSyncReplicas=%s)",
		setting: "inSyncReplicas",
		why: "RocketMQ 5 counts the master itself as an in-sync replica, so losing its disk loses confirmed " +
			"messages; the service resends only messages of transactions",
		do: "set totalReplicas=2 and inSyncReplicas=2",
	},
	{
		severity: Note,
		applies:  settingIs("brokerRole", "ASYNC_MASTER"),
		found:    "it waits for no slave (brokerRole=%s)",
		setting:  "brokerRole",
		why: "a slave that takes over lacks the messages that it had not copied; " +
			"the service resends messages of transactions",
		do: "transactions need no change; for other messages, set brokerRole=SYNC_MASTER and inSyncReplicas=2",
	},
	{
		severity: Note,
		applies: func(b *Broker) bool {
			return b.Settings["forceVerifyPropCRC"] == "false" && b.Settings["enableDLegerCommitLog"] != "true"
		},
		found:   "after a crash, it checks only the bodies of messages (forceVerifyPropCRC=%s)",
		setting: "forceVerifyPropCRC",
		why: "if the broker is killed while writing a message, consumers can get an incomplete copy before " +
			"the complete message",
		do: "read \"Torn messages\" in docs/guarantees.md first: on a store with older messages, " +
			"forceVerifyPropCRC=true drops them",
	},
	{
		severity: Problem,
		applies: func(b *Broker) bool {
			return b.Settings["forceVerifyPropCRC"] == "true" && b.Settings["enabledAppendPropCRC"] == "false"
		},
		found:   "it requires checksums but does not write them (enabledAppendPropCRC=%s)",
		setting: "enabledAppendPropCRC",
		why:     "the broker drops confirmed messages at its next start",
		do:      "set forceVerifyPropCRC=false before the broker starts again",
	},
	{
		severity: Warning,
		applies:  settingIs("autoCreateTopicEnable", "true"),
		found:    "it creates missing topics by itself (autoCreateTopicEnable=%s)",
		setting:  "autoCreateTopicEnable",
		why: "another producer's first message creates a topic with a default number of queues, " +
			"and shard keys move when you correct that number",
		do: "set autoCreateTopicEnable=false, and create topics with txsvc topics create",
	},
	{
		severity: Warning,
		applies:  settingIs("messageIndexEnable", "false"),
		found:    "its message index is off (messageIndexEnable=%s)",
		setting:  "messageIndexEnable",
		why: "after a crash, the service reads whole queues to find out which messages are visible, " +
			"and ordered keys wait meanwhile",
		do: "set messageIndexEnable=true",
	},
	{
		severity: Warning,
		applies:  settingBelow("transactionCheckMax", 5),
		found:    "it gives up on half messages after few check-backs (transactionCheckMax=%s)",
		setting:  "transactionCheckMax",
		why: "after a few minutes without the service, uncommitted half messages move to " +
			"TRANS_CHECK_MAX_TIME_TOPIC instead of being rolled back",
		do: "set transactionCheckMax=15, the default",
	},
	{
		severity: Warning,
		applies:  settingBelow("transactionTimeOut", 3000),
		found:    "it sends check-backs early (transactionTimeOut=%s ms)",
		setting:  "transactionTimeOut",
		why:      "check-backs for running transactions cost time, and count against transactionCheckMax",
		do:       "set transactionTimeOut=6000, the default",
	},
	{
		severity: Note,
		applies:  settingAbove("transactionTimeOut", 60_000),
		found:    "it sends check-backs late (transactionTimeOut=%s ms)",
		setting:  "transactionTimeOut",
		why:      "half messages of crashed requests stay at the broker for that long",
		do:       "set transactionTimeOut=6000, the default, if that matters to you",
	},
	{
		severity: Warning,
		applies: func(b *Broker) bool {
			return b.Version == "5.5.0" && settingAbove("transactionOpBatchInterval", 60_000)(b)
		},
		found:   "it has a setting that is safe only from RocketMQ 5.5.1 on (transactionOpBatchInterval=%s)",
		setting: "transactionOpBatchInterval",
		why:     "under load, this version can slow down to about 120 transactions a second until its restart",
		do:      "upgrade to RocketMQ 5.5.1, or remove transactionOpBatchInterval and transactionOpMsgMaxSize",
	},
	{
		severity: Warning,
		applies:  settingBelow("fileReservedTime", 24),
		found:    "it deletes messages after %s hours (fileReservedTime)",
		setting:  "fileReservedTime",
		why: "consumers that are offline for longer lose messages, and half messages of long transactions " +
			"are gone when they commit",
		do: "set fileReservedTime=72, the default, or more",
	},
	{
		severity: Note,
		applies:  settingBelow("maxMessageSize", 4<<20),
		found:    "it accepts messages of up to %s bytes (maxMessageSize)",
		setting:  "maxMessageSize",
		why: "the service accepts payloads of up to 4 MiB; messages above the broker's limit are refused, " +
			"or parked if they use the outbox",
		do: "set maxMessageSize=4194304, or limit payloads with the kinds' schemas",
	},
	{
		severity: Note,
		applies:  settingIs("timerWheelEnable", "false"),
		found:    "it cannot deliver at a given time (timerWheelEnable=%s)",
		setting:  "timerWheelEnable",
		why:      "deliver_at of POST /v1/messages does not work",
		do:       "set timerWheelEnable=true, if you use deliver_at",
	},
}

func settingIs(setting, value string) func(*Broker) bool {
	return func(b *Broker) bool { return b.Settings[setting] == value }
}

func settingAbove(setting string, limit int) func(*Broker) bool {
	return func(b *Broker) bool {
		n, err := strconv.Atoi(b.Settings[setting])
		return err == nil && n > limit
	}
}

func settingBelow(setting string, limit int) func(*Broker) bool {
	return func(b *Broker) bool {
		n, err := strconv.Atoi(b.Settings[setting])
		return err == nil && n < limit
	}
}

// hasInSyncReplicasSetting reports whether the broker has the setting inSyncReplicas.
// Before RocketMQ 5 it does not, and a SYNC_MASTER always waits for a slave.
func (b *Broker) hasInSyncReplicasSetting() bool { return b.Settings["inSyncReplicas"] != "" }

// replicates reports whether a message is on a second broker when it is confirmed.
func (b *Broker) replicates() bool {
	switch {
	case b.Settings["enableDLegerCommitLog"] == "true":
		return true
	case b.Settings["enableControllerMode"] == "true" && b.Settings["allAckInSyncStateSet"] == "true":
		return true
	case b.Settings["brokerRole"] != "SYNC_MASTER":
		return false
	default:
		return !b.hasInSyncReplicasSetting() || settingAbove("inSyncReplicas", 1)(b)
	}
}

// Judge returns a finding with the broker's version, and the problems of its
// settings and its clock. ahead is how far that clock is ahead of this
// machine's.
func (b *Broker) Judge(ahead time.Duration) []Finding {
	about := "broker:" + b.Name
	version := b.Version
	if version == "" {
		version = "of an unknown version"
	}

	findings := []Finding{{Severity: OK, About: about, Found: "RocketMQ " + version}}
	findings = append(findings, judgeNewRocketMQ(about, b)...)
	findings = append(findings, Clock(about, ahead)...)

	for _, r := range rules {
		if r.applies(b) {
			findings = append(findings, Finding{
				Severity: r.severity,
				About:    about,
				Found:    fmt.Sprintf(r.found, b.Settings[r.setting]),
				Why:      r.why,
				Do:       r.do,
			})
		}
	}

	return findings
}
