// Package watch reloads files that change while the service runs. Of this
// module, it imports only package pause.
package watch

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	checkInterval = time.Second // pause between two checks
	maxFileSize   = 16 << 20    // size of the largest file, in bytes
)

// Files are files that are used together, such as a certificate and its key. If
// they become broken, the last good version stays in use. Files compares
// contents, and not times, so it also notices files that are renamed, and links
// that change, as in Kubernetes volumes.
type Files struct {
	name   string
	paths  []string
	use    func(texts [][]byte) error
	log    *slog.Logger
	used   [][]byte
	failed [][]byte // the texts that were read last, if they could not be used
	broken atomic.Bool
}

// Open reads the files and passes their texts to the callback use. It fails if
// a file cannot be read or the callback fails. Run calls the callback after
// each change, never concurrently. Its errors may be logged, so they must not
// contain secrets. name describes the files in logs.
func Open(name string, paths []string, use func(texts [][]byte) error, log *slog.Logger) (*Files, error) {
	f := &Files{name: name, paths: paths, use: use, log: log}

	texts, err := f.read()
	if err == nil {
		err = use(texts)
	}
	if err != nil {
		return nil, err
	}

	f.used = texts
	return f, nil
}

// Run checks the files every second until ctx is done.
func (f *Files) Run(ctx context.Context) { pause.Later(ctx, checkInterval, f.check) }

// Broken reports whether the current files cannot be used, so that an older
// version is still in use.
func (f *Files) Broken() bool { return f.broken.Load() }

// check checks the files once. It reports broken files only when it sees them
// for the second time, because somebody may still be writing them.
func (f *Files) check(ctx context.Context) {
	texts, err := f.read()
	if err == nil && equalTexts(texts, f.used) {
		if f.broken.Swap(false) {
			f.log.InfoContext(ctx, "files are valid again and unchanged", "what", f.name)
		}
		f.failed = nil
		return
	}

	if err == nil {
		err = f.use(texts)
	}
	if err == nil {
		f.used = texts
		f.failed = nil
		f.broken.Store(false)
		f.log.InfoContext(ctx, "reloaded files", "what", f.name)
		return
	}

	if f.failed != nil && equalTexts(texts, f.failed) && !f.broken.Swap(true) {
		f.log.ErrorContext(ctx, "failed to reload files; keeping the previous version",
			"what", f.name, "error", err)
	}
	f.failed = texts
}

// read returns the texts of all files. If a file cannot be read, its text is
// missing, and read returns the first error.
func (f *Files) read() (texts [][]byte, err error) {
	texts = make([][]byte, len(f.paths))
	for i, path := range f.paths {
		text, readErr := readFile(path)
		if readErr != nil && err == nil {
			err = readErr
		}
		texts[i] = text
	}
	return texts, err
}

func readFile(path string) ([]byte, error) {
	file, err := os.Open(path) //nolint:gosec // the operator names it
	if err != nil {
		return nil, err
	}
	defer file.Close()

	text, err := io.ReadAll(io.LimitReader(file, maxFileSize+1))
	if err == nil && len(text) > maxFileSize {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, maxFileSize)
	}
	return text, err
}

func equalTexts(a, b [][]byte) bool { return slices.EqualFunc(a, b, bytes.Equal) }
