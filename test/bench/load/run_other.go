//go:build !linux

package load

import (
	"context"
	"errors"
)

// Run always fails, because it needs epoll, which only Linux has.
func Run(context.Context, Options) (*Result, error) {
	return nil, errors.New("the load generator needs Linux")
}
