package remoting

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// recordedFrame returns the frame in a file that TestRecord has written.
func recordedFrame(t *testing.T, name string) Frame {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", name+".bin"))
	if err != nil {
		t.Fatal(err)
	}

	in := newFrameReader(bytes.NewReader(b))
	frame, err := in.next()
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}

	if _, err := in.next(); !errors.Is(err, io.EOF) {
		t.Fatalf("%s: after the frame: got %v, want EOF", name, err)
	}
	return frame
}

// recordedVersion is the ordinal of V5_4_0, the version of the recorded servers.
const recordedVersion = 493

// codecDirs has the directories with the broker's answers to the same requests
// in each codec.
var codecDirs = map[string]Codec{"json": CodecJSON, "binary": CodecBinary}

func TestRecordedFrames(t *testing.T) {
	const faq = "\nSee https://rocketmq.apache.org/docs/bestPractice/06FAQ for further details."
	want := map[string]Frame{
		"send-reply":       {Opaque: 2, Flag: flagReply},
		"end-reply":        {Opaque: 3, Flag: flagReply},
		"end-refusal":      {Opaque: 4, Flag: flagReply, Code: 1, Remark: "The transaction state table offset wrong"},
		"max-offset-reply": {Opaque: 5, Flag: flagReply},
		"route-reply":      {Opaque: 6, Flag: flagReply},
		"route-refusal": {
			Opaque: 7,
			Flag:   flagReply,
			Code:   17,
			Remark: "No topic route info in name server for the topic: nowhere" + faq,
		},
		"cluster-info-reply": {Opaque: 8, Flag: flagReply},
		"query-refusal": {
			Opaque: 9,
			Flag:   flagReply,
			Code:   22,
			Remark: "can not find message, maybe time range not correct",
		},
		"query-reply":     {Opaque: 10, Flag: flagReply},
		"heartbeat-reply": {Opaque: 1, Flag: flagReply},
	}

	for dir, codec := range codecDirs {
		for name, frame := range want {
			got := recordedFrame(t, dir+"/"+name)
			got.Fields = nil
			got.Body = nil
			frame.Codec = codec
			frame.Version = recordedVersion
			if diff := cmp.Diff(frame, got); diff != "" {
				t.Errorf("%s/%s (-want +got):\n%s", dir, name, diff)
			}
		}
	}
}

func TestRecordedFields(t *testing.T) {
	for dir := range codecDirs {
		send := recordedFrame(t, dir+"/send-reply")
		offset := recordedFrame(t, dir+"/max-offset-reply")
		result, err := decodeSendResult("send", &send, "key")
		if err != nil {
			t.Fatal(err)
		}

		atStart := result.QueueOffset == 0 && result.CommitLogOffset == 0
		if result.QueueID != 1 || !atStart || result.StoreHost.Addr().String() != "127.0.0.1" {
			t.Errorf("%s: send reply: got %+v", dir, result)
		}

		if got := offset.Get("offset"); got != "1" {
			t.Errorf("%s: max offset: got %q, want 1", dir, got)
		}
		if got := offset.Get("nothing"); got != "" {
			t.Errorf("%s: missing field: got %q", dir, got)
		}
	}
}

// fields generates a header's values. They are never empty, because the writer
// leaves out empty values.
func fields() *rapid.Generator[[]Field] {
	text := rapid.StringMatching(`[ -~\x00-\x1fäöü世🐘"\\]{1,20}`)
	return rapid.SliceOfNDistinct(rapid.Custom(func(t *rapid.T) Field {
		return Field{Key: text.Draw(t, "key"), Value: text.Draw(t, "value")}
	}), 0, 20, func(f Field) string { return f.Key })
}

// jsonFrame returns a frame with a JSON header, which brokers write and the
// client does not.
func jsonFrame(opaque int32, req *request) []byte {
	values := make(map[string]string)
	for _, field := range collectFields(req.header) {
		values[field.Key] = field.Value
	}

	header, _ := json.Marshal(map[string]any{
		"code":      req.code,
		"version":   protocolVersion,
		"opaque":    opaque,
		"flag":      req.flag,
		"extFields": values,
	})

	frame := binary.BigEndian.AppendUint32(nil, uint32(4+len(header)+len(req.body)))
	return slices.Concat(binary.BigEndian.AppendUint32(frame, uint32(len(header))), header, req.body)
}

func TestFramesSurviveTheRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		codec := rapid.SampledFrom([]Codec{CodecJSON, CodecBinary}).Draw(t, "codec")
		want := Frame{
			Codec:   codec,
			Code:    int(rapid.Int16().Draw(t, "code")),
			Opaque:  rapid.Int32().Draw(t, "opaque"),
			Flag:    rapid.Int32().Draw(t, "flag"),
			Version: protocolVersion,
			Fields:  fields().Draw(t, "fields"),
			Body:    rapid.SliceOf(rapid.Byte()).Draw(t, "body"),
		}

		var w fieldWriter
		req := &request{code: want.Code, flag: want.Flag, header: fieldList(want.Fields), body: want.Body}
		if err := appendFrame(&w, want.Opaque, req); err != nil {
			t.Fatal(err)
		}
		if codec == CodecJSON {
			w.buf = jsonFrame(want.Opaque, req)
		}

		got, err := newFrameReader(bytes.NewReader(w.buf)).next()
		if err != nil {
			t.Fatal(err)
		}

		byKey := cmp.Transformer("ByKey", func(list []Field) map[string]string {
			m := make(map[string]string, len(list))
			for _, f := range list {
				m[f.Key] = f.Value
			}
			return m
		})
		empty := cmp.Transformer("Body", func(b []byte) string { return string(b) })
		if diff := cmp.Diff(want, got, byKey, empty); diff != "" {
			t.Fatalf("(-want +got):\n%s", diff)
		}
	})
}

func TestMalformedFramesAreRefused(t *testing.T) {
	frame := func(length, mark uint32, rest string) []byte {
		b := binary.BigEndian.AppendUint32(nil, length)
		return append(binary.BigEndian.AppendUint32(b, mark), rest...)
	}
	binaryHeader := func(rest string) []byte {
		header := strings.Repeat("\x00", binaryFixedSize) + rest
		return frame(uint32(4+len(header)), 1<<24|uint32(len(header)), header)
	}

	for name, b := range map[string][]byte{
		"length below the prefix": frame(3, 0, ""),
		"length above the limit":  frame(maxSkippedFrame+1, 0, ""),
		"too long a request":      frame(2*maxFrame, 2, "{}"),
		"length negative":         frame(1<<31, 0, ""),
		"header beyond the frame": frame(10, 7, "{}xxxx"),
		"header above the limit":  frame(maxFrame, maxHeader+1, ""),
		"unknown codec":           frame(6, 9<<24|2, "{}"),
		"no JSON":                 frame(6, 2, "xx"),
		"wrong JSON type":         frame(16, 12, `{"code":"x"}`),
		"short binary header":     frame(8, 1<<24|4, "\x00\x00\x00\x00"),
		"remark too long":         binaryHeader("\x00\x00\x00\x09abcd"),
		"remark negative":         binaryHeader("\xff\xff\xff\xffabcd"),
		"fields too long":         binaryHeader("\x00\x00\x00\x00\x00\x00\x00\x02a"),
		"field key too long":      binaryHeader("\x00\x00\x00\x00\x00\x00\x00\x04\x00\x09ab"),
		"field value too long":    binaryHeader("\x00\x00\x00\x00\x00\x00\x00\x07\x00\x01a\x00\x00\x00\x01"),
		"too many fields": binaryHeader("\x00\x00\x00\x00\x00\x00\x60\x06" +
			strings.Repeat("\x00\x00\x00\x00\x00\x00", maxFields+1)),
	} {
		_, err := newFrameReader(bytes.NewReader(b)).next()
		if !errors.Is(err, ErrFrame) {
			t.Errorf("%s: got %v, want ErrFrame", name, err)
		}
	}
}

func TestFramesCutShort(t *testing.T) {
	var w fieldWriter
	if err := appendFrame(&w, 1, &request{code: 1, header: fieldList{{"k", "v"}}, body: []byte("body")}); err != nil {
		t.Fatal(err)
	}

	for n := range w.buf {
		_, err := newFrameReader(bytes.NewReader(w.buf[:n])).next()
		want := io.ErrUnexpectedEOF
		if n == 0 {
			want = io.EOF
		}
		if !errors.Is(err, want) {
			t.Errorf("after %d bytes: got %v, want %v", n, err, want)
		}
	}
}

