package remoting

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// headerOptions accept a damaged remark, because an error would end the connection.
var headerOptions = json.JoinOptions(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))

// decodeJSONHeader reads the header of a RemotingCommand. Brokers answer in JSON
// whatever the codec of the request was, unless they run with
// -Drocketmq.serialize.type=ROCKETMQ.
func decodeJSONHeader(header []byte) (Frame, error) {
	var h struct {
		Code      int        `json:"code"`
		Version   int        `json:"version"`
		Opaque    int32      `json:"opaque"`
		Flag      int32      `json:"flag"`
		Remark    string     `json:"remark"`
		ExtFields jsonFields `json:"extFields"`
	}
	if err := json.Unmarshal(header, &h, headerOptions); err != nil {
		return Frame{}, fmt.Errorf("%w: JSON header: %w", ErrFrame, err)
	}

	return Frame{
		Codec:   CodecJSON,
		Code:    h.Code,
		Version: h.Version,
		Opaque:  h.Opaque,
		Flag:    h.Flag,
		Remark:  h.Remark,
		Fields:  h.ExtFields.list,
	}, nil
}

// jsonFields reads the object extFields without a map, because each reply has one.
type jsonFields struct {
	list []Field // sorted by key
	read int     // the number of members, including null and repeated ones
}

// sendReplyFields is the number of fields in the reply to a send, the most frequent reply.
const sendReplyFields = 6

var errNoTexts = errors.New("extFields is not an object of strings")

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (f *jsonFields) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	switch begin, err := d.ReadToken(); {
	case err != nil || begin.Kind() == 'n':
		return err
	case begin.Kind() != '{':
		return errNoTexts
	}

	for d.PeekKind() == '"' {
		if err := f.readMember(d); err != nil {
			return err
		}
	}

	_, err := d.ReadToken()
	return err
}

// readMember reads one field. The last value of a key counts, and null removes the key.
func (f *jsonFields) readMember(d *jsontext.Decoder) error {
	f.read++
	if f.read > maxFields {
		return fmt.Errorf("more than %d fields", maxFields)
	}

	name, err := d.ReadToken()
	if err != nil {
		return err
	}
	key := name.String()

	i, found := slices.BinarySearchFunc(f.list, key, func(a Field, key string) int { return strings.Compare(a.Key, key) })
	if found {
		f.list = slices.Delete(f.list, i, i+1)
	}

	switch value, err := d.ReadToken(); {
	case err != nil || value.Kind() == 'n':
		return err
	case value.Kind() != '"':
		return errNoTexts
	default:
		if f.list == nil {
			f.list = make([]Field, 0, sendReplyFields)
		}
		f.list = slices.Insert(f.list, i, Field{Key: key, Value: value.String()})
		return nil
	}
}
