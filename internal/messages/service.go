package messages

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/telemetry/instruments"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/gate"
	txnmetrics "github.com/txsvc/txsvc/internal/txn/metrics"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Broker is the part of RocketMQ that sending needs.
type Broker interface {
	// NewUniqKey returns a fresh UNIQ_KEY in RocketMQ's standard form.
	NewUniqKey() string
	// Publish stores messages of one topic and queue, all or none, and waits
	// for the broker's answer. Errors are *txn.SendError.
	Publish(ctx context.Context, list []txn.Message) (txn.SendStatus, error)
	// PublishOneWay writes the messages to the connection. Errors are *txn.SendError.
	PublishOneWay(list []txn.Message) error
	// Probe asks the broker for a sign of life.
	Probe(ctx context.Context, broker string) error
	// Refusals returns the known reasons why the broker of the message's queue
	// would refuse the message or would not keep it, each with its field.
	Refusals(ctx context.Context, m *txn.Message) []*txn.SendError
	// Size returns how many bytes of the broker's limit a message takes,
	// including its properties.
	Size(m *txn.Message) int
}

// Router picks queues, and can refresh its list of a topic's queues.
type Router interface {
	txn.Router
	// Refresh asks for the topic's queues again; see txn.QueueWatch.
	Refresh(ctx context.Context, topic string)
}

// Config has the limits of a Service.
type Config struct {
	MaxInFlight int // requests in flight; more are answered "overloaded"
	// MinConcurrency is the number of concurrent requests that are always admitted
	// at once. Further ones may wait for a moment; see gate.Gate. With 0, no
	// request waits.
	MinConcurrency  int
	MaxWaiting      int  // messages of mode async in memory; more are answered "overloaded"
	MaxWaitingBytes int  // the same, in bytes
	Proxied         bool // the messages go through a proxy
	Timing          txn.Timing
}

// DefaultConfig returns the default limits.
func DefaultConfig() Config {
	return Config{MaxInFlight: 1024, MaxWaiting: 10_000, MaxWaitingBytes: quota.Async, Timing: txn.DefaultTiming()}
}

// Service sends messages. It is safe for concurrent use.
type Service struct {
	config     Config
	topics     map[string]txn.Destination
	topicNames []string
	router     Router
	broker     Broker
	metrics    *metrics
	gate       *gate.Gate
	gateClass  *gate.Class // the gate's class for requests that wait for the broker
	backlogs   *backlogs
}

// New returns a Service for the given topics. queues counts visible messages by
// topic, broker and queue.
func New(
	config Config,
	topics map[string]txn.Destination,
	router Router,
	broker Broker,
	reg prometheus.Registerer,
	queues txnmetrics.Counters,
	log *slog.Logger,
) *Service {
	s := &Service{
		config:     config,
		topics:     topics,
		topicNames: slices.Sorted(maps.Keys(topics)),
		router:     router,
		broker:     broker,
		metrics:    newMetrics(reg, queues),
	}

	gateConfig := gate.Config{
		MaxInFlight:    config.MaxInFlight,
		MinConcurrency: config.MinConcurrency,
		MaxWait:        config.Timing.AdmissionTimeout,
		Noun:           "messages",
	}
	s.gate = gate.New(gateConfig, txnmetrics.NewGate(instruments.In(reg), "txsvc_messages_",
		"requests to /v1/messages"))
	s.gateClass = s.gate.NewClass()

	s.metrics.initSeries(s.topicNames, config)
	s.backlogs = newBacklogs(config, broker, s.metrics, log)
	return s
}

// Receipt is the answer for accepted messages.
type Receipt struct {
	Mode       Mode
	Status     string // the broker's status; ACCEPTED if it was not asked or has not answered yet
	Advice     string // what the status means for the client; empty: nothing to do
	Topic      string
	ShardKey   string
	Route      txn.Route
	MessageIDs []string // their UNIQ_KEYs, in the order of the request
}

