package sqltext

import "strings"

// Opening says how a statement relates to its transaction's first query, which takes
// the snapshot.
type Opening int

// The values of Opening.
const (
	TakesSnapshot Opening = iota // a query, or any other command
	MayOpen                      // SET, which takes no snapshot
	MustOpen                     // LOCK, which protects a single snapshot only if it comes first
)

// OpeningOf returns the Opening of a statement.
func OpeningOf(sql string) Opening {
	s := scanner{text: sql, allowPositional: true}
	first, err := s.next()
	if err != nil {
		return TakesSnapshot
	}

	switch command := sql[first.begin:first.end]; {
	case strings.EqualFold(command, "LOCK"):
		return MustOpen
	case strings.EqualFold(command, "SET"):
		return MayOpen
	default:
		return TakesSnapshot
	}
}

// FromFirstToken returns a statement without the white space and comments before it.
func FromFirstToken(sql string) string {
	s := scanner{text: sql}
	if err := s.skip(); err != nil {
		return sql
	}
	return sql[s.at:]
}
