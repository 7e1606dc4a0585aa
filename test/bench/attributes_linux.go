package main

import "syscall"

// endWithParent makes a child end when this process dies. A Ctrl-C in the
// terminal does not reach the child. Like each server, the child has a session of its
// own, because Linux gives each session the same share of the cores.
func endWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setsid: true}
}