// Send sends the messages of a request in its mode. Errors are *txn.Error.
// After txn.CodeUnconfirmed, the messages may be stored.
func (s *Service) Send(ctx context.Context, r Request) (*Receipt, error) {
	if r.Mode == "" {
		r.Mode = ModeSync
	}

	d, ok := s.topics[r.Topic]
	if !ok {
		return nil, topicError(r.Topic, s.topicNames)
	}
	if err := r.validate(time.Now()); err != nil {
		return nil, err
	}

	list := r.buildMessages(s.broker.NewUniqKey)
	size, err := r.checkBatch(list, s.broker.Size)
	if err != nil {
		return nil, err
	}
	list, size = r.withTracestate(list, size, s.broker.Size)

	pass, err := s.gate.Enter(ctx, s.gateClass)
	if err != nil {
		return nil, err
	}
	sent := false
	defer func() { pass.Leave(sent && r.Mode == ModeSync) }()

	stages := s.config.Timing.MessageStages()
	deadline := time.Now().Add(stages.Route)
	routeCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	route, err := s.route(routeCtx, d, &r)
	if err != nil {
		return nil, txn.WithNote(err, nothingSent)
	}
	if err := s.assignQueue(routeCtx, &r, list, route.Queue); err != nil {
		return nil, err
	}

	receipt := &Receipt{Mode: r.Mode, Topic: r.Topic, ShardKey: r.ShardKey, Route: route, MessageIDs: messageIDs(list)}
	switch {
	case r.Mode != ModeSync && s.config.Proxied && time.Until(r.DeliverAt) > txn.ProxyDelay:
		// Wait for the proxy: only its answer tells whether it allows such a
		// delay, and the service could not report a refusal later.
		err = s.sendSync(ctx, d, &r, receipt, list, deadline.Add(stages.Half))
		receipt.Status = statusAccepted
		receipt.Advice = adviceProxyAnswered
	case r.Mode == ModeAsync:
		receipt.Status = statusAccepted
		receipt.Advice = adviceAsync
		err = s.backlogs.add(list, size+r.LabelMemory())
	case r.Mode == ModeOneWay:
		receipt.Status = statusAccepted
		receipt.Advice = adviceOneWay
		err = s.sendOneWay(list)
	default:
		err = s.sendSync(ctx, d, &r, receipt, list, deadline.Add(stages.Half))
	}
	if err != nil {
		return nil, err
	}

	sent = true
	return receipt, nil
}

// Refusal returns the error with which Send would refuse a request right now
// because too many are in flight, or nil.
func (s *Service) Refusal() error { return s.gate.Refusal() }

func messageIDs(list []txn.Message) []string {
	ids := make([]string, len(list))
	for i := range list {
		ids[i] = list[i].UniqKey
	}
	return ids
}

// assignQueue sets the queue of the messages. It refuses messages that the queue's
// broker is known to refuse, because modes that do not wait for the broker
// could not report that later.
func (s *Service) assignQueue(ctx context.Context, r *Request, list []txn.Message, q txn.Queue) error {
	var fieldErrors []txn.FieldError
	for i := range list {
		list[i].Queue = q
		for _, refusal := range s.broker.Refusals(ctx, &list[i]) {
			fieldErrors = append(fieldErrors, refusal.Invalid(r.pointerTo(i)))
		}
	}

	if len(fieldErrors) > 0 {
		return txn.Invalid(fieldErrors...)
	}
	return nil
}

