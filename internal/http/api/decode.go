package api

import (
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/txn"
)

// maxKindLength is the length of the longest name of a kind, in bytes. It is
// limited because answers repeat the name.
const maxKindLength = 255

// requestDecoder reads one transaction request. Package txn checks the values
// themselves.
type requestDecoder struct {
	input.Decoder
	atPath  bool // the path stands for the kind, so the body must not name it
	request txn.Request
}

// decodeRequest returns the request in data. Its payload and arguments are
// parts of data, byte for byte as sent.
func decodeRequest(data []byte, atPath bool) (txn.Request, error) {
	d := &requestDecoder{atPath: atPath}
	err := d.Object(data, d.readField, func() {
		if !atPath && d.request.Kind == "" {
			d.AddError("/kind", "is required")
		}
	})

	return d.request, err
}

func (d *requestDecoder) readField(name []byte) error {
	switch string(name) {
	case "kind":
		return d.readKind()
	case "id": // a client that sends an empty id would believe that it can retry safely
		return d.NonEmpty(&d.request.ID, "must not be empty")
	case "shard_key":
		return d.Text(&d.request.ShardKey)
	case "payload":
		return d.Raw(&d.request.Payload)
	case "selector_arg":
		return d.Raw(&d.request.SelectorArg)
	case "local_arg":
		return d.Raw(&d.request.LocalArg)
	case "tag":
		return d.Tag(&d.request.Tag)
	case "keys":
		return d.Keys(&d.request.Keys)
	case "properties":
		return d.Properties(&d.request.Properties)
	case "expires_after":
		return d.Duration(&d.request.ExpiresAfter)
	case "check_after":
		return d.Duration(&d.request.CheckAfter)
	case "delay_level", "deliver_at":
		return d.Reject("is not possible here: a transaction's message becomes visible at the commit; " +
			"schedule a further message with delay or deliver_at in the kind's messages, or with txsvc.schedule")
	default:
		return d.RejectUnknown()
	}
}

func (d *requestDecoder) readKind() error {
	if d.atPath {
		d.AddErrorHere("is given by the path here and must be left out")
		return d.JSON.Skip()
	}

	err := d.Text(&d.request.Kind)
	if n := len(d.request.Kind); n > maxKindLength {
		d.AddErrorHere("has %d bytes, at most %d are allowed", n, maxKindLength)
	}

	return err
}
