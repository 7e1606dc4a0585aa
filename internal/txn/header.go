package txn

import "strings"

// Header returns the property that a selector reads as the header of a published
// message, or "". Like a header's name, the name may have any letter case. If
// several properties match, the exact name wins, and then the first in byte order.
func (m *Message) Header(name string) string {
	if value, ok := m.Properties[name]; ok {
		return value
	}

	first := ""
	for other := range m.Properties {
		if strings.EqualFold(other, name) && (first == "" || other < first) {
			first = other
		}
	}

	return m.Properties[first]
}
