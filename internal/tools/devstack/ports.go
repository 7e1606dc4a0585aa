package devstack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"syscall"
)

// Chosen ports are below the range from which systems take the local ports of
// outgoing connections (Linux from 32768, macOS from 49152). Otherwise such a
// connection could hold a broker's port while the broker restarts.
const lowestPort, highestPort = 15000, 32000

// errPortTaken means that another program has taken a port since it was chosen.
var errPortTaken = errors.New("port taken")

type ports struct {
	Postgres int   `json:"postgres"`
	Namesrv  int   `json:"namesrv"`
	Brokers  []int `json:"brokers"`
	Slaves   []int `json:"slaves,omitempty"`
	Proxy    int   `json:"proxy,omitempty"`
}

// choosePorts returns the configured ports, or those of the last run, or free
// ones. If a configured port is in use, that is an error. If a port of the last
// run is in use, it chooses another one.
func (d *stateDir) choosePorts(o Options) (ports, error) {
	var last ports
	if err := readJSON(d.join("ports.json"), &last); err != nil {
		return ports{}, fmt.Errorf("reading the remembered ports: %w", err)
	}

	c := portChooser{used: map[int]bool{}}
	p := ports{
		Postgres: c.choose("PostgreSQL", o.PostgresPort, last.Postgres, 0),
		Namesrv:  c.choose("the name server", o.NamesrvPort, last.Namesrv, 0),
	}

	for i := range o.Brokers {
		configured := 0
		if i == 0 {
			configured = o.BrokerPort
		}
		p.Brokers = append(p.Brokers, c.choose(BrokerName(i), configured, portAt(last.Brokers, i), -2, 0, 1))
		if o.Slaves {
			p.Slaves = append(p.Slaves, c.choose(slaveName(i), 0, portAt(last.Slaves, i), -2, 0, 1))
		}
	}

	if o.Proxy {
		p.Proxy = c.choose("the proxy", o.ProxyPort, last.Proxy, 0)
	}

	return p, c.err
}

func portAt(list []int, i int) int {
	if i < len(list) {
		return list[i]
	}
	return 0
}

func (d *stateDir) savePorts(p ports) error {
	data, err := json.Marshal(p)
	if err != nil {
		return fmt.Errorf("keeping the ports: %w", err)
	}

	if err := writeFile(d.join("ports.json"), data, 0o644); err != nil {
		return fmt.Errorf("keeping the ports: %w", err)
	}
	return nil
}

// FreePorts returns n ports p for which p plus each of the offsets is free.
func FreePorts(n int, offsets ...int) (ports []int, err error) {
	c := portChooser{used: map[int]bool{}}
	for range n {
		ports = append(ports, c.choose("a further process", 0, 0, offsets...))
	}
	return ports, c.err
}

type portChooser struct {
	used map[int]bool
	err  error // the first error of choose
}

// choose returns a port p for which p plus each of the offsets is free.
func (c *portChooser) choose(name string, configured, remembered int, offsets ...int) int {
	if configured != 0 {
		if !c.take(configured, offsets) && c.err == nil {
			c.err = fmt.Errorf("the port %d of %s is in use (needed as well: its offsets %v)",
				configured, name, offsets)
		}
		return configured
	}

	if remembered != 0 && c.take(remembered, offsets) {
		return remembered
	}

	for range 1000 {
		port := lowestPort + rand.IntN(highestPort-lowestPort)
		if reserve(port, offsets) && c.take(port, offsets) {
			return port
		}
	}

	if c.err == nil {
		c.err = fmt.Errorf("no free port for %s between %d and %d", name, lowestPort, highestPort)
	}
	return 0
}

func (c *portChooser) take(port int, offsets []int) bool {
	for _, o := range offsets {
		if c.used[port+o] || !portFree(port+o) {
			return false
		}
	}

	for _, o := range offsets {
		c.used[port+o] = true
	}
	return true
}

// reservations keeps the sockets of reserve open until the process ends.
var reservations struct {
	sync.Mutex
	sockets []*net.UDPConn
}

// reserve keeps all other stacks on this machine from choosing the ports. A TCP
// port looks free while its server starts or restarts, so reserve holds the UDP
// port with the same number, which no server of a stack needs. It returns false
// if one of them is reserved already.
func reserve(port int, offsets []int) bool {
	reservations.Lock()
	defer reservations.Unlock()

	for _, o := range offsets {
		socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port + o})
		if err != nil {
			return !errors.Is(err, syscall.EADDRINUSE) // a sandbox may forbid UDP
		}
		reservations.sockets = append(reservations.sockets, socket)
	}
	return true
}

// portFree tries loopback and all interfaces, because brokers open their
// replication port on all interfaces.
func portFree(port int) bool {
	var config net.ListenConfig
	for _, host := range []string{"127.0.0.1", ""} {
		l, err := config.Listen(context.Background(), "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err != nil {
			return false
		}
		_ = l.Close()
	}
	return true
}
