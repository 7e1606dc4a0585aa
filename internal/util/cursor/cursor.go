// Package cursor makes the cursors of lists. A cursor is a text that says where
// the next page begins. Only this service can make and read cursors. They are
// encrypted, because a page may end at an item that its reader must not see.
// Each cursor is valid only for the request that it was made for, so that
// nobody can continue with other filters or in another tenant.
package cursor

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// Position is the place of an item in a list that is sorted by time and id.
type Position struct {
	At time.Time // precise to the microsecond
	ID string    // must not contain zero bytes
}

// The reasons for which a cursor is refused.
var (
	ErrForeign      = errors.New("was not given out by this service")
	ErrOtherRequest = errors.New("belongs to a request with other parameters: send it with those that it was given out for")
)

// Sealer makes and reads cursors. It is safe for concurrent use.
type Sealer struct {
	key func(context.Context) ([]byte, error)
}

// NewSealer returns a Sealer. key returns a key of 32 bytes, which must be the
// same in all replicas. The Sealer calls it for each cursor.
func NewSealer(key func(context.Context) ([]byte, error)) *Sealer { return &Sealer{key} }

// A cursor is a version byte, followed by data that AES-256-GCM has encrypted
// with a random nonce: a digest of the request, the time, the id, and zeros up
// to a multiple of idBlock, so that the length says little about the id. All of
// it is encoded in Base64.
const (
	version    = 2
	digestSize = 8
	idOffset   = digestSize + 8
	idBlock    = 64
	// maxSize is the length of the longest text that is decoded, in bytes. A
	// cursor with the longest id is shorter.
	maxSize = 1024
)

var encoding = base64.RawURLEncoding

// Seal returns a cursor for a position in the list that request describes. It
// fails only if the encryption key is unavailable.
func (s *Sealer) Seal(ctx context.Context, request string, at Position) (string, error) {
	key, err := s.key(ctx)
	if err != nil {
		return "", err
	}
	aead, err := newAEAD(key)
	if err != nil {
		return "", err
	}

	plain := make([]byte, idOffset, idOffset+len(at.ID)+idBlock)
	copy(plain, digest(request))
	binary.BigEndian.PutUint64(plain[digestSize:], uint64(at.At.UnixMicro()))
	plain = append(plain, at.ID...)
	plain = append(plain, make([]byte, idBlock-len(at.ID)%idBlock)...)

	//nolint:gosec // this AEAD generates a random nonce itself
	sealed := aead.Seal([]byte{version}, nil, plain, []byte{version})
	return encoding.EncodeToString(sealed), nil
}

// Open returns the position of a cursor. The error is ErrForeign, ErrOtherRequest, or
// one from loading the encryption key.
func (s *Sealer) Open(ctx context.Context, request, text string) (Position, error) {
	key, err := s.key(ctx)
	if err != nil {
		return Position{}, err
	}

	if len(text) > maxSize {
		return Position{}, ErrForeign
	}
	b, err := encoding.DecodeString(text)
	// The decoder ignores line breaks and unused bits, so several texts would
	// be valid for one cursor.
	if err != nil || len(b) == 0 || b[0] != version || encoding.EncodeToString(b) != text {
		return Position{}, ErrForeign
	}

	aead, err := newAEAD(key)
	if err != nil {
		return Position{}, err
	}
	plain, err := aead.Open(nil, nil, b[1:], b[:1])
	if err != nil || len(plain) < idOffset {
		return Position{}, ErrForeign
	}

	if !bytes.Equal(plain[:digestSize], digest(request)) {
		return Position{}, ErrOtherRequest
	}

	at := int64(binary.BigEndian.Uint64(plain[digestSize:]))
	return Position{At: time.UnixMicro(at).UTC(), ID: string(bytes.TrimRight(plain[idOffset:], "\x00"))}, nil
}

// newAEAD returns the cipher for cursors. It derives its key from the stored
// one, which can have any length.
func newAEAD(key []byte) (cipher.AEAD, error) {
	derived, err := hkdf.Key(sha256.New, key, nil, "txsvc cursor", 32)
	if err != nil {
		return nil, fmt.Errorf("deriving the key of cursors: %w", err)
	}

	block, err := aes.NewCipher(derived)
	if err != nil {
		return nil, fmt.Errorf("encrypting cursors: %w", err)
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func digest(request string) []byte {
	sum := sha256.Sum256([]byte(request))
	return sum[:digestSize]
}
