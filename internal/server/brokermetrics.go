package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/rocketmq"
)

// brokerMetrics exports the breakers of all brokers that are known, and whether name servers agree.
type brokerMetrics struct {
	client                 *rocketmq.Client
	open, trials, disagree *prometheus.Desc
}

func newBrokerMetrics(c *rocketmq.Client) prometheus.Collector {
	labels := []string{"broker"}
	return &brokerMetrics{
		client: c,
		open: prometheus.NewDesc("txsvc_broker_breaker_open",
			"1 while no half messages are sent to the broker, because it has not stored them.", labels, nil),
		trials: prometheus.NewDesc("txsvc_broker_breaker_trials_total",
			"Half messages of the service's own with which it looked whether the broker stores them again.", labels, nil),
		disagree: prometheus.NewDesc("txsvc_nameservers_disagree",
			"1 while a name server does not list a broker or a topic's queues that another one lists, or does not answer while others do.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *brokerMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.open
	ch <- c.trials
	ch <- c.disagree
}

// Collect implements prometheus.Collector.
func (c *brokerMetrics) Collect(ch chan<- prometheus.Metric) {
	ch <- prometheus.MustNewConstMetric(c.disagree, prometheus.GaugeValue, number(c.client.NameserversDisagree()))
	for _, b := range c.client.Breakers() {
		ch <- prometheus.MustNewConstMetric(c.open, prometheus.GaugeValue, number(b.Open), b.Broker)
		ch <- prometheus.MustNewConstMetric(c.trials, prometheus.CounterValue, float64(b.Trials), b.Broker)
	}
}
