package faults

import "syscall"

// childProcAttr makes a replica end together with this process, even after SIGKILL.
//
// Linux shares the cores among sessions, and each server has its own. In the suite's
// session, all replicas and loads together would get as much time as one broker.
func childProcAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}
