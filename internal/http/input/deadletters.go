package input

import (
	"regexp"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/txn"
)

// DeadLetterFields are the names of the fields that select dead letters, in queries
// and in bodies.
var DeadLetterFields = []string{"group", "topic", "transaction", "message_id", "since", "until"}

// groupName matches the names that RocketMQ allows for consumer groups.
var groupName = regexp.MustCompile(`^[\w%|-]{1,255}$`)

// SetDeadLetterFilter sets one of DeadLetterFields. It returns what is wrong with the
// value, or "".
func SetDeadLetterFilter(f *deadletters.Filter, name, value string) (mistake string) {
	switch name {
	case "since":
		return SetTime(&f.Since, value)
	case "until":
		return SetTime(&f.Until, value)
	case "group":
		f.Group = value
		if !groupName.MatchString(value) {
			return "must have 1 to 255 letters, digits or the characters _ - % |"
		}
		return ""
	}

	texts := map[string]*string{"topic": &f.Topic, "transaction": &f.Transaction, "message_id": &f.MessageID}
	*texts[name] = value

	return SetFilter(new(txn.Filter), "key", value)
}
