package devstack

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// childrenOf returns the processes whose parent is pid, from /proc.
func childrenOf(pid int) []int {
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid

	var children []int
	for _, file := range files {
		id, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if _, parent := statusOf(id); parent == pid {
			children = append(children, id)
		}
	}
	return children
}

// isAlive reports whether a process exists and is no zombie. It may be any
// process, and not only a child of this one.
func isAlive(pid int) bool {
	state, _ := statusOf(pid)
	return state != "" && state != "Z"
}

// statusOf reads the state and the parent of a process from /proc. They follow
// the command's name, which is in parentheses and may contain any character
// (proc_pid_stat(5)). The state is empty for a process that has ended.
func statusOf(pid int) (state string, parent int) {
	stat, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
	if err != nil {
		return "", 0
	}

	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 2 {
		return "", 0
	}

	parent, _ = strconv.Atoi(string(fields[1]))
	return string(fields[0]), parent
}

// awaitStopped waits until SIGSTOP has reached all threads of a process,
// because on a busy machine some run on for a while. It gives up after a
// second, in case another caller has resumed the process.
func awaitStopped(pid int) {
	deadline := time.Now().Add(time.Second)
	threads, _ := os.ReadDir(filepath.Join("/proc", strconv.Itoa(pid), "task")) // a process that has ended has none
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		for threadRuns(id) && time.Now().Before(deadline) {
			time.Sleep(time.Millisecond)
		}
	}
}

// threadRuns reports whether a thread is running or sleeping, and not stopped.
func threadRuns(id int) bool {
	state, _ := statusOf(id)
	return state == "R" || state == "S"
}
