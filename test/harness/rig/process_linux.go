package rig

import "syscall"

// childAttributes makes a child end together with this process, even after SIGKILL.
//
// Linux shares the cores among sessions, and each server has its own. In this
// process's session, all replicas and loads together would get as much time as
// one broker.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}
