//go:build full || long

package counts

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"net/url"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// transaction is what a client has sent from one idle moment of its session to
// the next one.
type transaction struct {
	settings   map[string]string // with which the session began
	roundTrips [][]byte          // each ends with a message that the server answers with ReadyForQuery
	mention    int               // the number of its first message with the marker; 0: none
}

// tap passes connections on to PostgreSQL, and records transactions.
type tap struct {
	url string // leads through the tap

	mu       sync.Mutex
	prepared map[string][]byte // each Parse message, by the name of its statement
	marker   []byte            // transactions that contain it are recorded; nil: none
	mentions int               // messages that have contained a marker
	recorded []transaction
}

func newTap(t *testing.T, databaseURL string) *tap {
	t.Helper()

	address, err := url.Parse(databaseURL)
	must(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })

	target := address.Host
	address.Host = listener.Addr().String()
	p := &tap{url: address.String(), prepared: make(map[string][]byte)}

	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go p.relay(client, target)
		}
	}()

	return p
}

// record returns the transactions that mention the id and end while send runs,
// in the order of their first mentions. The answer to the sender's COMMIT can pass
// the tap after the background has finished with the message.
func (p *tap) record(t *testing.T, id string, send func() error) []transaction {
	t.Helper()

	p.mu.Lock()
	p.marker, p.recorded = []byte(id), nil
	p.mu.Unlock()

	must(t, send())

	p.mu.Lock()
	defer p.mu.Unlock()
	p.marker = nil
	if len(p.recorded) == 0 {
		t.Fatalf("no transaction has mentioned %s", id)
	}

	slices.SortFunc(p.recorded, func(a, b transaction) int { return a.mention - b.mention })
	return p.recorded
}

// session is the state of one connection. The tap's lock guards it.
type session struct {
	transaction
	unfinished []byte // the messages since the last round trip
	unanswered int    // round trips
}

func (p *tap) relay(client net.Conn, target string) {
	defer client.Close()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer server.Close()

	var startup pgproto3.StartupMessage
	first, err := readMessage(client, 0)
	if err != nil {
		return
	}
	_ = startup.Decode(first[4:]) // a request to cancel has no settings
	_, _ = server.Write(first)    // if the write fails, so does the next read

	s := &session{transaction: transaction{settings: startup.Parameters}, unanswered: 1}
	go p.copy(client, server, func(message []byte) { p.fromServer(s, message) })
	p.copy(server, client, func(message []byte) { p.fromClient(s, message) })
}

func (p *tap) copy(to, from net.Conn, observe func(message []byte)) {
	defer to.Close()

	for {
		message, err := readMessage(from, 1)
		if err != nil {
			return
		}

		p.mu.Lock()
		observe(message)
		p.mu.Unlock()

		if _, err := to.Write(message); err != nil {
			return
		}
	}
}

func (p *tap) fromClient(s *session, message []byte) {
	const header = 5 // the type and the length

	if name, _, _ := bytes.Cut(message[header:], []byte{0}); message[0] == 'P' && len(name) > 0 {
		p.prepared[string(name)] = message
		return
	}
	if message[0] == 'p' { // a password
		return
	}

	if s.mention == 0 && p.marker != nil && bytes.Contains(message, p.marker) {
		p.mentions++
		s.mention = p.mentions
	}

	s.unfinished = append(s.unfinished, message...)
	if message[0] == 'S' || message[0] == 'Q' {
		s.roundTrips = append(s.roundTrips, s.unfinished)
		s.unfinished = nil
		s.unanswered++
	}
}

func (p *tap) fromServer(s *session, message []byte) {
	if message[0] != 'Z' {
		return
	}

	s.unanswered--
	if isIdle := message[5] == 'I'; !isIdle || s.unanswered > 0 {
		return
	}

	hasMarker := func(sent []byte) bool { return bytes.Contains(sent, p.marker) }
	if p.marker != nil && slices.ContainsFunc(s.roundTrips, hasMarker) {
		p.recorded = append(p.recorded, s.transaction)
	}
	s.roundTrips, s.mention = nil, 0
}

// readMessage returns a whole message of PostgreSQL's protocol. typeSize is the
// number of bytes before its length.
func readMessage(r io.Reader, typeSize int) ([]byte, error) {
	message := make([]byte, typeSize+4)
	if _, err := io.ReadFull(r, message); err != nil {
		return nil, err
	}

	rest := make([]byte, binary.BigEndian.Uint32(message[typeSize:])-4)
	_, err := io.ReadFull(r, rest)

	return append(message, rest...), err
}
