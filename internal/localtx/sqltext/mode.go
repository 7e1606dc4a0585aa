package sqltext

import "strings"

// TransactionSetting returns the name and the value, in lower case, if the
// statement sets a property of its transaction, as SET LOCAL
// transaction_isolation = 'serializable' does. Otherwise the name is empty.
func (s Statement) TransactionSetting() (name, value string) {
	// SET LOCAL name TO value
	const nameAt, valueAt = 2, 4

	tokens, err := tokensOf(s.Text)
	if err != nil || len(tokens) <= valueAt || upper(s.Text, tokens[0]) != "SET" {
		return "", ""
	}

	unquoted := func(t token) string { return strings.ToLower(strings.Trim(s.Text[t.begin:t.end], `'"$`)) }

	switch name := unquoted(tokens[nameAt]); name {
	case "transaction_isolation", "transaction_deferrable", "transaction_read_only":
		return name, unquoted(tokens[valueAt])
	default:
		return "", ""
	}
}
