package devstack

import (
	"archive/zip"
	"bytes"
	_ "embed"
	"fmt"
	"path/filepath"
	"time"
)

// noReplication is the compiled java/NoReplication.java. It keeps a broker from
// opening its port for slaves, which would listen on all interfaces. A broker
// of RocketMQ 5 uses the class if a jar in its class path names it.
//
//go:embed java/NoReplication.class
var noReplication []byte

const noReplicationJar = "noreplication.jar"

// writeNoReplication writes a jar with the class noReplication into a broker's home.
func writeNoReplication(home string) error {
	var jar bytes.Buffer
	w := zip.NewWriter(&jar)
	for _, file := range []struct {
		name string
		text []byte
	}{
		{"txsvc/NoReplication.class", noReplication},
		// RocketMQ's ServiceProvider reads this file.
		{"META-INF/service/org.apache.rocketmq.store.ha.HAService", []byte("txsvc.NoReplication")},
	} {
		entry, err := w.CreateHeader(&zip.FileHeader{Name: file.name, Method: zip.Store, Modified: time.Unix(0, 0)})
		if err == nil {
			_, err = entry.Write(file.text)
		}
		if err != nil {
			return fmt.Errorf("writing %s: %w", noReplicationJar, err)
		}
	}

	if err := w.Close(); err != nil {
		return fmt.Errorf("writing %s: %w", noReplicationJar, err)
	}

	return writeFile(filepath.Join(home, noReplicationJar), jar.Bytes(), 0o600)
}
