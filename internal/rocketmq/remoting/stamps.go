package remoting

import (
	"cmp"
	"sync"
)

// Stamp has the values that a broker adds to each single message. Newer brokers do
// not add them to the messages of a batch. A value is empty while it is not known.
type Stamp struct {
	Cluster, Region, TraceOn string
}

// The properties with the values of a Stamp. Replies to sends have the last two.
const (
	PropCluster = "CLUSTER"
	PropRegion  = "MSG_REGION"
	PropTraceOn = "TRACE_ON"
)

// stamps has the last known Stamp of each broker. The zero value is ready, and it is
// safe for concurrent use.
type stamps struct {
	mu       sync.Mutex
	byBroker map[string]Stamp
}

// learn stores the values that are not empty.
func (s *stamps) learn(broker string, seen Stamp) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.byBroker == nil {
		s.byBroker = make(map[string]Stamp)
	}

	known := s.byBroker[broker]
	s.byBroker[broker] = Stamp{
		Cluster: cmp.Or(seen.Cluster, known.Cluster),
		Region:  cmp.Or(seen.Region, known.Region),
		TraceOn: cmp.Or(seen.TraceOn, known.TraceOn),
	}
}

// Stamp returns what the name servers and the replies of a broker have shown.
func (c *Client) Stamp(broker string) Stamp {
	s := &c.nameservers.stamps
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.byBroker[broker]
}
