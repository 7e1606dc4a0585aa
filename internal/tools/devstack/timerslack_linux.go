package devstack

import (
	"runtime"
	"syscall"
	"time"
)

const prSetTimerslack = 29 // prctl(2)

// withTimerSlack calls start, which starts a child. The kernel may delay the
// child's timers by up to slack, to run several at once.
func withTimerSlack(slack time.Duration, start func() error) error {
	runtime.LockOSThread() // a child inherits the slack of the thread that starts it
	defer runtime.UnlockOSThread()

	set := func(nanoseconds int64) {
		// If this fails, timers are exact.
		_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, prSetTimerslack, uintptr(nanoseconds), 0)
	}

	set(slack.Nanoseconds())
	defer set(0) // 0 restores the thread's default slack

	return start()
}
