// Package usage returns the CPU time of processes. It reads /proc, which only
// Linux has.
package usage

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// tick is the unit of the times in /proc/PID/stat (USER_HZ). It is 100 per
// second on all platforms that Go supports.
const tick = 10 * time.Millisecond

// Process returns the CPU time of all threads of a process, to 10 ms. It does
// not include child processes.
func Process(pid int) (time.Duration, error) {
	own, _, err := times(pid)
	return own, err
}

// Tree returns the CPU time of a process, of its children, and of children that
// have ended. It is made for PostgreSQL, whose children have one thread and no
// children of their own. The time of a running child is therefore exact to the
// nanosecond.
func Tree(pid int) (time.Duration, error) {
	own, ended, err := times(pid)
	if err != nil {
		return 0, err
	}
	sum := own + ended

	children, err := children(pid)
	if err != nil {
		return 0, err
	}
	for _, child := range children {
		// If a child has ended in the meantime, its time is missing. The next
		// call finds it in its parent's sum.
		if t, err := running(child); err == nil {
			sum += t
		}
	}

	return sum, nil
}

// times returns the CPU time of a process, and that of its children that have ended.
func times(pid int) (own, ended time.Duration, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) //nolint:gosec // only a number varies in the path
	if err != nil {
		return 0, 0, fmt.Errorf("reading the CPU time of a process: %w", err)
	}

	// The name is in parentheses and may have spaces. The third field is the
	// first one after it. Fields 14 to 17 are utime, stime, cutime and cstime.
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(fields) < 15 {
		return 0, 0, fmt.Errorf("/proc/%d/stat has %d fields", pid, len(fields))
	}

	var n [4]int64
	for i := range n {
		n[i], err = strconv.ParseInt(fields[11+i], 10, 64)
		if err != nil {
			return 0, 0, fmt.Errorf("/proc/%d/stat: %w", pid, err)
		}
	}

	return time.Duration(n[0]+n[1]) * tick, time.Duration(n[2]+n[3]) * tick, nil
}

// running returns the CPU time of the main thread of a process.
func running(pid int) (time.Duration, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid)) //nolint:gosec // only a number varies in the path
	if err != nil {
		return 0, err
	}

	ns, _, _ := strings.Cut(string(text), " ")
	n, err := strconv.ParseInt(ns, 10, 64)
	return time.Duration(n), err
}

// children returns the running children that any thread of a process has started.
func children(pid int) (list []int, err error) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	if err != nil {
		return nil, err
	}

	for _, file := range files {
		text, err := os.ReadFile(file) //nolint:gosec // the path comes from the Glob above
		if err != nil {
			return nil, fmt.Errorf("reading the children of a process: %w", err)
		}
		for field := range strings.FieldsSeq(string(text)) {
			child, err := strconv.Atoi(field)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}
			list = append(list, child)
		}
	}

	return list, nil
}
