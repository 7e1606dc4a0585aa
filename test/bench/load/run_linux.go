package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// answerTimeout is how long the generator waits for answers after the last
	// request.
	answerTimeout = 10 * time.Second
	// tick is the longest single wait, so that the generator notices the end of
	// the load and of ctx.
	tick       = 20 * time.Millisecond
	bufferSize = 64 << 10 // for one connection; an answer must fit into it
	timerFD    = -1       // marks the timer in the list of connections

	// maxLead is how early a load with Drop may send a request. Under overload, the
	// next request is always due in microseconds, and a timer for each request would
	// take CPU time from the server.
	maxLead = 250 * time.Microsecond
)

// The statuses with which a server refuses requests because of too much load.
const (
	statusTooManyRequests = 429
	statusUnavailable     = 503
)

type connection struct {
	fd   int
	busy bool
	due  time.Time // when its request was due
	in   []byte
	have int
}

// generator holds the state of one call of Run.
type generator struct {
	Options
	ctx     context.Context //nolint:containedctx // a generator lives for one call of Run
	servers []unix.Sockaddr
	epoll   int
	timer   int
	all     []*connection
	free    []*connection
	out     []byte
	result  *Result
	end     time.Time
}

// Run runs the load. It returns when all answers have arrived, or 10 s after
// the last request. An error means that the load itself has failed; the result
// counts answers other than 2xx. When ctx ends, Run stops sending.
func Run(ctx context.Context, o Options) (*Result, error) {
	var servers []unix.Sockaddr
	for address := range strings.SplitSeq(o.Address, ",") {
		server, err := sockaddr(address)
		if err != nil {
			return nil, err
		}
		servers = append(servers, server)
	}

	g := &generator{
		Options: o,
		ctx:     ctx,
		servers: servers,
		result:  &Result{Samples: make([]Sample, 0, expected(o)), Status: make(map[int]int)},
	}

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer g.close()

	if err := g.open(); err != nil {
		return nil, err
	}
	if err := g.run(); err != nil {
		return nil, err
	}

	return g.result, nil
}

// expected returns the number of samples for which memory is allocated before
// the load begins.
func expected(o Options) int {
	rate := o.Rate
	if rate == 0 {
		rate = 15_000
	}
	return int(rate*o.Duration.Seconds()) + 1000
}

func sockaddr(address string) (unix.Sockaddr, error) {
	tcp, err := net.ResolveTCPAddr("tcp4", address)
	if err != nil {
		return nil, fmt.Errorf("the load's address: %w", err)
	}
	return &unix.SockaddrInet4{Port: tcp.Port, Addr: [4]byte(tcp.IP.To4())}, nil
}

func (g *generator) open() (err error) {
	g.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return fmt.Errorf("epoll: %w", err)
	}

	g.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return fmt.Errorf("timerfd: %w", err)
	}
	if err := g.watch(g.timer, timerFD); err != nil {
		return err
	}

	for i := range g.Connections {
		c := &connection{in: make([]byte, bufferSize), fd: -1}
		g.all = append(g.all, c)
		if err := g.connect(i); err != nil {
			return err
		}
		g.free = append(g.free, c)
	}

	return nil
}

func (g *generator) watch(fd, index int) error {
	event := unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(index)}
	if err := unix.EpollCtl(g.epoll, unix.EPOLL_CTL_ADD, fd, &event); err != nil {
		return fmt.Errorf("epoll: %w", err)
	}
	return nil
}

// connect opens the i-th connection. If it is open, connect closes it first.
func (g *generator) connect(i int) error {
	c := g.all[i]
	if c.fd >= 0 {
		_ = unix.Close(c.fd)
	}

	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	c.fd = fd
	c.have = 0
	c.busy = false

	if err := unix.Connect(fd, g.servers[i%len(g.servers)]); err != nil {
		return fmt.Errorf("connecting to %s: %w", g.Address, err)
	}
	err = errors.Join(unix.SetNonblock(fd, true), unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1))
	if err != nil {
		return fmt.Errorf("connection: %w", err)
	}

	return g.watch(fd, i)
}

func (g *generator) close() {
	for _, c := range g.all {
		if c.fd >= 0 {
			_ = unix.Close(c.fd)
		}
	}

	_ = unix.Close(g.timer)
	_ = unix.Close(g.epoll)
}

func (g *generator) run() error {
	events := make([]unix.EpollEvent, len(g.all)+1)
	g.result.Begin = time.Now()
	g.end = g.result.Begin.Add(g.Duration)

	for {
		if err := g.send(); err != nil {
			return err
		}

		now := time.Now()
		if now.After(g.end) && (g.isIdle() || now.After(g.end.Add(answerTimeout))) {
			break
		}

		n, err := g.wait(events)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("epoll: %w", err)
		}
		if g.ctx.Err() != nil && now.Before(g.end) {
			g.end = now
		}

		for _, e := range events[:max(n, 0)] {
			if e.Fd != timerFD {
				if err := g.receive(int(e.Fd)); err != nil {
					return err
				}
			}
		}
	}

	for range len(g.all) - len(g.free) {
		g.result.fail("no answer " + answerTimeout.String() + " after the end of the load")
	}
	for ; g.hasUnsent(); g.result.Sent++ {
		g.result.fail("not sent " + answerTimeout.String() + " after the end of the load: no connection was free")
	}

	return nil
}

