package http

import (
	"context"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// dropSYN is a socket filter that drops the first packet of each new connection. Byte 13 of a TCP header has the flags.
var dropSYN = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: 13},
	{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: 0x02, Jf: 1},
	{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	{Code: unix.BPF_RET | unix.BPF_K, K: 1<<32 - 1},
}

// emptyBacklog lets no further client connect, and waits until the server has accepted all that are connected. Closing the listener
// would reset their connections, although they may have sent requests. A client that comes meanwhile repeats its first packet after
// a second, and is refused then. Where the kernel does not allow this, emptyBacklog does nothing.
func emptyBacklog(ctx context.Context, listener net.Listener) {
	if bound, ok := listener.(*boundListener); ok {
		listener = bound.Listener
	}
	socket, ok := listener.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		filter := unix.SockFprog{Len: uint16(len(dropSYN)), Filter: &dropSYN[0]}
		if unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &filter) != nil {
			return
		}
		awaitArrival(ctx, func() bool {
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			return err != nil || info.Unacked == 0 // for a listener, Unacked counts the connections that wait for Accept
		})
	})
}
