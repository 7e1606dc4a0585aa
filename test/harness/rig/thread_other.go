//go:build !linux

package rig

import (
	"errors"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// PauseThread always fails, because it works only on Linux.
func PauseThread(*devstack.Process, string) (resume func(), err error) {
	return nil, errors.New("a single thread can be stopped on Linux only")
}