// isIdle reports whether no request waits to be sent or for its answer.
func (g *generator) isIdle() bool { return len(g.free) == len(g.all) && !g.hasUnsent() }

// hasUnsent reports whether an open loop still has to send a request that was due
// before the end of the load.
func (g *generator) hasUnsent() bool { return g.Rate > 0 && g.due().Before(g.end) }

// send sends the requests that are due, as long as connections are free.
func (g *generator) send() error {
	now := time.Now()
	if len(g.free) == 0 {
		g.drop(now)
		return g.wakeAt(now.Add(tick)) // an expired timer would wake epoll all the time
	}

	for len(g.free) > 0 {
		due := g.sendTime(now)
		if !due.Before(g.end) {
			return nil
		}
		if due.After(now) {
			return g.wakeAt(due)
		}

		c := g.free[len(g.free)-1]
		g.free = g.free[:len(g.free)-1]
		c.due = due
		c.busy = true

		g.out = g.Append(g.out[:0], g.result.Sent)
		g.result.Sent++
		if n, err := unix.Write(c.fd, g.out); err != nil || n < len(g.out) {
			return fmt.Errorf("sending a request of %d bytes: %d were taken: %w", len(g.out), n, err)
		}
	}

	return nil
}

// sendTime returns when to send the next request. Its latency counts from then.
func (g *generator) sendTime(now time.Time) time.Time {
	if g.Rate == 0 {
		return now
	}

	due := g.due()
	isImminent := due.After(now) && due.Sub(now) <= maxLead && due.Before(g.end)
	if g.Drop && isImminent {
		return now
	}
	return due
}

// due returns the time at which the next request of an open loop is due.
func (g *generator) due() time.Time {
	return g.result.Begin.Add(time.Duration(float64(g.result.Sent+g.result.Dropped) / g.Rate * float64(time.Second)))
}

// drop skips the requests that are due while no connection is free.
func (g *generator) drop(now time.Time) {
	for g.Drop && g.hasUnsent() && !g.due().After(now) {
		g.result.Dropped++
	}
}

// wakeAt sets the timer. That also clears an earlier expiration, so nobody has
// to read the timer.
func (g *generator) wakeAt(at time.Time) error {
	wait := max(time.Until(at), time.Nanosecond)
	err := unix.TimerfdSettime(g.timer, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(wait.Nanoseconds())}, nil)
	if err != nil {
		return fmt.Errorf("timerfd: %w", err)
	}
	return nil
}

// receive reads from the i-th connection.
func (g *generator) receive(i int) error {
	c := g.all[i]
	n, err := unix.Read(c.fd, c.in[c.have:])
	switch {
	case errors.Is(err, unix.EAGAIN), errors.Is(err, unix.EINTR):
		return nil
	case err != nil:
		return g.reconnect(i, err.Error())
	case n == 0:
		return g.reconnect(i, "the server closed a connection, or its answer is too long")
	}
	c.have += n

	status, body, size, err := parse(c.in[:c.have])
	switch {
	case err != nil:
		return g.reconnect(i, err.Error())
	case size == 0:
		return nil
	case size < c.have || !c.busy:
		return g.reconnect(i, "an answer to nothing")
	}

	now := time.Now()
	if len(g.free) == 0 { // requests that were due before this answer found no free connection
		g.drop(now)
	}

	g.result.Status[status]++
	sample := Sample{At: uint32(now.Sub(g.result.Begin).Microseconds()), Latency: uint32(now.Sub(c.due).Microseconds())}
	switch {
	case status/100 == 2:
		g.result.Samples = append(g.result.Samples, sample)
	case status == statusTooManyRequests || status == statusUnavailable:
		g.result.Refused = append(g.result.Refused, sample)
		fallthrough
	default:
		// Formatting every reason would cost more than reading the answers.
		g.result.Failed++
		if len(g.result.Reasons) < maxReasons {
			g.result.Reasons = append(g.result.Reasons, fmt.Sprintf("%d: %.300s", status, body))
		}
	}

	if g.Answer != nil {
		g.Answer(status, body)
	}

	c.have = 0
	c.busy = false
	g.free = append(g.free, c)
	return nil
}

// reconnect counts the connection's request as failed, and connects again.
func (g *generator) reconnect(i int, reason string) error {
	busy := g.all[i].busy
	if busy {
		g.result.fail(reason)
	}

	if err := g.connect(i); err != nil {
		return fmt.Errorf("%w (after: %s)", err, reason)
	}
	if busy {
		g.free = append(g.free, g.all[i])
	}

	return nil
}

// wait waits for events. It uses a raw system call, because Go's runtime would
// otherwise give the thread's P away and take it back, which costs half as much
// as a request. If the runtime needs the P, it interrupts the call with a
// signal.
func (g *generator) wait(events []unix.EpollEvent) (int, error) {
	n, _, errno := unix.RawSyscall6( //nolint:gosec // as package unix does it
		unix.SYS_EPOLL_PWAIT, uintptr(g.epoll), uintptr(unsafe.Pointer(unsafe.SliceData(events))), uintptr(len(events)),
		uintptr(tick.Milliseconds()), 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
