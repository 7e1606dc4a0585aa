//go:build unix

package sessions

import (
	"crypto/tls"
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// Silent reports whether nothing has arrived on an idle connection: neither
// EOF, nor the error with which a server ends a session. It does not block, and
// leaves the data unread. It returns false if it cannot poll the socket.
func Silent(conn net.Conn) bool {
	if secured, ok := conn.(*tls.Conn); ok {
		conn = secured.NetConn()
	}

	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}

	quiet := false
	// Control does not wait. Read could, because pgx may have left a reader on
	// the connection.
	err = raw.Control(func(fd uintptr) {
		arrived, pollErr := 0, error(unix.EINTR)
		for errors.Is(pollErr, unix.EINTR) {
			arrived, pollErr = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		}
		quiet = pollErr == nil && arrived == 0
	})

	return err == nil && quiet
}
