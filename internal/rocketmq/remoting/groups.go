package remoting

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Groups returns the consumer groups that read the topic at the broker, or have
// offsets for it.
func (r Reader) Groups(ctx context.Context, broker, topic string) ([]string, error) {
	const op = "consumer groups"
	reply, err := r.client.callBroker(ctx, broker, &request{
		op:     op,
		code:   codeGroups,
		header: fieldList{{fieldTopic, topic}},
	})
	if err != nil {
		return nil, err
	}

	var body struct {
		Groups []string `json:"groupList"`
	}
	if err := unmarshalLoose(reply.Body, &body); err != nil {
		return nil, fmt.Errorf("%s: %w", op, err)
	}

	return body.Groups, nil
}

// ConsumerOffset returns the offset up to which a group has read a queue. If
// the broker does not know it, the error is a BrokerError with
// CodeQueryNotFound. RocketMQ 4 returns 0 instead while the queue is young.
func (r Reader) ConsumerOffset(ctx context.Context, broker, group, topic string, queueID int) (int64, error) {
	return r.offset(ctx, broker, "consumer offset", codeConsumerOffset, topic, queueID,
		Field{"consumerGroup", group}, Field{"setZeroIfNotFound", "false"})
}

// SetConsumerOffset stores a group's offset in a queue, as a consumer does. It
// pulls first, because that makes the broker create the group.
func (a Admin) SetConsumerOffset(ctx context.Context, broker, group, topic string, queueID int, offset int64) error {
	if _, err := a.client.Reader().Pull(ctx, broker, group, topic, queueID, offset, 1, 0); err != nil {
		return err
	}

	return a.UpdateConsumerOffset(ctx, broker, group, topic, queueID, offset)
}

// ErrResetWaits means that the broker has ignored an offset, because a reset waits
// for the group's next pull.
var ErrResetWaits = errors.New("the broker keeps the offset of a reset")

// UpdateConsumerOffset stores the offset of a group that exists.
func (a Admin) UpdateConsumerOffset(ctx context.Context, broker, group, topic string, queueID int, offset int64) error {
	reply, err := a.client.callBroker(ctx, broker, &request{
		op:   "set consumer offset",
		code: codeSetOffset,
		header: fieldList{
			{"commitOffset", strconv.FormatInt(offset, 10)},
			{"consumerGroup", group},
			{fieldQueue, strconv.Itoa(queueID)},
			{fieldTopic, topic},
		},
	})
	if err == nil && strings.Contains(reply.Remark, "previously reset") {
		return ErrResetWaits
	}

	return err
}

// GroupState describes the consumers of a group that are connected to a broker.
type GroupState struct {
	Clients      []string // their ids
	Languages    []string // of their libraries, such as JAVA or GO
	Topics       []string // that they subscribe to, sorted
	Broadcasting bool
}

// GroupState asks the broker about the group's connections.
func (r Reader) GroupState(ctx context.Context, broker, group string) (GroupState, error) {
	req := &request{op: "group's connections", code: codeGroupConnections, header: fieldList{{"consumerGroup", group}}}
	reply, err := r.client.callBroker(ctx, broker, req)
	if IsCode(err, CodeConsumerNotOnline) {
		return GroupState{}, nil
	}
	if err != nil {
		return GroupState{}, err
	}

	var body struct {
		Connections []struct {
			Client   string `json:"clientId"`
			Language string `json:"language"`
		} `json:"connectionSet"`
		Model         string              `json:"messageModel"`
		Subscriptions map[string]struct{} `json:"subscriptionTable"`
	}
	if err := unmarshalLoose(reply.Body, &body); err != nil {
		return GroupState{}, fmt.Errorf("%s: %w", req.op, err)
	}

	state := GroupState{Broadcasting: body.Model == "BROADCASTING", Topics: slices.Sorted(maps.Keys(body.Subscriptions))}
	for _, c := range body.Connections {
		state.Clients = append(state.Clients, c.Client)
		state.Languages = append(state.Languages, c.Language)
	}

	return state, nil
}

// IsSubscribed reports whether the broker knows the group's subscription of the topic.
// It learns that from a heartbeat, or from a pull that has passed a proxy. The latter
// counts for ten minutes, or until the broker restarts.
func (r Reader) IsSubscribed(ctx context.Context, broker, group, topic string) (bool, error) {
	const op = "group's subscription"
	reply, err := r.client.callBroker(ctx, broker, &request{
		op:     op,
		code:   codeSubscription,
		header: fieldList{{"group", group}, {fieldTopic, topic}},
	})
	if err != nil {
		return false, err
	}

	var body struct {
		Subscription *struct{} `json:"subscriptionData"`
	}
	if err := unmarshalLoose(reply.Body, &body); err != nil {
		return false, fmt.Errorf("%s: %w", op, err)
	}

	return body.Subscription != nil, nil
}

// VersionServerReset is V5_1_0, the first version that resets offsets without
// the help of the group's consumers.
const VersionServerReset = 433

// ResetConsumerOffset sets a group's offset in a queue. The broker answers the
// group's next pull with that offset, so a running consumer follows, too.
//
// A broker with useServerSideResetOffset=false ignores the queue and the offset.
// It moves the group's connected consumers back to the time, and never forward.
func (a Admin) ResetConsumerOffset(
	ctx context.Context, broker, group, topic string, queueID int, offset int64, at time.Time,
) error {
	_, err := a.client.callBroker(ctx, broker, &request{
		op:   "reset consumer offset",
		code: codeResetOffset,
		header: fieldList{
			{"group", group},
			{"isForce", "false"},
			{"offset", strconv.FormatInt(offset, 10)},
			{fieldQueue, strconv.Itoa(queueID)},
			{"timestamp", strconv.FormatInt(at.UnixMilli(), 10)},
			{fieldTopic, topic},
		},
	})

	return err
}
