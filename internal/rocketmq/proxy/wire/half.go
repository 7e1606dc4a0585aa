package wire

import (
	"context"
	"time"
)

// Half names a half message that the proxy has lately stored or asked about.
// The proxy keeps it in memory for 30 s by default, and for one commit.
type Half struct {
	Topic         string
	UniqKey       string
	TransactionID string
	FromCheck     bool // it came with a check-back
}

// Resolution is the end of a half message.
type Resolution int

// The resolutions, with their numbers in the protocol.
const (
	Commit   Resolution = 1
	Rollback Resolution = 2
)

// Numbers of the enumeration TransactionSource.
const (
	sourceClient      = 1
	sourceServerCheck = 2
)

// End asks the proxy to end a half message. The proxy answers without waiting
// for the broker, so success does not prove that a committed message is visible.
func (c *Client) End(ctx context.Context, h Half, r Resolution) error {
	source := int64(sourceClient)
	if h.FromCheck {
		source = sourceServerCheck
	}

	request := record{}.part(1, resource(c.namespace, h.Topic)).text(2, h.UniqKey).text(3, h.TransactionID).
		number(4, int64(r)).number(5, source)
	answer, err := c.call(ctx, methodEnd, request)
	if err != nil {
		return err
	}

	return readAnswerStatus(answer)
}

// Checkback is a broker's question about a half message that it has not seen ended.
type Checkback struct {
	Half
	BornHost   string
	Properties map[string]string // those that the producer has set
}

// Stream is a call in which both sides send any number of messages. One
// goroutine may send while another receives.
type Stream interface {
	Send(request []byte) error
	Receive() (answer []byte, err error)
}

// Telemetry is the stream through which a proxy passes on check-backs.
type Telemetry struct {
	client *Client
	stream Stream
}

// OpenTelemetry opens the stream. It ends with ctx, and with its connection.
func (c *Client) OpenTelemetry(ctx context.Context) (*Telemetry, error) {
	c.mu.Lock()
	conn := c.conn
	c.mu.Unlock()

	// The stream does not count as a call, or a replaced connection would never close.
	stream, err := conn.Open(ctx, methodTelemetry)
	if err != nil {
		return nil, err
	}

	return &Telemetry{client: c, stream: stream}, nil
}

// languageGo is Language.GOLANG.
const languageGo = 4

// Register makes the client a producer of the topics, and so a member of the
// producer groups with their names. The proxy answers through the stream. It
// forgets a producer after two minutes without a Register or a Ping.
func (t *Telemetry) Register(topics []string, requestTimeout time.Duration) error {
	var publishing record
	for _, topic := range topics {
		publishing = publishing.part(1, resource(t.client.namespace, topic))
	}

	settings := record{}.number(1, clientProducer).part(2, t.client.endpoints).
		part(4, record{}.number(1, int64(requestTimeout/time.Second))).
		part(5, publishing).
		part(7, record{}.number(1, languageGo))

	return t.stream.Send(record{}.part(2, settings))
}

// Receive waits for the proxy's next command. It returns nil for a command that
// is no check-back, such as the answer to Register.
func (t *Telemetry) Receive() (*Checkback, error) {
	command, err := t.stream.Receive()
	if err != nil {
		return nil, err
	}

	return readCommand(command)
}

// readCommand decodes a TelemetryCommand.
func readCommand(command []byte) (cb *Checkback, err error) {
	err = readFields(command, func(field uint64, bytes []byte, _ int64) error {
		switch field {
		case 1:
			return readStatus(bytes)
		case 5:
			cb = &Checkback{Half: Half{FromCheck: true}, Properties: make(map[string]string)}
			return readFields(bytes, cb.readQuestion)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	return cb, nil
}

// readQuestion reads a field of a RecoverOrphanedTransactionCommand.
func (cb *Checkback) readQuestion(field uint64, bytes []byte, _ int64) error {
	switch field {
	case 1:
		return readFields(bytes, cb.readMessage)
	case 2:
		cb.TransactionID = string(bytes)
	}
	return nil
}

// readMessage reads a field of a Message.
func (cb *Checkback) readMessage(field uint64, bytes []byte, _ int64) error {
	switch field {
	case 1:
		return readTexts(bytes, map[uint64]*string{2: &cb.Topic})
	case 2:
		var name, value string
		err := readTexts(bytes, map[uint64]*string{1: &name, 2: &value})
		cb.Properties[name] = value
		return err
	case 3:
		return readTexts(bytes, map[uint64]*string{3: &cb.UniqKey, 8: &cb.BornHost})
	}
	return nil
}
