package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/server"
)

func TestComplete(t *testing.T) {
	for line, want := range map[string]string{ // a space at the end begins the next word
		"do":                           "doctor",
		"tx ":                          "get list redeliver cancel commit rollback",
		"tx c":                         "cancel commit",
		"tx commit --rea":              "--reason",
		"--json tx --json l":           "list",
		"tx list --url=http://x --sta": "--state",
		"tx list --url ":               "",
		"tx get order-1 ":              "",
		"serve --log-format ":          "json text",
		"serve --log-format=j":         "json",
		"serve --log-format=":          "json text",
		"route --k":                    "--kind --key", // the flags of its default command
		"completion ":                  "bash zsh fish",
		"completion bash ":             "",
	} {
		t.Setenv("COMP_LINE", "txsvc "+line)

		var out strings.Builder
		err := run(t.Context(), server.Code{}, nil, &out, &out)

		got := slices.Sorted(strings.FieldsSeq(out.String()))
		if err != nil || !slices.Equal(got, slices.Sorted(strings.FieldsSeq(want))) {
			t.Errorf("%q: got %q (%v), want %q", line, got, err, want)
		}
	}
}