// route picks one queue for all messages. The selector sees the body of the
// first message. If the selector has lanes, all other messages must belong to
// the same lane, because a batch goes to one queue, and no lane may be ignored
// silently.
func (s *Service) route(ctx context.Context, d txn.Destination, r *Request) (txn.Route, error) {
	in := txn.SelectorInput{
		ShardKey: r.ShardKey,
		Arg:      r.SelectorArg,
		Payload:  r.Messages[0].payload(),
		Header:   r.Header,
	}
	route, err := s.router.Route(ctx, d, in)
	if err != nil || route.Lane == "" {
		return route, pointToBody(err, r.pointerTo(0))
	}

	for i := 1; i < len(r.Messages); i++ {
		payload := r.Messages[i].payload()
		if bytes.Equal(payload, in.Payload) {
			continue
		}

		in.Payload = payload
		other, err := s.router.Route(ctx, d, in)
		if err != nil {
			return route, pointToBody(err, r.pointerTo(i))
		}
		if other.Lane != route.Lane {
			return route, txn.Invalid(txn.FieldError{
				Pointer: r.pointerTo(i),
				Message: "is of the lane " + other.Lane + ", the first message of " + route.Lane +
					": a batch goes to one queue",
			})
		}
	}
	return route, nil
}

// pointToBody changes errors of a selector about the payload, so that they point to
// the body of the message.
func pointToBody(err error, pointer string) error {
	aboutPayload := func(f txn.FieldError) bool { return strings.HasPrefix(f.Pointer, "/payload") }
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || !slices.ContainsFunc(e.Fields, aboutPayload) {
		return err
	}

	fields := slices.Clone(e.Fields)
	for i := range fields {
		if rest, ok := strings.CutPrefix(fields[i].Pointer, "/payload"); ok {
			fields[i].Pointer = pointer + "/body" + rest
		}
	}
	return txn.Invalid(fields...)
}

func (m *Message) payload() []byte {
	if !m.JSON {
		return nil
	}
	return m.Body
}

// sendSync waits for the broker's answer. If the queue may be gone, it refreshes
// the topic's queues, and tries once more if the key now has another queue.
func (s *Service) sendSync(
	ctx context.Context, d txn.Destination, r *Request, receipt *Receipt, list []txn.Message, deadline time.Time,
) error {
	// Ignore the client's cancellation: a written message cannot be taken back.
	ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
	defer cancel()

	var status txn.SendStatus
	publish := func() (err error) {
		status, err = publishOnce(ctx, s.broker, s.config.Timing.SendTimeout, list)
		return err
	}
	retryable := func(err error) bool {
		return txn.IsUnsent(err) && txn.IsWorthRepeating(err)
	}

	sendTo := func(route txn.Route) error {
		if route.Queue != list[0].Queue {
			if err := s.assignQueue(ctx, r, list, route.Queue); err != nil {
				return err
			}
		}
		return s.config.Timing.Send(deadline, publish, retryable)
	}
	reroute := func(error) (txn.Route, error) {
		s.refresh(ctx, d.Topic)
		return s.route(ctx, d, r)
	}

	route, err := txn.SendRouted(receipt.Route, sendTo, reroute)
	s.metrics.count(ModeSync, list, statusLabel(status, err), err == nil)

	if err != nil {
		return toClientError(err, list)
	}

	receipt.Route = route
	receipt.Status = string(status)
	receipt.Advice = advice(status)
	return nil
}

func (s *Service) refresh(ctx context.Context, topic string) {
	ctx, cancel := context.WithTimeout(ctx, s.config.Timing.RefreshTimeout)
	defer cancel()
	s.router.Refresh(ctx, topic)
}

func publishOnce(
	ctx context.Context, broker Broker, timeout time.Duration, list []txn.Message,
) (txn.SendStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return broker.Publish(ctx, list)
}

func (s *Service) sendOneWay(list []txn.Message) error {
	err := s.broker.PublishOneWay(list)
	s.metrics.count(ModeOneWay, list, statusLabel(statusAccepted, err), false)
	if err != nil {
		return toClientError(err, list)
	}
	return nil
}

// Close refuses new async messages, and waits until the accepted ones are sent
// or ctx ends. Messages that still wait then are lost, and the error says how
// many.
func (s *Service) Close(ctx context.Context) error { return s.backlogs.drain(ctx) }
