// Package fingerprint hashes the content of a request, so that the service can
// tell a repeated request from a different one with the same id. Rows store the
// hashes, so the result for a given request must never change.
package fingerprint

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// Equal reports whether the fingerprints are equal. A nil fingerprint equals none.
func Equal(a, b txn.Fingerprint) bool { return a != nil && bytes.Equal(a, b) }

// fingerprintLength is the length of a Fingerprint in bytes. 16 are enough,
// because only the owner of an id could gain from a collision.
const fingerprintLength = 16

// Of returns the fingerprint of a request as the client sent it. The kind's
// own tag counts as no tag. The reverse, adding the kind's tag where there is
// none, would change fingerprints whenever the configuration changes that tag.
func Of(r *txn.Request, kind *txn.Kind) txn.Fingerprint {
	if r.Tag == kind.Tag {
		return hashWithTag(r, "")
	}
	return hashWithTag(r, r.Tag)
}

// For returns the fingerprint to compare with that of t. The kind
// may have had another tag when t was stored. So a request with a tag is
// compared both with and without it.
func For(r *txn.Request, kind *txn.Kind, t *txn.Transaction) txn.Fingerprint {
	if isByteHash(t.Fingerprint) {
		return byteHashFor(r, kind, t)
	}

	own := Of(r, kind)
	if r.Tag == "" || Equal(own, t.Fingerprint) {
		return own
	}

	if tagged := hashWithTag(r, r.Tag); Equal(tagged, t.Fingerprint) {
		return tagged
	}
	if untagged := hashWithTag(r, ""); r.Tag == t.Tag && Equal(untagged, t.Fingerprint) {
		return untagged
	}

	return own
}

// roomForFields is the number of bytes that the other fields of most requests need.
const roomForFields = 256

// stackRoom is the size of the buffer in which a small request is hashed without an
// allocation, in bytes.
const stackRoom = 1024

func hashWithTag(r *txn.Request, tag string) txn.Fingerprint {
	defer quota.WaitToParse(r.Payload, r.SelectorArg, r.LocalArg).Free()

	b := slices.Grow(make([]byte, 0, stackRoom), len(r.Payload)+len(r.SelectorArg)+len(r.LocalArg)+roomForFields)
	b = appendFields(r, b, tag, txn.PresentJSON(r.SelectorArg), txn.PresentJSON(r.LocalArg))

	value := sha256.Sum256(b)
	return bytes.Clone(value[:fingerprintLength])
}

// appendFields appends everything that identifies a request. It must not
// change, because stored rows contain its hash.
func appendFields(r *txn.Request, b []byte, tag string, selectorArg, localArg []byte) []byte {
	b = appendField(b, r.Kind)
	b = appendField(b, r.ShardKey)
	b = appendValue(b, r.Payload)
	b = appendValue(b, selectorArg)
	b = appendValue(b, localArg)
	b = appendField(b, tag)

	b = appendField(b, strconv.Itoa(len(r.Keys)))
	for _, key := range r.Keys {
		b = appendField(b, key)
	}

	for _, name := range txn.SortedNames(r.Properties) {
		b = appendField(b, name)
		b = appendField(b, r.Properties[name])
	}

	if r.Tenant != "" { // properties come in pairs, so this single field cannot be mistaken for one
		b = appendField(b, r.Tenant)
	}

	// Always three fields after the pairs, with the tenant: still an odd number.
	if r.ExpiresAfter != 0 || r.CheckAfter != 0 {
		if r.Tenant == "" {
			b = appendField(b, "")
		}
		b = appendField(b, "expires_after="+r.ExpiresAfter.String())
		b = appendField(b, "check_after="+r.CheckAfter.String())
	}

	return b
}

// appendField appends a field so that no two lists of fields give the same bytes.
func appendField[T string | []byte](b []byte, field T) []byte {
	return append(binary.BigEndian.AppendUint64(b, uint64(len(field))), field...)
}

// SameValue reports whether two JSON texts have the same canonical form.
func SameValue(a, b []byte) bool {
	defer quota.WaitToParse(a, b).Free()
	return bytes.Equal(appendValue(nil, a), appendValue(nil, b))
}
