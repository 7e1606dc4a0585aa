package remoting

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"
)

// maxSpareBytes is the size of the largest buffer that a connection reuses for
// its next batch, in bytes.
const maxSpareBytes = 1 << 20

// frameBatch is a sequence of whole frames that are written together.
type frameBatch struct {
	buf          []byte
	frames       []queuedFrame
	withDeadline int  // the number of frames with a writeBefore
	partial      bool // a part of the first frame has been written
}

// queuedFrame is one frame of a batch. It starts where the one before it ends.
type queuedFrame struct {
	end         int
	opaque      int32
	wantsReply  bool
	abandoned   bool // nobody waits for the reply any more
	writeBefore time.Time
}

// add encodes a request as a frame at the end of the batch. w writes directly
// into the batch's buffer.
func (b *frameBatch) add(w *fieldWriter, req *request, f queuedFrame) error {
	w.buf = b.buf
	err := appendFrame(w, f.opaque, req)
	b.buf = w.buf
	w.buf = nil
	if err != nil {
		return err
	}

	f.end = len(b.buf)
	b.frames = append(b.frames, f)
	if !f.writeBefore.IsZero() {
		b.withDeadline++
	}

	return nil
}

// filter keeps the frames for which retain returns true, and removes the bytes
// of the others.
func (b *frameBatch) filter(retain func(f *queuedFrame) bool) {
	kept := b.frames[:0]
	size := 0
	start := 0
	for _, f := range b.frames {
		end := f.end
		if retain(&f) {
			size += copy(b.buf[size:], b.buf[start:end])
			f.end = size
			kept = append(kept, f)
		} else if !f.writeBefore.IsZero() {
			b.withDeadline--
		}
		start = end
	}

	b.frames = kept
	b.buf = b.buf[:size]
}

// consume removes the first n bytes, after they have been written.
func (b *frameBatch) consume(n int) {
	whole := 0
	done := 0
	for whole < len(b.frames) && b.frames[whole].end <= n {
		done = b.frames[whole].end
		if !b.frames[whole].writeBefore.IsZero() {
			b.withDeadline--
		}
		whole++
	}

	if whole > 0 {
		b.partial = false
	}
	b.partial = b.partial || n > done

	b.frames = b.frames[whole:]
	for i := range b.frames {
		b.frames[i].end -= n
	}
	b.buf = b.buf[n:]
}

// deadline returns the earliest writeBefore of all frames, or limit if that is
// earlier.
func (b *frameBatch) deadline(limit time.Time) time.Time {
	if b.withDeadline == 0 {
		return limit
	}

	for i := range b.frames {
		if at := b.frames[i].writeBefore; !at.IsZero() && at.Before(limit) {
			limit = at
		}
	}
	return limit
}

func (c *conn) writeLoop() {
	var spare frameBatch
	for {
		b, ok := c.nextBatch(spare)
		if !ok {
			return
		}

		spare = frameBatch{buf: b.buf[:0], frames: b.frames[:0]}
		if cap(spare.buf) > maxSpareBytes {
			spare = frameBatch{}
		}

		if err := c.write(&b); err != nil {
			c.failUnwritten(&b, err)
			c.fail(fmt.Errorf("writing: %w", err))
			return
		}
	}
}

// nextBatch waits for frames, and takes all of them. From now on, their
// requests count as sent.
func (c *conn) nextBatch(spare frameBatch) (b frameBatch, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for len(c.queue.frames) == 0 && c.err == nil {
		c.wake.Wait()
	}

	// Let other callers that are about to add a frame do so first. Their frames
	// then share the system call, here and at the broker.
	c.mu.Unlock()
	runtime.Gosched()
	c.mu.Lock()
	if c.err != nil {
		return frameBatch{}, false
	}

	b = c.queue
	c.queue = spare

	abandoned := 0
	for i := range b.frames {
		f := &b.frames[i]
		if !f.wantsReply {
			continue
		}
		if cl := c.pending[f.opaque]; cl != nil {
			cl.takenByWriter = true
		} else {
			f.abandoned = true
			abandoned++
		}
	}

	if abandoned > 0 {
		b.filter(func(f *queuedFrame) bool { return !f.abandoned })
	}

	return b, true
}

// write writes the batch. While the socket accepts no bytes, it removes frames
// whose writeBefore passes. After an error, b has the frames that were not
// written completely.
func (c *conn) write(b *frameBatch) error {
	limit := time.Now().Add(c.opts.writeTimeout)
	for {
		if err := c.dropLate(b); err != nil || len(b.frames) == 0 {
			return err
		}
		if err := c.socket.SetWriteDeadline(b.deadline(limit)); err != nil {
			return err
		}

		frames := len(b.frames)
		n, err := c.socket.Write(b.buf)
		b.consume(n)
		c.opts.counters.writes.Add(1)
		c.opts.counters.framesWritten.Add(int64(frames - len(b.frames)))

		if err == nil {
			return nil
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) || !time.Now().Before(limit) {
			return err
		}
	}
}

// dropLate removes the frames whose writeBefore has passed. If such a frame is
// partly written, dropLate returns an error, because only closing the
// connection can stop the rest of it.
func (c *conn) dropLate(b *frameBatch) error {
	if b.withDeadline == 0 {
		return nil
	}

	now := time.Now()
	late := func(f *queuedFrame) bool { return !f.writeBefore.IsZero() && !now.Before(f.writeBefore) }
	if b.partial && late(&b.frames[0]) {
		return ErrWriteBefore
	}

	anyLate := false
	for i := range b.frames {
		anyLate = anyLate || late(&b.frames[i])
	}
	if !anyLate {
		return nil
	}

	b.filter(func(f *queuedFrame) bool {
		if !late(f) {
			return true
		}
		c.notSent(f, ErrWriteBefore)
		return false
	})

	return nil
}

// failUnwritten ends the calls of all frames of which no byte was written. The
// call of a partly written frame stays pending, because its request may have
// been sent.
func (c *conn) failUnwritten(b *frameBatch, cause error) {
	frames := b.frames
	if b.partial {
		frames = frames[1:]
	}

	for i := range frames {
		c.notSent(&frames[i], fmt.Errorf("writing: %w", cause))
	}
}

func (c *conn) notSent(f *queuedFrame, cause error) {
	if !f.wantsReply {
		return
	}

	if cl := c.take(f.opaque); cl != nil {
		cl.fail(ErrNotSent, cause)
	}
}
