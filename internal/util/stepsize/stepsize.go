// Package stepsize makes background work take smaller steps after a timeout.
// Large rows or a user's triggers can make a step of the usual size fail for ever.
package stepsize

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// fastStepLimit is the duration of a step after which the next one may be twice
// as large.
const fastStepLimit = time.Second

// Size is the size of one sort of step. It falls to a quarter after a failure,
// and doubles after a success. The zero value is ready, and it is safe for
// concurrent use.
type Size struct {
	reduced atomic.Int64 // 0: steps have their usual size
}

// Next returns the size of the next step, from 1 to usual.
func (s *Size) Next(usual int) int {
	if reduced := int(s.reduced.Load()); reduced > 0 {
		return min(reduced, usual)
	}

	return usual
}

// IsReduced reports whether steps are smaller than usual.
func (s *Size) IsReduced() bool { return s.reduced.Load() > 0 }

// Set gives the next steps a size, for callers that know what fits.
func (s *Size) Set(size int) { s.reduced.Store(int64(max(size, 1))) }

// Shrink records that a step of the given size has failed.
func (s *Size) Shrink(failed int) { s.Set(failed / 4) }

// Grow records that a step has succeeded.
func (s *Size) Grow(usual int) {
	if next := 2 * s.Next(usual); next < usual {
		s.Set(next)
	} else {
		s.Reset()
	}
}

// Reset gives the next steps their usual size.
func (s *Size) Reset() { s.reduced.Store(0) }

// Run calls step once with the next size. The size shrinks after a timeout, and
// grows after a fast step.
func (s *Size) Run(usual int, step func(size int) error) error {
	size := s.Next(usual)

	began := time.Now()
	err := step(size)

	switch {
	case IsTimeout(err):
		s.Shrink(size)
	case err == nil && time.Since(began) < fastStepLimit:
		s.Grow(usual)
	}

	return err
}

// IsTimeout reports whether a deadline or PostgreSQL has cancelled a statement.
func IsTimeout(err error) bool {
	var server interface{ SQLState() string }
	return errors.Is(err, context.DeadlineExceeded) || errors.As(err, &server) && server.SQLState() == "57014"
}
