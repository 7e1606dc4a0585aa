// Package keyfile reads and changes the file of API keys, and reloads it when
// it changes. Of this module, it imports only access, plaintext and watch.
package keyfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/util/watch"
)

// Open reads the keys of the file. Run the returned watcher to reload the
// keyring when the file changes. Open fails if the file is missing or broken.
func Open(path string, log *slog.Logger) (*access.Keyring, *watch.Files, error) {
	keyring := new(access.Keyring)
	files, err := watch.Open("the file of API keys", []string{path}, func(texts [][]byte) error {
		keys, warning, err := Parse(path, texts[0])
		if err != nil {
			return err
		}
		if warning != "" {
			log.Warn("an API key names a kind or topic that matches nothing", "detail", warning)
		}

		keyring.Set(keys)
		return nil
	}, log)

	return keyring, files, err
}

// List returns the keys of the file, or none if there is no file.
func List(path string) ([]access.Key, error) {
	text, err := os.ReadFile(path) //nolint:gosec // the operator names it
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	keys, _, err := Parse(path, text)
	return keys, err
}

// Warning returns the warning of [Parse] for the file. It is empty if there is
// none, or the file cannot be used.
func Warning(path string) string {
	text, _ := os.ReadFile(path) //nolint:gosec // the operator names it
	_, warning, _ := Parse(path, text)

	return warning
}

// Change replaces the keys of the file by the result of change. It creates the
// file if there is none. After an error, the file is unchanged. Several
// processes may call Change at once, because each waits for its turn. Readers
// see the old file or the new one, and nothing in between.
func Change(path string, change func([]access.Key) ([]access.Key, error)) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}

	unlock, err := lock(path + ".lock")
	if err != nil {
		return err
	}
	defer unlock()

	keys, err := List(path)
	if err != nil {
		return err
	}
	if keys, err = change(keys); err != nil {
		return err
	}

	return replaceFile(path, format(keys))
}

// lock waits until no other process changes the keys. The lock belongs to an
// open file, so it ends with the process. It has a file of its own, because
// each change replaces the file of keys.
func lock(path string) (unlock func(), err error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600) //nolint:gosec // beside a file that the operator names
	if err != nil {
		return nil, err
	}

	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("locking %s: %w", path, err), file.Close())
	}

	return func() { _ = file.Close() }, nil
}

// replaceFile writes the text into a new file, which then takes the name and the
// owner of the old one. It keeps the owner because an administrator may change
// the file, and the service has to read it.
func replaceFile(path, text string) (err error) {
	dir := filepath.Dir(path)
	file, err := os.CreateTemp(dir, "."+filepath.Base(path)+"-*") // CreateTemp uses the mode 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(file.Name())
		}
	}()

	if info, statErr := os.Stat(path); statErr == nil {
		if owner, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
			err = file.Chown(int(owner.Uid), int(owner.Gid))
		}
	}

	if err == nil {
		_, err = file.WriteString(text)
	}
	if err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}

	if err = os.Rename(file.Name(), path); err != nil {
		return err
	}

	return syncDir(dir)
}

func syncDir(path string) error {
	dir, err := os.Open(path) //nolint:gosec // the operator chooses the path
	if err != nil {
		return err
	}

	return errors.Join(dir.Sync(), dir.Close())
}

func format(keys []access.Key) string {
	var b strings.Builder
	b.WriteString("# The API keys of txsvc: their hashes, and what each may do. See txsvc keys --help.\nkeys:")
	if len(keys) == 0 {
		b.WriteString(" []\n")
		return b.String()
	}

	for _, k := range keys {
		fmt.Fprintf(&b, "\n  - name: %s\n    hash: %q\n    scopes: %s\n",
			quote(k.Name), k.Hash.String(), quote(k.Scopes))

		for _, list := range []struct {
			field string
			names []string
		}{{"kinds", k.Kinds}, {"topics", k.Topics}} {
			if len(list.names) > 0 {
				fmt.Fprintf(&b, "    %s: %s\n", list.field, quote(list.names))
			}
		}

		if k.Tenant != "" {
			fmt.Fprintf(&b, "    tenant: %s\n", quote(k.Tenant))
		}
		if k.MaxInFlight != nil {
			fmt.Fprintf(&b, "    max_in_flight: %d\n", *k.MaxInFlight)
		}
		if k.Rate != nil {
			fmt.Fprintf(&b, "    rate: %s\n", quote(k.Rate.String()))
		}

		for _, at := range []struct {
			field string
			time  time.Time
		}{{"created", k.Created}, {"expires", k.Expires}} {
			if !at.time.IsZero() {
				fmt.Fprintf(&b, "    %s: %s\n", at.field, at.time.UTC().Format(time.RFC3339))
			}
		}
	}

	return b.String()
}

// quote writes a text or a list of texts as JSON, which is valid YAML.
func quote(value any) string {
	text, _ := json.Marshal(value) // only texts, so it cannot fail
	return string(text)
}
