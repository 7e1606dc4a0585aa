//go:build !linux

package rig

import "syscall"

// childAttributes only gives a child its own process group. Unlike on Linux,
// the child goes on running if this process is killed.
func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
