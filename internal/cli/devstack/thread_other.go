//go:build !linux

package devstack

import "errors"

// PauseThread always fails, because it works only on Linux.
func (p *Process) PauseThread(string) (resume func(), err error) {
	return nil, errors.New("a single thread can be stopped on Linux only")
}
