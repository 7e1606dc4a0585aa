package server

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/survey"
)

// newSurvey returns the survey of consumer groups that the client allows.
func newSurvey(mq Messaging) *survey.Survey {
	if client, ok := mq.(*rocketmq.Client); ok {
		return survey.New(client.Surveyor())
	}
	return survey.Blind("a proxy does not show consumer groups or their offsets")
}

func groupDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{"group"}, nil)
}

var (
	descConsumerLag = groupDesc("txsvc_consumer_lag_messages",
		"Messages of txsvc's topics that the group has not consumed, including retries that are due.")
	descConsumerOldest = groupDesc("txsvc_consumer_oldest_unread_seconds",
		"Age of the oldest message that the group has not consumed.")
	descConsumerStalled = groupDesc("txsvc_consumer_stalled_seconds",
		"Longest time for which the group's offset in one queue has stood still while a message waited there. "+
			"0 for an abandoned group.")
	descConsumerAbandoned = groupDesc("txsvc_consumer_abandoned",
		"1 if the group has no consumers, and has left its messages unread for more than a day.")
	descConsumerDead = groupDesc("txsvc_consumer_dead_letters",
		"Messages of txsvc's topics that the group has given up, and that nobody has replayed.")
	descConsumerNewestDead = groupDesc("txsvc_consumer_newest_dead_letter_timestamp_seconds",
		"When the group gave the newest of its open dead letters up, in Unix time. Absent if none is open.")
	descConsumerVisible = groupDesc("txsvc_consumer_visible",
		"0 while a broker does not show the group or its dead letters. Its other gauges are then absent, old or too low.")
	descSurveyComplete = prometheus.NewDesc("txsvc_survey_complete",
		"1 if txsvc sees all consumer groups of its topics. 0 without a right, behind a proxy, or while a broker is silent.",
		nil, nil)
	descSurveyPossible = prometheus.NewDesc("txsvc_survey_possible",
		"0 behind a proxy, which never shows consumer groups. Otherwise 1.", nil, nil)
)

// consumerMetrics exports the survey's latest readings.
type consumerMetrics struct{ survey *survey.Survey }

// Describe implements prometheus.Collector.
func (consumerMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- descConsumerLag
	ch <- descConsumerOldest
	ch <- descConsumerStalled
	ch <- descConsumerAbandoned
	ch <- descConsumerDead
	ch <- descConsumerNewestDead
	ch <- descConsumerVisible
	ch <- descSurveyComplete
	ch <- descSurveyPossible
}

// Collect implements prometheus.Collector.
func (c consumerMetrics) Collect(ch chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}

	report := c.survey.Report(func(string) bool { return true })
	dead := c.survey.DeadLetters()
	gauge(descSurveyComplete, boolToFloat(report.Detail == "" && dead.Detail == ""))
	gauge(descSurveyPossible, boolToFloat(!c.survey.IsBlind()))

	hasCount := make(map[string]bool)
	for _, g := range dead.Groups {
		hasCount[g.Group] = true
		gauge(descConsumerDead, float64(g.Open), g.Group)
		if g.Open > 0 {
			gauge(descConsumerNewestDead, float64(g.NewestOpenAt.Unix()), g.Group)
		}
	}

	for _, g := range report.Groups {
		seesDead := dead.Detail == "" || len(dead.Unseen) > 0 && !slices.Contains(dead.Unseen, g.Name)
		gauge(descConsumerVisible, boolToFloat(g.Detail == "" && seesDead), g.Name)
		if seesDead && !hasCount[g.Name] {
			gauge(descConsumerDead, 0, g.Name)
		}
		if !g.HasOffsets {
			continue
		}

		gauge(descConsumerLag, float64(g.Lag), g.Name)
		gauge(descConsumerOldest, g.Oldest.Seconds(), g.Name)
		gauge(descConsumerStalled, g.Stall.For.Seconds(), g.Name)
		gauge(descConsumerAbandoned, boolToFloat(g.State == survey.StateAbandoned), g.Name)
	}
}
