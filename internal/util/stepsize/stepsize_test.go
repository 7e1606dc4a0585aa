package stepsize

import (
	"context"
	"errors"
	"slices"
	"testing"
)

func TestSizeFollowsTheResults(t *testing.T) {
	timeout, other := context.DeadlineExceeded, errors.New("away")

	var s Size
	var got []int
	for _, result := range []error{other, timeout, timeout, timeout, timeout, nil, nil, nil, nil, nil, nil} {
		_ = s.Run(20, func(size int) error {
			got = append(got, size)
			return result
		})
	}

	if want := []int{20, 20, 5, 1, 1, 1, 2, 4, 8, 16, 20}; !slices.Equal(got, want) || s.IsReduced() {
		t.Errorf("got the sizes %v, reduced: %t, want %v and false", got, s.IsReduced(), want)
	}
}
