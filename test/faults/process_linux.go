package faults

import "syscall"

// endsWithUs makes a replica end together with this process, even after SIGKILL.
func endsWithUs() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
