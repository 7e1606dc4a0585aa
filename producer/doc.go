// Package producer sends transactional and normal RocketMQ messages to the
// queue that a selector picks by a business key.
//
// A transactional message becomes visible if and only if your local transaction
// commits. [Producer.SendInTransaction] first stores it as a half message,
// which consumers cannot see. Then it calls your [Listener], and commits or
// rolls back the half message as the listener says. If the program dies in
// between, the broker asks a program of the same producer group for the
// outcome. This question is called a check-back.
//
//	p, err := producer.New(producer.Config{
//		NameServers: []string{"127.0.0.1:9876"},
//		Group:       "shop",
//		Listener:    orders,
//	})
//	…
//	m := &producer.Message{Topic: "orders", Body: body}
//	r, err := p.SendInTransaction(ctx, m, producer.Hash(), "customer-7", order)
//
// # What this package cannot know
//
// Only your database knows whether a transaction committed. The [Listener] has
// to find it there by the message's ID, and an answer "rollback" has to be
// final: a transaction that is still running when the broker asks must not
// commit afterwards. A table with the message's ID as its primary key does
// both. The directory examples/producer has the table, the check and the
// repeated request, for PostgreSQL and for MariaDB and MySQL.
//
// # Check-backs
//
// The first check-back comes after the broker's transactionTimeOut (6 s by
// default). Another program's answer then makes a transaction fail that has not
// yet stored the message's ID, so set [Message.Immunity] for slower
// transactions. A commit after the immunity costs a few seconds more.
//
// Up to 16 checks run concurrently. The producer also checks half messages that
// the broker has given up. If a broker's clock is set back, its check-backs can
// pause until the clock has caught up.
//
// # Queues and order
//
// Keys move when the topic's queues change. If a queue is removed during a
// transaction, its message goes to the queue that [Hash] picks. To keep the
// order of a key's ordinary messages, wait for each answer before you send the
// next message.
//
// # Limits
//
// The producer refuses a message with U+0001, U+0002, a reserved property name
// or an invalid topic name. Properties may have 32,255 bytes, including the
// names of topic and group. A body must not be empty, must fit the broker's
// maxMessageSize, and must stay below 15 MiB.
//
// # Copies
//
// A broker makes another visible copy for every commit of the same half
// message. So after a lost reply, the producer waits until the first commit can
// no longer be executed, and commits again only if the message is not visible.
// The programs of a group exclude one another by claims in the broker's log. A copy is
// still possible if a broker's message index is off or was lost in a crash. All
// copies have the same message ID.
package producer
