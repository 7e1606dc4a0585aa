package input

import (
	"bytes"
	"testing"

	"github.com/txsvc/txsvc/internal/util/quota"
)

// bufferCounter adds up the sizes of the buffers into which it is read.
type bufferCounter struct {
	*bytes.Reader
	last, sum int
}

func (c *bufferCounter) Read(p []byte) (int, error) {
	if size := int(c.Size()) - c.Len() + len(p); size != c.last {
		c.last = size
		c.sum += size
	}
	return c.Reader.Read(p)
}

func TestLargeBodyIsCopiedFewTimes(t *testing.T) {
	for _, length := range []int{initialBufferSize + 1, 256 << 10, 1_000_000, 4_000_000} {
		sent := bytes.Repeat([]byte("0123456789"), length/10+1)[:length]
		body := &bufferCounter{Reader: bytes.NewReader(sent)}
		pool := quota.New(quota.Requests)

		got, err := readAll(body, int64(length), pool.Share())
		if err != nil || !bytes.Equal(got, sent) {
			t.Fatalf("%d bytes: got %d other bytes, %v", length, len(got), err)
		}
		if body.sum > 3*length {
			t.Errorf("%d bytes: the buffers have %d bytes together, want at most three times the body", length, body.sum)
		}
		if want := int64(length - initialBufferSize); pool.Held() != want {
			t.Errorf("%d bytes: %d are reserved, want %d", length, pool.Held(), want)
		}
	}
}

func TestBodyWithAnotherLength(t *testing.T) {
	sent := bytes.Repeat([]byte("0123456789"), 30_000)
	for _, length := range []int64{-1, 0, 100_000, MaxBody} {
		pool := quota.New(quota.Requests)

		got, err := readAll(bytes.NewReader(sent), length, pool.Share())
		if err != nil || !bytes.Equal(got, sent) {
			t.Errorf("length %d: got %d other bytes, %v", length, len(got), err)
		}
		if held := pool.Held(); held > 2*int64(len(sent)) {
			t.Errorf("length %d: %d bytes are reserved for %d", length, held, len(sent))
		}
	}
}
