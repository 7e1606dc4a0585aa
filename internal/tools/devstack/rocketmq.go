package devstack

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
)

// The main classes of RocketMQ's servers.
const (
	namesrvMain = "org.apache.rocketmq.namesrv.NamesrvStartup"
	brokerMain  = "org.apache.rocketmq.broker.BrokerStartup"
)

// IdleBrokerConfig returns settings that let a broker of RocketMQ 5.5 rest. Its
// TransactionalOpBatchService loops without a pause from one interval after the
// last transaction on. So the interval is 23 days, and the end of each
// transaction is written at once, as in RocketMQ 4.
//
// Before 5.5.1, that service can miss a wake-up under load. With these settings
// it then sleeps for good, and the broker soon ends only 120 transactions a second.
func IdleBrokerConfig() map[string]string {
	return map[string]string{"transactionOpBatchInterval": "2000000000", "transactionOpMsgMaxSize": "1"}
}

// BrokerName returns the name of the i-th broker, counted from 0: broker-a,
// broker-b, …
func BrokerName(i int) string { return "broker-" + string(rune('a'+i)) }

// RocketMQSpec describes one of RocketMQ's servers, with its heap options and
// the lines of its configuration file.
func (s *Stack) RocketMQSpec(name, main string, heap []string, config map[string]string) Spec {
	home := s.dir.join("rocketmq", name)
	conf := filepath.Join(home, name+".conf")
	classpath := s.install.classpath
	if s.install.archives != "" {
		heap = append(heap, "-XX:SharedArchiveFile="+filepath.Join(s.install.archives, archiveOf(main)))
	}

	withoutSlave := main == brokerMain && !s.opts.Slaves
	if withoutSlave {
		classpath += string(os.PathListSeparator) + filepath.Join(home, noReplicationJar)
	}

	sp := s.JavaSpec(name, classpath, bootSuccess, heap, main, "-c", conf)

	prepareHome := sp.Prepare
	sp.Prepare = func() error {
		err := errors.Join(prepareHome(), writeProperties(conf, config))
		if withoutSlave {
			err = errors.Join(err, writeNoReplication(home))
		}
		return err
	}

	return sp
}

func namesrvSpec(s *Stack) Spec {
	sp := s.NamesrvSpec("namesrv", s.ports.Namesrv)
	sp.Ready = s.namesrvReady
	return sp
}

// NamesrvSpec describes a name server.
func (s *Stack) NamesrvSpec(name string, port int) Spec {
	home := s.dir.join("rocketmq", name)
	return s.RocketMQSpec(name, namesrvMain, []string{"-Xmx256m"}, map[string]string{
		"listenPort":      strconv.Itoa(port),
		"bindAddress":     "127.0.0.1",
		"kvConfigPath":    filepath.Join(home, "kvConfig.json"),
		"configStorePath": filepath.Join(home, "namesrv.properties"),
	})
}

// brokerSpec describes the i-th broker. The settings in extra override all others.
func brokerSpec(s *Stack, i int, extra map[string]string) Spec {
	return s.BrokerSpec(BrokerName(i), BrokerName(i), s.ports.Brokers[i], extra)
}

// slaveSpec describes the i-th broker's slave. The slave learns its master's
// address from a name server when it registers.
func slaveSpec(s *Stack, i int) Spec {
	return s.BrokerSpec(slaveName(i), BrokerName(i), s.ports.Slaves[i],
		map[string]string{"brokerRole": "SLAVE", "brokerId": "1"})
}

func slaveName(i int) string { return BrokerName(i) + "-slave" }

// BrokerSpec describes the process "name" of a broker. The settings in extra
// override all others.
func (s *Stack) BrokerSpec(name, broker string, port int, extra map[string]string) Spec {
	store := s.dir.join("rocketmq", name, "store")
	config := map[string]string{
		"brokerClusterName":        "DefaultCluster",
		"brokerName":               broker,
		"brokerId":                 "0",
		"namesrvAddr":              s.Nameservers()[0],
		"brokerIP1":                "127.0.0.1",
		"brokerIP2":                "127.0.0.1",
		"bindAddress":              "127.0.0.1",
		"listenPort":               strconv.Itoa(port),
		"storePathRootDir":         store,
		"autoCreateTopicEnable":    "false",
		"registerNameServerPeriod": "10000", // the smallest possible value: a lost registration is repeated sooner
		"mappedFileSizeCommitLog":  strconv.Itoa(64 << 20),
		"maxHashSlotNum":           "500000", // makes the index file 42 MB large instead of 420; it is sparse
		"maxIndexNum":              "2000000",
		// By default, the broker compares the timer wheel of delayed messages
		// with its file once a second, byte by byte. These are 37 MB, and need
		// a sixth of a core. That is not necessary, because the broker rebuilds
		// the wheel from the messages after a crash.
		"timerFlushIntervalMs": "60000",
		// A thread of the broker (TransactionMetricsFlushService) uses a whole
		// core until this time has passed after the start. The default is 10 s.
		"transactionMetricFlushInterval": "200",
		// If other programs fill the disk, the broker must not delete messages.
		"cleanFileForciblyEnable": "false",
		"enablePropertyFilter":    "true", // lets consumers filter with SQL92; the default is off
	}

	if s.opts.RocketMQVersion == RocketMQVersion {
		maps.Copy(config, IdleBrokerConfig())
	}
	if s.opts.WholeChecksums && extra["enableDLegerCommitLog"] != "true" { // DLedger has its own
		config["enabledAppendPropCRC"] = "true"
		config["forceVerifyPropCRC"] = "true"
	}

	maps.Copy(config, s.opts.BrokerConfig)
	maps.Copy(config, extra)

	sp := s.RocketMQSpec(name, brokerMain, []string{"-Xms64m", "-Xmx512m"}, config)
	sp.broker = broker
	sp.addr = fmt.Sprintf("127.0.0.1:%d", port)
	sp.Ready = s.brokerReady

	// The broker removes the file "abort" when its store is closed. After that
	// it only waits 3 s for a client thread, so it can be killed.
	sp.dataSaved = func() bool {
		_, err := os.Stat(filepath.Join(store, "abort"))
		return errors.Is(err, fs.ErrNotExist)
	}
	return sp
}
