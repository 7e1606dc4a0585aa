package fingerprint

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"hash"
	"maps"
	"slices"
	"strconv"

	"github.com/txsvc/txsvc/internal/txn"
)

// A row can have a hash of the request's raw bytes instead of a Fingerprint. The
// length tells which one it has. No migration can convert such a hash, because
// the request is not stored.

// isByteHash reports whether f is a hash of raw bytes, as byteHash computes it.
func isByteHash(f txn.Fingerprint) bool { return len(f) == sha256.Size }

// byteHashFor returns the hash to compare with that of t. The client may have
// left out a value or written its default; if one of these forms has the
// hash of t, byteHashFor returns that one. The payload must have the same
// bytes, because only their hash is stored.
func byteHashFor(r *txn.Request, kind *txn.Kind, t *txn.Transaction) txn.Fingerprint {
	if r.Tenant != "" || r.ExpiresAfter != 0 || r.CheckAfter != 0 { // no request with a byte hash has these
		return nil
	}

	tags := []string{r.Tag}
	switch r.Tag {
	case "":
		if t.Tag == kind.Tag {
			tags = append(tags, t.Tag)
		}
	case kind.Tag, t.Tag:
		tags = append(tags, "")
	}

	candidate := *r
	for _, candidate.Tag = range tags {
		for _, candidate.SelectorArg = range equivalentForms(r.SelectorArg) {
			for _, candidate.LocalArg = range equivalentForms(r.LocalArg) {
				if f := byteHash(&candidate); Equal(f, t.Fingerprint) {
					return f
				}
			}
		}
	}

	return nil
}

// equivalentForms returns the ways to write an argument: a missing one may also
// be null.
func equivalentForms(argument json.RawMessage) []json.RawMessage {
	if txn.PresentJSON(argument) == nil {
		return []json.RawMessage{nil, json.RawMessage("null")}
	}
	return []json.RawMessage{argument}
}

// byteHash is the SHA-256 of everything in a request except its id. It must not
// change, because stored rows contain it.
func byteHash(r *txn.Request) txn.Fingerprint {
	h := sha256.New()
	for _, field := range [][]byte{
		[]byte(r.Kind), []byte(r.ShardKey), r.Payload, r.SelectorArg, r.LocalArg, []byte(r.Tag),
	} {
		hashField(h, field)
	}

	hashField(h, []byte(strconv.Itoa(len(r.Keys))))
	for _, key := range r.Keys {
		hashField(h, []byte(key))
	}

	for _, name := range slices.Sorted(maps.Keys(r.Properties)) {
		hashField(h, []byte(name))
		hashField(h, []byte(r.Properties[name]))
	}

	return h.Sum(nil)
}

// hashField hashes a field with its length. A nil field and an empty one differ.
func hashField(h hash.Hash, field []byte) {
	length := uint64(len(field))
	if field == nil {
		length = ^uint64(0)
	}

	var prefix [8]byte
	binary.BigEndian.PutUint64(prefix[:], length)
	h.Write(prefix[:])
	h.Write(field)
}
