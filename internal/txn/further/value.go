package further

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strings"

	"github.com/txsvc/txsvc/internal/util/jsonpointer"
)

// A pointer begins with the name of the document that it points into.
const (
	rootPayload  = "payload"
	rootResult   = "result"
	rootItem     = "item"
	rootShardKey = "shard_key"
)

// Value is a field of a rule, such as its tag: either a literal text, or a JSON
// Pointer such as /payload/customer.
type Value struct {
	text    string
	root    string               // one of the root constants; empty: the value is a literal text
	pointer *jsonpointer.Pointer // within the document; nil: the whole document
}

var errRoot = errors.New("a pointer begins with /payload, /result, /item or /shard_key")

// Parse reads a value: a JSON Pointer if it begins with /, otherwise a text.
func Parse(text string) (Value, error) {
	v := Value{text: text}
	path, isPointer := strings.CutPrefix(text, "/")
	root, _, hasPath := strings.Cut(path, "/")

	if !isPointer {
		namesDocument := root == rootPayload || root == rootResult || root == rootItem
		if hasPath && namesDocument {
			return v, fmt.Errorf("looks like a pointer without its first slash: write /%s", text)
		}
		return v, nil
	}

	switch root {
	case rootPayload, rootResult, rootItem:
	case rootShardKey:
		if hasPath {
			return v, errRoot
		}
	default:
		return v, errRoot
	}

	v.root = root
	if !hasPath {
		return v, nil
	}

	var err error
	v.pointer, err = jsonpointer.Parse(strings.TrimPrefix(path, root))
	return v, err
}

// IsPointer reports whether the value is a pointer.
func (v *Value) IsPointer() bool { return v.root != "" }

// OfItem reports whether the value is a pointer to an element of the rule's
// array, or into the element.
func (v *Value) OfItem() bool { return v.root == rootItem }

// documents has the documents of one request that pointers can point into.
type documents struct {
	payload, result json.RawMessage
	shardKey        string
	item            json.RawMessage // the array's element for the current message
	itemPointer     string          // the pointer to item
	found           map[*Value]jsontext.Value
	texts           map[*Value]string // the strings in found, without quotes
}

// find returns the value at a pointer, or an empty value if there is none. It
// caches values from the payload and the result, because they are the same for
// all elements of a rule's array.
func (d *documents) find(v *Value) jsontext.Value {
	document := d.item
	switch v.root {
	case rootPayload:
		document = d.payload
	case rootResult:
		document = d.result
	}

	switch {
	case v.pointer == nil:
		return document
	case v.root == rootItem:
		found, _ := v.pointer.Find(document) // no error is possible, because the JSON is valid
		return found
	}

	found, ok := d.found[v]
	if !ok && len(document) > 0 {
		found, _ = v.pointer.Find(document)
		if d.found == nil {
			d.found = make(map[*Value]jsontext.Value)
		}
		d.found[v] = found
	}
	return found
}

// pointer returns the JSON Pointer of a value for a field error. In a rule that
// makes one message per element of an array, /item means the current element,
// so /item/sku becomes /payload/items/2/sku, for example.
func (d *documents) pointer(v *Value) string {
	if v.root == rootItem {
		return d.itemPointer + strings.TrimPrefix(v.text, "/"+rootItem)
	}
	return v.text
}

// text returns a value as text, or an empty text if there is none. Numbers,
// true and false stay as they are in the JSON.
func (m *maker) text(v *Value) string {
	switch v.root {
	case "":
		return v.text
	case rootShardKey:
		return m.shardKey
	}

	found := m.find(v)
	switch found.Kind() {
	case 0, 'n':
		return ""
	case '"':
		if text, ok := m.unquote(v, found); ok {
			return text
		}
	case '{', '[':
	default:
		return strings.TrimSpace(string(found))
	}

	m.add(m.pointer(v), "must be a text or a number")
	return ""
}

// unquote returns the text of a JSON string. All messages of a rule share one
// copy of a text that is outside their items.
func (d *documents) unquote(v *Value, found jsontext.Value) (text string, ok bool) {
	if text, ok := d.texts[v]; ok {
		return text, true
	}

	unquoted, err := jsonpointer.Unquote(found)
	if err != nil {
		return "", false
	}

	text = string(unquoted)
	if d.item != nil && !v.OfItem() {
		if d.texts == nil {
			d.texts = make(map[*Value]string)
		}
		d.texts[v] = text
	}
	return text, true
}

// body returns a value as the body of a message. JSON stays unchanged, byte for byte.
func (m *maker) body(v *Value) []byte {
	switch v.root {
	case "":
		return []byte(v.text)
	case rootShardKey:
		return []byte(m.shardKey)
	}
	return m.find(v)
}
