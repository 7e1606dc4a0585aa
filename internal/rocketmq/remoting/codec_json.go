package remoting

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// headerOptions accept a damaged remark, because an error would end the connection.
var headerOptions = json.JoinOptions(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))

// decodeJSONHeader reads the header of a RemotingCommand. Brokers answer in JSON
// whatever the codec of the request was, unless they run with
// -Drocketmq.serialize.type=ROCKETMQ.
func decodeJSONHeader(header []byte) (Frame, error) {
	var h struct {
		Code      int                `json:"code"`
		Version   int                `json:"version"`
		Opaque    int32              `json:"opaque"`
		Flag      int32              `json:"flag"`
		Remark    string             `json:"remark"`
		ExtFields map[string]*string `json:"extFields"`
	}
	if err := json.Unmarshal(header, &h, headerOptions); err != nil {
		return Frame{}, fmt.Errorf("%w: JSON header: %w", ErrFrame, err)
	}
	if len(h.ExtFields) > maxFields {
		return Frame{}, fmt.Errorf("%w: more than %d fields", ErrFrame, maxFields)
	}

	frame := Frame{Codec: CodecJSON, Code: h.Code, Version: h.Version, Opaque: h.Opaque, Flag: h.Flag, Remark: h.Remark}
	for key, value := range h.ExtFields {
		if value != nil {
			frame.Fields = append(frame.Fields, Field{Key: key, Value: *value})
		}
	}
	slices.SortFunc(frame.Fields, func(a, b Field) int { return strings.Compare(a.Key, b.Key) })

	return frame, nil
}
