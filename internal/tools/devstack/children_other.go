//go:build !linux

package devstack

import (
	"os/exec"
	"strconv"
	"strings"
	"syscall"
)

// childrenOf returns the processes whose parent is pid, from ps.
func childrenOf(pid int) []int {
	out, _ := exec.Command("ps", "-A", "-o", "pid=,ppid=").Output() // if ps fails, the result is empty

	var children []int
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		if len(fields) == 2 && fields[1] == strconv.Itoa(pid) {
			child, _ := strconv.Atoi(fields[0])
			children = append(children, child)
		}
	}
	return children
}

// isAlive reports whether a process exists. It may be any process, and not only a
// child of this one. Process 1 reaps orphans, so they are no zombies.
func isAlive(pid int) bool { return syscall.Kill(pid, 0) == nil }

// awaitStopped does nothing, because only Linux shows the state of threads in /proc.
func awaitStopped(int) {}