func TestJSONHeader(t *testing.T) {
	header := ` { "code" : 0, "extFields":{"a":"\u00fc\"","b":null,"c":"世"}, ` +
		`"remark":"a` + "\xff" + `", "version":null, "new":[1], "opaque":7, "flag":1}`
	got, err := decodeJSONHeader([]byte(header))
	want := Frame{Codec: CodecJSON, Opaque: 7, Flag: 1, Remark: "a\ufffd", Fields: []Field{{"a", `ü"`}, {"c", "世"}}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

// FuzzFrameReader: the reader never panics, and allocates no more memory than
// the received bytes and the limits justify. If a frame can be read, writing it
// gives the same frame again.
func FuzzFrameReader(f *testing.F) {
	addRecorded(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		in := newFrameReader(bytes.NewReader(b))
		for {
			frame, err := in.next()
			if err != nil {
				return
			}

			again := reread(t, frame)
			for _, field := range frame.Fields {
				if field.Value != "" && frame.Codec == CodecBinary && again.Get(field.Key) != frame.Get(field.Key) {
					t.Errorf("field %q: got %q, want %q", field.Key, again.Get(field.Key), frame.Get(field.Key))
				}
			}
			if again.Code != frame.Code || !bytes.Equal(again.Body, frame.Body) {
				t.Errorf("got %+v, want %+v", again, frame)
			}
		}
	})
}

// addRecorded adds the recorded frames of real servers.
func addRecorded(f *testing.F) {
	f.Helper()
	files, err := filepath.Glob("testdata/*/*.bin")
	if err != nil || len(files) == 0 {
		f.Fatalf("no recorded frames: %v", err)
	}

	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
}

// FuzzReplies: the decoders of replies and check-backs never panic, whatever a
// broker or name server sends.
func FuzzReplies(f *testing.F) {
	addRecorded(f)
	from := &conn{broker: "broker-a", addr: "127.0.0.1:10911"}
	f.Fuzz(func(t *testing.T, b []byte) {
		frame, err := newFrameReader(bytes.NewReader(b)).next()
		if err != nil {
			return
		}

		if result, err := decodePull(&frame); err == nil {
			for i := range result.Messages {
				result.Messages[i].OffsetMsgID()
			}
		}

		if sent, err := decodeSendResult("send", &frame, "k"); err == nil && !sent.StoreHost.IsValid() {
			t.Errorf("got %+v, without a host", sent)
		}
		if cb, err := decodeCheckback(from, &frame); err == nil && cb.Broker == "" {
			t.Errorf("got %+v, without a broker", cb)
		}

		route, _ := decodeRoute("t", frame.Body)
		for _, q := range route.Queues {
			if q.Addr == "" || q.Usable() > q.Write {
				t.Errorf("got %+v", q)
			}
		}
		_, _ = decodeMasters(frame.Body)
	})
}

func reread(t *testing.T, frame Frame) Frame {
	t.Helper()
	var w fieldWriter
	nonEmpty := make(fieldList, 0, len(frame.Fields))
	for _, field := range frame.Fields {
		if frame.Get(field.Key) != "" {
			nonEmpty = append(nonEmpty, Field{field.Key, frame.Get(field.Key)})
		}
	}

	req := &request{code: int(int16(frame.Code)), header: nonEmpty, body: frame.Body}
	if err := appendFrame(&w, frame.Opaque, req); err != nil {
		return frame // writing it again would exceed a limit
	}

	again, err := newFrameReader(bytes.NewReader(w.buf)).next()
	if err != nil {
		t.Fatalf("rereading %+v: %v", frame, err)
	}

	again.Code = frame.Code
	return again
}

// An answer above the limit fails its own request at once, and the next frame
// is read.
func TestTooLargeAnswerIsSkipped(t *testing.T) {
	const header = `{"code":0,"flag":1,"opaque":7}`
	answer := func(body int) []byte {
		b := binary.BigEndian.AppendUint32(nil, uint32(4+len(header)+body))
		return append(append(binary.BigEndian.AppendUint32(b, uint32(len(header))), header...), make([]byte, body)...)
	}

	in := newFrameReader(bytes.NewReader(append(answer(maxFrame+1), answer(3)...)))
	got, err := in.next()
	failed := got.Code == CodeSystemError && got.Opaque == 7 && got.Body == nil
	if err != nil || !failed {
		t.Errorf("got code %d for request %d with %d bytes, %v; want a failure of request 7",
			got.Code, got.Opaque, len(got.Body), err)
	}

	if got, err := in.next(); err != nil || got.Code != CodeSuccess || len(got.Body) != 3 {
		t.Errorf("the next frame: got %+v, %v, want success with 3 bytes", got, err)
	}
}
