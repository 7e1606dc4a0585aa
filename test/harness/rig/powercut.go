package rig

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// A record of the commit log begins with its size and a magic number. A filler
// takes the end of a file that has no room for the next record.
const (
	recordHeader  = 8
	fillerMagic   = 0xcbd43194
	sysFlagField  = 36
	commitFlag    = 8  // in that field
	storedAtField = 56 // where a record from an IPv4 address has the broker's time, in milliseconds
)

// logFile is one file of a broker's commit log. Its name is the offset of its
// first byte.
type logFile struct {
	path  string
	first int64
}

func logFiles(s *devstack.Stack, i int) ([]logFile, error) {
	return logFilesOf(s, devstack.BrokerName(i))
}

func logFilesOf(s *devstack.Stack, process string) ([]logFile, error) {
	dir := filepath.Join(storeDir(s, process), "commitlog")
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) { // the broker has stored nothing yet
		return nil, nil
	}

	files := make([]logFile, len(entries))
	for n, entry := range entries {
		files[n].path = filepath.Join(dir, entry.Name())
		files[n].first, err = strconv.ParseInt(entry.Name(), 10, 64)
		if err != nil {
			break
		}
	}

	return files, err
}

// records calls visit with each record of the file and its offset in the commit log.
func (f logFile) records(visit func(offset int64, record []byte)) error {
	data, err := os.ReadFile(f.path)

	for at := 0; at+recordHeader <= len(data); {
		size := int(binary.BigEndian.Uint32(data[at:]))
		if size < recordHeader || at+size > len(data) || binary.BigEndian.Uint32(data[at+4:]) == fillerMagic {
			break
		}

		visit(f.first+int64(at), data[at:at+size])
		at += size
	}

	return err
}

// LogEnd returns the offset behind the last message in the commit log of the
// i-th broker. The broker may be running.
func LogEnd(s *devstack.Stack, i int) (end int64, err error) {
	return logEndOf(s, devstack.BrokerName(i))
}

func logEndOf(s *devstack.Stack, process string) (end int64, err error) {
	return endOfLast(s, process, func([]byte) bool { return true })
}

// endOfLast returns the offset behind the last record that matches, or 0.
func endOfLast(s *devstack.Stack, process string, matches func(record []byte) bool) (end int64, err error) {
	files, err := logFilesOf(s, process)

	// The broker creates the next file before it needs it.
	for n := len(files) - 1; err == nil && n >= 0 && end == 0; n-- {
		err = files[n].records(func(offset int64, record []byte) {
			if matches(record) {
				end = offset + int64(len(record))
			}
		})
	}
	if err != nil {
		return 0, fmt.Errorf("rig: reading the commit log: %w", err)
	}

	return end, nil
}

// LogOffsetAt returns the offset at which the commit log of the i-th broker
// ended at that time. Messages from the future count as older ones, because the
// broker may have had a wrong clock.
func LogOffsetAt(s *devstack.Stack, i int, at time.Time) (end int64, err error) {
	return endOfLast(s, devstack.BrokerName(i), func(record []byte) bool {
		stored := time.UnixMilli(int64(binary.BigEndian.Uint64(record[storedAtField:])))
		return stored.Before(at) || stored.After(time.Now())
	})
}

// FlushedLogEnd returns the offset up to which the log of an idle broker with SYNC_FLUSH
// is certainly on the disk. That broker waits for each message, except the one that a
// commit makes. Its checkpoint file is of no use, because it lags behind the disk.
func FlushedLogEnd(s *devstack.Stack, i int) (end int64, err error) {
	return endOfLast(s, devstack.BrokerName(i), func(record []byte) bool {
		return binary.BigEndian.Uint32(record[sysFlagField:])&commitFlag == 0
	})
}

// CutLog kills the i-th broker and zeroes its commit log, as a power cut does
// that comes before the log is on the disk. The cut begins with the message
// that contains the offset. CutLog returns the lost messages, including half
// messages. The caller starts the broker again.
func CutLog(s *devstack.Stack, i int, offset int64) ([]remoting.Message, error) {
	s.Broker(i).Kill()

	var records []byte
	files, err := logFiles(s, i)
	for n := 0; err == nil && n < len(files); n++ {
		if n+1 < len(files) && files[n+1].first <= offset {
			continue
		}
		var part []byte
		part, err = files[n].cut(offset)
		records = append(records, part...)
	}

	if err == nil {
		err = cutQueues(s, devstack.BrokerName(i), offset)
	}
	if err != nil {
		return nil, fmt.Errorf("rig: cutting the commit log: %w", err)
	}

	// The kill may have torn the last record, which no consumer has seen then.
	lost, _ := remoting.DecodeMessages(records)
	if last := len(lost) - 1; last >= 0 && lost[last].Torn {
		return lost[:last], nil
	}
	return lost, nil
}

// cut zeroes the records of the file that end behind the offset, and returns them.
func (f logFile) cut(offset int64) (lost []byte, err error) {
	kept := int64(0)
	err = f.records(func(at int64, record []byte) {
		if end := at + int64(len(record)); end <= offset {
			kept = end - f.first
		} else {
			lost = append(lost, record...)
		}
	})
	if err != nil {
		return nil, err
	}

	info, err := os.Stat(f.path)
	if err != nil {
		return nil, err
	}
	return lost, errors.Join(os.Truncate(f.path, kept), os.Truncate(f.path, info.Size()))
}

// cutQueues zeroes the entries of the consume queues whose messages end behind
// the offset. The broker ignores them at its next start, but leaves them in the
// files. At the start after that, it treats the entries that it has not
// overwritten as valid, and gives consumers whatever bytes are at their offsets.
func cutQueues(s *devstack.Stack, process string, offset int64) error {
	paths, err := filepath.Glob(filepath.Join(storeDir(s, process), "consumequeue", "*", "*", "*"))
	for _, path := range paths {
		err = errors.Join(err, cutQueue(path, offset))
	}
	return err
}

func cutQueue(path string, offset int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()

	var entry, zero [20]byte // the offset of a message, its size, and the hash of its tag
	entries := bufio.NewReader(f)
	for at := int64(0); ; at += int64(len(entry)) {
		_, err := io.ReadFull(entries, entry[:])
		if errors.Is(err, io.EOF) || entry == zero && at > 0 {
			return nil
		}
		if err != nil {
			return err
		}

		messageEnd := int64(binary.BigEndian.Uint64(entry[:])) + int64(binary.BigEndian.Uint32(entry[8:]))
		if messageEnd <= offset && entry != zero {
			continue
		}

		// The broker treats the first entry of a file as valid, even if it is
		// zero.
		if at == 0 {
			return os.Remove(path)
		}
		if _, err := f.WriteAt(zero[:], at); err != nil {
			return err
		}
	}
}
