package main

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"path/filepath"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// Versions of the libraries that the contender in Java uses. RocketMQ's client
// has the broker's version.
const (
	undertowVersion = "2.4.4.Final"
	jdbcVersion     = "42.7.15"
	hikariVersion   = "7.1.0"
)

// javaProducer uses RocketMQ's own producer for half messages. The name chooses the
// statements in Producer.java.
func (b *bench) javaProducer(name, statements string) *contender {
	return &contender{
		name:        name,
		description: "Java: TransactionMQProducer, JDBC, Undertow; " + statements,
		path:        "/v1/notes",
		fields:      appendNote,
		keys:        defaultKeys,
		table:       "bench." + name + "_notes",
		topic:       "bench-" + name,
		isJVM:       true,
		tables:      "create table bench." + name + "_tx (like bench.plain_tx including all);",
		build:       b.fetchJavaLibraries,
		start:       func(address string) (command, error) { return b.startJava(name, address) },
	}
}

func (b *bench) fetchJavaLibraries(ctx context.Context) (err error) {
	b.javaClasspath, err = devstack.Classpath(ctx,
		"bench-java-"+rig.BaselineVersion+"-"+undertowVersion+"-"+jdbcVersion+"-"+hikariVersion,
		func(step string) { logf("%s", step) },
		devstack.Artifact{Group: "org.apache.rocketmq", Name: "rocketmq-client", Version: rig.BaselineVersion},
		devstack.Artifact{Group: "io.undertow", Name: "undertow-core", Version: undertowVersion},
		devstack.Artifact{Group: "org.postgresql", Name: "postgresql", Version: jdbcVersion},
		devstack.Artifact{Group: "com.zaxxer", Name: "HikariCP", Version: hikariVersion})
	return err
}

func (b *bench) startJava(name, address string) (command, error) {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return command{}, fmt.Errorf("the address: %w", err)
	}

	database, err := url.Parse(b.databaseURL)
	if err != nil {
		return command{}, fmt.Errorf("the database's URL: %w", err)
	}
	password, _ := database.User.Password()

	return command{args: []string{
		"java",
		"-Xms512m",
		"-Xmx512m",
		"-Duser.home=" + b.dir,
		"-cp",
		b.javaClasspath,
		filepath.Join(b.Root, "test/bench/java/Producer.java"),
		name,
		port,
		b.nameserver,
		"jdbc:postgresql://" + database.Host + database.Path + "?sslmode=disable",
		database.User.Username(),
		password,
	}}, nil
}

// riverInsert uses River, and inserts a job in the transaction.
func (b *bench) riverInsert() *contender {
	binary := func() string { return filepath.Join(b.dir, "river") }
	return &contender{
		name:        "river",
		description: "River: a job is inserted in the transaction, and nobody works it",
		path:        "/v1/notes",
		fields:      appendNote,
		keys:        defaultKeys,
		table:       "bench.river_notes",
		build: func(ctx context.Context) error {
			return b.build(ctx, filepath.Join(b.Root, "test/bench/river"), binary(), ".")
		},
		start: func(address string) (command, error) {
			return command{
				args: []string{binary()},
				env:  []string{"LISTEN=" + address, "TXSVC_DATABASE_URL=" + b.databaseURL},
			}, nil
		},
	}
}
