package devstack

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"time"
)

// Request codes of RocketMQ's remoting protocol (RequestCode.java).
const (
	codeUpdateBrokerConfig = 25
	codeBrokerConfig       = 26
	codeClusterInfo        = 106
	codeUpdateGroup        = 200
)

// maxReplySize is the size of the largest reply, in bytes.
const maxReplySize = 16 << 20

// refusal is a reply with an error code. It still proves that the server is alive.
type refusal struct {
	code   int
	remark string
}

func (r *refusal) Error() string { return fmt.Sprintf("answered with code %d: %s", r.code, r.remark) }

// ClusterInfo returns the name server's list of brokers. It is in the notation
// of fastjson, with integer keys without quotes, so callers only search in the
// text.
func ClusterInfo(ctx context.Context, nameserver string) (string, error) {
	return request(ctx, nameserver, codeClusterInfo, "")
}

// replyTimeout is how long a caller waits for a reply, unless its context ends
// earlier. A JVM that has just started on a busy machine can need many seconds
// for its first one.
const replyTimeout = 30 * time.Second

// request sends a request without fields, and returns the body of the reply.
func request(ctx context.Context, addr string, code int, body string) (string, error) {
	return Request(ctx, addr, code, "{}", body)
}

// Request sends a request with fields as a JSON object, and returns the body of
// the reply. A frame has the length of the rest, the length of the header, the
// header as JSON, and the body.
func Request(ctx context.Context, addr string, code int, fields, body string) (string, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return "", err
	}
	defer conn.Close()

	deadline := time.Now().Add(replyTimeout)
	if ctxDeadline, ok := ctx.Deadline(); ok && ctxDeadline.Before(deadline) {
		deadline = ctxDeadline
	}
	if err := conn.SetDeadline(deadline); err != nil {
		return "", err
	}

	header := fmt.Appendf(nil, `{"code":%d,"language":"GO","version":0,"opaque":1,"flag":0,"extFields":%s}`,
		code, fields)
	frame := binary.BigEndian.AppendUint32(nil, uint32(4+len(header)+len(body)))
	frame = binary.BigEndian.AppendUint32(frame, uint32(len(header)))
	frame = append(frame, header...)
	frame = append(frame, body...)
	if _, err := conn.Write(frame); err != nil {
		return "", err
	}

	return readReply(conn)
}

func readReply(r io.Reader) (string, error) {
	var length, headerLength uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return "", err
	}
	if err := binary.Read(r, binary.BigEndian, &headerLength); err != nil {
		return "", err
	}
	if length < 4 || length > maxReplySize || headerLength > length-4 {
		return "", fmt.Errorf("a reply of %d bytes with a header of %d", length, headerLength)
	}

	rest := make([]byte, length-4)
	if _, err := io.ReadFull(r, rest); err != nil {
		return "", err
	}

	var header struct {
		Code   int    `json:"code"`
		Remark string `json:"remark"`
	}
	if err := json.Unmarshal(rest[:headerLength], &header); err != nil {
		return "", fmt.Errorf("reading the reply's header: %w", err)
	}

	if header.Code != 0 {
		return "", &refusal{code: header.Code, remark: header.Remark}
	}
	return string(rest[headerLength:]), nil
}
